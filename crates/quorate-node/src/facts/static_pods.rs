//! Whether the control plane's static pods run on this host, and otherwise the last error of the pod or of the kubelet. Start at [`look`].
//!
//! A mirror pod in the API only has the last report of a kubelet, and there is none if the kubelet cannot start pods. So this connects to the
//! components directly.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read as _, Seek as _, SeekFrom},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use quorate_plan::{
    Missing, Seen,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    observation::{Manifest, StaticPod},
    primitives::{secrets, seen::Why},
};
use tokio::{net::TcpStream, time::timeout};

use super::{component_http, patience};
use crate::{
    kubernetes::clients,
    system::{
        command::{Command, Tools},
        interfaces,
        paths::Paths,
        shown,
    },
};

/// Components with `/healthz` on a separate port: the manifest's name, and the default port.
const CONTROLLERS: [(&str, u16); 2] = [(CONTROLLER_MANAGER, 10257), (SCHEDULER, 10259)];

/// The address on which etcd listens on every control-plane node that kubeadm set up.
const LOCAL_ETCD: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2379);

/// Maximum age of a container's log. The kubelet restarts a crashing container at least every five minutes, so an older log is not from its last
/// start.
const LOG_AGE_MAX: Duration = Duration::from_secs(600);

/// How much of a log's end is read, in bytes. A component that cannot start writes little.
const LOG_BYTES_MAX: u64 = 32 << 10;

/// Number of lines that are read from the kubelet's log. The kubelet repeats its errors every few seconds.
const KUBELET_LINES_MAX: &str = "300";

/// The messages with which the kubelet exits.
const KUBELET_EXITS: [&str; 3] = [
    "\"command failed\"",
    "\"Failed to start ContainerManager\"",
    "\"Failed to start cAdvisor\"",
];

/// Time limit for reading the kubelet's log. A cause is useful, but all other facts become older while this one is collected.
const JOURNAL_WITHIN: Duration = Duration::from_millis(500);

/// Maximum length of a reported error, in characters. The end is kept, because it has the cause.
const ERROR_MAX: usize = 240;

pub(super) async fn look(
    paths: &Paths,
    tools: &Tools,
    manifests: &Seen<BTreeMap<String, Manifest>>,
) -> Seen<BTreeMap<String, StaticPod>> {
    let manifests = match manifests.get() {
        Ok(manifests) => manifests,
        Err(missing) => return Seen::Unknown(missing),
    };
    let own = interfaces::addresses();
    let api = clients::apiserver_address(manifests);
    let mut probes = vec![
        ("etcd", Probe::Connects(Some(LOCAL_ETCD))),
        (API_SERVER, Probe::Connects(api)),
    ];
    for (name, port) in CONTROLLERS {
        if let Some(manifest) = manifests.get(name) {
            probes.push((name, Probe::Healthz(address(manifest, port, &own))));
        }
    }
    let looks = probes
        .into_iter()
        .filter(|(name, _)| manifests.contains_key(*name))
        .map(|(name, probe)| async move { (name.to_owned(), of(paths, tools, name, probe).await) });
    Seen::now(join_all(looks).await.into_iter().collect())
}

/// If a component did not respond, adds the reason why its pod does not run.
pub(super) fn with_cause<T>(
    seen: Seen<T>,
    pods: &Seen<BTreeMap<String, StaticPod>>,
    name: &str,
) -> Seen<T> {
    let Seen::Unknown(Missing {
        what,
        why: Why::NoAnswer { detail },
    }) = seen
    else {
        return seen;
    };
    let pod = pods.get().ok().and_then(|pods| pods.get(name));
    let detail = match pod {
        Some(StaticPod::NotStarted { error }) => format!("the kubelet does not start it: {error}"),
        Some(StaticPod::Failing { error }) if !detail.contains(error.as_str()) => {
            format!("{detail}; its last error: {error}")
        }
        Some(StaticPod::Failing { .. } | StaticPod::Running) | None => detail,
    };
    Seen::Unknown(Missing::no_answer(what, detail))
}

