//! Tests connections with the real `ssh` and `sshd` on the loopback interface. A separate mount namespace keeps the files of the "host" apart from
//! this machine's. Needs root and OpenSSH's client.
//!
//! This program also acts as the `quorate` binary on that host, if it is started as `node serve`. See `serve`.

mod jump;
mod openssh;
mod outside;
mod serve;
mod sshd;
mod transfers;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use quorate_exec::{HostError, Hosts as _, Look};
use quorate_plan::{
    Change, Claim, Fence, HostState, NodeName, Observation, Operator, Request, Sealed,
    SecretTransfer, Seen, derived::health::SILENT_LOOKS_MIN, observation::HostReport, state,
};
use quorate_providers::{Control, NodeBinary, SshAccess, SshHosts, SshSettings};
use sshd::Sshd;

/// The test cases by name.
const CASES: &[(&str, fn())] = &[
    (
        "the_unpacked_server_accepts_a_login",
        sshd::the_unpacked_server_accepts_a_login,
    ),
    (
        "only_present_helpers_are_named",
        openssh::only_present_helpers_are_named,
    ),
    ("an_unknown_host_key_is_refused", || run(unknown_key)),
    ("a_changed_host_key_is_refused", || run(changed_key)),
    ("a_foreign_identity_is_not_let_in", || run(foreign_identity)),
    ("keys_behind_a_jump_host_are_shown", || {
        run(jump::keys_behind_a_jump_host)
    }),
    ("a_jump_host_refuses", || run(jump::refusing_jump_host)),
    ("a_jump_host_drops_no_login", || run(jump::many_logins)),
    ("a_pinned_key_is_valid_at_another_address", || {
        run(outside::pinned_key)
    }),
    ("a_tunnel_forwards_until_its_host_is_gone", || {
        run(outside::tunnel)
    }),
    ("a_tunnel_reports_why_it_fails", || {
        run(outside::failing_tunnel)
    }),
    ("nobody_listens", || run(nobody_listens)),
    ("a_host_that_hangs_is_given_up", || run(hangs)),
    ("the_binary_is_brought_once", || {
        run(transfers::brought_once)
    }),
    ("a_host_gets_the_binary_for_its_processor", || {
        run(transfers::two_machines)
    }),
    ("a_binary_for_another_machine_is_not_written", || {
        run(transfers::other_machine)
    }),
    ("calls_are_answered", || run(calls)),
    ("a_lost_channel_is_unreachable_and_then_open_again", || {
        run(lost_channel)
    }),
    ("a_restarted_sshd_is_found_again", || run(restarted)),
    ("a_host_that_acts_still_reports", || run(acts_and_reports)),
    ("a_backup_is_here_once_it_is_whole", || {
        run(transfers::backup)
    }),
    ("a_bundle_goes_on_where_it_was_interrupted", || {
        run(transfers::bundle)
    }),
];

fn run<F: Future<Output = ()>>(case: impl FnOnce() -> F) {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(case());
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args == ["node", "serve"] {
        serve::serve();
        return;
    }
    if let [node, backup, to, recipient] = args.as_slice()
        && [node, backup, to] == ["node", "backup", "--to"]
    {
        serve::give_backup(recipient);
        return;
    }
    if args.iter().any(|arg| arg == "--list") {
        for (name, _) in CASES {
            println!("{name}: test");
        }
        return;
    }
    let filters: Vec<&String> = args.iter().filter(|arg| !arg.starts_with('-')).collect();
    let exact = args.iter().any(|arg| arg == "--exact");
    let chosen = |name: &str| {
        filters.is_empty()
            || filters.iter().any(|filter| {
                if exact {
                    name == filter.as_str()
                } else {
                    name.contains(filter.as_str())
                }
            })
    };
    if let Some(reason) = sshd::missing() {
        assert!(std::env::var_os("CI").is_none(), "{reason}");
        eprintln!("SKIPPED: {reason}");
        return;
    }
    let mut failed = 0;
    for (name, case) in CASES.iter().filter(|(name, _)| chosen(name)) {
        let begun = Instant::now();
        let end = std::panic::catch_unwind(case);
        let verdict = if end.is_ok() { "ok" } else { "FAILED" };
        println!(
            "test {name} ... {verdict} ({} ms)",
            begun.elapsed().as_millis()
        );
        failed += u32::from(end.is_err());
    }
    if failed > 0 {
        println!("{failed} failed");
        std::process::exit(101);
    }
}

