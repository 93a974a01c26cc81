//! Compares the writes and their acknowledgements with what is stored in the end. Start at [`check`].
//!
//! Each acknowledged write has the revision at which etcd stored it, and revisions have one order for all writes. So the checker needs no search: it
//! sorts, and compares with real time and with the final, consistent list. A write without a response may have happened or not.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

/// One write, which creates an object with a unique name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Write {
    /// The object's name, unique in the test.
    pub name: String,
    /// When it was sent, since the test began.
    pub sent: Duration,
    /// When its outcome was known.
    pub ended: Duration,
    /// The outcome.
    pub outcome: Outcome,
}

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// Acknowledged, at that revision.
    Acknowledged {
        /// etcd's revision, from the object's resourceVersion.
        revision: u64,
    },
    /// Acknowledged, because the retry found that the object already exists.
    FoundThere,
    /// Refused before anything was written.
    NotWritten,
    /// No response: the object may exist.
    Unknown,
}

impl Outcome {
    /// Whether the client was told that the object exists.
    pub fn is_acknowledged(&self) -> bool {
        matches!(self, Self::Acknowledged { .. } | Self::FoundThere)
    }
}

/// A consistent read that did not find a written object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmptyRead {
    /// The object's name.
    pub name: String,
    /// Who was asked.
    pub server: String,
    /// When it was sent, since the test began.
    pub sent: Duration,
}

/// A rule that the history violates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "violation")]
pub enum Violation {
    /// An acknowledged write is missing.
    Lost {
        /// Its name.
        name: String,
    },
    /// The object has another revision than the acknowledged one: it was lost and written again, or the history was rewritten.
    Moved {
        /// Its name.
        name: String,
        /// The acknowledged revision.
        acknowledged: u64,
        /// The stored revision.
        found: u64,
    },
    /// A refused write exists.
    Ghost {
        /// Its name.
        name: String,
    },
    /// A write that was acknowledged before another one was sent has a higher revision: the order was not kept.
    OutOfOrder {
        /// The write that was acknowledged first.
        earlier: String,
        /// The write that was sent after that.
        later: String,
    },
    /// A read did not find a write that was acknowledged before it.
    StaleRead {
        /// The write's name.
        name: String,
        /// Who was asked.
        server: String,
    },
    /// The watch did not report an acknowledged write.
    Unwatched {
        /// Its name.
        name: String,
    },
    /// The watch reported the same creation twice, or out of order.
    WatchedOutOfOrder {
        /// The name.
        name: String,
        /// The revision that the watch reported before.
        before: u64,
        /// Its revision.
        revision: u64,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost { name } => write!(f, "{name} was acknowledged, and is lost"),
            Self::Moved {
                name,
                acknowledged,
                found,
            } => write!(
                f,
                "{name} was acknowledged at revision {acknowledged}, and is stored at {found}"
            ),
            Self::Ghost { name } => write!(f, "{name} was refused, and exists"),
            Self::OutOfOrder { earlier, later } => {
                write!(f, "{later} is stored before {earlier}, which preceded it")
            }
            Self::StaleRead { name, server } => write!(
                f,
                "a read from {server} did not find {name}, which was acknowledged before"
            ),
            Self::Unwatched { name } => write!(f, "a watch has missed {name}"),
            Self::WatchedOutOfOrder {
                name,
                before,
                revision,
            } => write!(
                f,
                "a watch reported {name} at revision {revision}, after {before}"
            ),
        }
    }
}

/// Finds reads that had to see a write. One that is gone in the end is lost, not stale.
pub(crate) fn stale_reads(
    writes: &[Write],
    found: &BTreeMap<String, u64>,
    reads: &[EmptyRead],
) -> Vec<Violation> {
    let ends: BTreeMap<_, _> = writes
        .iter()
        .filter(|write| write.outcome.is_acknowledged())
        .map(|write| (&write.name, write.ended))
        .collect();
    reads
        .iter()
        .filter(|read| {
            found.contains_key(&read.name)
                && ends.get(&read.name).is_some_and(|ended| *ended < read.sent)
        })
        .map(|read| Violation::StaleRead {
            name: read.name.clone(),
            server: read.server.clone(),
        })
        .collect()
}

/// Checks the writes against the final list (name to revision of creation), and against the events of the watch in their order.
pub fn check(
    writes: &[Write],
    found: &BTreeMap<String, u64>,
    watched: &[(String, u64)],
) -> Vec<Violation> {
    let mut violations = Vec::new();
    for write in writes {
        match (&write.outcome, found.get(&write.name)) {
            (Outcome::Acknowledged { .. } | Outcome::FoundThere, None) => {
                violations.push(Violation::Lost {
                    name: write.name.clone(),
                });
            }
            (Outcome::Acknowledged { revision }, Some(seen)) if revision != seen => {
                violations.push(Violation::Moved {
                    name: write.name.clone(),
                    acknowledged: *revision,
                    found: *seen,
                });
            }
            (Outcome::NotWritten, Some(_)) => violations.push(Violation::Ghost {
                name: write.name.clone(),
            }),
            (Outcome::Acknowledged { .. } | Outcome::FoundThere, Some(_)) => {}
            (Outcome::NotWritten, None) | (Outcome::Unknown, _) => {}
        }
    }
    real_time_order(writes, &mut violations);
    watch(writes, watched, &mut violations);
    violations
}

