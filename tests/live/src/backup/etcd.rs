//! The commands of `quorate etcd`, except for `defrag`, which needs a load.

use anyhow::Result;

use super::{cluster::Cluster, restore::write};
use crate::harness::{judge::ETCDCTL, stage::Stage};

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (cluster.file.as_str(), &cluster.hosts);
    let etcd = stage.json(&["etcd", "status", "-o", "json", "-f", file])?;
    let members = etcd["members"].as_array().into_iter().flatten();
    let healthy = members.filter(|member| member["healthy"] == true).count();
    stage.check_eq("`etcd status` shows healthy members", &healthy, &3);
    stage.succeed(&["etcd", "alarms", "-f", file])?;

    let revision = write(stage, "before-compacting")?;
    let saved = stage.json(&["etcd", "snapshot", "-o", "json", "-f", file])?;
    stage.check(
        "`etcd snapshot` has the last write",
        saved["backup"]["revision"].as_u64() >= Some(revision),
    );
    let read = format!("{ETCDCTL} get any --rev {} 2>&1 || true", revision - 1);
    let is_compacted = || anyhow::Ok(hosts.run("cp-1", &read)?.contains("has been compacted"));
    let before = is_compacted()?;
    stage.succeed(&["etcd", "compact", "--yes", "-f", file])?;
    stage.check_eq(
        "`etcd compact` discards the history",
        &(before, is_compacted()?),
        &(false, true),
    );
    Ok(())
}
