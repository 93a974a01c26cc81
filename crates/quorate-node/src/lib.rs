//! The part of Quorate that runs on a host: it observes the machine, executes actions, and responds to an operator's machine.
//!
//! Start at [`serve()`], then `session`, which handles one operator's session with one action at a time. `facts` observes the host, and `ensure` has
//! a file for each end state. `quorate-plan` decides which end states are wanted, and whether they are allowed now. This crate connects to this
//! cluster's etcd members and API servers, to the storage of backups, to the URLs of the monitor, and in `registries` to the registries of images that no node can export.
//!
//! Only `command` starts processes, only `durable` replaces files, and only `removal` deletes folders. Only `seal`, `token`, `super_user`, `client_certificate`, `backup`, `monitor` and `external_ca`
//! contain plaintext secrets.

mod backup;
mod check;
mod drill;
mod ensure;
mod error;
mod external_ca;
mod facts;
mod fence;
mod images;
mod kubernetes;
#[cfg(test)]
#[path = "../../quorate-etcd/tests/real/lab.rs"]
#[allow(dead_code, reason = "other tests use the rest of it")]
mod lab;
mod monitor;
mod network;
mod programs;
mod runtime;
mod seal;
mod session;
mod system;

#[cfg(test)]
mod released_tests;
#[cfg(test)]
mod testing;

use quorate_base::utc;

pub use backup::off_host::send_backup;
pub use backup::{
    scheduled::{after_scheduled, run_scheduled},
    transfer::{receive_archive, send_archive},
    trial::try_restore,
};
pub use drill::revert_fault;
pub use images::pull::pull_images;
pub use monitor::{forward::forward_metrics, run_monitor};
pub use session::frame::{self, FrameError};
pub use session::serve::{ServeError, keep_memory_private, run, serve};
pub use system::durable::FileError;
pub use system::paths::Paths;
