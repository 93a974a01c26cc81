//! Implements the interfaces of `quorate-exec` for real machines: hosts over SSH, local hosts, and the targets of an AWS Network Load Balancer.
//!
//! Start at [`SshHosts`] and [`Machines`].

pub mod machines;
pub mod nlb;
pub mod ssh;

pub use machines::{LocalMachines, Machines};
pub use nlb::Nlb;
pub use ssh::{
    Backups, Control, HostKeys, NodeBinaries, NodeBinary, RestoreSource, SshAccess, SshFailure,
    SshHosts, SshSettings, Way, host_keys,
};
