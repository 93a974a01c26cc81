//! Plans and complete runs on the simulated cluster. They share one program, because each program compiles the runner again, optimised.

mod assessing;
mod conformance;
mod convert;
mod endpoint;
mod existing;
mod golden;
mod large;
mod monitor;
mod nlb;
mod official;
mod passes;
mod plans;
mod preflight;
mod reboot;
mod relayed;
mod remove_worker;
mod renewing;
mod restore;
mod rules;
mod runs;
mod settling;
mod two_voters;
mod upgrade;
