//! Implements the interfaces of `quorate-exec` for real machines: hosts over SSH, local hosts, and the targets of an AWS Network Load Balancer.
//!
//! Start at [`SshHosts`] and [`Machines`].
//!
//! Observations stop waiting for a host that counts as down (`ssh/silence.rs`).

#[cfg(all(target_os = "linux", feature = "local"))]
pub mod local;
pub mod machines;
pub mod nlb;
pub mod ssh;

#[cfg(all(target_os = "linux", feature = "local"))]
pub use local::LocalMachines;
pub use machines::Machines;
pub use nlb::Nlb;
pub use ssh::{
    AccessLookup, Backups, Control, Forward, HostKeys, NodeBinaries, NodeBinary, RestoreSource,
    SshAccess, SshFailure, SshHosts, SshSettings, Tunnel, host_keys,
};
