//! A patch upgrade and a reboot of all nodes under load, without a failed request on an established connection. Start at [`run`]. The benchmark of
//! upgrades shares [`Patch`].

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context, Result};

use super::minor::{KUBECTL, name_version};
use crate::catalogue::PATCH_PAIR;
use crate::harness::{
    bare::Bare,
    kill::{Ended, Place, run_until},
    load::{Load, NAMESPACE, STREAMS},
    stage::{Stage, said},
};

pub const NEW: &str = PATCH_PAIR[1];

/// The longest time that new connections should go without a response.
pub const GAP_TARGET_MS: u64 = 300;

/// The phases of an upgrade after its backup, and how the titles of their stages begin.
const PHASES: [(&str, &str); 3] = [
    ("static pods", "Upgrade the control plane of"),
    ("add-ons", "Upgrade the add-ons"),
    ("kubelets", "Upgrade the kubelet of"),
];

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let patch = Patch::staged(stage, "live-upgrade-patch", "172.31.104.0/24", 1, NEW)?;
    let load = Load::start_dense(&patch.kubeconfig, None, NAMESPACE)?;
    let mut parts = vec![("backup", load.now())];
    let upgrade = patch.upgrade(stage)?;
    for (phase, title) in PHASES {
        parts.push((phase, load.at(upgrade.began(title)?)));
    }
    patch.check_version(stage, NEW)?;

    parts.push(("reboot", load.now()));
    let stages = [upgrade.stages, reboot(stage, &patch)?.stages].concat();
    let summaries = load.finish_explained(stage, &parts, &stages)?;
    for ((part, _), [new, established @ ..]) in parts.iter().zip(summaries) {
        for (stream, summary) in STREAMS[1..].iter().zip(established) {
            let what = format!("{part}: {stream}: no request failed");
            stage.check_eq(&what, &summary.failed, &0);
        }
        // Times depend on this machine, so they are not checked.
        if new.longest_gap_ms >= GAP_TARGET_MS {
            stage.say(&format!(
                "{part}: new connections missed the target of {GAP_TARGET_MS} ms"
            ));
        }
    }
    patch.check_version(stage, NEW)
}

/// Reboots all nodes.
fn reboot(stage: &mut Stage, patch: &Patch) -> Result<Run> {
    let boots = || -> Result<Vec<String>> {
        let read = |node| patch.hosts.run(node, "cat /proc/sys/kernel/random/boot_id");
        ["cp-1", "cp-2", "cp-3", "w-1"]
            .into_iter()
            .map(read)
            .collect()
    };
    let before = boots()?;
    let all = stage.succeed(&["reboot", "--all", "--yes", "-f", &patch.file])?;
    stage.check(
        "the cluster is healthy afterwards",
        said(&all).contains("live-upgrade-patch: healthy"),
    );
    let after = boots()?;
    stage.check(
        "every node has booted",
        before.iter().zip(&after).all(|(old, new)| old != new),
    );
    Run::checked(stage, &patch.file, "reboot")
}

/// A cluster with three control-plane nodes, on whose nodes the new patch release is staged.
pub struct Patch {
    pub hosts: Bare,
    pub kubeconfig: PathBuf,
    /// The folder with the programs of the old version, on each node.
    pub old_programs: String,
    file: String,
    new: String,
    nodes: usize,
}

impl Patch {
    /// Creates the cluster, and stages the upgrade.
    pub fn staged(
        stage: &mut Stage,
        name: &str,
        subnet: &str,
        workers: u8,
        new: &str,
    ) -> Result<Self> {
        let file = stage.local_cluster(name, subnet, 3, workers)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        let hosts = Bare::open(name)?;
        let old_programs = hosts.run("cp-1", "ls -d /var/lib/quorate/bundles/*/bin")?;
        let kubeconfig = stage.directory.join("kubeconfig");
        let out = kubeconfig.display().to_string();
        stage.succeed(&["kubeconfig", "-f", &file, "--out", &out])?;
        name_version(stage, &file, new)?;
        let nodes = 3 + usize::from(workers);
        stage_only(stage, &file, nodes)?;
        Ok(Self {
            hosts,
            kubeconfig,
            old_programs: old_programs.trim().to_owned(),
            file,
            new: new.to_owned(),
            nodes,
        })
    }

    /// Completes the upgrade.
    pub fn upgrade(&self, stage: &mut Stage) -> Result<Run> {
        stage.succeed(&["upgrade", "--to", &self.new, "--yes", "-f", &self.file])?;
        Run::checked(stage, &self.file, "upgrade")
    }

    /// See [`check_version`].
    pub fn check_version(&self, stage: &mut Stage, version: &str) -> Result<()> {
        check_version(
            stage,
            &self.hosts,
            &["cp-1", "cp-2", "cp-3"],
            self.nodes,
            version,
        )
    }
}

/// Kills an upgrade once it is staged on all nodes: hosts that unpack it at once saturate the processors that they share here.
pub fn stage_only(stage: &mut Stage, file: &str, nodes: usize) -> Result<()> {
    let staged = Place::at_lines(&["stepStands", "upgradeStaged"], nodes);
    let ended = run_until(stage, &["upgrade", "--yes", "-f", file], &staged)?;
    stage.check_eq(
        "the upgrade is killed once it is staged",
        &ended,
        &Ended::Killed,
    );
    Ok(())
}

