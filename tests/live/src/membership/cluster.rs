//! A cluster of local hosts whose nodes change from scenario to scenario. Start at [`Cluster::create`].

use anyhow::{Context, Result};

use super::control_plane_nodes::ControlPlaneNodes;
use crate::{
    create::{cluster::SUBNET, killed},
    harness::{
        judge::{has_nothing_to_do, leader},
        load::{Load, Moment},
        stage::Stage,
    },
};

pub const NAME: &str = "live-members";

/// Between two scenarios it is healthy, with three control-plane nodes and the worker `w-1`.
pub struct Cluster {
    pub control_plane: ControlPlaneNodes,
    /// The control-plane nodes in the cluster file, the oldest first.
    nodes: Vec<&'static str>,
    /// The names that no node has had yet, the next one last.
    spares: Vec<&'static str>,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        ControlPlaneNodes::begin(stage, NAME, SUBNET).map(Self::new)
    }

    /// Like [`Self::create`], but `apply` is killed several times.
    pub fn create_with_kills(stage: &mut Stage) -> Result<Self> {
        let file = stage.local_cluster(NAME, SUBNET, 3, 1)?;
        killed::apply(stage, &file)?;
        ControlPlaneNodes::open(stage, NAME, file).map(Self::new)
    }

    fn new(control_plane: ControlPlaneNodes) -> Self {
        Self {
            control_plane,
            nodes: vec!["cp-1", "cp-2", "cp-3"],
            spares: vec!["cp-8", "cp-7", "cp-6", "cp-5", "cp-4"],
        }
    }

    pub fn file(&self) -> &str {
        self.control_plane.file()
    }

    pub fn nodes(&self) -> &[&'static str] {
        &self.nodes
    }

    /// The node whose etcd member is the leader.
    pub fn leader(&self) -> Result<&'static str> {
        let leader = leader(self.control_plane.hosts(), &self.nodes)?;
        let node = self.nodes.iter().copied().find(|node| *node == leader);
        node.context("the leader is not in the cluster file")
    }

    /// The name that the next [`Self::add`] uses.
    pub fn spare(&self) -> Result<&'static str> {
        self.spares.last().copied().context("no spare name is left")
    }

    /// Adds a control-plane node to the cluster file, and returns its name.
    pub fn add(&mut self, stage: &Stage) -> Result<&'static str> {
        let new = self.spare()?;
        self.spares.pop();
        self.nodes.push(new);
        self.control_plane.want(stage, &self.nodes)?;
        Ok(new)
    }

    /// Removes a control-plane node from the cluster file.
    pub fn remove(&mut self, stage: &Stage, old: &str) -> Result<()> {
        self.nodes.retain(|node| *node != old);
        self.control_plane.want(stage, &self.nodes)
    }

    /// Puts a new host in the place of a node in the cluster file, and returns its name.
    pub fn substitute(&mut self, stage: &Stage, old: &str) -> Result<&'static str> {
        self.remove(stage, old)?;
        self.add(stage)
    }

    /// Starts a load. Each one needs its own namespace, because that of an earlier one may still be terminating.
    pub fn load(&self, namespace: &'static str) -> Result<Load> {
        Load::start_at(&self.control_plane.api().kubeconfig, None, namespace)
    }

    /// Checks that the cluster has exactly the nodes of its file.
    pub fn check(&self, stage: &mut Stage) -> Result<()> {
        self.control_plane.judge(stage, &self.nodes)
    }

    /// Ends a scenario: checks the effect on its load, and that nothing is left to clean up or to do.
    pub fn finish(&self, stage: &mut Stage, load: Load, parts: &[(&str, Moment)]) -> Result<()> {
        load.finish(stage, parts)?;
        self.control_plane.api().no_join_secrets(stage)?;
        has_nothing_to_do(stage, &["apply", "--yes", "-f", self.file()])
    }
}
