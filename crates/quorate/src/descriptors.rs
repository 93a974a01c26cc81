//! Raises the limit of open files. Each host needs an `ssh` process with three pipes, and many systems only allow a thousand files per process.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Enough for thousands of hosts. Not the maximum, because some child processes close every descriptor up to the limit. macOS may refuse
/// more than its `OPEN_MAX`.
const WANTED: u64 = if cfg!(target_os = "macos") {
    10_240
} else {
    1 << 16
};

/// Raises the limit as far as necessary and allowed. If that fails, a large cluster gets an error with the file that could not be opened.
pub(crate) fn allow_many() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return;
    };
    let wanted = WANTED.min(hard);
    if soft < wanted
        && let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard)
    {
        tracing::warn!(%error, soft, wanted, "cannot raise the limit on open files");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_and_never_lowered() {
        let (before, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        allow_many();
        let (after, still) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(still, hard);
        assert!(after >= before && after >= WANTED.min(hard));
    }
}
