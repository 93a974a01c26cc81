//! Executes a plan: observes the cluster, checks the guards, acts on the hosts, observes again, and reports events.
//!
//! Start at [`operation`], and at [`run()`] for a single plan. [`Hosts`] and [`Infra`] are the interfaces to the outside. `quorate-providers`
//! implements them for real machines, the testkit in memory.
//!
//! - `consider.rs` waits before the first plan, and `hold.rs` between stages.
//! - All hosts are observed before each stage, except between two that only move clients or pods (`reuse.rs`). `upgrade`, `reboot` and `maintain`
//!   observe control-plane nodes in turns (`turns.rs`).
//! - Before a plan with new hosts is shown, `ports.rs` tests the ports that the planner's `firewall.rs` names.
//! - `check.rs` adds trials with pods to an observation, and `gate.rs` runs the same trials between the stages of a rolling operation.

pub mod check;
mod consider;
pub mod decisions;
pub mod fence;
mod gate;
mod hold;
pub mod identity;
mod image_supply;
pub mod journal;
pub mod observe;
pub mod operation;
mod overload;
mod pace;
mod ports;
pub mod relayed;
pub mod reuse;
mod run;
pub mod seam;
mod settle;
mod side_by_side;
mod stage;
pub mod stop;
mod target;
mod turns;
mod unready;
mod write_hold;

pub use consider::{Purpose, consider};
pub use image_supply::check_images;
pub use journal::{Journal, JournalError, Recorder};
pub use observe::{etcd_devices, look_for, observe, observe_patiently};
pub use run::run;
pub use seam::{DrillHosts, Environment, HostError, Hosts, Infra, InfraError, Look, Ticket};
pub use settle::settle;
pub use side_by_side::{HOSTS_AT_ONCE, side_by_side};
pub use stop::{Stop, StopSignal};
