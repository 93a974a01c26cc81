//! An upgrade to the next minor version, built from its release candidate. Start at [`run`].

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{minor::name_version, patch::check_version};
use crate::{
    backup::restore,
    harness::{judge::has_nothing_to_do, stage::Stage},
    security::cluster::Cluster,
};

/// `tests/live/kubernetes-next` has the sources of the second one.
pub const VERSIONS: &[&str] = &["1.37.3", "1.38.0"];

const NAME: &str = "live-next";

/// Runs the scenario `upgrade-next`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let lines = "kubelet: { config: { maxPods: 50 } }\nencryption: true\n";
    let cluster = Cluster::create(stage, NAME, "172.31.177.0/24", (3, 1), 0, lines)?;
    let (file, new) = (&cluster.file, VERSIONS[1]);
    name_version(stage, file, new)?;
    let upgrade = ["upgrade", "--to", new, "--yes", "-f", file];
    stage.succeed(&upgrade)?;
    check_version(stage, &cluster.hosts, &cluster.control_plane, 4, new)?;
    has_nothing_to_do(stage, &upgrade)?;

    // The new kubeadm has only upgraded so far.
    for node in ["cp-3", "w-1"] {
        stage.succeed(&["replace", node, "--yes", "-f", file])?;
    }
    let backup = restore::create(stage, file)?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    cluster.check(stage)?;
    stage.succeed(&["check", "-f", file])?;
    has_nothing_to_do(stage, &["tune", "--yes", "-f", file])
}
