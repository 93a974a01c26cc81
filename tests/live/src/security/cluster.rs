//! The clusters that the scenarios about security share. Start at [`Cluster::create`].

use std::{fs, time::Duration};

use anyhow::Result;

use super::secrets;
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::Api,
        load::Load,
        stage::{Stage, said},
    },
};

/// kubectl on a control-plane node, for that node's own API server.
pub const OWN_API: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes";

pub const WITHIN: Duration = Duration::from_secs(120);

/// Local hosts. Between two scenarios it is healthy.
pub struct Cluster {
    pub name: &'static str,
    pub file: String,
    pub hosts: Bare,
    pub api: Api,
    pub control_plane: Vec<&'static str>,
    pub workers: Vec<&'static str>,
    /// The number of Secrets from [`secrets::create`].
    pub secrets: usize,
    /// A backup from before encryption.
    pub plain_backup: Option<String>,
    /// A backup with a key that a rotation has dropped.
    pub old_key_backup: Option<String>,
}

impl Cluster {
    /// Creates a cluster whose file has no other keys about security than those in `lines`.
    pub fn create(
        stage: &mut Stage,
        name: &'static str,
        subnet: &str,
        (control_plane_nodes, workers): (u8, u8),
        secrets: usize,
        lines: &str,
    ) -> Result<Self> {
        let file = stage.local_cluster(name, subnet, control_plane_nodes, workers)?;
        fs::write(&file, fs::read_to_string(&file)? + lines)?;
        Self::of_file(stage, name, file, (control_plane_nodes, workers), secrets)
    }

    /// Creates the cluster of a file that has these numbers of nodes, with their usual names.
    pub fn of_file(
        stage: &mut Stage,
        name: &'static str,
        file: String,
        (control_plane_nodes, workers): (u8, u8),
        secrets: usize,
    ) -> Result<Self> {
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        let api = Api::of(stage, &file, None)?;
        secrets::create(stage, &api, secrets)?;
        Ok(Self {
            name,
            file,
            hosts: Bare::open(name)?,
            api,
            control_plane: ["cp-1", "cp-2", "cp-3"][..control_plane_nodes.into()].to_vec(),
            workers: ["w-1"][..workers.into()].to_vec(),
            secrets,
            plain_backup: None,
            old_key_backup: None,
        })
    }

    /// Three control-plane nodes and a worker, with 10,000 Secrets.
    pub fn with_many_secrets(stage: &mut Stage) -> Result<Self> {
        Self::create(
            stage,
            "live-encryption",
            "172.31.171.0/24",
            (3, 1),
            10_000,
            "",
        )
    }

    pub fn nodes(&self) -> Vec<&'static str> {
        [&self.control_plane[..], &self.workers].concat()
    }

    /// Sets a key of the cluster file to `true` and runs `tune`, unless that was done before. Returns what it has printed.
    pub fn turn_on(&self, stage: &mut Stage, key: &str) -> Result<String> {
        let (text, line) = (fs::read_to_string(&self.file)?, format!("\n{key}: true\n"));
        if text.contains(&line) {
            return Ok(String::new());
        }
        fs::write(&self.file, text + &line)?;
        Ok(said(&stage.succeed(&["tune", "--yes", "-f", &self.file])?))
    }

    /// Starts a steady load at the endpoint.
    pub fn load(&self, stage: &mut Stage, namespace: &'static str) -> Result<Load> {
        let load = Load::start_light(&self.api.kubeconfig, None, namespace)?;
        load.warm_up(stage);
        Ok(load)
    }

    /// Checks that a script succeeds on a host, and prints its output if not.
    pub fn check_on(&self, stage: &mut Stage, host: &str, what: &str, script: &str) {
        let result = self.hosts.run(host, script);
        stage.check(&format!("{host}: {what}"), result.is_ok());
        if let Err(error) = result {
            stage.say(&format!("        {error:#}"));
        }
    }

    /// Checks that the cluster is healthy, and has exactly the nodes of its file.
    pub fn check(&self, stage: &mut Stage) -> Result<()> {
        healthy(stage, &self.file, WITHIN)?;
        let status = stage.quorate(&["status", "-f", &self.file])?;
        if !status.status.success() {
            stage.say(&said(&status));
        }
        stage.wait("the `kubernetes` service follows", WITHIN, |stage| {
            let serving = self.api.serving(stage);
            serving.is_ok_and(|serving| serving.len() == self.control_plane.len())
        });
        self.api
            .whole(stage, &self.hosts, &self.control_plane, &self.workers)
    }
}
