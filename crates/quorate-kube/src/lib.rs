//! A thin client for one kube-apiserver.
//!
//! Start at [`Client`]. It has a [`Kubeconfig`] and one shared connection, sends and receives JSON, and has a deadline for each call. It never
//! retries, so the caller knows exactly which requests were sent and how often. [`KubeError::definitely_not_applied`] distinguishes "the server
//! refused the write" from "unknown", which a history checker needs. [`Client::open`] opens a separate connection and measures TCP and TLS, for a
//! prober.
//!
//! Types for Kubernetes objects are deliberately absent: Quorate reads only a few fields of a few kinds.

mod api;
mod apply;
mod client;
mod connect;
mod dial;
mod error;
mod exec;
mod kubeconfig;
mod managed;
mod manifest;
mod servers;
mod watch;

pub use api::{List, Listing, PatchKind, Readyz};
pub use apply::{Applied, ApplyError, Existing, FieldManager};
pub use client::{Client, Connection, Content, Request, Response, Timings};
pub use error::{KubeError, Phase, Reason};
pub use kubeconfig::{Credentials, Kubeconfig, KubeconfigError};
pub use quorate_tls::{NewKey, TlsReason};
pub use servers::{NamedServer, replace_servers, same_authority, servers, set_tls_server_name};
pub use watch::{Watch, WatchEvent, WatchKind};
