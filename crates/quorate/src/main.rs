//! Starts the command line. All commands are in the library.

mod name_service;

use std::process::ExitCode;

fn main() -> ExitCode {
    name_service::use_built_in_sources();
    quorate::run()
}
