//! Starts the command line. All commands are in the library.

mod name_service;

use std::process::ExitCode;

fn main() -> ExitCode {
    name_service::use_built_in_sources();
    // Only this file reads it, so a package's program differs from its programs for hosts by a short build.
    if let Some(pins) = option_env!("QUORATE_HOST_PROGRAMS") {
        quorate::host_programs::pin(pins);
    }
    quorate::run()
}
