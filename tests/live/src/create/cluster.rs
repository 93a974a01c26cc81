//! A cluster of local hosts from one undisturbed `quorate apply`. Start at [`Cluster::create`].

use std::fs;

use anyhow::Result;

use crate::harness::{
    bare::Bare,
    judge::Api,
    stage::{Stage, said},
};

pub const NAME: &str = "live-up";
pub const SUBNET: &str = "172.31.61.0/24";
pub const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
pub const WORKER: &str = "w-1";
pub const HOSTS: [&str; 5] = ["cp-1", "cp-2", "cp-3", WORKER, "lb-1"];

/// Between two scenarios it is healthy, and has the nodes that it was created with.
pub struct Cluster {
    pub file: String,
    pub hosts: Bare,
    pub api: Api,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        let file = stage.local_cluster(NAME, SUBNET, 3, 1)?;
        check_plan(stage, &file)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        let cluster = Self {
            hosts: Bare::open(NAME)?,
            api: Api::of(stage, &file, None)?,
            file,
        };
        cluster.check(stage)?;
        Ok(cluster)
    }

    /// Checks with kubectl and etcdctl that the cluster has exactly its nodes.
    pub fn check(&self, stage: &mut Stage) -> Result<()> {
        self.api
            .whole(stage, &self.hosts, &CONTROL_PLANE, &[WORKER])
    }
}

/// Checks the plan before any host exists. It lists the settings of this machine that local hosts change, but only if they have to change.
fn check_plan(stage: &mut Stage, file: &str) -> Result<()> {
    const SETTING: &str = "fs.inotify.max_user_instances";
    let now = fs::read_to_string("/proc/sys/fs/inotify/max_user_instances")?;
    let changes = now.trim().parse::<u64>()? < 8192;
    let text = said(&stage.quorate(&["plan", "-f", file])?);
    stage.check_eq(
        "a plan lists what would change on this machine",
        &text.contains(SETTING),
        &changes,
    );
    let plan = stage.json(&["plan", "-f", file, "-o", "json"])?;
    let stages = plan["planning"]["plan"]["stages"]
        .as_array()
        .map_or(0, Vec::len);
    stage.check("a plan is made before there is a machine", stages > 5);
    Ok(())
}
