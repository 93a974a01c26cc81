//! Decisions as data and pure functions: what is wanted ([`Spec`]), what was observed ([`Observation`]), which steps follow ([`plan`]), and whether a
//! change may be made now ([`permit`], [`admit`]).
//!
//! Start at [`plan()`], then [`Step::status`], then [`permit()`]. This crate does no I/O, reads no clock and never waits. Callers pass times as ages
//! that they have measured. A fact that was not observed is [`Missing`], and every guard refuses then.
//!
//! The flow of one run: a [`Spec`] and a [`Goal`] make an [`Intent`]. With an [`Observation`], the intent results in a [`Planning`]. Each [`Stage`]
//! of its [`Plan`] is permitted, executed by hosts that [`admit`] it again, and observed until its end states are reached.
//!
//! # Where things are decided
//! - `next()` decides what comes next, for the runner and for Ansible. The model checker and the conformance tests call its core, `choose()`, which
//!   lets them replace the guard, the lint or the status of steps.
//! - Code that all operations share asks two tables: `Goal::profile` in `intent/goal.rs`, and `refusal_table/` for whether waiting helps.
//! - `assessment/catalogue.rs` has every problem of `status`, with its consequences and its next step, and `notices.rs` what is no problem.
//!   `advice.rs` plans each next command before it is printed. `assessment/on_node.rs` applies the same checks to one node, for the monitor, and
//!   `alerts.rs` decides who calls which URL.
//! - `derived/next_boot.rs` decides where a lost file comes back from, for both the advice and `planner/lost.rs`.
//! - `planner/route.rs` finds the operations that are left in an upgrade through several versions. `planner/existing.rs` lets them run on a cluster
//!   whose file already describes its conversion.
//! - Encryption keys and CAs change in passes over all nodes: `planner/passes.rs`.
//!
//! # Invariants
//! `ARCHITECTURE.md` has the most important ones.
//! - The top-level modules import each other without cycles. Tests may import anything.
//! - No plan waits for a load balancer on its way through two voters (`plan/lint/two_voters.rs`). If something would hold up the third join,
//!   `planner/urgent.rs` plans it alone.
//! - Requests do not grow with the number of nodes squared. Hosts store an intent without workers and manifest (`Intent::for_hosts`), and a request
//!   carries only the observations that its guard needs.
//! - Hosts store no address that only the operator uses (`Spec::as_hosts_see_it`), and host keys are pinned under the address in the cluster.
//! - An upgrade checks every node before it changes one. It takes nodes out of service as `reboot`, `maintain` and `tune` do (`planner/rolling.rs`),
//!   and rejoins a member as `replace` does (`planner/rejoin.rs`).
//! - Components that another tool installed stay until an upgrade. A host with a kubelet.conf and without Quorate's components gets none. New
//!   control-plane nodes are rendered from the cluster's own configuration, and `inheritance.rs` decides which settings they inherit.
//! - The API server's files hold no secrets (`settings/files.rs` refuses them), so steps contain them. Each set has its own folder on a host, so the
//!   previous manifest still finds its files. For files with secrets, new nodes inherit only the argument and the mount (`settings/by_hand.rs`).
//! - Observations hold no secrets, because they go to other hosts, into journals and into bug reports. `primitives/secrets.rs` hides those in flags,
//!   variables and URLs, and parser errors are reported without quoted text.

#[macro_use]
pub mod refusal_table;

pub mod advice;
pub mod alerts;
pub mod assessment;
pub mod backup;
pub mod control_plane;
pub mod derived;
pub mod drill;
pub mod guard;
pub mod intent;
pub mod kubeadm;
pub mod observation;
pub mod plan;
pub mod planner;
pub mod primitives;
pub mod protocol;
pub mod refusal;
pub mod spec;
pub mod state;
pub mod step;

pub use control_plane::change::{Change, Permit};
pub use derived::quorum::Quorum;
pub use guard::admit::{Admitted, Request, Sealed, admit};
pub use guard::{permit, permit_infra};
pub use intent::claim::{Claim, Fence, Operator};
pub use intent::{Acceptance, Goal, Intent};
pub use observation::Observation;
pub use plan::{Plan, Planning, Stage, Waiting};
pub use planner::plan;
pub use primitives::diagnostic::Diagnostic;
pub use primitives::name::{ClusterName, MemberId, NodeName};
pub use primitives::seen::{Missing, Seen};
pub use protocol::event::Event;
pub use refusal::Refusal;
pub use spec::Spec;
pub use state::{Evidence, HostState, InfraState, Status};
pub use step::{Ensure, Place, Reason, SecretTransfer, Step};
