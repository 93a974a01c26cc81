//! Versions with known bugs in membership changes, as data with their sources. Start at [`known_bad`].
//!
//! kubeadm has its own bugs in joins: it promotes a learner that did not start, or gives up on one that was promoted. They are in phases of
//! `kubeadm join` that Quorate does not run, because it calls etcd itself.

use crate::version::Version;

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

/// A range of versions with a bug that affects the addition of a member.
///
/// `why` recommends the version that etcd's own guide requires before an upgrade to 3.6: earlier patch releases forget promotions, or bring removed
/// members back.
struct KnownBad {
    component: &'static str,
    first: [u32; 3],
    last: [u32; 3],
    /// The bug may cost data, so it affects every change. The other bugs only affect the addition of a member.
    data: bool,
    why: &'static str,
}

/// The first matching range counts.
const KNOWN_BAD: [KnownBad; 3] = [
    // etcd's CHANGELOG/README.md and postmortem of 2022: after a kill under load, committed transactions were missing on some members.
    KnownBad {
        component: "etcd",
        first: [3, 5, 0],
        last: [3, 5, 2],
        data: true,
        why: "its members may hold different data after a crash; upgrade to 3.5.32 or later first",
    },
    // etcd pull request 15096, in 3.5.7.
    KnownBad {
        component: "etcd",
        first: [3, 5, 3],
        last: [3, 5, 6],
        data: false,
        why: "it may promote a learner that never started; upgrade to 3.5.32 or later first",
    },
    // etcd issues 19557 and 20793: the promotion is not persisted, so the member is a learner again during the upgrade to 3.6.
    KnownBad {
        component: "etcd",
        first: [3, 5, 7],
        last: [3, 5, 19],
        data: false,
        why: "it forgets on disk that a learner was promoted, and the upgrade to 3.6 fails; upgrade to 3.5.32 or later first",
    },
];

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