/// How to check a component.
enum Probe {
    /// Connect to this address. `None`: the manifest has no address.
    Connects(Option<SocketAddr>),
    /// Request `/healthz` at this address. `Err`: the reason why there is no such address.
    Healthz(Result<SocketAddr, String>),
}

/// The address of a component's `/healthz` on this host.
///
/// # Errors
/// If `--bind-address` is not an address of this host. At another host's address, that host's own component would respond.
fn address(manifest: &Manifest, port: u16, own: &BTreeSet<IpAddr>) -> Result<SocketAddr, String> {
    let port = manifest
        .flag("secure-port")
        .and_then(|port| port.parse().ok())
        .unwrap_or(port);
    let text = manifest.flag("bind-address").unwrap_or("0.0.0.0");
    let bound = match text.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        Ok(address) if address.is_loopback() || own.contains(&address) => address,
        Ok(_) | Err(_) => {
            let text = shown::line(text);
            return Err(format!(
                "--bind-address={text}, which is not an address of this host"
            ));
        }
    };
    Ok(SocketAddr::new(bound, port))
}

async fn of(paths: &Paths, tools: &Tools, name: &'static str, probe: Probe) -> StaticPod {
    let mut listens = false;
    let seen = match probe {
        Probe::Connects(None) => "its manifest has no address to check".to_owned(),
        Probe::Connects(Some(address)) => {
            match timeout(patience(), TcpStream::connect(address)).await {
                Ok(Ok(_)) => return StaticPod::Running,
                Ok(Err(err)) => format!("{address}: {err}"),
                Err(_) => format!("{address}: no answer within {} s", patience().as_secs_f32()),
            }
        }
        Probe::Healthz(Err(error)) => return StaticPod::Failing { error },
        Probe::Healthz(Ok(address)) => match component_http::healthz(address).await {
            // The component runs, even if it rejects anonymous requests.
            Ok(status) if status < 500 => return StaticPod::Running,
            Ok(status) => {
                let error = format!("/healthz answers {status}");
                return StaticPod::Failing { error };
            }
            Err(err) => {
                listens = matches!(
                    timeout(patience() / 4, TcpStream::connect(address)).await,
                    Ok(Ok(_))
                );
                format!("{address}: {err}")
            }
        },
    };
    let own = paths.clone();
    let log = tokio::task::spawn_blocking(move || last_log(&own, name)).await;
    match log.expect("reading a log does not panic") {
        // A process that hangs has survived the errors in its log, unless the port belongs to another program.
        Some(log) => StaticPod::Failing {
            error: last_error(&log)
                .filter(|error| !listens || error.contains("already in use"))
                .unwrap_or(seen),
        },
        None => match kubelet_error(tools, name).await {
            Some(error) => StaticPod::NotStarted { error },
            None => StaticPod::Failing { error: seen },
        },
    }
}

/// The end of the last container log that is newer than the manifest and the boot. `None`: there is no recent one.
pub(crate) fn last_log(paths: &Paths, name: &str) -> Option<String> {
    let changed = |path: &PathBuf| {
        std::fs::metadata(path)
            .and_then(|meta| meta.modified())
            .ok()
    };
    let manifest = changed(&paths.manifest(name))?;
    let pods = std::fs::read_dir(paths.at("/var/log/pods")).ok()?;
    let prefix = format!("kube-system_{name}-");
    let folders = pods
        .flatten()
        .filter(|pod| pod.file_name().to_string_lossy().starts_with(&prefix))
        .filter_map(|pod| std::fs::read_dir(pod.path().join(name)).ok());
    let logs = folders.flatten().flatten().map(|entry| entry.path());
    let (at, path) = logs
        .filter_map(|path| Some((changed(&path)?, path)))
        .max()?;
    let age = SystemTime::now().duration_since(at).unwrap_or_default();
    // /run is created at each boot. Before Linux 5.18, it has no time of creation.
    let booted = std::fs::metadata(paths.at("/run")).and_then(|meta| meta.created());
    if at < manifest || booted.is_ok_and(|booted| at < booted) || age > LOG_AGE_MAX {
        return None;
    }
    let mut file = crate::system::durable::open(&path).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_BYTES_MAX)))
        .ok()?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// The last error in a container's log. Before the container's own text, each line has a time, a stream and a tag.
