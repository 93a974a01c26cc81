//! What was observed, and what was not. [`Seen`] has no default, no deref and no way to get a fallback value. A reader either has the value or has to
//! handle its absence, and `?` turns that into a refusal.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NodeName;

/// A value that was looked for. `Seen<Option<T>>` can express that something is known to be absent; `Unknown` means that it is not known at all.
#[must_use = "not knowing has to be handled: use get()?"]
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Seen<T> {
    /// The value, and how long ago it was observed.
    Known {
        /// The value.
        value: T,
        /// Its age by the observer's own monotonic clock, never by a host's clock.
        age: Duration,
    },
    /// The value was not observed.
    Unknown(Missing),
}

impl<T> Seen<T> {
    /// A value that was observed just now.
    pub fn now(value: T) -> Self {
        Self::Known {
            value,
            age: Duration::ZERO,
        }
    }

    /// The value, however old it is.
    ///
    /// # Errors
    /// [`Missing`] if it was not observed.
    pub fn get(&self) -> Result<&T, Missing> {
        match self {
            Self::Known { value, .. } => Ok(value),
            Self::Unknown(missing) => Err(missing.clone()),
        }
    }

    /// The value, if it is at most `age_max` old.
    ///
    /// # Errors
    /// [`Missing`] if it was not observed, or is older.
    pub fn within(&self, age_max: Duration) -> Result<&T, Missing> {
        match self {
            Self::Known { value, age } if *age <= age_max => Ok(value),
            Self::Known { age, .. } => Err(Missing {
                what: "a recent observation".into(),
                why: Why::TooOld { age: *age, age_max },
            }),
            Self::Unknown(missing) => Err(missing.clone()),
        }
    }

    /// Increases the age of the value.
    pub fn grow_older(&mut self, by: Duration) {
        match self {
            Self::Known { age, .. } => *age = age.saturating_add(by),
            Self::Unknown(_) => {}
        }
    }

    /// Converts the value. Its age stays the same.
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Seen<U> {
        match self {
            Self::Known { value, age } => Seen::Known {
                value: f(value),
                age,
            },
            Self::Unknown(missing) => Seen::Unknown(missing),
        }
    }
}

/// What was looked for, and why it was not observed.
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub struct Missing {
    /// What was looked for, as a noun: `the facts of cp-2`.
    pub what: String,
    /// Why it was not observed.
    pub why: Why,
}

impl Missing {
    /// Adds the name of the host. A host does not include its own name in its report, and `etcd` alone would be ambiguous.
    pub(crate) fn on(mut self, node: &NodeName) -> Self {
        let named = |word: &str| word.trim_matches(',') == node.as_str();
        if !self.what.split_whitespace().any(named) {
            self.what = format!("{} on {node}", self.what);
        }
        self
    }

    /// `what` was not looked for at all.
    pub fn not_looked(what: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            why: Why::NotLooked,
        }
    }

    /// `what` did not respond. `detail` is one line from the observer, already without control characters.
    pub fn no_answer(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            why: Why::NoAnswer {
                detail: detail.into(),
            },
        }
    }

    /// `what` did not respond, but may do so later. A machine that is booting looks like this, and so does one that is gone. `detail` is as in
    /// [`Missing::no_answer`].
    pub fn not_yet(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            why: Why::NotYet {
                detail: detail.into(),
            },
        }
    }

    /// Whether the observer found no route to it.
    pub fn has_no_route(&self) -> bool {
        matches!(&self.why, Why::NotYet { detail } if detail.contains("no route to it"))
    }

    /// The response of `what` could not be understood.
    pub fn unreadable(what: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            why: Why::Unreadable {
                detail: detail.into(),
            },
        }
    }
}

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.why {
            Why::NotLooked => write!(f, "{} was not checked", self.what),
            Why::NoAnswer { detail } | Why::NotYet { detail } => {
                write!(f, "{} could not be checked: {detail}", self.what)
            }
            Why::Unreadable { detail } => {
                write!(f, "{} returned an unexpected answer: {detail}", self.what)
            }
            Why::Stray { cluster } => {
                write!(
                    f,
                    "{} belongs to the stray etcd cluster {cluster}",
                    self.what
                )
            }
            Why::TooOld { age, age_max } => {
                write!(
                    f,
                    "{} is missing: the last one is {} s old, at most {} s are allowed",
                    self.what,
                    age.as_secs(),
                    age_max.as_secs()
                )
            }
        }
    }
}

/// Why something was not observed.
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Why {
    /// It was not looked for: the command does not need it, or it was known to be unreachable.
    NotLooked,
    /// No response, or an error while connecting.
    NoAnswer {
        /// One line, escaped and limited in length.
        detail: String,
    },
    /// It does not respond yet. It may do so later, as a machine that is booting.
    NotYet {
        /// One line, escaped and limited in length.
        detail: String,
    },
    /// A response that could not be parsed.
    Unreadable {
        /// One line, escaped and limited in length.
        detail: String,
    },
    /// It responded, but for another etcd cluster than that of most hosts.
    Stray {
        /// The ID of that cluster, as hex.
        cluster: String,
    },
    /// It was observed, but too long ago.
    TooOld {
        /// The age of the observation.
        age: Duration,
        /// The maximum age.
        age_max: Duration,
    },
}
