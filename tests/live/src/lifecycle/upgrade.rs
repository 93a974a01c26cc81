//! Under load, official components get a patch release from their package repository and registry.

use anyhow::Result;

use super::cluster::Cluster;
use crate::{
    harness::stage::Stage,
    upgrade::{
        minor::{is_complete, name_version},
        patch::{NEW, check_version, stage_only},
    },
};

/// Runs this scenario.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, nodes) = (&cluster.file, cluster.nodes());
    let version = cluster.repositories.add(stage, NEW)?;
    name_version(stage, file, NEW)?;
    stage_only(stage, file, nodes.len())?;
    let load = cluster.load(stage, "quorate-live-upgrade")?;
    let parts = [("upgrade", load.now())];
    stage.succeed(&["upgrade", "--to", NEW, "--yes", "-f", file])?;
    load.finish(stage, &parts)?;
    check_version(stage, &cluster.hosts, nodes, nodes.len(), NEW)?;
    let list = stage.json(&["backup", "list", "-o", "json", "-f", file])?;
    for node in nodes {
        let mut backups = list["items"].as_array().into_iter().flatten();
        stage.check(
            &format!("{node} has a backup of the new version"),
            backups.any(|one| one["storedOn"] == *node && one["backup"]["kubernetes"] == NEW),
        );
        let query = "dpkg-query --show --showformat='${Version}' kubelet";
        let what = format!("{node} has the new package of the kubelet");
        stage.check_eq(&what, &cluster.hosts.run(node, query)?, &version);
    }
    cluster.check(stage)?;
    is_complete(stage, file)
}