fn last_error(log: &str) -> Option<String> {
    let written = |line: &'_ str| line.splitn(4, ' ').nth(3).unwrap_or(line).to_owned();
    log.lines().rev().find_map(|line| error_in(&written(line)))
}

/// The kubelet's last error about this pod, or about the kubelet itself.
pub(crate) async fn kubelet_error(tools: &Tools, name: &str) -> Option<String> {
    let journal = Command::new("journalctl", JOURNAL_WITHIN).args([
        "--unit=kubelet",
        "--boot",
        "--no-pager",
        "--output=cat",
        "--lines",
        KUBELET_LINES_MAX,
    ]);
    let text = tools.run(journal).await.ok()?.text().ok()?;
    about(&text, name)
}

fn about(journal: &str, name: &str) -> Option<String> {
    let pod = format!("{name}-");
    let matters = |line: &&str| {
        // A static pod starts without the API server, so a failed request for its mirror pod is no cause.
        let is_request = ["/api/v1/namespaces/", "status for pod", "a mirror pod"]
            .iter()
            .any(|words| line.contains(words));
        let is_about_pod = line.contains(&pod) && !is_request;
        is_about_pod || KUBELET_EXITS.iter().any(|words| line.contains(words))
    };
    journal.lines().rev().filter(matters).find_map(error_in)
}

/// The error in a line of a log, if it has one. Supports the formats of klog and of etcd, which writes JSON.
pub(crate) fn error_in(line: &str) -> Option<String> {
    if let Ok(entry) = serde_json::from_str::<serde_json::Value>(line) {
        let field = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
        let severe = matches!(field("level").as_str(), "error" | "fatal" | "panic");
        let (message, error) = (field("msg"), field("error"));
        return severe.then(|| capped(if error.is_empty() { &message } else { &error }));
    }
    let is_klog = |line: &str| {
        let mut bytes = line.bytes();
        matches!(bytes.next(), Some(b'E' | b'F')) && bytes.take(4).all(|byte| byte.is_ascii_digit())
    };
    // The third to fifth are from CoreDNS, and the last two are from etcd's parser of flags.
    let beginnings = [
        "panic: ",
        "Error: ",
        "[FATAL] ",
        "plugin/",
        "/etc/coredns/",
        "flag provided but",
        "invalid value ",
    ];
    if beginnings.iter().any(|words| line.starts_with(words)) {
        return Some(capped(line));
    }
    let (_, message) = line.split_once("] ").filter(|_| is_klog(line))?;
    // kube-proxy logs this advice as an error at every start.
    if message.contains("nodePortAddresses is unset") {
        return None;
    }
    match message.split_once("err=\"") {
        Some((_, error)) => Some(capped(&quoted(error))),
        None => Some(capped(message)),
    }
}

/// The text up to its closing quote, without escape characters.
fn quoted(text: &str) -> String {
    let mut out = String::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match char {
            '"' => break,
            '\\' => out.extend(chars.next()),
            char => out.push(char),
        }
    }
    // A quotation within a quotation is escaped twice.
    out.replace('\\', "").trim_end_matches('"').to_owned()
}

