//! Runs single phases of kubeadm, always with a configuration file and never with settings as flags. Start at [`Kubeadm`].

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use quorate_base::releases::{RESTART_PERIOD_SINCE, V1BETA4_SINCE};
use quorate_plan::{
    control_plane::{
        adopted::{CERTIFICATES, api_versions},
        timers::TimerFlags,
    },
    kubeadm::{ClusterSettings, Peer},
    observation::MachineKind,
    primitives::{proxies, version::Version},
};

use super::manifest;
use crate::{
    error::ActionError,
    runtime::cgroup_driver,
    system::{
        command::{Command, CommandError, TOOL_WITHIN, Tools},
        durable,
        paths::Paths,
        removal,
    },
};

/// The folder of all private files and folders.
const PRIVATE: &str = "private";

/// kubeadm with the configuration of one host.
pub(crate) struct Kubeadm<'a> {
    paths: &'a Paths,
    tools: &'a Tools,
    program: String,
    config: Private,
    /// Environment variables that kubeadm copies into static pods.
    proxies: BTreeMap<String, String>,
    timers: TimerFlags,
    within: Duration,
}

/// A file or folder in memory that only root can read. It is deleted when this value is dropped.
pub(crate) struct Private {
    path: PathBuf,
}

impl Private {
    /// Creates a file with this content.
    pub(crate) fn file(paths: &Paths, name: &str, bytes: &[u8]) -> Result<Self, ActionError> {
        let path = Self::place(paths, name)?;
        durable::write(&path, bytes, 0o600)?;
        Ok(Self { path })
    }

    /// Creates an empty folder.
    pub(crate) fn folder(paths: &Paths, name: &str) -> Result<Self, ActionError> {
        let path = Self::place(paths, name)?;
        removal::remove_folder(&path)?;
        durable::private_folder(&path)?;
        Ok(Self { path })
    }

    /// Removes the files of a killed action. The caller must hold the host lock, so that no other action uses them.
    pub(crate) fn sweep(paths: &Paths) -> Result<(), ActionError> {
        Ok(removal::remove_folder(&paths.run(PRIVATE))?)
    }

    fn place(paths: &Paths, name: &str) -> Result<PathBuf, ActionError> {
        for folder in ["", PRIVATE] {
            durable::private_folder(&paths.run(folder))?;
        }
        Ok(paths.run(PRIVATE).join(name))
    }

    /// Its path.
    pub(crate) fn path(&self) -> &std::path::Path {
        &self.path
    }
}

impl Drop for Private {
    fn drop(&mut self) {
        // If it cannot be removed, the next boot or the next action removes it, since it is in memory.
        let _ = if self.path.is_dir() {
            removal::remove_folder(&self.path)
        } else {
            durable::remove(&self.path)
        };
    }
}

/// Settings in addition to those of the cluster.
#[derive(Default)]
pub(crate) struct Extra<'a> {
    /// The folder for certificates, if it is not `/etc/kubernetes/pki`.
    pub(crate) certificates: Option<&'a std::path::Path>,
    /// The bootstrap token to create. By default, kubeadm would create one that is valid for a day.
    pub(crate) token: Option<&'a str>,
    /// The kubelet restarts exited containers after 10 s each time, instead of a delay that doubles up to 5 minutes. This applies to control-plane
    /// nodes: after a boot, controller manager and scheduler exit until their API server serves.
    pub(crate) restarts_soon: bool,
}

const RESTART_PERIOD: &str = "crashLoopBackOff:\n  maxContainerRestartPeriod: 10s\n";

/// The properties that this host's kubelet is configured for. `first` has those of the cluster's first node.
pub(crate) fn own_kind(
    paths: &Paths,
    first: MachineKind,
) -> Result<MachineKind, durable::FileError> {
    let swaps = durable::read_text(&paths.at("/proc/swaps"))?.unwrap_or_default();
    Ok(MachineKind {
        cgroup: cgroup_driver::of(paths)?.unwrap_or(first.cgroup),
        swap: swaps.lines().count() > 1,
        shared_disk: crate::system::confinement::shares_disk(paths)?,
        ..first
    })
}

