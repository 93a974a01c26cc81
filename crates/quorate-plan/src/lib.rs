//! Decisions as data and pure functions: what is wanted ([`Spec`]), what was observed ([`Observation`]), which steps follow ([`plan`]), and whether a
//! change may be made now ([`permit`], [`admit`]).
//!
//! Start at [`plan()`], then [`Step::status`], then [`permit()`]. This crate does no I/O, reads no clock and never waits. Callers pass times as ages
//! that they have measured. A fact that was not observed is [`Missing`], and every guard refuses then.
//!
//! The flow of one run: a [`Spec`] and a [`Goal`] make an [`Intent`]. With an [`Observation`], the intent results in a [`Planning`]. Each [`Stage`]
//! of its [`Plan`] is permitted, executed by hosts that [`admit`] it again, and observed until its end states are reached.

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
