//! Backups on a control-plane node. [`take`] makes a verified one, [`transfer`] exchanges archives with the operator's machine, and [`scheduled`]
//! keeps them on the node, one node at a time ([`turn`]), and sends them to the others ([`copy`]). [`trial`] tests a stored one. None of this changes
//! Kubernetes' objects or etcd's members, so it needs no operation lock.

mod copy;
mod describe;
pub(crate) mod files;
mod members;
pub(crate) mod metrics;
mod objects;
pub(crate) mod off_host;
mod partial;
pub(crate) mod parts;
pub(crate) mod programs;
mod running;
pub(crate) mod scheduled;
pub(crate) mod secrets;
pub(crate) mod snapshot;
pub(crate) mod take;
pub(crate) mod transfer;
pub(crate) mod trial;
mod turn;