impl<'a> Kubeadm<'a> {
    /// kubeadm for one host. `within` is the time limit for each call.
    pub(crate) fn new(
        paths: &'a Paths,
        tools: &'a Tools,
        settings: &ClusterSettings,
        node: &Peer,
        extra: &Extra<'_>,
        within: Duration,
    ) -> Result<Self, ActionError> {
        link_certificates(paths, settings)?;
        // Settings without the cluster's configuration do not name the folder.
        let folder = Some(paths.pki_folder()).filter(|folder| folder != CERTIFICATES);
        let extra = Extra {
            certificates: extra
                .certificates
                .or(folder.as_deref().map(std::path::Path::new)),
            ..*extra
        };
        let mut own = settings.clone();
        own.kind = own_kind(paths, own.kind)?;
        let ipv6 = crate::system::ipv6::beside_ipv4(paths)?.remove(&node.address);
        let text = for_version(
            configuration(&own, node, ipv6, &extra),
            &settings.kubernetes,
        );
        Ok(Self {
            paths,
            tools,
            program: "kubeadm".to_owned(),
            config: Private::file(paths, "kubeadm.yaml", text.as_bytes())?,
            proxies: settings.proxies(node),
            timers: settings.timers.clone(),
            within,
        })
    }

    /// Another kubeadm than the installed one, with a configuration of the caller.
    pub(crate) fn with_configuration(
        paths: &'a Paths,
        tools: &'a Tools,
        program: &str,
        text: &str,
    ) -> Result<Self, ActionError> {
        Ok(Self {
            paths,
            tools,
            program: program.to_owned(),
            config: Private::file(paths, "kubeadm.yaml", text.as_bytes())?,
            proxies: BTreeMap::new(),
            timers: TimerFlags::default(),
            within: TOOL_WITHIN,
        })
    }

    /// Runs any command of kubeadm that takes a configuration, and returns its output.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<String, CommandError> {
        let command = Command::new(&self.program, self.within)
            .args(arguments)
            .arg("--config")
            .arg(self.config.path());
        self.tools.run(command).await?.text()
    }

    /// Runs `kubeadm init phase PHASE`.
    pub(crate) async fn phase(&self, phase: &[&str]) -> Result<(), CommandError> {
        self.tools.run(self.command(phase)).await.map(drop)
    }

    /// Runs `kubeadm init phase PHASE` with additional flags.
    pub(crate) async fn phase_with(
        &self,
        phase: &[&str],
        flags: &[(&str, &std::path::Path)],
    ) -> Result<(), CommandError> {
        let mut command = self.command(phase);
        for (flag, value) in flags {
            command = command.arg(flag).arg(value);
        }
        self.tools.run(command).await.map(drop)
    }

    fn command(&self, phase: &[&str]) -> Command {
        Command::new(&self.program, self.within)
            .args(["init", "phase"])
            .args(phase)
            .arg("--config")
            .arg(self.config.path())
    }

    /// A folder with the files that a phase would write.
    pub(crate) async fn dry_run(&self, phase: &[&str]) -> Result<Private, ActionError> {
        let folder = Private::folder(self.paths, "manifests")?;
        let mut render = self
            .command(phase)
            .arg("--dry-run")
            .env("KUBEADM_INIT_DRYRUN_DIR", folder.path());
        for name in proxies::NAMES {
            if let Some(value) = self.proxies.get(name) {
                render = render.env(name, value);
            }
        }
        self.tools.run(render).await?;
        // Before 1.32, kubeadm writes them into a new folder in there.
        let entries = |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten();
        for file in entries(folder.path().join("tmp"))
            .flat_map(|own| entries(own.path()))
            .collect::<Vec<_>>()
        {
            durable::rename(&file.path(), &folder.path().join(file.file_name()))?;
        }
        Ok(folder)
    }

    /// The static pod manifests that a phase would write, by name without `.yaml`. If kubeadm wrote them directly into the kubelet's folder, the pods
    /// would start before Quorate has checked and changed the manifests.
    pub(crate) async fn manifests(
        &self,
        phase: &[&str],
    ) -> Result<BTreeMap<String, String>, ActionError> {
        let folder = self.dry_run(phase).await?;
        let mut found = BTreeMap::new();
        let entries = std::fs::read_dir(folder.path())
            .map_err(durable::FileError::new("read", folder.path()))?;
        for entry in entries {
            let path = entry
                .map_err(durable::FileError::new("read", folder.path()))?
                .path();
            let name = path.file_name().and_then(|name| name.to_str());
            let Some(name) = name.and_then(|name| name.strip_suffix(".yaml")) else {
                continue;
            };
            if let Some(text) = durable::read_text(&path)? {
                let timers = self
                    .timers
                    .of(name)
                    .map(|(flag, value)| (&**flag, &**value));
                let text = manifest::with_flags(&text, timers)
                    .ok_or_else(|| durable::FileError::senseless(&path, "it has no command"))?;
                found.insert(name.to_owned(), text);
            }
        }
        Ok(found)
    }
}

