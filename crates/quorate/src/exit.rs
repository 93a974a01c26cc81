//! Exit codes, defined and documented in one enum. A code never changes its meaning, because scripts depend on it.

use std::fmt::Write as _;

macro_rules! exits {
    ($($variant:ident = $code:literal, $meaning:literal;)*) => {
        /// The exit code of a command.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum Exit {
            $(#[doc = $meaning] $variant = $code,)*
        }

        impl Exit {
            /// All exit codes in ascending order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The meaning as a sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning,)* }
            }
        }
    };
}

exits! {
    Done = 0, "Success, or nothing to do; for `status`: the cluster is healthy.";
    Unexpected = 1, "Unexpected error: a bug, or a problem with this machine. The message has the details.";
    Usage = 2, "The command line, the cluster file or another input is wrong. Nothing was changed.";
    Refused = 3, "A safety check failed. The message has the numbers. Nothing was changed after it.";
    StepFailed = 4, "A step failed or timed out. Completed steps are kept; run the same command again to continue.";
    Unknown = 5, "Something could not be checked, so it is unknown whether the operation is safe or complete.";
    InvariantBroken = 6, "A drill failed: an acknowledged write was lost, the history is inconsistent, an objective was missed, or the backup does not restore.";
    Pending = 7, "Only for `plan --detailed-exitcode`: the cluster differs from its file.";
    Degraded = 10, "The cluster is degraded: it works, but something is missing or unhealthy.";
    QuorumLost = 11, "etcd has no quorum and accepts no writes.";
    Absent = 12, "There is no cluster yet.";
    Interrupted = 130, "Interrupted with Ctrl-C. `apply` shows what is left.";
}

impl Exit {
    /// The numeric code.
    pub fn code(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The text of `docs/reference/exit-codes.md`.
pub fn reference() -> String {
    let mut out = String::from(
        "# Exit codes\n\nA code keeps its meaning. Codes from 10 to 19 are the cluster's health, as returned by `status` and at the end of `apply`.\n\n\
         | code | meaning |\n|---:|---|\n",
    );
    for exit in Exit::ALL {
        writeln!(out, "| {} | {} |", exit.code(), exit.meaning())
            .expect("a String takes everything");
    }
    out
}
