//! Finds known bugs of a version that affect a membership change. Start at [`known_bad`].
//!
//! kubeadm has its own bugs in joins: it promotes a learner that did not start, or gives up on one that was promoted. They are in phases of
//! `kubeadm join` that Quorate does not run, because it calls etcd itself.

use quorate_base::releases::KNOWN_BAD;

use crate::primitives::version::Version;

/// The planned membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doing {
    /// A member is added: first as a learner, which is then promoted.
    Adding,
    /// The third member is added. Two voters tolerate no failure, so only a risk of data loss holds it back.
    AddingThird,
    /// A member is removed.
    Removing,
}

/// The bug of this version that affects that change. `None`: none is known.
pub(crate) fn known_bad(component: &str, version: &str, doing: Doing) -> Option<&'static str> {
    let Version(version) = Version::parse(version)?;
    KNOWN_BAD
        .iter()
        .find(|bad| {
            let concerns = match doing {
                Doing::Adding => true,
                Doing::AddingThird | Doing::Removing => bad.data,
            };
            bad.component == component && concerns && (bad.first..=bad.last).contains(&version)
        })
        .map(|bad| bad.why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_end_where_they_say() {
        for (version, adding, removing) in [
            ("3.4.30", false, false),
            ("3.5.0", true, true),
            ("3.5.2", true, true),
            ("3.5.3", true, false),
            ("3.5.7", true, false),
            ("3.5.19", true, false),
            ("3.5.20", false, false),
            ("3.6.16", false, false),
            ("v3.5.1-0", true, true),
        ] {
            let bad = |doing| known_bad("etcd", version, doing).is_some();
            assert_eq!(bad(Doing::Adding), adding, "{version}");
            assert_eq!(bad(Doing::Removing), removing, "{version}");
            assert_eq!(bad(Doing::AddingThird), removing, "{version}");
        }
        assert_eq!(known_bad("kubeadm", "3.5.0", Doing::Adding), None);
    }
}
