//! Failure tests: a real fault under load, with measurements and a result. The report shows the cost of a failure. Quorate does not promise one.
//!
//! Start at [`power_loss::run`]. A test consists of a fault, what clients observe of it ([`probe`]: new connections, kept connections, writes, a
//! watch), and invariants that the recorded history must keep ([`history`]). The most important one is that no acknowledged write is lost.
//!
//! Clusters that are not marked as disposable are not tested unless the operator names them.

pub mod fault;
pub mod history;
mod leaders;
pub mod power_loss;
pub mod probe;
pub mod report;
pub mod timeline;

pub use fault::{Fault, Faults};
pub use power_loss::{Drill, DrillError, Target, run};
pub use report::Report;
