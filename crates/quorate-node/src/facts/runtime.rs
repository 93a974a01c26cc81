//! Bundles, installed components, images, systemd units.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{BufRead, BufReader},
    time::Duration,
};

use quorate_plan::{
    Missing, Seen,
    observation::{Components, Machine, Package, Unit},
    primitives::version::Version,
    spec::Packages,
};

use super::{SessionCache, blocking, in_time, no_answer, patience};
use crate::{
    runtime::{
        cgroup_driver, containerd_api, edited,
        image_records::{Condition, Records},
        installed::{Installed, InstalledFile},
        own_files,
    },
    system::{
        command::{Command, CommandError, Tools, installed},
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

/// The systemd units whose state is reported.
const UNITS: [&str; 5] = [
    "containerd",
    "kubelet",
    "quorate-lb",
    "quorate-keepalived",
    "quorate-shared-address-watchdog",
];

/// containerd's socket.
pub(crate) const CONTAINERD: &str = "/run/containerd/containerd.sock";

/// The complete bundles on this host. A folder gets its final name only after every file in it was checked.
pub(super) fn bundles(paths: &Paths) -> Result<BTreeSet<String>, FileError> {
    let folder = paths.state("bundles");
    let entries = match fs::read_dir(&folder) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        result => result.map_err(FileError::new("read", &folder))?,
    };
    let mut found = BTreeSet::new();
    for entry in entries {
        let entry = entry.map_err(FileError::new("read", &folder))?;
        if let Some(name) = entry.file_name().to_str()
            && crate::programs::bundle::is_id(name)
            && entry.path().join("manifest.json").exists()
        {
            found.insert(name.to_owned());
        }
    }
    Ok(found)
}

pub(super) fn components(paths: &Paths) -> Result<Option<Components>, FileError> {
    let Some(installed) = Installed::read(paths)? else {
        return Ok(None);
    };
    let (edited, configured_for) = (edited::all(paths, &installed)?, cgroup_driver::of(paths)?);
    let differing: BTreeSet<String> = installed
        .files
        .iter()
        .filter(|(path, file)| InstalledFile::of(&paths.at(path)).as_ref() != Some(file))
        .map(|(path, _)| path.display().to_string())
        .filter(|path| !edited.contains_key(path) && !own_files::is_repository(paths, path))
        .collect();
    // The repository's file excludes the packages from upgrades.
    let held = !differing.iter().any(|it| it.ends_with("kubernetes.repo"));
    let rpms = installed.rpms.into_iter();
    let rpms: BTreeMap<_, _> = rpms
        .map(|(name, version)| (name, Package { version, held }))
        .collect();
    Ok(Some(Components {
        bundle: installed.bundle,
        differing,
        edited,
        configured_for,
        drivers_differ: cgroup_driver::differs(paths)?,
        configuration: installed.configuration,
        packages: match installed.from_packages {
            true if !rpms.is_empty() => Some(rpms),
            true => Some(packages(paths, &Packages::NAMES)?),
            false => None,
        },
    }))
}

/// Adds the version of a containerd that Quorate has not configured. Starting the program takes longer than any other fact, so workers that have
/// joined are not asked, and control-plane nodes once in a session: their replacement needs the version before it removes the member.
pub(super) async fn with_containerd(
    paths: &Paths,
    tools: &Tools,
    session_cache: &SessionCache,
    machine: &mut Seen<Machine>,
) {
    let Seen::Known { value, .. } = machine else {
        return;
    };
    if !installed(paths, "containerd") || paths.state("components.json").exists() {
        return;
    }
    let ask = || async {
        let version = containerd_version(tools, CONTAINERD_STARTS_WITHIN).await;
        Ok::<_, ()>(version.ok().flatten().ok_or(())?.to_string())
    };
    let version = if !paths.kubernetes("kubelet.conf").exists() {
        ask().await
    } else if paths.kubernetes("pki/etcd").exists() {
        // A busy host that did not answer in time is asked again.
        session_cache.containerd.get_or_try_init(ask).await.cloned()
    } else {
        return;
    };
    value.containerd = Some(version.unwrap_or_else(|()| "of an unknown version".to_owned()));
}

/// Time limit for `containerd --version`, which reads a large program from the disk.
const CONTAINERD_STARTS_WITHIN: Duration = Duration::from_secs(5);

/// The version of the program `containerd`. `None`: it prints none.
pub(crate) async fn containerd_version(
    tools: &Tools,
    within: Duration,
) -> Result<Option<Version>, CommandError> {
    let command = Command::new("containerd", within).arg("--version");
    Ok(printed_version(&tools.run(command).await?.text()?))
}

fn printed_version(text: &str) -> Option<Version> {
    Version::parse(&text.split_whitespace().nth(2)?.replace('~', "-"))
}

/// dpkg's database of installed packages.
const DPKG_STATUS: &str = "/var/lib/dpkg/status";

/// Which of these packages are completely installed according to dpkg, and in which version.
pub(crate) fn packages(
    paths: &Paths,
    names: &[&str],
) -> Result<BTreeMap<String, Package>, FileError> {
    let path = paths.at(DPKG_STATUS);
    let file = match durable::open(&path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        result => result.map_err(FileError::new("read", &path))?,
    };
    // The file can have several megabytes, so read it line by line.
    let mut found = BTreeMap::new();
    let mut stanza = Stanza::default();
    for line in BufReader::new(file).split(b'\n') {
        let line = line.map_err(FileError::new("read", &path))?;
        let line = String::from_utf8_lossy(&line);
        match line.split_once(": ") {
            _ if line.is_empty() => found.extend(std::mem::take(&mut stanza).of(names)),
            Some(("Package", name)) => stanza.name = name.to_owned(),
            Some(("Status", status)) => stanza.status = status.to_owned(),
            Some(("Version", version)) => stanza.version = version.to_owned(),
            _ => {}
        }
    }
    found.extend(stanza.of(names));
    Ok(found)
}

/// dpkg's entry for one package.
#[derive(Default)]
struct Stanza {
    name: String,
    status: String,
    version: String,
}

impl Stanza {
    fn of(self, names: &[&str]) -> Option<(String, Package)> {
        // The words are the selection state, the error flag and the installation state.
        let held = match self.status.as_str() {
            "install ok installed" => false,
            "hold ok installed" => true,
            _ => return None,
        };
        let version = self.version;
        names
            .contains(&self.name.as_str())
            .then_some((self.name, Package { version, held }))
    }
}

/// The pinned images that are complete, and what is wrong with those that are damaged.
pub(super) async fn images(paths: &Paths) -> (Seen<BTreeSet<String>>, BTreeMap<String, String>) {
    let conditions = match conditions(paths).await {
        Seen::Known { value, .. } => value,
        Seen::Unknown(missing) => return (Seen::Unknown(missing), BTreeMap::new()),
    };
    let (mut present, mut damaged) = (BTreeSet::new(), BTreeMap::new());
    for (image, condition) in conditions {
        match condition {
            Condition::Incomplete => continue,
            Condition::Damaged(damage) => damaged.extend([(image.clone(), damage)]),
            Condition::Sound | Condition::Unverified => {}
        }
        present.insert(image);
    }
    (Seen::now(present), damaged)
}

/// The condition of each pinned image. Others do not count, because the kubelet may remove them at any moment.
async fn conditions(paths: &Paths) -> Seen<BTreeMap<String, Condition>> {
    if !installed(paths, "ctr") {
        return Seen::now(BTreeMap::new());
    }
    if !paths.at(CONTAINERD).exists() {
        return Seen::Unknown(Missing::no_answer("images", "containerd does not run"));
    }
    let pinned = in_time("images", async {
        match containerd_api::images(&paths.at(CONTAINERD), ONLY_PINNED).await {
            Ok(images) => Seen::now(images),
            Err(status) => {
                Seen::Unknown(Missing::no_answer("images", shown::line(status.message())))
            }
        }
    });
    let mut pinned = match pinned.await {
        Seen::Known { value, .. } => value,
        Seen::Unknown(missing) => return Seen::Unknown(missing),
    };
    pinned.retain(|image| is_reference(&image.name));
    blocking("images", paths, move |paths| {
        let records = Records::read(paths)?;
        let all = pinned
            .iter()
            .map(|it| (it.name.clone(), records.condition(it)));
        Ok::<_, FileError>(all.collect())
    })
    .await
}

/// The label that stops the kubelet from removing an image when the disk fills: the image could not be pulled again.
pub(crate) const PINNED: &str = "io.cri-containerd.pinned=pinned";

/// containerd's filter for images with that label.
const ONLY_PINNED: &str = "labels.\"io.cri-containerd.pinned\"==pinned";

/// containerd also lists every image under its digest.
fn is_reference(name: &str) -> bool {
    !name.starts_with("sha256:") && !name.is_empty()
}

/// References of the images that containerd has for the kubelet: only the pinned ones, or all.
pub(crate) async fn list_images(
    tools: &Tools,
    pinned: bool,
    within: Duration,
) -> Result<BTreeSet<String>, CommandError> {
    let mut list =
        Command::new("ctr", within).args(["--namespace", "k8s.io", "images", "list", "-q"]);
    if pinned {
        list = list.arg(ONLY_PINNED);
    }
    let out = tools.run(list).await?;
    Ok(out
        .text()?
        .lines()
        .filter(|line| is_reference(line))
        .map(str::to_owned)
        .collect())
}

pub(super) async fn units(tools: &Tools) -> Seen<BTreeMap<String, Unit>> {
    in_time("units", async {
        let show = Command::new("systemctl", 2 * patience())
            .arg("show")
            .arg("--property=Id,LoadState,ActiveState,SubState,UnitFileState,NRestarts,WantedBy,RequiredBy,BoundBy,TriggeredBy")
            .args(UNITS.map(|unit| format!("{unit}.service")));
        match tools.run(show).await.and_then(|out| out.text()) {
            Ok(text) => Seen::now(parse_units(&text)),
            Err(err) => Seen::Unknown(no_answer("units", &err)),
        }
    })
    .await
}

/// Whether systemd is still starting units after a boot.
pub(super) async fn booting(tools: &Tools, session_cache: &SessionCache) -> Seen<bool> {
    if session_cache.has_booted.initialized() {
        return Seen::now(false);
    }
    in_time("systemd's state", async {
        let show =
            Command::new("systemctl", 2 * patience()).args(["show", "--property=SystemState"]);
        match tools.run(show).await.and_then(|out| out.text()) {
            Ok(text) if boots(&text) => Seen::now(true),
            Ok(_) => {
                // Another observation may have set it.
                let _ = session_cache.has_booted.set(());
                Seen::now(false)
            }
            Err(err) => Seen::Unknown(no_answer("systemd's state", &err)),
        }
    })
    .await
}

/// Other states, such as `degraded`, are final.
fn boots(text: &str) -> bool {
    matches!(
        text.trim().strip_prefix("SystemState="),
        Some("initializing" | "starting")
    )
}

fn parse_units(text: &str) -> BTreeMap<String, Unit> {
    let mut found = BTreeMap::new();
    for block in text.split("\n\n") {
        let fields: BTreeMap<&str, &str> = block
            .lines()
            .filter_map(|line| line.split_once('='))
            .collect();
        let field = |name: &str| fields.get(name).copied().unwrap_or_default();
        let Some(name) = field("Id").strip_suffix(".service") else {
            continue;
        };
        // The unit of a kubelet or of Docker may start containerd.
        let is_pulled_in = name == "containerd"
            && ["WantedBy", "RequiredBy", "BoundBy", "TriggeredBy"]
                .iter()
                .any(|key| field(key).contains(".service") || field(key).contains(".socket"));
        // A unit that exits after each start has the same state during an attempt as between two.
        let is_retried = field("SubState") == "auto-restart-queued"
            || (field("ActiveState") == "activating" && !matches!(field("NRestarts"), "" | "0"));
        let phase = if is_retried {
            "auto-restart"
        } else {
            field("SubState")
        };
        let unit = Unit {
            active: matches!(field("ActiveState"), "active" | "reloading" | "refreshing"),
            enabled: field("UnitFileState") == "enabled" || is_pulled_in,
            state: format!("{}/{phase}", field("ActiveState")),
        };
        // A unit keeps running when its file is deleted.
        if unit.active || field("LoadState") != "not-found" {
            found.insert(name.to_owned(), unit);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::testing;

    #[test]
    fn a_system_that_boots() {
        for (text, expected) in [
            ("SystemState=initializing\n", true),
            ("SystemState=starting\n", true),
            ("SystemState=running\n", false),
            ("SystemState=degraded\n", false),
            ("SystemState=maintenance\n", false),
            ("", false),
        ] {
            assert_eq!(boots(text), expected, "{text}");
        }
    }

    #[test]
    fn a_unit_runs_while_it_reloads() {
        for (state, expected) in [
            ("reloading", true),
            ("refreshing", true),
            ("activating", false),
            ("deactivating", false),
            ("failed", false),
        ] {
            let text = format!("Id=quorate-lb.service\nLoadState=loaded\nActiveState={state}\n");
            assert_eq!(parse_units(&text)["quorate-lb"].active, expected, "{state}");
        }
    }

    #[test]
    fn a_unit_runs_without_its_file() {
        let text = "Id=containerd.service\nLoadState=not-found\nActiveState=active\n";
        let containerd = &parse_units(text)["containerd"];
        assert!(containerd.active && !containerd.enabled);
    }

    #[test]
    fn containerd_also_starts_at_boot_if_another_unit_pulls_it_in() {
        for (line, starts) in [
            ("WantedBy=", false),
            ("WantedBy=kubelet.service", true),
            ("RequiredBy=docker.service", true),
        ] {
            let text = format!(
                "Id=containerd.service\nLoadState=loaded\nActiveState=active\nUnitFileState=disabled\n{line}\n"
            );
            assert_eq!(parse_units(&text)["containerd"].enabled, starts, "{line}");
        }
    }

    #[test]
    fn a_unit_that_keeps_failing_has_one_state() {
        for (phase, restarts, expected) in [
            ("start", 0, "activating/start"),
            ("start", 1, "activating/auto-restart"),
            ("auto-restart", 0, "activating/auto-restart"),
            ("auto-restart-queued", 0, "activating/auto-restart"),
        ] {
            let text = format!(
                "Id=containerd.service\nLoadState=loaded\nActiveState=activating\nSubState={phase}\nNRestarts={restarts}\n"
            );
            assert_eq!(parse_units(&text)["containerd"].state, expected);
        }
    }

    #[test]
    fn versions_of_containerd() {
        for (text, expected) in [
            ("containerd containerd.io v2.2.1 dea7da5\n", Some([2, 2, 1])),
            (
                "containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+b1\n",
                Some([1, 6, 20]),
            ),
            ("containerd\n", None),
        ] {
            assert_eq!(printed_version(text), expected.map(Version), "{text}");
        }
    }

    #[tokio::test]
    async fn a_control_plane_node_of_another_tool_reports_its_containerd() {
        use std::os::unix::fs::PermissionsExt as _;

        let host = testing::machine();
        host.write("/bin/containerd", "#!/bin/sh\necho containerd x 1.7.24\n");
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(host.paths.at("/bin/containerd"), executable).unwrap();
        for path in [
            "/etc/kubernetes/kubelet.conf",
            "/etc/machine-id",
            "/etc/os-release",
            "/proc/meminfo",
            "/proc/self/status",
            "/proc/swaps",
            "/proc/sys/kernel/hostname",
            "/proc/sys/kernel/osrelease",
            "/proc/sys/kernel/random/boot_id",
            "/var/lib/x",
        ] {
            host.write(path, "x\n");
        }
        let mut tools = Tools::default();
        tools.first = Some(host.paths.at("/bin"));
        let session_cache = SessionCache::default();
        let version = async || {
            let mut machine = Seen::now(crate::facts::machine::look(&host.paths, "00").unwrap());
            with_containerd(&host.paths, &tools, &session_cache, &mut machine).await;
            machine.get().unwrap().containerd.clone()
        };
        assert_eq!(version().await, None, "a worker is not asked");
        host.write("/etc/kubernetes/pki/etcd/ca.crt", "");
        assert_eq!(version().await.as_deref(), Some("1.7.24"));
    }

    #[test]
    fn units_that_are_installed() {
        let text = "Id=containerd.service\nLoadState=loaded\nActiveState=active\nSubState=running\nUnitFileState=enabled\n\n\
                    Id=kubelet.service\nLoadState=loaded\nActiveState=activating\nSubState=auto-restart\nUnitFileState=disabled\n\n\
                    Id=quorate-lb.service\nLoadState=not-found\nActiveState=inactive\nSubState=dead\nUnitFileState=\n";
        let seen = parse_units(text);
        assert_eq!(seen.keys().collect::<Vec<_>>(), ["containerd", "kubelet"]);
        assert!(seen["containerd"].active && seen["containerd"].enabled);
        let kubelet = &seen["kubelet"];
        assert!(!kubelet.active && !kubelet.enabled);
        assert_eq!(kubelet.state, "activating/auto-restart");
    }

    #[test]
    fn bundles_under_their_final_name() {
        let machine = testing::machine();
        let id = "ab".repeat(32);
        for folder in [&id, &format!("{id}.partial"), &"short".to_owned()] {
            machine.write(
                &format!("/var/lib/quorate/bundles/{folder}/manifest.json"),
                "{}",
            );
        }
        std::fs::create_dir_all(machine.paths.bundle(&"cd".repeat(32))).unwrap();
        assert_eq!(bundles(&machine.paths).unwrap(), [id].into());
    }

    #[test]
    fn changed_and_missing_files_differ() {
        let machine = testing::machine();
        machine.write("/usr/local/bin/a", "a");
        machine.write("/usr/local/bin/b", "b");
        std::os::unix::fs::symlink(
            machine.paths.at("/usr/local/bin/b"),
            machine.paths.at("/usr/local/bin/c"),
        )
        .unwrap();
        let files = ["/usr/local/bin/a", "/usr/local/bin/b", "/usr/local/bin/c"].map(|path| {
            let file = InstalledFile::of(&machine.paths.at(path)).unwrap();
            (PathBuf::from(path), file)
        });
        let installed = Installed {
            bundle: "b".into(),
            configuration: "c".into(),
            from_packages: false,
            rpms: BTreeMap::new(),
            files: files.into(),
        };
        durable::write_json(&machine.paths.state("components.json"), &installed).unwrap();
        let seen = components(&machine.paths).unwrap().unwrap();
        assert!(seen.differing.is_empty(), "{:?}", seen.differing);
        machine.write("/usr/local/bin/a", "ab");
        std::fs::remove_file(machine.paths.at("/usr/local/bin/b")).unwrap();
        let seen = components(&machine.paths).unwrap().unwrap();
        assert_eq!(seen.differing.len(), 2, "{:?}", seen.differing);
        assert_eq!(Vec::from_iter(seen.edited.keys()), ["/usr/local/bin/a"]);
        assert_eq!(seen.packages, None);
    }

    #[test]
    fn packages_as_dpkg_keeps_them() {
        let machine = testing::machine();
        assert_eq!(packages(&machine.paths, &["kubelet"]).unwrap(), [].into());
        machine.write(
            DPKG_STATUS,
            "Package: kubeadm\nStatus: hold ok installed\nVersion: 1.35.4-1.1\nDescription: x\n Version: 9\n\n\
             Package: kubectl\nStatus: install ok half-configured\nVersion: 1.35.4-1.1\n\n\
             Package: kubernetes-cni\nStatus: install ok installed\nVersion: 1.8.0-1.1\n\n\
             Package: kubelet\nStatus: install ok installed\nVersion: 1.35.3-1.1\n",
        );
        let package = |version: &str, held| Package {
            version: version.to_owned(),
            held,
        };
        let wanted = [
            ("kubeadm".to_owned(), package("1.35.4-1.1", true)),
            ("kubelet".to_owned(), package("1.35.3-1.1", false)),
        ];
        assert_eq!(
            packages(&machine.paths, &Packages::NAMES).unwrap(),
            wanted.into()
        );
    }
}
