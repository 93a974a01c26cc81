//! Drills: real faults under load, with measurements and a verdict. Start at [`Runner`].
//!
//! `quorate-plan` has the faults and their guard, and hosts inject and revert them. Here, [`probe`] records what clients observe, [`history`] checks
//! that against what is stored in the end, `verdict` compares the times with the objectives, and [`report`] shows the results.

mod error;
mod experiment;
pub mod history;
mod injector;
mod leaders;
pub mod preflight;
pub mod probe;
pub mod report;
mod routes;
mod runner;
pub mod timeline;
mod verdict;
mod witness;
mod workload;

pub use error::DrillError;
pub use injector::{PowerSwitches, Switch};
pub use routes::{Access, Via};
pub use runner::{Drill, Runner, observe_completely};
