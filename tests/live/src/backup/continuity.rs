//! Checks what clients from before a restore depend on: revisions go on, their watches fail, and their writes are there. Start at [`Continuity`].

use std::{
    collections::BTreeMap,
    fs,
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    time::Duration,
};

use anyhow::{Context, Result};
use quorate_drill::{
    history::{self, Outcome, Write},
    probe::Seen,
};
use serde_json::Value;

use crate::harness::{programs::shell, stage::Stage};

/// The API's reason for `410 Gone`.
pub const TOO_OLD: &str = "too old resource version";

/// What a client observes after a restore.
#[derive(Debug)]
pub struct Continuity {
    /// The last revision that the client saw before the restore.
    pub seen: u64,
    /// The revision of its first write afterwards.
    pub written: u64,
    /// Whether the server reports that the client cannot continue from `seen`.
    pub is_expired: bool,
}

/// A way in which a restore misleads clients.
#[derive(Debug, PartialEq, Eq)]
enum Fault {
    RevisionWentBack,
    OldRevisionNotExpired,
}

impl Continuity {
    /// Observes etcd. `etcdctl` runs that program with the given arguments, and returns its output.
    pub fn of_etcd(seen: u64, etcdctl: impl Fn(&str) -> Result<String>) -> Result<Self> {
        let put: Value = serde_json::from_str(&etcdctl("put /quorate-live 1 -w json")?)?;
        let written = put["header"]["revision"].as_u64();
        let read = etcdctl(&format!("get /quorate-live --rev {seen}"));
        Ok(Self {
            seen,
            written: written.context("etcdctl prints no revision")?,
            is_expired: read.is_err_and(|error| format!("{error:#}").contains("been compacted")),
        })
    }

    fn faults(&self) -> Vec<Fault> {
        let back = (self.written <= self.seen).then_some(Fault::RevisionWentBack);
        let kept = (!self.is_expired).then_some(Fault::OldRevisionNotExpired);
        back.into_iter().chain(kept).collect()
    }

    /// Checks that the client is not misled.
    pub fn check(&self, stage: &mut Stage, server: &str) {
        let what = format!("{server}: revisions go on, and old ones have expired: {self:?}");
        stage.check_eq(&what, &self.faults(), &Vec::new());
    }
}

/// A process that is killed at the end of its scope.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _it_has_ended_already = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The negative control: etcdutl restores the same backup without a revision bump, and [`Continuity`] has to find both faults in that etcd.
pub fn detects_a_missing_bump(stage: &mut Stage, backup: &str, seen: u64) -> Result<()> {
    let bin = stage.bundle.join("bin");
    stage.succeed(&["backup", "unpack", backup, "unbumped"])?;
    let restore = "snapshot restore unbumped/etcd.snapshot --data-dir unbumped/data";
    shell(stage, &format!("{}/etcdutl {restore}", bin.display()))?;
    let free = || TcpListener::bind("127.0.0.1:0");
    let ports = (free()?, free()?);
    let url = |port: &TcpListener| port.local_addr().map(|at| format!("http://{at}"));
    let (clients, peers) = (url(&ports.0)?, url(&ports.1)?);
    drop(ports);
    let etcd = Command::new(bin.join("etcd"))
        .current_dir(&stage.directory)
        .args(["--data-dir", "unbumped/data", "--log-level", "fatal"])
        .args(["--listen-client-urls", &clients])
        .args(["--advertise-client-urls", &clients])
        .args(["--listen-peer-urls", &peers])
        .stdin(Stdio::null())
        .spawn();
    let etcd = Running(etcd.context("failed to start etcd")?);
    let etcdctl = |stage: &Stage, words: &str| {
        let line = format!("{}/etcdctl --endpoints {clients} {words}", bin.display());
        shell(stage, &line)
    };
    stage.wait("etcd serves it", Duration::from_secs(60), |stage| {
        etcdctl(stage, "endpoint health").is_ok()
    });
    let observed = Continuity::of_etcd(seen, |words| etcdctl(stage, words))?;
    drop(etcd);
    stage.check_eq(
        &format!("a restore without the revision bump is detected: {observed:?}"),
        &observed.faults(),
        &vec![Fault::RevisionWentBack, Fault::OldRevisionNotExpired],
    );
    Ok(fs::remove_dir_all(stage.directory.join("unbumped"))?)
}

/// The history of a load as a snapshot with this revision has to contain it: later writes count as not written.
pub struct History {
    writes: Vec<Write>,
    watched: Vec<(String, u64)>,
}

impl History {
    pub fn until(snapshot: u64, mut seen: Seen) -> Self {
        for write in &mut seen.writes {
            match write.outcome {
                Outcome::Acknowledged { revision } if revision > snapshot => {
                    write.outcome = Outcome::NotWritten;
                }
                Outcome::FoundThere => write.outcome = Outcome::Unknown,
                _ => {}
            }
        }
        seen.watched.retain(|(_, revision)| *revision <= snapshot);
        Self {
            writes: seen.writes,
            watched: seen.watched,
        }
    }

    /// Compares it with the ConfigMaps in the load's namespace, which `list` has as JSON.
    pub fn check(&self, stage: &mut Stage, list: &Value) {
        let entry = |item: &Value| -> Option<(String, u64)> {
            let text = |key: &str| item["metadata"][key].as_str();
            Some((text("name")?.into(), text("resourceVersion")?.parse().ok()?))
        };
        let items = list["items"].as_array().into_iter().flatten();
        let found: BTreeMap<String, u64> = items.filter_map(entry).collect();
        let count = self.watched.len();
        stage.check(&format!("{count} writes precede the snapshot"), count > 0);
        stage.check_eq(
            "each acknowledged one is there with its revision, and no later one",
            &history::check(&self.writes, &found, &self.watched),
            &Vec::new(),
        );
    }
}

/// Tells a background task that the work beside it has ended.
pub struct Ending(Receiver<()>);

impl Ending {
    /// Waits at most that long for the end.
    pub fn comes_within(&self, time: Duration) -> bool {
        self.0.recv_timeout(time) != Err(RecvTimeoutError::Timeout)
    }
}

/// Runs a task in the background during some work, and returns the task's result.
pub fn beside<T: Send>(
    task: impl FnOnce(Ending) -> Result<T> + Send,
    work: impl FnOnce() -> Result<()>,
) -> Result<T> {
    std::thread::scope(|scope| {
        let (working, ending) = mpsc::channel();
        let task = scope.spawn(move || task(Ending(ending)));
        let worked = work();
        drop(working);
        let result = task.join().expect("it does not panic");
        worked.and(result)
    })
}

/// Watches from a revision during a restore, and reconnects like an informer. Checks that the API makes it list again.
pub fn watched(
    stage: &mut Stage,
    kubeconfig: &Path,
    seen: u64,
    restore: impl FnOnce(&mut Stage) -> Result<()>,
) -> Result<()> {
    let path = "/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=10";
    let mut kubectl = Command::new(stage.bundle.join("bin/kubectl"));
    kubectl
        .arg("--kubeconfig")
        .arg(kubeconfig)
        .args(["--request-timeout=15s", "get", "--raw"])
        .arg(format!("{path}&resourceVersion={seen}"));
    let watcher = move |ending: Ending| -> Result<bool> {
        loop {
            let is_last = ending.comes_within(Duration::from_secs(1));
            let is_expired = crate::harness::stage::said(&kubectl.output()?).contains(TOO_OLD);
            if is_expired || is_last {
                return Ok(is_expired);
            }
        }
    };
    let is_expired = beside(watcher, || restore(stage))?;
    stage.check("a running watcher is told to list again", is_expired);
    Ok(())
}
