//! Ensures that containerd runs, and that kubelet, kubeadm, kubectl and the CNI plugins are installed, from the bundle or from packages
//! ([`super::packages`], [`super::official`]).
//!
//! `components.json` is written last: all files in it were complete and checked at that time.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use nix::sys::statvfs::{FsFlags, statvfs};
use quorate_base::file::{Replacement, replace_link};
use quorate_plan::{
    HostState, Permit, guard::may_restart_runtime, kubeadm::RuntimeSettings,
    observation::CNI_PLUGINS, spec::Packages, state,
};

use super::{Act, TOOL_WITHIN, Work, official, packages, sync};
use crate::{
    error::ActionError,
    facts::{Installed, InstalledFile},
    programs::bundle::{BundleFile, Manifest, Role},
    runtime::{
        cgroup_driver,
        containerd::{
            CONTAINERD_CONFIG, CONTAINERD_DROP_IN, containerd_config, containerd_unit,
            set_up_containerd,
        },
        edited::{self, HEAD},
        open_files, own_files,
    },
    system::{
        archive_dir::ArchiveDir,
        command::{self, Command},
        confinement::Confinement,
        durable::{self, FileError},
        paths::Paths,
    },
};

/// Programs that no package contains: the bundle's plugin for the pod network, and etcd's tools.
const NOT_PACKAGED: [&str; 3] = ["flannel", "etcdctl", "etcdutl"];

pub(super) const KUBELET_OOM_DROP_IN: &str =
    "/etc/systemd/system/kubelet.service.d/12-quorate-oom.conf";

impl Act for state::Components {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        let packages = self.packages.as_ref();
        may_restart_runtime(
            work.seen,
            work.node,
            permit.as_ref(),
            &HostState::from(self.clone()).to_string(),
        )?;
        let before = Installed::read(work.paths)?;
        same_source(before.as_ref(), packages)?;
        edited::record_unchanged(work.paths)?;
        let drivers_differed = cgroup_driver::differs(work.paths)?;
        let archive = ArchiveDir::new(work.paths);
        for path in self.replaces.keys() {
            if let Some(before) = &before
                && edited::is_edited(work.paths, before, Path::new(path))?
                && let Some(place) = archive.take(path)?
            {
                work.progress
                    .say(format!("{path} is archived in {}", place.display()));
            }
        }
        let mut installed = match packages.and_then(|all| Some((all, all.official.as_ref()?))) {
            Some((all, official)) => Box::pin(official::install(work, self, all, official)).await?,
            None => Box::pin(with_a_bundle(work, self)).await?,
        };
        if let Some(before) = &before {
            edited::carry_over(work.paths, before, &mut installed)?;
        }
        restrict_kubelet(work.paths)?;
        let systemctl = |args: &[&str]| {
            work.tools
                .run(Command::new("systemctl", TOOL_WITHIN).args(args))
        };
        systemctl(&["daemon-reload"]).await?;
        // Compare with the record of the last completed action: an interrupted one may have left the old program running.
        if restart_needed(before.as_ref(), &installed) {
            // Containers keep running: each has a shim process between it and containerd.
            systemctl(&["enable", "containerd.service"]).await?;
            systemctl(&["restart", "containerd.service"]).await?;
        } else {
            systemctl(&["enable", "--now", "containerd.service"]).await?;
        }
        // kubeadm starts the kubelet after it has written its configuration.
        systemctl(&["enable", "kubelet.service"]).await?;
        // It may have asked the edited containerd for its driver, or fail because of its own files.
        if self
            .replaces
            .keys()
            .any(|path| drivers_differed || path.contains("kubelet"))
        {
            systemctl(&["try-restart", "kubelet.service"]).await?;
        }
        if !installed.rpms.is_empty() {
            sync::file_system(work.paths, "/usr").await?;
        }
        durable::write_json(&work.paths.state("components.json"), &installed)?;
        Ok(())
    }
}

