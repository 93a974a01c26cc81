//! A client for one etcd member.
//!
//! Start at [`Client::connect`]. A client has one channel to one member and never balances over several, because membership changes need to know the
//! state of *this* member. [`EtcdError`] explains each error and whether the call may have taken effect. `docs/contributing/design/etcd-rules.md` lists the rules
//! by which etcd accepts or refuses a membership change, with its error texts. `tests/real` checks them with a real etcd.

mod client;
mod cluster;
mod connect;
mod error;
mod hello;
mod id;
mod kv;
mod lease;
mod maintenance;
mod snapshot;
mod wire;

pub use client::{Client, Timeouts};
pub use cluster::Member;
pub use connect::{ConnectError, EndpointError, Tls};
pub use error::EtcdError;
pub use hello::{Hello, answers};
pub use id::{ClusterId, IdParseError, MemberId};
pub use kv::{Entries, KeyValue};
pub use lease::LeaseId;
pub use maintenance::{Alarm, AlarmKind, Status};
pub use snapshot::{Snapshot, SnapshotSum};