/// Checks that `count` kubelets and all API servers run this version.
pub fn check_version(
    stage: &mut Stage,
    hosts: &Bare,
    control_plane: &[&str],
    count: usize,
    version: &str,
) -> Result<()> {
    let nodes = hosts.run(
        control_plane[0],
        &format!("{KUBECTL} get nodes --no-headers"),
    )?;
    let has_it = |line: &&str| line.contains(" Ready ") && line.ends_with(version);
    stage.check_eq(
        &format!("all nodes accept pods, with the kubelet of {version}"),
        &nodes.lines().filter(has_it).count(),
        &count,
    );
    let serves = format!(
        "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get --raw /version | grep 'v{version}\"'"
    );
    for node in control_plane {
        let what = format!("the API server of {node} is {version}");
        stage.check(&what, hosts.holds(node, &serves));
    }
    Ok(())
}

/// Whether two titles are those of the same pass over the nodes, for different nodes.
fn is_another_node(one: &str, other: &str) -> bool {
    match (one.rsplit_once(' '), other.rsplit_once(' ')) {
        (Some(one), Some(other)) => one.0 == other.0 && one.1 != other.1,
        _ => false,
    }
}

/// The times of a run, from its journal.
#[derive(Default)]
pub struct Run {
    /// The titles of its stages, and when they began, in milliseconds since 1970.
    pub stages: Vec<(String, u64)>,
    /// The time between its first and its last step in which no step ran.
    pub idle_ms: u64,
    /// The part of that time between the last step for one node and the first for the next.
    pub idle_between_nodes_ms: u64,
    /// What its steps reported while they ran.
    progress: Vec<String>,
}

impl Run {
    /// When the first stage began whose title starts with these words.
    pub(super) fn began(&self, title: &str) -> Result<u64> {
        let first = self.stages.iter().find(|(one, _)| one.starts_with(title));
        let (_, at_ms) = first.with_context(|| format!("no stage begins with `{title}`"))?;
        Ok(*at_ms)
    }

    /// Like [`Self::last`], and checks how the run stopped the three API servers.
    fn checked(stage: &mut Stage, file: &str, verb: &str) -> Result<Self> {
        let run = Self::last(stage, file, verb)?;
        let mut lines: Vec<&str> = run.progress.iter().map(String::as_str).collect();
        lines.retain(|line| line.contains("stopping the API server") || line.contains(" hold "));
        stage.check_eq(
            "each API server was stopped once, and all requests were held back",
            &lines,
            &vec!["stopping the API server"; 3],
        );
        Ok(run)
    }

    /// Reads the last run of a command, and prints how long its stages took.
    pub(super) fn last(stage: &mut Stage, file: &str, verb: &str) -> Result<Self> {
        // Another run may follow it, which spreads cluster DNS.
        let runs = stage.json(&["journal", "list", "-o", "json", "-f", file])?;
        let runs = runs["items"].as_array().into_iter().flatten();
        let id = runs
            .filter(|run| run["verb"].as_str().is_some_and(|it| it.starts_with(verb)))
            .filter_map(|run| run["id"].as_str())
            .next_back()
            .with_context(|| format!("no run of `{verb}`"))?;
        let journal = stage.json(&["journal", "show", id, "-o", "json", "-f", file])?;
        let mut run = Self::default();
        let mut running = BTreeSet::new();
        // The stages for one node have the same title up to a colon.
        let mut visit = "";
        let mut idle_since: Option<(u64, &str)> = None;
        for entry in journal["items"].as_array().context("it has entries")? {
            let (event, at) = (&entry["event"], entry["at"].as_u64().context("a time")?);
            let step = event["step"].to_string();
            match event["event"].as_str() {
                Some("stageStarted") => {
                    let title = event["title"].as_str().context("a stage has a title")?;
                    visit = title.split_once(':').map_or(title, |(visit, _)| visit);
                    run.stages.push((title.to_owned(), at));
                }
                Some("stepStarted") => {
                    running.insert(step);
                    if let Some((since, before)) = idle_since.take() {
                        let idle_ms = at.saturating_sub(since);
                        run.idle_ms += idle_ms;
                        if is_another_node(before, visit) {
                            run.idle_between_nodes_ms += idle_ms;
                        }
                    }
                }
                Some("stepStands") if running.remove(&step) && running.is_empty() => {
                    idle_since = Some((at, visit));
                }
                Some("stepProgress") => run
                    .progress
                    .extend(event["line"].as_str().map(str::to_owned)),
                _ => {}
            }
        }
        for ((title, from), (_, to)) in run.stages.iter().zip(run.stages.iter().skip(1)) {
            stage.say(&format!("{:>7} ms  {title}", to.saturating_sub(*from)));
        }
        stage.say(&format!(
            "no step ran for {} ms, {} ms of them between nodes",
            run.idle_ms, run.idle_between_nodes_ms
        ));
        Ok(run)
    }
}
