//! Identifies the operator: this process on this machine, in this run.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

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

/// Creates a run ID such as `20261105t101500z-3f9a17c2`: the start time (UTC), its microseconds in five hexadecimal digits, and a hash that
/// distinguishes simultaneous runs. The ID is a valid file name, and IDs sort by time.
pub fn new_run_id() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    run_id_at(now.unwrap_or_default())
}

fn run_id_at(since: Duration) -> String {
    let mut hash = Sha256::new();
    hash.update(since.as_nanos().to_le_bytes());
    hash.update(std::process::id().to_le_bytes());
    let unique = format!("{:x}", hash.finalize());
    let began = utc::rfc3339(since.as_secs()).replace(['-', ':'], "");
    let (began, fraction_us) = (began.to_ascii_lowercase(), since.subsec_micros());
    format!("{began}-{fraction_us:05x}{}", &unique[..3])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_the_same_second_sort_by_time() {
        let ids = [0, 9, 16, 70_000, 999_999, 1_000_000]
            .map(|time_us| run_id_at(Duration::from_micros(time_us)));
        assert!(ids.is_sorted(), "{ids:?}");
    }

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