async fn with_a_bundle(
    work: &Work<'_>,
    state: &state::Components,
) -> Result<Installed, ActionError> {
    if let Some(packages) = &state.packages {
        // This comes before the installation, which starts containerd.
        set_up_containerd(work.paths, &state.runtime)?;
        packages::install(work, packages).await?;
    }
    if !command::installed(work.paths, "runc") {
        return Err(ActionError::new(
            "`runc` is not installed",
            "install it with the system's packages (`apt install runc`)",
        ));
    }
    let (paths, state) = (work.paths.clone(), state.clone());
    tokio::task::spawn_blocking(move || match &state.packages {
        None => install(&paths, &state.bundle, &state.runtime),
        Some(packages) => beside_packages(&paths, &state.bundle, &state.runtime, packages),
    })
    .await
    .expect("copying files does not panic")
}

/// Keeps the kubelet from lowering its own OOM score on a host where it could, but should not. Its configuration has a setting for that, but all
/// workers share the configuration.
pub(super) fn restrict_kubelet(paths: &Paths) -> Result<(), FileError> {
    let host = Confinement::read(paths)?;
    if !host.may_lower_oom_scores || host.lowers_oom_scores() {
        return own_files::remove(paths, KUBELET_OOM_DROP_IN);
    }
    let text = format!("{HEAD}[Service]\nCapabilityBoundingSet=~CAP_SYS_RESOURCE\n");
    own_files::write(paths, KUBELET_OOM_DROP_IN, &text, 0o644).map(drop)
}

/// Checks that a host keeps the source of its components. Otherwise it would have two kubelets, of which one runs.
pub(super) fn same_source(
    before: Option<&Installed>,
    packages: Option<&Packages>,
) -> Result<(), ActionError> {
    let (wanted, seen) = match (packages, before.map(|before| before.from_packages)) {
        (Some(_), Some(false)) => ("packages", "a bundle"),
        (None, Some(true)) => ("a bundle", "packages"),
        (Some(_), Some(true)) | (None, Some(false)) | (_, None) => return Ok(()),
    };
    Err(ActionError::new(
        format!("Quorate installed this host's components from {seen}, not from {wanted}"),
        "keep the old `components.source`; only a reinstalled host can get them from another source",
    ))
}

/// Whether the running containerd may differ from the installed one.
fn restart_needed(before: Option<&Installed>, after: &Installed) -> bool {
    [
        "/usr/local/bin/containerd",
        CONTAINERD_CONFIG,
        CONTAINERD_DROP_IN,
        open_files::DROP_IN,
        official::PROXY_DROP_IN,
        "/etc/systemd/system/containerd.service",
    ]
    .into_iter()
    .map(Path::new)
    .any(|path| before.and_then(|before| before.files.get(path)) != after.files.get(path))
}

fn install(paths: &Paths, id: &str, runtime: &RuntimeSettings) -> Result<Installed, ActionError> {
    let manifest = Manifest::read(&paths.bundle(id), id)?;
    let mut files = place_files(paths, id, &manifest, |_| true)?;
    let host = Confinement::read(paths)?;
    for (path, text) in [
        (CONTAINERD_CONFIG, containerd_config(runtime, host)),
        (
            "/etc/systemd/system/containerd.service",
            containerd_unit(host),
        ),
        (
            "/etc/systemd/system/kubelet.service",
            format!("{HEAD}{KUBELET_UNIT}"),
        ),
        (
            "/etc/systemd/system/kubelet.service.d/10-kubeadm.conf",
            format!("{HEAD}{KUBELET_DROP_IN}"),
        ),
    ] {
        edited::write(paths, path, &text)?;
        InstalledFile::note(paths, &mut files, path.into());
    }
    Ok(Installed {
        bundle: id.to_owned(),
        configuration: runtime.digest(None),
        from_packages: false,
        rpms: BTreeMap::new(),
        files,
    })
}

/// Installs what the packages lack, and the files that adapt them to the cluster. dpkg tracks the packages' own files: containerd's package is not
/// held, so an upgrade of it is no difference.
fn beside_packages(
    paths: &Paths,
    id: &str,
    runtime: &RuntimeSettings,
    packages: &Packages,
) -> Result<Installed, ActionError> {
    let manifest = Manifest::read(&paths.bundle(id), id)?;
    let mut files = place_files(paths, id, &manifest, |name| NOT_PACKAGED.contains(&name))?;
    set_up_containerd(paths, runtime)?;
    let own = [CONTAINERD_CONFIG, CONTAINERD_DROP_IN, open_files::DROP_IN].map(str::to_owned);
    for path in own.into_iter().chain(packages::files()) {
        InstalledFile::note(paths, &mut files, path.into());
    }
    Ok(Installed {
        bundle: id.to_owned(),
        configuration: runtime.digest(Some(packages)),
        from_packages: true,
        rpms: BTreeMap::new(),
        files,
    })
}