/// The documents of a configuration in the API version that kubeadm of this version reads.
pub(crate) fn for_version(text: String, kubernetes: &str) -> String {
    if Version::parse(kubernetes).is_none_or(|version| version.minor() >= V1BETA4_SINCE) {
        return text;
    }
    let older = |document: &str| {
        let mut config: serde_json::Value = serde_saphyr::from_str(document).ok()?;
        api_versions::downgrade(&mut config);
        Some(
            config
                .as_object()?
                .iter()
                .map(|(key, value)| [key, ": ", &value.to_string(), "\n"].concat())
                .collect::<String>(),
        )
    };
    // kubeadm reports a document that cannot be read.
    text.split("\n---\n")
        .map(|document| older(document).unwrap_or_else(|| document.to_owned()))
        .collect::<Vec<_>>()
        .join("\n---\n")
}

/// On a new host of a cluster with its own `certificatesDir`, links kubeadm's default folder to that one. No file on the host names it yet, and
/// `kubeadm join` always writes the CA to the default.
pub(crate) fn link_certificates(
    paths: &Paths,
    settings: &ClusterSettings,
) -> Result<(), durable::FileError> {
    let (link, folder) = (
        paths.at(CERTIFICATES),
        settings
            .adopted
            .as_ref()
            .and_then(|adopted| adopted.certificate_folder()),
    );
    let Some(folder) = folder
        .map(|folder| paths.at(folder))
        .filter(|folder| !link.is_symlink() && !folder.join("ca.crt").exists())
    else {
        return Ok(());
    };
    let create = || {
        std::fs::create_dir_all(&folder)?;
        std::fs::create_dir_all(&link)?;
        // This fails unless it is empty.
        std::fs::remove_dir(&link)?;
        std::os::unix::fs::symlink(&folder, &link)
    };
    create().map_err(durable::FileError::new(
        "link the cluster's folder for certificates at",
        &link,
    ))
}

fn configuration(
    settings: &ClusterSettings,
    node: &Peer,
    ipv6: Option<std::net::Ipv6Addr>,
    extra: &Extra<'_>,
) -> String {
    let mut text = settings.init_configuration(node, ipv6);
    if let Some(folder) = extra.certificates {
        text = text
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("\"certificatesDir\":"))
            .collect();
        let kind = "kind: ClusterConfiguration\n";
        let with = format!("{kind}certificatesDir: \"{}\"\n", folder.display());
        text = text.replacen(kind, &with, 1);
    }
    if let Some(token) = extra.token {
        let kind = "kind: InitConfiguration\n";
        let with = format!(
            "{kind}bootstrapTokens:\n- token: \"{token}\"\n  ttl: 15m0s\n  description: {}\n",
            crate::kubernetes::token::DESCRIPTION
        );
        text = text.replacen(kind, &with, 1);
    }
    let minor = settings.kubernetes.split('.').nth(1);
    let minor = minor.and_then(|minor| minor.parse().ok());
    if extra.restarts_soon && minor.is_some_and(|minor: u32| minor >= RESTART_PERIOD_SINCE) {
        text = with_restart_period(text);
    }
    text
}