/// Checks that a write which was acknowledged before another one was sent has the lower revision.
fn real_time_order(writes: &[Write], violations: &mut Vec<Violation>) {
    let mut acknowledged: Vec<(&Write, u64)> = writes
        .iter()
        .filter_map(|write| match write.outcome {
            Outcome::Acknowledged { revision } => Some((write, revision)),
            Outcome::FoundThere | Outcome::NotWritten | Outcome::Unknown => None,
        })
        .collect();
    acknowledged.sort_by_key(|(write, _)| write.sent);
    let mut by_end = acknowledged.clone();
    by_end.sort_by_key(|(write, _)| write.ended);
    // The highest revision of the writes that ended before the current one was sent.
    let mut ended = by_end.into_iter().peekable();
    let mut highest: Option<(&Write, u64)> = None;
    for (write, revision) in acknowledged {
        while let Some((earlier, earlier_revision)) =
            ended.next_if(|(earlier, _)| earlier.ended < write.sent)
        {
            if highest.is_none_or(|(_, highest)| earlier_revision > highest) {
                highest = Some((earlier, earlier_revision));
            }
        }
        if let Some((earlier, highest)) = highest
            && highest >= revision
        {
            violations.push(Violation::OutOfOrder {
                earlier: earlier.name.clone(),
                later: write.name.clone(),
            });
        }
    }
}

pub(crate) fn watch(writes: &[Write], watched: &[(String, u64)], violations: &mut Vec<Violation>) {
    let mut before = 0;
    let mut told = BTreeMap::new();
    for (name, revision) in watched {
        if *revision <= before {
            violations.push(Violation::WatchedOutOfOrder {
                name: name.clone(),
                before,
                revision: *revision,
            });
        }
        before = *revision;
        told.insert(name.as_str(), *revision);
    }
    for write in writes {
        match write.outcome {
            Outcome::Acknowledged { .. } | Outcome::FoundThere
                if !told.contains_key(write.name.as_str()) =>
            {
                violations.push(Violation::Unwatched {
                    name: write.name.clone(),
                });
            }
            Outcome::Acknowledged { .. }
            | Outcome::FoundThere
            | Outcome::NotWritten
            | Outcome::Unknown => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(number: u64, outcome: Outcome) -> Write {
        Write {
            name: format!("w-{number}"),
            sent: Duration::from_millis(number * 10),
            ended: Duration::from_millis(number * 10 + 5),
            outcome,
        }
    }

    fn acknowledged(number: u64, revision: u64) -> Write {
        write(number, Outcome::Acknowledged { revision })
    }

    #[expect(clippy::type_complexity, reason = "the three arguments of `check`")]
    fn history() -> (Vec<Write>, BTreeMap<String, u64>, Vec<(String, u64)>) {
        let writes: Vec<Write> = (1..=20)
            .map(|number| acknowledged(number, 100 + number))
            .collect();
        let found: BTreeMap<String, u64> = (1..=20)
            .map(|number| (format!("w-{number}"), 100 + number))
            .collect();
        let mut watched: Vec<(String, u64)> = found.clone().into_iter().collect();
        watched.sort_by_key(|(_, revision)| *revision);
        (writes, found, watched)
    }

    #[test]
    fn a_good_history_breaks_nothing() {
        let (mut writes, found, watched) = history();
        writes.push(write(21, Outcome::Unknown));
        writes.push(write(22, Outcome::NotWritten));
        assert_eq!(check(&writes, &found, &watched), vec![]);
    }

    #[test]
    fn every_seeded_violation_is_found() {
        let (writes, mut found, watched) = history();
        found.remove("w-7");
        assert_eq!(
            check(&writes, &found, &watched),
            vec![Violation::Lost { name: "w-7".into() }]
        );

        let (writes, mut found, watched) = history();
        found.insert("w-7".into(), 300);
        assert_eq!(
            check(&writes, &found, &watched),
            vec![Violation::Moved {
                name: "w-7".into(),
                acknowledged: 107,
                found: 300
            }]
        );

        let (mut writes, mut found, mut watched) = history();
        writes.push(write(30, Outcome::NotWritten));
        found.insert("w-30".into(), 400);
        watched.push(("w-30".into(), 400));
        assert_eq!(
            check(&writes, &found, &watched),
            vec![Violation::Ghost {
                name: "w-30".into()
            }]
        );

        let (mut writes, mut found, watched) = history();
        writes[4] = acknowledged(5, 90);
        found.insert("w-5".into(), 90);
        assert!(matches!(
            check(&writes, &found, &watched)[0],
            Violation::OutOfOrder { .. }
        ));

        let (writes, found, mut watched) = history();
        watched.remove(3);
        assert_eq!(
            check(&writes, &found, &watched),
            vec![Violation::Unwatched { name: "w-4".into() }]
        );

        let (writes, found, mut watched) = history();
        watched.swap(3, 4);
        assert!(matches!(
            check(&writes, &found, &watched)[0],
            Violation::WatchedOutOfOrder { .. }
        ));
    }

    #[test]
    fn a_read_is_only_stale_after_the_acknowledgement() {
        let (writes, found, _) = history();
        for (sent_ms, stale) in [(74, 0), (76, 1)] {
            let read = EmptyRead {
                name: "w-7".into(),
                server: "cp-2".into(),
                sent: Duration::from_millis(sent_ms),
            };
            assert_eq!(stale_reads(&writes, &found, &[read]).len(), stale);
        }
    }

    #[test]
    fn writes_side_by_side_may_have_any_order() {
        let mut writes = vec![acknowledged(1, 12), acknowledged(1, 11)];
        writes[1].name = "w-1b".into();
        let found = [("w-1".to_owned(), 12), ("w-1b".to_owned(), 11)].into();
        let watched = [("w-1b".to_owned(), 11), ("w-1".to_owned(), 12)];
        assert_eq!(check(&writes, &found, &watched), vec![]);
    }
}
