//! Arguments of the commands that take nodes out of service one after the other.

use std::{collections::BTreeSet, num::NonZeroUsize};

use clap::{Args, builder::TypedValueParser as _};
use quorate_exec::HOSTS_AT_ONCE;
use quorate_plan::{NodeName, Spec};

use crate::failure::Failure;

#[derive(Debug, Args)]
pub(super) struct NodesArgument {
    /// The nodes: control-plane nodes and workers.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(super) nodes: Vec<NodeName>,
    /// All control-plane nodes, then all workers.
    #[arg(long)]
    pub(super) all: bool,
}

#[derive(Debug, Args)]
pub(super) struct ParallelArgument {
    /// How many workers are out of service at a time. Control-plane nodes always go one by one.
    #[arg(long = "parallel", value_name = "N", default_value = "1",
        value_parser = clap::builder::RangedU64ValueParser::<usize>::from(1..=HOSTS_AT_ONCE as u64).try_map(NonZeroUsize::try_from))]
    pub(super) workers: NonZeroUsize,
}

impl NodesArgument {
    pub(super) fn of(&self, spec: &Spec) -> Result<BTreeSet<NodeName>, Failure> {
        self.nodes.iter().try_for_each(|node| check(spec, node))?;
        Ok(match self.all {
            true => spec
                .control_plane
                .keys()
                .chain(spec.workers.keys())
                .cloned()
                .collect(),
            false => self.nodes.iter().cloned().collect(),
        })
    }
}

/// Checks that the cluster file has this node.
pub(super) fn check(spec: &Spec, node: &NodeName) -> Result<(), Failure> {
    if spec.control_plane.contains_key(node) || spec.workers.contains_key(node) {
        return Ok(());
    }
    Err(
        Failure::usage(format!("{node} is not a node of this cluster"))
            .hint("`quorate hosts` lists the hosts; load balancer hosts are not nodes"),
    )
}
