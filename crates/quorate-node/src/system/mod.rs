//! Files, processes, mounts, interfaces and names of this host, without knowledge of Kubernetes' objects.

pub(crate) mod archive_dir;
pub(crate) mod beneath;
pub(crate) mod command;
pub(crate) mod confinement;
pub(crate) mod durable;
pub(crate) mod hosts_file;
pub(crate) mod interfaces;
pub(crate) mod ipv6;
pub(crate) mod links;
pub(crate) mod logs;
pub(crate) mod mounts;
pub(crate) mod paths;
pub(crate) mod priority;
pub(crate) mod process;
pub(crate) mod random;
pub(crate) mod removal;
pub(crate) mod resolve;
pub(crate) mod shown;
pub(crate) mod textfile;
