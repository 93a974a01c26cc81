//! The hosts, the cluster file and the inventory that the plays with a bundle share. Start at [`Cluster::prepare`].

use std::fs;

use anyhow::{Result, ensure};
use quorate_testkit::conform::Happened;

use super::site::{settle, trust};
use crate::{
    create::ssh_serial::{admit, operators_key},
    harness::{bare::Bare, stage::Stage},
};

pub const NAME: &str = "live-ansible";
pub const ENDPOINT: &str = "api.live-ansible.internal";
const SUBNET: &str = "172.31.70.0/24";
pub const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
pub const HOSTS: [(&str, u8); 5] = [
    ("cp-1", 11),
    ("cp-2", 12),
    ("cp-3", 13),
    ("w-1", 101),
    ("lb-1", 201),
];

/// The hosts are blank at first. After a scenario they run the cluster of the file.
pub struct Cluster {
    pub hosts: Bare,
    pub file: String,
    /// The public SSH key of the worker's user.
    ops_key: String,
}

impl Cluster {
    /// Creates blank hosts. The worker is reached as a user with sudo.
    pub fn prepare(stage: &mut Stage) -> Result<Self> {
        let hosts = Bare::make(stage, NAME, SUBNET, &HOSTS)?;
        let (identity, ops_key) = operators_key(stage)?;
        let file = cluster_file(stage, &hosts, &identity)?;
        settle(stage, NAME)?;
        let cluster = Self {
            hosts,
            file,
            ops_key,
        };
        cluster.give_access(stage)?;
        Ok(cluster)
    }

    /// Destroys all hosts, and creates blank ones with the same names.
    pub fn reinstall(&mut self, stage: &mut Stage) -> Result<()> {
        stage.succeed(&["local", "destroy", "--cluster", NAME, "--yes"])?;
        stage.tell(NAME, Happened::AllDestroyed);
        let pinned = format!("state/quorate/clusters/{NAME}/known_hosts");
        fs::remove_file(stage.directory.join(pinned))?;
        self.hosts = Bare::make(stage, NAME, SUBNET, &HOSTS)?;
        let root_key = self.hosts.identity("cp-1")?.display().to_string();
        let text = fs::read_to_string(&self.file)?;
        ensure!(text.contains(&root_key), "the hosts have another key now");
        self.give_access(stage)
    }

    fn give_access(&self, stage: &mut Stage) -> Result<()> {
        admit(&self.hosts, "w-1", "ops", &self.ops_key)?;
        trust(stage, &self.hosts, &self.file, &HOSTS)
    }
}

fn cluster_file(stage: &Stage, hosts: &Bare, ops_identity: &str) -> Result<String> {
    let text = format!(
        "apiVersion: quorate/v1\n\
         name: {NAME}\n\
         kubernetes: {}\n\
         endpoint:\n  host: {ENDPOINT}\n  hostsFile: managed\n  balancer: {{ kind: quorate, hosts: [{{ name: lb-1, address: 172.31.70.201 }}] }}\n\
         controlPlane:\n  hosts:\n  \
         - {{ name: cp-1, address: 172.31.70.11 }}\n  \
         - {{ name: cp-2, address: 172.31.70.12 }}\n  \
         - {{ name: cp-3, address: 172.31.70.13 }}\n\
         workers: {{ hosts: [{{ name: w-1, address: 172.31.70.101, user: ops, sudo: true, identity: {ops_identity} }}] }}\n\
         network: {{ cni: flannel }}\n\
         provider: {{ kind: ssh, user: root, identity: {} }}\n\
         components: {{ source: bundle, path: {} }}\n",
        stage.kubernetes(),
        hosts.identity("cp-1")?.display(),
        stage.bundle.display()
    );
    let file = stage.directory.join(format!("{NAME}.yaml"));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}
