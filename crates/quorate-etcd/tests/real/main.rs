//! Checks the rules in `docs/contributing/design/etcd-rules.md`, and this client, with a real etcd 3.6.
//!
//! Needs an etcd binary: see [`lab::etcd_binary`].

mod growing;
mod lab;
mod leaving;
mod silence;
mod upkeep;
