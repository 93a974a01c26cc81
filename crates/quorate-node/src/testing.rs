//! A machine in a temporary folder, and the intent of its operator.

use std::time::Duration;

use quorate_plan::{
    Claim, Fence, Goal, Intent, Missing, Observation, Operator, Seen,
    intent::BundleRef,
    kubeadm::Peer,
    observation::{ApiView, Readyz},
    spec,
};

use crate::{
    ensure::{Progress, Work},
    seal::Identity,
    system::{command::Tools, paths::Paths},
};

/// A machine. Its folder is deleted when this value is dropped.
pub(crate) struct Machine {
    _folder: tempfile::TempDir,
    pub(crate) paths: Paths,
}

impl Machine {
    /// Writes a file of the machine.
    pub(crate) fn write(&self, absolute: &str, text: impl AsRef<[u8]>) {
        let path = self.paths.at(absolute);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// Reads a file of the machine.
    pub(crate) fn read(&self, absolute: &str) -> String {
        std::fs::read_to_string(self.paths.at(absolute)).unwrap()
    }
}

/// Runs a test on a machine that is `node` of a cluster without observations.
pub(crate) fn with_work<T>(machine: &Machine, node: &str, f: impl FnOnce(&Work<'_>) -> T) -> T {
    let once = async |work: &Work<'_>| f(work);
    let done = std::pin::pin!(with_work_async(machine, node, once));
    match done.poll(&mut std::task::Context::from_waker(std::task::Waker::noop())) {
        std::task::Poll::Ready(done) => done,
        std::task::Poll::Pending => unreachable!("nothing is waited for"),
    }
}

/// Like [`with_work`], for asynchronous code.
pub(crate) async fn with_work_async<T>(
    machine: &Machine,
    node: &str,
    f: impl AsyncFnOnce(&Work<'_>) -> T,
) -> T {
    with_patience(machine, node, Duration::ZERO, f).await
}

/// Like [`with_work`], for asynchronous code that may wait for that time.
pub(crate) async fn with_patience<T>(
    machine: &Machine,
    node: &str,
    patience: Duration,
    f: impl AsyncFnOnce(&Work<'_>) -> T,
) -> T {
    let node = node.parse().unwrap();
    let claim = Claim {
        fence: Fence(1),
        operator: Operator {
            user: "ann".into(),
            machine: "desk".into(),
            pid: 1,
            run: "r".into(),
        },
        since: 0,
        intent: intent(),
    };
    f(&Work {
        paths: &machine.paths,
        node: &node,
        seen: &Observation::default(),
        claim: &claim,
        tools: &Tools::default(),
        identity: &Identity::generate(),
        sealed: Vec::new(),
        receipt: None,
        progress: &Progress(tokio::sync::mpsc::unbounded_channel().0),
        patience,
    })
    .await
}

/// A host with that name.
pub(crate) fn peer(name: &str) -> Peer {
    Peer {
        name: name.parse().unwrap(),
        address: [10, 0, 0, 11].into(),
    }
}

/// An empty machine.
pub(crate) fn machine() -> Machine {
    let folder = tempfile::tempdir().unwrap();
    Machine {
        paths: Paths::below(folder.path()),
        _folder: folder,
    }
}

/// A cluster without machines.
pub(crate) fn intent() -> Intent {
    let file = "apiVersion: quorate/v1\nname: demo\nkubernetes: 1.35.4\nprovider: { kind: ssh }\nnetwork: { cni: none }\n\
                endpoint: { host: api.demo.internal, balancer: { kind: external } }\n\
                controlPlane: { bringUp: together, hosts: [{ name: cp-1, address: 10.0.0.1 }] }\n";
    let (mut spec, _) = spec::parse(file, "demo.yaml").unwrap();
    spec.control_plane.clear();
    Intent {
        spec,
        bundle: BundleRef {
            id: "0".repeat(64),
            kubernetes: "1.35.4".into(),
            images: [].into(),
        },
        binary: "1".repeat(64),
        goal: Goal::Converge,
        accepted: [].into(),
        removed_from_spec: [].into(),
        removed_workers: [].into(),
        own_recipients: Vec::new(),
        binaries: [].into(),
        whole: None,
    }
}

/// An API server that is ready, and whose other data is unknown.
pub(crate) fn ready_api() -> ApiView {
    fn untold<T>() -> Seen<T> {
        Seen::Unknown(Missing::not_looked("the API's contents"))
    }
    ApiView {
        compatibility: None,
        served_not_after: None,
        forbids_admin: false,
        calico_guesses_addresses: false,
        proxy_sets_conntrack_limit: Seen::now(false),
        proxy_mode: Seen::now(None),
        unreachable_webhooks: untold(),
        absent_objects: untold(),
        readyz: Readyz {
            ready: true,
            status: 200,
            failing: [].into(),
        },
        version: "1.35.4".into(),
        nodes: untold(),
        endpoints: untold(),
        kubeadm: untold(),
        cluster_info: untold(),
        workloads: untold(),
        node_images: untold(),
        cluster_dns: untold(),
        notes: untold(),
        tokens: untold(),
        uploaded_certs: untold(),
        conversion: untold(),
    }
}

/// Whether this user can run `nft` and `iptables-nft` in a separate network namespace. Otherwise reports the test as skipped.
pub(crate) fn has_packet_filters() -> bool {
    const PROBE: &str = "nft --version; iptables-nft --version";
    let output = std::process::Command::new("unshare")
        .args(["--net", "--map-root-user", "sh", "-ec", PROBE])
        .output()
        .unwrap();
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        eprintln!("SKIPPED: packet rules cannot be tested: {}", said.trim());
    }
    output.status.success()
}

/// Set when a test runs in a separate mount namespace.
const INSIDE: &str = "QUORATE_TEST_IN_NAMESPACE";

/// Whether this test runs in a separate mount namespace. Otherwise starts the test with that full name in one, and checks that it succeeds.
pub(crate) fn in_namespace(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    if !nix::unistd::geteuid().is_root() {
        eprintln!("SKIPPED: {test}: only root has mount namespaces and devices");
        return false;
    }
    let output = std::process::Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .stderr(std::process::Stdio::inherit())
        .output()
        .unwrap();
    // With a wrong name it succeeds without running anything.
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && printed.contains(" 1 passed"),
        "{test} in a namespace of its own: {printed}"
    );
    false
}
