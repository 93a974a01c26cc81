//! A restore and a recovery are killed once in each phase, at seeded points, and continued.

use anyhow::{Result, ensure};
use quorate_testkit::conform::Happened;

use super::{
    cluster::{Cluster, NAME},
    encrypted,
    restore::{NODES, destroy, exists, restored, write},
};
use crate::harness::{
    judge::ETCDCTL,
    kill::{Ended, Place, run_until},
    stage::{Stage, said},
};

/// The words of the journal lines with which a step of a phase starts and ends, and how many such steps are sure to start.
struct Phase {
    started: [&'static str; 2],
    satisfied: [&'static str; 2],
    steps: usize,
}

impl Phase {
    const fn new(state: &'static str, steps: usize) -> Self {
        Self {
            started: ["\"stepStarted\"", state],
            satisfied: ["\"stepStands\"", state],
            steps,
        }
    }
}

/// The survivor's restore, and then the joins of two empty hosts.
static RECOVERY: [Phase; 7] = [
    Phase::new("restoreStopped", 1),
    Phase::new("restoreInstalled", 1),
    Phase::new("restoreStarted", 1),
    Phase::new("restoreStaged", 2),
    Phase::new(r#"{"host":{"learner""#, 1),
    Phase::new(r#"{"host":{"voter""#, 1),
    Phase::new("restoreFinished", 2),
];

/// The phases after which all members are stopped, and none has been started.
static UNTIL_INSTALLED: [Phase; 3] = [
    Phase::new("restoreStaged", NODES.len()),
    Phase::new("restoreStopped", NODES.len()),
    Phase::new("restoreInstalled", NODES.len()),
];

static FROM_STARTED: [Phase; 3] = [
    Phase::new("restoreStarted", NODES.len()),
    Phase::new("guarded", 1),
    Phase::new("restoreFinished", NODES.len()),
];

/// Restores the backup on the running nodes. One of them also loses power.
pub fn restore(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (cluster.file.as_str(), &cluster.hosts);
    let restore = ["restore", &cluster.backup, "--yes", "-f", file];
    let newer = write(stage, "newer")?;
    kill_in(stage, &restore, &UNTIL_INSTALLED)?;

    hosts.power_off("cp-2")?;
    hosts.power_on("cp-2")?;
    hosts.booted("cp-2")?;
    stage.check(
        "a stopped node stays stopped after a boot",
        hosts.holds("cp-2", "! pgrep -x 'kubelet|etcd'"),
    );
    let apply = stage.quorate(&["apply", "--yes", "-f", file])?;
    stage.check(
        "`apply` is refused meanwhile",
        said(&apply).contains("restore-unfinished"),
    );

    kill_in(stage, &restore, &FROM_STARTED)?;
    complete(stage, &restore, file)?;
    restored(stage, &cluster.token, newer, 2)?;
    stage.check(
        "an object from after the backup is gone",
        !exists(stage, "newer")?,
    );
    cluster.check(stage)
}

/// Two nodes are lost. One host is reinstalled, and a new one takes the place of the other.
pub fn recover(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let [reinstalled, survivor, lost] = cluster.nodes;
    let last = write(stage, "before-the-loss")?;
    // A survivor may lack the last writes. After a linearizable read it has them all.
    cluster.hosts.run(survivor, &format!("{ETCDCTL} get /"))?;
    destroy(stage, &cluster.file, &[reinstalled, lost])?;
    cluster.substitute_last(stage)?;

    let recover = ["recover", "--yes", "-f", &cluster.file];
    kill_in(stage, &recover, &RECOVERY)?;
    complete(stage, &recover, &cluster.file)?;
    // More replicas than any scenario before it leaves.
    restored(stage, &cluster.token, last, 4)?;
    stage.check(
        "the last write before the loss is there",
        exists(stage, "before-the-loss")?,
    );
    encrypted::all_decrypt(stage, &cluster.hosts, &cluster.nodes);
    cluster.check(stage)
}

/// Runs the command once for each phase, and kills it when one of the phase's steps starts, or when the first one is satisfied.
fn kill_in(stage: &mut Stage, verb: &[&str], phases: &'static [Phase]) -> Result<()> {
    for phase in phases {
        let (words, times) = match stage.random(phase.steps + 1) {
            0 => (&phase.satisfied, 1),
            times => (&phase.started, times),
        };
        let is_killed = run_until(stage, verb, &Place::at_lines(words, times))? == Ended::Killed;
        let what = format!("`{}` is killed at {words:?} number {times}", verb[0]);
        stage.check(&what, is_killed);
        ensure!(is_killed, "the remaining checks need an unfinished run");
    }
    Ok(())
}

/// Runs the command to its end.
fn complete(stage: &mut Stage, verb: &[&str], file: &str) -> Result<()> {
    stage.succeed(verb)?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    let lock = stage.succeed(&["lock", "show", "-o", "json", "-f", file])?;
    stage.check(
        &format!("`{}` leaves no lock", verb[0]),
        !said(&lock).contains("\"operator\""),
    );
    Ok(())
}