fn node() -> NodeName {
    "cp-1".parse().expect("a name")
}

/// An `sshd` and the data to connect to it.
struct Rig {
    // Must be dropped first: it closes the shared connection while the server still runs.
    hosts: SshHosts,
    sshd: Sshd,
    dir: tempfile::TempDir,
}

impl Rig {
    fn new() -> Self {
        Self::with(|_, _| {})
    }

    fn with(change: impl FnOnce(&mut SshAccess, &mut SshSettings)) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("qx")
            .tempdir_in("/tmp")
            .expect("a directory");
        let sshd = Sshd::start(dir.path());
        let mut access = SshAccess {
            address: [127, 0, 0, 1].into(),
            port: sshd.port(),
            user: "root".into(),
            identity: Some(dir.path().join("identity")),
            sudo: false,
            known_hosts: vec![dir.path().join("known_hosts")],
            own_configuration: false,
            alias: None,
            host_key_alias: None,
        };
        let mut settings = SshSettings {
            control: Control::new(dir.path().join("c")),
            binaries: NodeBinary::open(&own_program())
                .expect("this program")
                .into(),
            bundle: None,
            backups: None,
            look: Look {
                compatibility: false,
                proxy_mode: false,
                cluster: "demo".parse().expect("a name"),
                endpoint: None,
                dns: None,
                etcd_device: None,
                conversion: None,
            },
            etcd_devices: BTreeMap::new(),
        };
        change(&mut access, &mut settings);
        let hosts = SshHosts::new(settings, BTreeMap::from([(node(), access)]))
            .expect("the directory is ours");
        Self { hosts, sshd, dir }
    }

    /// The path on this machine of a file on the host.
    fn on_host(&self, path: &str) -> PathBuf {
        self.sshd.root().join(path.trim_start_matches('/'))
    }

    async fn report(&self) -> Seen<HostReport> {
        self.hosts.report(&node()).await
    }

    async fn ensure(&self, ensure: HostState) -> (Result<usize, HostError>, Vec<String>) {
        self.ensure_with(ensure, Vec::new()).await
    }

    async fn ensure_with(
        &self,
        ensure: HostState,
        sealed: Vec<Sealed>,
    ) -> (Result<usize, HostError>, Vec<String>) {
        let mut lines = Vec::new();
        let request = Request {
            fence: Fence(1),
            ensure,
            change: Some(Change::AddVoter { node: node() }),
            sealed,
            receipt: None,
            accepted: Default::default(),
            peer_observations: Observation::default(),
        };
        let end = self
            .hosts
            .ensure(&node(), request, &mut |line| lines.push(line))
            .await;
        (end.map(|outcome| outcome.changed.len()), lines)
    }

    async fn end(self) {
        self.hosts.close(true).await;
    }
}

fn own_program() -> PathBuf {
    std::env::current_exe().expect("this program has a path")
}

fn why(seen: Seen<HostReport>) -> String {
    match seen {
        Seen::Known { .. } => panic!("expected that the host is not seen"),
        Seen::Unknown(missing) => missing.to_string(),
    }
}

#[track_caller]
fn known(seen: Seen<HostReport>) -> HostReport {
    match seen {
        Seen::Known { value, .. } => value,
        Seen::Unknown(missing) => panic!("{missing}"),
    }
}

