//! One module per command, with its arguments and its implementation.

pub mod adopt;
pub mod apply;
pub mod backup;
pub mod bundle;
pub mod certs;
pub mod completion;
pub mod convert;
#[cfg(linux)]
pub mod destroy;
pub mod drill;
mod edit;
pub mod encryption;
pub mod etcd;
mod existing;
pub mod explain;
mod goal;
pub mod hosts;
pub mod infra;
pub mod init;
pub mod journal;
pub mod kubeconfig;
#[cfg(linux)]
pub mod lb;
pub mod lint;
#[cfg(linux)]
pub mod local;
pub mod lock;
pub mod maintain;
pub mod monitor;
#[cfg(not(linux))]
pub mod needs_linux;
#[cfg(linux)]
pub mod node;
mod nodes;
mod operation;
pub mod plan;
#[cfg(linux)]
pub mod quickstart;
pub mod reboot;
pub mod recover;
pub mod remove;
pub mod repair;
pub mod replace;
pub mod restore;
pub mod schema;
pub mod status;
pub mod step;
pub mod trust;
pub mod tune;
pub mod tunnel;
pub mod upgrade;
pub mod validate;
mod verb;
pub mod version;
