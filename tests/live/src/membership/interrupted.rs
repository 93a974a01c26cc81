//! `quorate apply` is killed with SIGKILL while it changes the control-plane nodes under load. The change is rolled back, or continued.

use anyhow::Result;

use super::cluster::Cluster;
use crate::harness::{
    judge::members,
    kill,
    stage::{Stage, said},
};

/// Where the runs of one change are killed. A run is killed before step `2 * steps_apart`, and each busy host may then complete another
/// step. `kills_min` holds even if every run gets that far.
struct Sample {
    steps_apart: usize,
    kills_min: usize,
}

/// The plan has more than 20 steps, of which a run completes at most 7.
const REPLACE: Sample = Sample {
    steps_apart: 3,
    kills_min: 2,
};

/// The plan has more than 30 steps, of which a run completes at most 11.
const GROW: Sample = Sample {
    steps_apart: 5,
    kills_min: 2,
};

/// The plan has 16 steps, of which a run completes at most 7. Up to four more need no action.
const SHRINK: Sample = Sample {
    steps_apart: 3,
    kills_min: 1,
};

/// Kills a join halfway, and rolls it back. It needs `cp-1`, so it comes before the replacements. The next of them joins the same host again.
pub fn roll_back(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let load = cluster.load("quorate-live-rollback")?;
    let parts = [("a join is killed halfway and rolled back", load.now())];
    let (control_plane, file) = (&cluster.control_plane, cluster.file());
    let apply = ["apply", "--yes", "-f", file];
    control_plane.want(stage, &["cp-1", "cp-2", cluster.spare()?])?;
    kill::when_learner(stage, control_plane.hosts(), &apply)?;
    let members = members(control_plane.hosts(), "cp-1")?;
    stage.check_eq(
        "the killed join has left a learner (etcdctl)",
        &members.iter().filter(|member| member.learner).count(),
        &1,
    );
    control_plane.want(stage, cluster.nodes())?;
    let refused = stage.quorate(&apply)?;
    stage.check_eq("apply refuses beside it", &refused.status.code(), &Some(3));
    stage.check(
        "and says why",
        said(&refused).contains("learner-present") || said(&refused).contains("member-unstarted"),
    );
    stage.succeed(&["repair", "--yes", "-f", file])?;
    cluster.check(stage)?;
    cluster.finish(stage, load, &parts)
}

/// Replaces a healthy control-plane node that the seed chooses.
pub fn replace(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let load = cluster.load("quorate-live-replace-killed")?;
    let old = cluster.nodes()[stage.random(cluster.nodes().len())];
    let parts = [("a control-plane node is replaced", load.now())];
    cluster.substitute(stage, old)?;
    apply_with_kills(stage, cluster, &REPLACE)?;
    cluster.control_plane.judge_leaving_node(stage, old)?;
    cluster.finish(stage, load, &parts)
}

/// Adds two control-plane nodes, and removes the two oldest.
pub fn resize(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let load = cluster.load("quorate-live-resize-killed")?;
    let mut parts = vec![("three become five", load.now())];
    cluster.add(stage)?;
    cluster.add(stage)?;
    apply_with_kills(stage, cluster, &GROW)?;

    parts.push(("five become three", load.now()));
    let oldest = [cluster.nodes()[0], cluster.nodes()[1]];
    for node in oldest {
        cluster.remove(stage, node)?;
    }
    apply_with_kills(stage, cluster, &SHRINK)?;
    for node in oldest {
        cluster.control_plane.judge_leaving_node(stage, node)?;
    }
    cluster.finish(stage, load, &parts)
}

/// Applies the cluster file until a run completes, and checks the result.
fn apply_with_kills(stage: &mut Stage, cluster: &Cluster, sample: &Sample) -> Result<()> {
    let apply = ["apply", "--yes", "-f", cluster.file()];
    let kills = kill::until_done(stage, &apply, sample.steps_apart)?;
    stage.check(
        &format!(
            "there were at least {} kills (seen {kills})",
            sample.kills_min
        ),
        kills >= sample.kills_min,
    );
    cluster.check(stage)
}