async fn unknown_key() {
    let rig = Rig::with(|access, _| {
        std::fs::write(&access.known_hosts[0], "").expect("written");
    });
    let why = why(rig.report().await);
    assert!(
        why.contains("its host key is in none of") && why.contains("ssh-keygen -lf"),
        "{why}"
    );
    assert!(
        !rig.on_host("/var/lib/quorate").exists(),
        "nothing was written"
    );
    rig.end().await;
}

async fn changed_key() {
    let rig = Rig::with(|access, _| {
        let known = std::fs::read_to_string(&access.known_hosts[0]).expect("read");
        let other = sshd::new_key(&access.known_hosts[0].with_file_name("other"));
        let host = known.split_whitespace().next().expect("a host");
        std::fs::write(&access.known_hosts[0], format!("{host} {other}\n")).expect("written");
    });
    let why = why(rig.report().await);
    assert!(
        why.contains("its host key is not the one in") && why.contains("nothing was sent to it"),
        "{why}"
    );
    // For an action this is a failure, because waiting does not help.
    let claimed = rig.hosts.release(&node(), Fence(1)).await;
    assert!(
        matches!(claimed, Err(HostError::Failed { .. })),
        "{claimed:?}"
    );
    assert!(
        !rig.on_host("/var/lib/quorate").exists(),
        "nothing was written"
    );
    rig.end().await;
}

async fn foreign_identity() {
    let rig = Rig::with(|access, _| {
        let other = access.known_hosts[0].with_file_name("foreign");
        sshd::new_key(&other);
        access.identity = Some(other);
    });
    let why = why(rig.report().await);
    assert!(
        why.contains("it refuses the login of root")
            && why.contains("Permission denied (publickey)"),
        "{why}"
    );
    rig.end().await;
}

async fn nobody_listens() {
    let rig = Rig::with(|access, _| {
        // This port was free a moment ago.
        access.port = sshd::free_port();
    });
    let why = why(rig.report().await);
    assert!(why.contains("no SSH server listens on its port"), "{why}");
    let released = rig.hosts.release(&node(), Fence(1)).await;
    assert!(
        matches!(released, Err(HostError::Unreachable { .. })),
        "{released:?}"
    );
    rig.end().await;
}

