//! The part of Quorate that runs on a host: it observes the machine, executes actions, and responds to an operator's machine.
//!
//! Start at [`serve()`], then `session`, which handles one operator's session with one action at a time. `facts` observes the host, and `ensure` has
//! a file for each end state. `quorate-plan` decides which end states are wanted, and whether they are allowed now. This crate connects to this
//! cluster's etcd members and API servers, to the storage of backups, and in `registries` to the registries of images that no node can export.
//!
//! Only `command` starts processes, only `durable` replaces files, and only `removal` deletes folders. Only `seal`, `token`, `backup` and `external_ca`
//! contain plaintext secrets.

mod archive_dir;
mod backup;
mod balancer;
mod beneath;
mod binary;
mod bundle;
mod clients;
mod command;
mod containerd;
mod containerd_api;
mod containers;
mod drill;
mod durable;
mod ensure;
mod error;
mod external_ca;
mod facts;
mod fence;
pub mod frame;
mod give;
mod hosts_file;
mod interfaces;
mod kubeadm;
#[cfg(test)]
#[path = "../../quorate-etcd/tests/real/lab.rs"]
#[allow(dead_code, reason = "other tests use the rest of it")]
mod lab;
mod links;
mod logs;
mod mounts;
mod netlink;
mod off_host;
mod old_address;
mod overload;
mod packets;
mod paths;
mod priority;
mod probes;
mod process;
mod pull;
mod random;
mod registries;
mod removal;
mod resolve;
mod seal;
mod serve;
mod servers;
mod session;
mod settings;
mod shared_address;
mod shown;
mod ticket;
mod token;

#[cfg(test)]
mod newer_nft_tests;
#[cfg(test)]
mod released_tests;
#[cfg(test)]
mod testing;

use quorate_base::utc;

pub use backup::{
    scheduled::{after_scheduled, run_scheduled},
    transfer::{receive_archive, send_archive},
    trial::try_restore,
};
pub use drill::revert_fault;
pub use durable::FileError;
pub use frame::FrameError;
pub use off_host::send_backup;
pub use paths::Paths;
pub use pull::pull_images;
pub use serve::{ServeError, keep_memory_private, run, serve};