/// Installs those programs and CNI plugins of a bundle whose names are `wanted`.
fn place_files(
    paths: &Paths,
    id: &str,
    manifest: &Manifest,
    wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<PathBuf, InstalledFile>, ActionError> {
    let folder = paths.bundle(id);
    // A file that is unchanged since it was installed from this bundle is not checked again.
    let before = Installed::read(paths)?;
    let known = before.as_ref().filter(|installed| installed.bundle == id);
    let mut files = BTreeMap::new();
    for (role, place) in [
        (Role::Binary, "/usr/local/bin"),
        (Role::CniPlugin, CNI_PLUGINS),
    ] {
        for file in manifest.of(role).filter(|file| wanted(file.name())) {
            let at = Path::new(place).join(file.name());
            if let Some(before) = &before
                && edited::is_edited(paths, before, &at)?
            {
                files.extend(before.files.get(&at).map(|then| (at, then.clone())));
                continue;
            }
            let as_known = known
                .and_then(|known| known.files.get(&at))
                .is_some_and(|known| InstalledFile::of(&paths.at(&at)).as_ref() == Some(known));
            if !as_known {
                place_file(file, &folder, &paths.at(&at))?;
            }
            InstalledFile::note(paths, &mut files, at);
        }
    }
    Ok(files)
}

/// Copies a file, or links to it if the bundle is on a read-only file system, as on local hosts.
pub(super) fn place_file(file: &BundleFile, folder: &Path, to: &Path) -> Result<(), ActionError> {
    let parent = to.parent().expect("a program has a parent directory");
    fs::create_dir_all(parent).map_err(FileError::new("make the folder", parent))?;
    if statvfs(folder).is_ok_and(|fs| fs.flags().contains(FsFlags::ST_RDONLY)) {
        file.check(folder, &mut std::io::sink())?;
        return Ok(replace_link(to, &file.under(folder)).map_err(FileError::new("link", to))?);
    }
    // The old program may be running, so its file cannot be overwritten.
    let mut new = Replacement::begin(to).map_err(FileError::new("create", to))?;
    file.check(folder, new.file())?;
    Ok(new.finish(0o755).map_err(FileError::new("write", to))?)
}

/// The systemd unit that kubeadm expects from the kubelet's package.
const KUBELET_UNIT: &str = "\
[Unit]
Description=kubelet: the Kubernetes node agent
Wants=network-online.target
After=network-online.target containerd.service

[Service]
ExecStart=/usr/local/bin/kubelet
# Until kubeadm has written its configuration it ends at once: it is tried again for as long as that takes.
Restart=always
StartLimitInterval=0
RestartSec=10

[Install]
WantedBy=multi-user.target
";

/// The files that kubeadm writes and the kubelet reads.
const KUBELET_DROP_IN: &str = "\
# Settings of this host go to KUBELET_EXTRA_ARGS in /etc/default/kubelet.
[Service]
Environment=\"KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf\"
Environment=\"KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml\"
# Flags that kubeadm derives from its configuration.
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/local/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
";

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use quorate_plan::observation::Cgroup;

    use super::*;
    use crate::{programs::bundle::tests::write, runtime::containerd::tests::runtime, testing};

    #[test]
    fn beside_packages_lies_what_they_lack() {
        let machine = testing::machine();
        let id = write(
            &machine,
            "",
            &[
                ("bin/kubeadm", "binary", "k"),
                ("bin/etcdctl", "binary", "e"),
                ("cni/bridge", "cni-plugin", "b"),
                ("cni/flannel", "cni-plugin", "f"),
            ],
        );
        machine.write("/proc/1/limits", "Max open files 1024 20000 files\n");
        let from = Packages {
            repository: "http://packages.example.org/deb/".into(),
            key_file: "k".into(),
            key: "k".into(),
            version: "1.35.4-1.1".into(),
            official: None,
        };
        let settings = runtime(Cgroup::V1);
        let installed = beside_packages(&machine.paths, &id, &settings, &from).unwrap();
        let places: Vec<_> = installed
            .files
            .keys()
            .map(|path| path.display().to_string())
            .collect();
        assert_eq!(
            places,
            [
                CONTAINERD_CONFIG,
                open_files::DROP_IN,
                CONTAINERD_DROP_IN,
                "/opt/cni/bin/flannel",
                "/usr/local/bin/etcdctl"
            ]
        );
        let config = machine.read(CONTAINERD_CONFIG);
        for line in [
            "version = 2",
            "sandbox_image = \"quorate.local/pause:3.10.1\"",
            "restrict_oom_score_adj = true",
            "SystemdCgroup = false",
        ] {
            assert!(config.lines().any(|one| one == line), "{config}");
        }
        // A host keeps the source of its components.
        durable::write_json(&machine.paths.state("components.json"), &installed).unwrap();
        let before = Installed::read(&machine.paths).unwrap();
        assert!(same_source(before.as_ref(), Some(&from)).is_ok());
        assert!(same_source(None, Some(&from)).is_ok() && same_source(None, None).is_ok());
        let err = same_source(before.as_ref(), None).unwrap_err();
        assert!(
            err.to_string().contains("from packages, not from a bundle"),
            "{err}"
        );
    }

    #[test]
    fn a_plugin_of_another_pod_network_stays() {
        const PLUGIN: &str = "/opt/cni/bin/portmap";
        let machine = testing::machine();
        let install = |text| {
            let id = write(&machine, "", &[("cni/portmap", "cni-plugin", text)]);
            install(&machine.paths, &id, &runtime(Cgroup::V2)).unwrap()
        };
        let record = |installed: Installed| {
            durable::write_json(&machine.paths.state("components.json"), &installed).unwrap();
            edited::all(&machine.paths, &installed).unwrap().len()
        };
        assert_eq!(record(install("1")), 0);
        // The first attempt is interrupted before its record.
        install("22");
        assert_eq!(record(install("22")), 0);
        machine.write(PLUGIN, "calico");
        assert_eq!(record(install("333")), 1);
        assert_eq!(machine.read(PLUGIN), "calico");
        machine.write(PLUGIN, "");
        assert_eq!(record(install("333")), 0);
        assert_eq!(machine.read(PLUGIN), "333");
    }

    #[test]
    fn installed_twice_is_installed_once() {
        let machine = testing::machine();
        let id = write(
            &machine,
            "",
            &[
                ("bin/kubeadm", "binary", "k"),
                ("cni/bridge", "cni-plugin", "b"),
                ("images/x.tar", "image", "x"),
            ],
        );
        let settings = runtime(Cgroup::V2);
        let first = install(&machine.paths, &id, &settings).unwrap();
        assert_eq!(first.files.len(), 6);
        assert_eq!(machine.read("/usr/local/bin/kubeadm"), "k");
        assert_eq!(machine.read("/opt/cni/bin/bridge"), "b");
        let mode = fs::metadata(machine.paths.at("/usr/local/bin/kubeadm")).unwrap();
        assert_eq!(mode.permissions().mode() & 0o777, 0o755);
        durable::write_json(&machine.paths.state("components.json"), &first).unwrap();
        assert_eq!(install(&machine.paths, &id, &settings).unwrap(), first);

        // A program of the owner stays, and a lost one comes back.
        machine.write("/usr/local/bin/kubeadm", "patched");
        assert_eq!(install(&machine.paths, &id, &settings).unwrap(), first);
        assert_eq!(machine.read("/usr/local/bin/kubeadm"), "patched");
        machine.write("/usr/local/bin/kubeadm", "");
        let again = install(&machine.paths, &id, &settings).unwrap();
        assert_ne!(again, first);
        assert!(
            !restart_needed(Some(&first), &again),
            "kubeadm is not containerd"
        );
        assert!(restart_needed(None, &again));
        assert_eq!(machine.read("/usr/local/bin/kubeadm"), "k");
        machine.write(&format!("/var/lib/quorate/bundles/{id}/bin/kubeadm"), "K");
        machine.write("/usr/local/bin/kubeadm", "");
        assert!(install(&machine.paths, &id, &settings).is_err());
        assert_eq!(
            machine.read("/usr/local/bin/kubeadm"),
            "",
            "not replaced by a damaged one"
        );
    }
}