/// Adds [`RESTART_PERIOD`], unless the cluster's owner has set the period or a feature gate without which the kubelet refuses it.
fn with_restart_period(text: String) -> String {
    let decided = [
        "maxContainerRestartPeriod",
        "KubeletCrashLoopBackOffMax",
        "AllBeta",
    ];
    if decided.iter().any(|name| text.contains(name)) {
        return text;
    }
    let kind = "kind: KubeletConfiguration\n";
    // The configuration of an adopted cluster has the key without a value. Of two equal keys, kubeadm uses the last one.
    text.replacen("\"crashLoopBackOff\": {}\n", "", 1).replacen(
        kind,
        &format!("{kind}{RESTART_PERIOD}"),
        1,
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::PermissionsExt;

    use quorate_plan::{
        kubeadm::Peer,
        observation::{Cgroup, EndpointName, MachineKind},
    };

    use super::*;
    use crate::testing;

    pub(crate) fn settings() -> ClusterSettings {
        ClusterSettings {
            timers: Default::default(),
            by_hand: Default::default(),
            without_kube_proxy: false,
            fixed_conntrack_limit: false,
            proxy_mode: None,
            extra: Default::default(),
            cluster: "demo".parse().unwrap(),
            kubernetes: "1.35.4".into(),
            endpoint: EndpointName {
                host: "api.demo.internal".into(),
                port: 6443,
            },
            sans: ["api.demo.internal".to_owned()].into(),
            pods: "10.244.0.0/16".into(),
            services: "10.96.0.0/12".into(),
            images: [(
                "kube-apiserver".to_owned(),
                "quorate.local/kube-apiserver:v1.35.4".to_owned(),
            )]
            .into(),
            kind: MachineKind {
                cgroup: Cgroup::V2,
                oom_score_adjustable: true,
                swap: false,
                shared_disk: false,
            },
            adopted: None,
        }
    }

    #[test]
    fn folders_and_tokens_go_into_the_right_document() {
        let node = Peer {
            name: "cp-1".parse().unwrap(),
            address: "10.0.0.1".parse().unwrap(),
        };
        let extra = Extra {
            certificates: Some(std::path::Path::new("/x")),
            token: Some("abcdef.0123456789abcdef"),
            restarts_soon: true,
        };
        let text = configuration(&settings(), &node, None, &extra);
        let documents: Vec<serde_json::Value> = serde_saphyr::from_multiple(&text).unwrap();
        let of = |kind: &str| documents.iter().find(|doc| doc["kind"] == kind).unwrap();
        assert_eq!(of("ClusterConfiguration")["certificatesDir"], "/x");
        let token = &of("InitConfiguration")["bootstrapTokens"][0];
        assert_eq!(token["token"], "abcdef.0123456789abcdef");
        assert_eq!(token["description"], "quorate");
        assert_eq!(of("KubeProxyConfiguration")["mode"], "iptables");
        let restarts = &of("KubeletConfiguration")["crashLoopBackOff"];
        assert_eq!(restarts["maxContainerRestartPeriod"], "10s");
        let older = ClusterSettings {
            kubernetes: "1.34.4".into(),
            ..settings()
        };
        assert!(!configuration(&older, &node, None, &extra).contains("crashLoopBackOff"));
        let plain = configuration(&settings(), &node, None, &Extra::default());
        assert!(!plain.contains("certificatesDir") && !plain.contains("bootstrapTokens"));
        assert!(plain.contains("mode: iptables\n"));
    }

    #[test]
    fn an_adopted_cluster_gets_the_restart_period_unless_its_owner_has_decided() {
        let period = |fields: &str| {
            let cluster = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n";
            let adopted =
                quorate_plan::control_plane::adopted::Adopted::read(cluster, Some(fields)).unwrap();
            let text = adopted
                .kubelet_configuration(settings().kind.cgroup)
                .unwrap();
            // This parser refuses a key that is there twice.
            let read: serde_json::Value =
                serde_saphyr::from_str(&with_restart_period(text)).unwrap();
            read["crashLoopBackOff"]["maxContainerRestartPeriod"].clone()
        };
        assert_eq!(period("maxPods: 50"), "10s");
        assert_eq!(period("crashLoopBackOff: {}"), "10s");
        assert_eq!(
            period("crashLoopBackOff: {maxContainerRestartPeriod: 1m}"),
            "1m"
        );
        assert!(period("featureGates: {KubeletCrashLoopBackOffMax: false}").is_null());
    }

    #[test]
    fn private_files_are_roots_alone_and_go_away() {
        let machine = testing::machine();
        let file = Private::file(&machine.paths, "join.yaml", b"secret").unwrap();
        let mode = |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode();
        let path = file.path().to_owned();
        assert_eq!(mode(&path) & 0o777, 0o600);
        assert_eq!(mode(&machine.paths.run("")) & 0o777, 0o700);
        drop(file);
        assert!(!path.exists());
        let folder = Private::folder(&machine.paths, "f").unwrap();
        std::fs::write(folder.path().join("x"), "").unwrap();
        let path = folder.path().to_owned();
        drop(folder);
        assert!(!path.exists());

        // As if the process had been killed.
        let left = Private::file(&machine.paths, "join.yaml", b"secret").unwrap();
        let path = left.path().to_owned();
        std::mem::forget(left);
        Private::sweep(&machine.paths).unwrap();
        assert!(!path.exists());
        Private::sweep(&machine.paths).unwrap();
    }
}