pub(crate) fn capped(text: &str) -> String {
    // Remove secrets before the text is cut. Otherwise the rest of a URL may start within the password.
    let text = secrets::in_text(text);
    let length = text.chars().count();
    if length <= ERROR_MAX {
        return shown::line(&text);
    }
    let end: String = text.chars().skip(length - ERROR_MAX).collect();
    format!("…{}", shown::line(&end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn manifest(flags: &[&str]) -> Manifest {
        Manifest {
            image: String::new(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            mounts: BTreeSet::new(),
            files: BTreeMap::new(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: BTreeMap::new(),
        }
    }

    #[test]
    fn only_this_host_is_asked() {
        let own: BTreeSet<IpAddr> = ["10.0.0.12".parse().unwrap()].into();
        let at = |flags: &[&str]| address(&manifest(flags), 10257, &own).map(|to| to.to_string());
        assert_eq!(at(&[]).unwrap(), "127.0.0.1:10257");
        assert_eq!(
            at(&["--bind-address=127.0.0.1"]).unwrap(),
            "127.0.0.1:10257"
        );
        assert_eq!(
            at(&["--bind-address=::", "--secure-port=1"]).unwrap(),
            "127.0.0.1:1"
        );
        assert_eq!(
            at(&["--bind-address=10.0.0.12"]).unwrap(),
            "10.0.0.12:10257"
        );
        let other = at(&["--bind-address=10.0.0.11"]).unwrap_err();
        assert_eq!(
            other,
            "--bind-address=10.0.0.11, which is not an address of this host"
        );
    }

    #[tokio::test]
    async fn an_earlier_error_does_not_explain_a_component_that_hangs() {
        let (machine, name) = (crate::testing::machine(), "kube-scheduler");
        machine.write("/etc/kubernetes/manifests/kube-scheduler.yaml", "");
        let log = "/var/log/pods/kube-system_kube-scheduler-cp-1_1/kube-scheduler/0.log";
        machine.write(log, "t stderr F E0101 00:00:00.0 1 a.go:1] forbidden\n");
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        let blames_log = async || {
            let pod = of(
                &machine.paths,
                &Tools::default(),
                name,
                Probe::Healthz(Ok(address)),
            )
            .await;
            matches!(pod, StaticPod::Failing { error } if error.contains("forbidden"))
        };
        assert!(!blames_log().await);
        drop(silent);
        assert!(blames_log().await);
    }

    #[test]
    fn the_last_error_of_a_component() {
        let log = "2026-01-01T00:00:00.1Z stderr F I0101 00:00:00.000000       1 serving.go:1] \"Generated self-signed cert in-memory\"\n\
                   2026-01-01T00:00:00.2Z stderr F E0101 00:00:00.000000       1 run.go:72] \"command failed\" err=\"failed to create listener: failed to listen on 10.0.0.11:10257: listen tcp 10.0.0.11:10257: bind: cannot assign requested address\"\n\
                   2026-01-01T00:00:00.3Z stderr F I0101 00:00:00.000000       1 x.go:1] \"bye\"\n";
        let error = last_error(log).unwrap();
        assert!(error.starts_with("failed to create listener"), "{error}");
        assert!(
            error.ends_with("cannot assign requested address"),
            "{error}"
        );
        let etcd = "2026-01-01T00:00:00.1Z stderr F {\"level\":\"fatal\",\"msg\":\"discovery failed\",\"error\":\"member count is unequal\"}\n\
                    2026-01-01T00:00:00.1Z stderr F {\"level\":\"info\",\"msg\":\"x\"}\n";
        assert_eq!(last_error(etcd).unwrap(), "member count is unequal");
        assert_eq!(last_error("a b c I0101 x] y\n"), None);
        assert_eq!(last_error(""), None);
        assert_eq!(
            last_error(
                "a b c E0101 x] \"Kube-proxy configuration may be incomplete or incorrect\" err=\"nodePortAddresses is unset\""
            ),
            None
        );
    }

    #[test]
    fn why_a_kubelet_starts_no_pod() {
        let journal = "I0101 00:00:00.000000 7 kubelet.go:1] \"SyncLoop ADD\" pods=[\"kube-system/etcd-cp2\"]\n\
                       E0101 00:00:00.000000 7 pod_workers.go:1] \"Error syncing pod, skipping\" err=\"failed to \\\"CreatePodSandbox\\\" for \\\"etcd-cp2_kube-system(1)\\\" with CreatePodSandboxError: \\\"Failed to generate sandbox config for pod \\\\\\\"etcd-cp2\\\\\\\": open /run/systemd/resolve/resolv.conf: no such file or directory\\\"\" pod=\"kube-system/etcd-cp2\"\n\
                       E0101 00:00:00.000000 7 lease.go:1] \"Failed to ensure lease exists\" err=\"refused\"\n";
        let error = about(journal, "etcd").unwrap();
        let cause = "open /run/systemd/resolve/resolv.conf: no such file or directory";
        assert!(error.ends_with(cause), "{error}");
        assert_eq!(about(journal, "kube-scheduler"), None);
        let own = "E0101 00:00:00.000000 7 run.go:72] \"command failed\" err=\"failed to run Kubelet: running with swap on is not supported\"\n";
        let error = about(own, "etcd").unwrap();
        assert!(error.contains("swap"), "{error}");
        let restarting = "E0101 00:00:00.000000 7 kubelet.go:1745] \"Failed to start ContainerManager\" err=\"failed to initialize top level QOS containers\"\n\
                          E0101 00:00:01.000000 8 status_manager.go:1] \"Failed to get status for pod\" err=\"Get \\\"https://10.0.0.2:6443/api/v1/namespaces/kube-system/pods/etcd-cp2\\\": connection refused\"\n\
                          E0101 00:00:02.000000 8 status_manager.go:2] \"Failed to update status for pod\" pod=\"kube-system/etcd-cp2\" err=\"failed to patch status\"\n\
                          E0101 00:00:03.000000 8 status_manager.go:1] \"Failed to get status for pod\" err=\"pods \\\"etcd-cp2\\\" is forbidden\"\n\
                          E0101 00:00:04.000000 8 kubelet.go:2] \"Failed creating a mirror pod\" err=\"pods \\\"etcd-cp2\\\" already exists\"\n";
        let cause = "failed to initialize top level QOS containers";
        assert_eq!(about(restarting, "etcd").unwrap(), cause);
    }

    #[test]
    fn a_log_of_an_earlier_manifest_or_boot_says_nothing() {
        let machine = testing::machine();
        let log = "/var/log/pods/kube-system_kube-scheduler-cp1_a1/kube-scheduler/0.log";
        machine.write(log, "old\n");
        assert_eq!(
            last_log(&machine.paths, "kube-scheduler"),
            None,
            "no manifest"
        );
        machine.write("/etc/kubernetes/manifests/kube-scheduler.yaml", "");
        let earlier = SystemTime::now() - Duration::from_secs(60);
        let set = |path: &str, at: SystemTime| {
            let file = std::fs::File::options()
                .write(true)
                .open(machine.paths.at(path))
                .unwrap();
            file.set_modified(at).unwrap();
        };
        set(log, earlier);
        assert_eq!(last_log(&machine.paths, "kube-scheduler"), None);
        set(
            "/etc/kubernetes/manifests/kube-scheduler.yaml",
            earlier - LOG_AGE_MAX,
        );
        assert_eq!(last_log(&machine.paths, "kube-scheduler").unwrap(), "old\n");
        set(log, earlier - LOG_AGE_MAX);
        assert_eq!(last_log(&machine.paths, "kube-scheduler"), None);
        set(log, earlier);
        machine.write("/run/utmp", "");
        let knows_boot = machine
            .paths
            .at("/run")
            .metadata()
            .unwrap()
            .created()
            .is_ok();
        assert_eq!(
            last_log(&machine.paths, "kube-scheduler").is_none(),
            knows_boot
        );
    }

    #[test]
    fn what_was_not_seen_has_its_cause() {
        let pods = |pod| Seen::now(BTreeMap::from([("etcd".to_owned(), pod)]));
        let refused = || Seen::<()>::Unknown(Missing::no_answer("etcd", "connection refused"));
        let error = || "open resolv.conf: no such file".to_owned();
        let told = |pod| {
            with_cause(refused(), &pods(pod), "etcd")
                .get()
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            told(StaticPod::NotStarted { error: error() }),
            "etcd could not be checked: the kubelet does not start it: open resolv.conf: no such file"
        );
        assert_eq!(
            told(StaticPod::Failing { error: error() }),
            "etcd could not be checked: connection refused; its last error: open resolv.conf: no such file"
        );
        assert_eq!(
            told(StaticPod::Running),
            "etcd could not be checked: connection refused"
        );
    }

    #[tokio::test]
    async fn a_host_without_manifests_has_no_static_pods() {
        let machine = testing::machine();
        let seen = look(
            &machine.paths,
            &Tools::default(),
            &Seen::now(BTreeMap::new()),
        )
        .await;
        assert_eq!(seen.get().unwrap(), &BTreeMap::new());
    }
}
