//! The container runtime.

pub(crate) mod cgroup_driver;
pub(crate) mod containerd;
pub(crate) mod containerd_api;
pub(crate) mod containers;
pub(crate) mod edited;
pub(crate) mod image_records;
pub(crate) mod image_store;
pub(crate) mod installed;
pub(crate) mod migration;
pub(crate) mod open_files;
pub(crate) mod own_files;
pub(crate) mod sandbox;
