//! The part of Quorate that runs on a host: it observes the machine, executes actions, and responds to an operator's machine.
//!
//! Start at [`serve()`], then `session`, which handles one operator's session with one action at a time. `facts` observes the host, and `ensure` has
//! a file for each end state. `quorate-plan` decides which end states are wanted, and whether they are allowed now. This crate connects to this
//! cluster's etcd members and API servers, to the storage of backups, to the URLs of the monitor, and in `registries` to the registries of images that no node can export.
//!
//! Only `command` starts processes, only `durable` replaces files, and only `removal` deletes folders. Only `seal`, `token`, `super_user`, `client_certificate`, `backup`, `monitor` and `external_ca`
//! contain plaintext secrets.
//!
//! # Invariants
//! - The top-level modules import each other without cycles. Tests may import anything.
//! - Facts come from regular files, through links that only root controls (`durable::open`, `system/links.rs`).
//! - An empty or invalid file does not count as present (`facts/usable.rs`), and a step syncs what other programs wrote (`ensure/sync.rs`).
//! - No fact stands in for another. `system/confinement.rs` detects what a host may do, and `docs/contributing/machines.md` lists every branch.
//! - A revoked admin.conf stays revoked: `clients::admin` falls back to a short-lived certificate from the CA. A user's certificate has the same
//!   signer, and its key stays on the operator's machine.
//! - Backups leave a host as one encrypted stream. They return for a restore, or a drill's test of one, inside SSH, on channels of their own. The
//!   monitor's URLs arrive in a request of their own (`OfferUrls`), and steps have their digest.
//! - Signed certificates are checked on all hosts before one is installed, and again by the host that installs them. They are for the keys that the
//!   hosts already have (`external_ca/`).
//! - A host injects a fault (`drill.rs`) only after the checks of fencing token and guard, and after a timer is armed that reverts it. No fault
//!   touches SSH, the clock or a setting of the kernel.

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
