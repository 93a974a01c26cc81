//! `local_hosts.rs` for a build without local hosts: everything fails with the reason.

use std::{collections::BTreeMap, path::Path};

use quorate_drill::PowerSwitches;
use quorate_plan::{Intent, NodeName, spec::Machine};
use quorate_providers::{AccessLookup, Machines, SshAccess};

use crate::{cluster::ClusterFile, failure::Failure};

fn absent<T>() -> Result<T, Failure> {
    Err(Failure::needs_linux("a cluster of local hosts")
        .hint("`quorate init --provider ssh` writes a cluster file for existing hosts"))
}

pub(crate) async fn changes_here(_: &ClusterFile, _: &str) -> Result<Vec<String>, Failure> {
    absent()
}

pub(crate) fn machines(
    _: &Intent,
    _: Option<&Path>,
) -> Result<(BTreeMap<NodeName, AccessLookup>, Machines), Failure> {
    absent()
}

pub(crate) async fn running(_: &ClusterFile) -> Result<BTreeMap<NodeName, Machine>, Failure> {
    absent()
}

pub(crate) fn access(_: &ClusterFile, _: &NodeName) -> Result<SshAccess, Failure> {
    absent()
}

pub(crate) fn switches(_: &ClusterFile) -> Result<Box<dyn PowerSwitches>, Failure> {
    absent()
}
