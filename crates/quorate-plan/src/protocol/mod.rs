//! What leaves a run: the calls to hosts, and the events for journal and display.

pub mod check;
pub mod event;
pub mod wire;
