//! The checks that an API server reports as failing.

use quorate_plan::observation::Readyz;

use crate::system::shown;

/// Parses a response to `/readyz?verbose`.
pub(super) fn readyz_of(answer: quorate_kube::Readyz) -> Readyz {
    Readyz {
        ready: answer.is_ready(),
        status: answer.status,
        // `[-]etcd failed: reason withheld`
        failing: answer
            .body
            .lines()
            .filter_map(|line| line.strip_prefix("[-]"))
            .filter_map(|line| line.split_whitespace().next())
            .map(shown::line)
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readyz_names_what_fails() {
        let body = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]poststarthook/x failed\nreadyz check failed\n";
        let seen = readyz_of(quorate_kube::Readyz {
            status: 500,
            body: body.to_owned(),
        });
        assert!(!seen.ready);
        assert_eq!(
            seen.failing,
            ["etcd", "poststarthook/x"].map(str::to_owned).into()
        );
    }
}