async fn hangs() {
    let rig = Rig::new();
    rig.sshd.freeze();
    let begun = Instant::now();
    let cause = why(rig.report().await);
    assert!(cause.contains("the connection timed out"), "{cause}");
    assert!(
        begun.elapsed() < Duration::from_secs(25),
        "{:?}",
        begun.elapsed()
    );
    // Once the host counts as down, observations do not wait for it.
    for _ in 1..SILENT_LOOKS_MIN {
        assert_eq!(why(rig.report().await), cause);
    }
    assert_eq!(rig.report().now_or_never().map(why), Some(cause));
    rig.sshd.thaw();
    let answers = async {
        while rig.report().await.get().is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let answered = tokio::time::timeout(Duration::from_secs(60), answers).await;
    answered.expect("the host is observed again");
    rig.end().await;
}

fn claim(intent: quorate_plan::Intent) -> Claim {
    Claim {
        fence: Fence(7),
        operator: Operator {
            user: "u".into(),
            machine: "m".into(),
            pid: 1,
            run: "r".into(),
        },
        since: 0,
        intent,
    }
}

async fn calls() {
    let rig = Rig::new();
    let report = known(rig.report().await);
    assert!(report.facts.machine.get().is_err(), "a blank host");
    let claim = claim(serve::intent());
    let fencing = rig.hosts.claim(&node(), &claim).await.expect("claimed");
    assert_eq!((fencing.highest, fencing.claim), (Fence(7), Some(claim)));
    rig.hosts
        .release(&node(), Fence(7))
        .await
        .expect("released");
    // No operation holds the lock with this token.
    let error = rig
        .hosts
        .release(&node(), Fence(6))
        .await
        .expect_err("refused");
    assert!(matches!(error, HostError::Refused { .. }), "{error:?}");
    let recipient = rig.hosts.recipient(&node()).await.expect("a recipient");
    let what = SecretTransfer::CaSet { from: node() };
    let sealed = rig
        .hosts
        .seal(Fence(7), &what, &recipient)
        .await
        .expect("sealed");
    assert_eq!(sealed.0, format!("to {}", recipient.0));
    let (end, lines) = rig
        .ensure(HostState::TokensDeleted(state::TokensDeleted {}))
        .await;
    assert_eq!(end.expect("done"), 0);
    // Control characters in a host's messages are escaped.
    assert_eq!(lines, ["halfway \\u{1b}[2J"]);
    let (end, _) = rig
        .ensure(HostState::Bundle(state::Bundle {
            id: "nowhere".into(),
        }))
        .await;
    let error = end.expect_err("failed").to_string();
    assert_eq!(error, "cp-1: no bundle\\u{7} here");
    rig.end().await;
}

async fn lost_channel() {
    let rig = Rig::new();
    let begun = Instant::now();
    // The fake binary exits during this request.
    let (end, _) = rig.ensure(HostState::Guarded(state::Guarded {})).await;
    let error = end.expect_err("lost");
    assert!(matches!(error, HostError::Unreachable { .. }), "{error:?}");
    assert!(
        begun.elapsed() < Duration::from_secs(10),
        "{:?}",
        begun.elapsed()
    );
    let (end, _) = rig
        .ensure(HostState::TokensDeleted(state::TokensDeleted {}))
        .await;
    assert!(end.is_ok(), "{end:?}");
    // If a caller stops waiting, the next request must not read the rest of the old response.
    let waited = tokio::time::timeout(
        Duration::from_millis(300),
        rig.ensure(HostState::Network(state::Network {
            network: quorate_plan::state::PodNetwork::Manifest {
                digest: "slow".into(),
                text: String::new(),
            },
        })),
    )
    .await;
    assert!(waited.is_err(), "it takes two seconds there");
    let (end, lines) = rig
        .ensure(HostState::TokensDeleted(state::TokensDeleted {}))
        .await;
    assert!(end.is_ok() && lines.len() == 1, "{end:?} {lines:?}");
    rig.end().await;
}

async fn restarted() {
    let mut rig = Rig::new();
    known(rig.report().await);
    let (end, _) = rig
        .ensure(HostState::TokensDeleted(state::TokensDeleted {}))
        .await;
    assert!(end.is_ok(), "{end:?}");
    rig.hosts.recipient(&node()).await.expect("a recipient");
    rig.sshd.restart();
    // The new session cannot decrypt secrets of the old one. A run has to encrypt them again.
    let sealed = vec![Sealed("sealed".into())];
    let (end, _) = rig
        .ensure_with(HostState::TokensDeleted(state::TokensDeleted {}), sealed)
        .await;
    let error = end.expect_err("the session is gone");
    assert!(matches!(error, HostError::Unreachable { .. }), "{error:?}");
    // Both channels were idle when the connection was cut.
    known(rig.report().await);
    let (end, _) = rig
        .ensure(HostState::TokensDeleted(state::TokensDeleted {}))
        .await;
    assert!(end.is_ok(), "{end:?}");
    rig.end().await;
}

async fn acts_and_reports() {
    let rig = Rig::new();
    known(rig.report().await);
    let slow = HostState::Network(state::Network {
        network: quorate_plan::state::PodNetwork::Manifest {
            digest: "slow".into(),
            text: String::new(),
        },
    });
    let begun = Instant::now();
    let look = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let begun = Instant::now();
        known(rig.report().await);
        begun.elapsed()
    };
    let ((end, _), looked) = futures_util::future::join(rig.ensure(slow), look).await;
    assert!(end.is_ok(), "{end:?}");
    assert!(begun.elapsed() >= Duration::from_secs(2));
    assert!(looked < Duration::from_secs(1), "{looked:?}");
    rig.end().await;
}
