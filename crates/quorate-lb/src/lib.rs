//! An L4 load balancer for kube-apiservers, as a library. `quorate lb` is its command line.
//!
//! Start at [`run()`] for a whole process, at [`Balancer`] for the load balancer without signals and admin socket, at [`admin::request`] to query a
//! running process.
//!
//! The crate has two halves that share only atomics and mailboxes:
//! - *Control* runs in tokio. `probe` keeps a TLS connection to each backend for HTTP/2 PINGs, `readyz` keeps another one for `GET /readyz`.
//!   [`health`] is the pure state machine that evaluates the responses. `pool` compares the backends and publishes their states. [`admin`] is the
//!   interface for people and tools.
//! - *Forwarding* runs in separate threads. Each `worker` is an epoll loop that accepts clients, connects to backends (with hedging) and relays
//!   bytes. It never waits for the control half and does no TLS.
//!
//! Deliberately absent: TLS termination, HTTP routing, DNS resolution, and any dependency on plans or the rest of Quorate. The load balancer keeps
//! forwarding when everything else is down.

pub mod admin;
mod admin_server;
mod backend;
mod balancer;
pub mod config;
pub mod health;
mod jitter;
mod link;
mod pool;
mod probe;
mod readyz;
mod run;
mod socket;
mod systemd;
mod takeover;
mod tls;
mod worker;

pub use admin_server::SocketError;
pub use balancer::{Balancer, Reloaded, StartError};
pub use config::{BackendConfig, Config, ConfigError};
pub use pool::DrainError;
pub use run::{RunError, run, terminated};
pub use systemd::{UnitError, unit};
pub use takeover::TakeoverError;
