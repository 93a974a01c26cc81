//! Identifies the operator: this process on this machine, in this run.

use std::time::{SystemTime, UNIX_EPOCH};

use quorate_base::sha256::Sha256;
use quorate_base::{escape, utc};
use quorate_plan::Operator;

/// Describes this process as the operator of the run with this ID.
///
/// The names are for people, and for recognizing the same operator later. A user who is not in `/etc/passwd` is shown by `USER` or by number, a
/// machine whose name cannot be read as `unknown`.
pub fn operator(run: &str) -> Operator {
    let uid = nix::unistd::getuid();
    let user = nix::unistd::User::from_uid(uid)
        .ok()
        .flatten()
        .map(|user| user.name)
        .or_else(|| std::env::var("USER").ok().filter(|name| !name.is_empty()))
        .unwrap_or_else(|| format!("uid {uid}"));
    let machine = nix::unistd::gethostname().map_or_else(
        |_| "unknown".into(),
        |name| name.to_string_lossy().into_owned(),
    );
    Operator {
        user: escape::line(&user),
        machine: escape::line(&machine),
        pid: std::process::id(),
        run: run.to_owned(),
    }
}

/// Creates a run ID from the start time (UTC) and a hash that distinguishes runs of the same second: `20261105t101500z-3f9a17c2`. The ID is a valid
/// file name, and IDs sort by time.
pub fn new_run_id() -> String {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let mut hash = Sha256::new();
    hash.update(since.as_nanos().to_le_bytes());
    hash.update(std::process::id().to_le_bytes());
    let unique = format!("{:x}", hash.finalize());
    let began = utc::rfc3339(since.as_secs()).replace(['-', ':'], "");
    format!("{}-{}", began.to_ascii_lowercase(), &unique[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_have_names_of_their_own() {
        let (a, b) = (new_run_id(), new_run_id());
        assert_ne!(a, b);
        assert_eq!(a.len(), "20261105t101500z-3f9a17c2".len());
        assert!(
            a.bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-'),
            "{a}"
        );
        assert_eq!(operator(&a).pid, std::process::id());
    }
}
