//! The commands that a build for another system lacks.

use std::ffi::OsString;

use clap::Args;

/// Only in Quorate for Linux.
#[derive(Debug, Args)]
pub struct Arguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    ignored: Vec<OsString>,
}
