//! Whether an end state is reached, and what differs from it.

use serde::{Deserialize, Serialize};

use crate::{
    control_plane::restore::{Restore, RestorePhase},
    observation::{HostFacts, UpgradePart},
    primitives::seen::Missing,
};

/// The sentence of an end state that was observed as reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Evidence(pub String);

/// One thing that differs from an end state: `net.ipv4.ip_forward: expected 1, found 0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Difference(pub String);

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether an end state is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// It is reached.
    #[serde(rename = "done")]
    Reached(Evidence),
    /// It is not reached. These things differ.
    #[serde(rename = "open")]
    Differs(Vec<Difference>),
    /// The facts that decide it were not observed.
    #[serde(rename = "unknown")]
    Unknown(Missing),
}

impl Status {
    /// The evidence that the end state is reached.
    ///
    /// # Errors
    /// One line about what differs or is unknown.
    pub fn evidence(self) -> Result<Evidence, String> {
        match self {
            Self::Reached(evidence) => Ok(evidence),
            Self::Differs(differences) => {
                let texts: Vec<String> = differences.into_iter().map(|one| one.0).collect();
                Err(texts.join("; "))
            }
            Self::Unknown(missing) => Err(missing.to_string()),
        }
    }
}

/// Collects the differences from an end state.
#[derive(Debug, Default)]
pub(crate) struct Differences(pub(super) Vec<Difference>);

impl Differences {
    pub(super) fn note(
        &mut self,
        what: impl std::fmt::Display,
        expected: impl std::fmt::Display,
        seen: impl std::fmt::Display,
    ) {
        self.0.push(Difference(format!(
            "{what}: expected {expected}, found {seen}"
        )));
    }

    pub(super) fn equal<T: PartialEq + std::fmt::Display>(
        &mut self,
        what: &str,
        expected: &T,
        seen: &T,
    ) {
        if expected != seen {
            self.note(what, expected, seen);
        }
    }

    pub(super) fn unit(&mut self, facts: &HostFacts, name: &str) -> Result<(), Missing> {
        match facts.units.get()?.get(name) {
            Some(unit) if unit.active => {}
            Some(unit) => self.note(format_args!("unit {name}"), "active", &unit.state),
            None => self.note(format_args!("unit {name}"), "active", "not installed"),
        }
        Ok(())
    }

    /// Notes if the host has begun to replace this part, and has not seen it healthy since.
    pub(super) fn verified(&mut self, facts: &HostFacts, part: UpgradePart) -> Result<(), Missing> {
        if facts
            .upgrade()?
            .is_some_and(|record| record.unverified == Some(part))
        {
            self.note("the new version", "healthy", "not verified yet");
        }
        Ok(())
    }

    /// Notes if the host has not completed this phase of the restore.
    pub(super) fn restore(
        &mut self,
        facts: &HostFacts,
        restore: &Restore,
        phase: RestorePhase,
    ) -> Result<(), Missing> {
        match facts.phase_of(restore)? {
            Some(own) if own >= phase => {}
            Some(own) => self.note("restore", phase, own),
            None => self.note("restore", phase, "not begun"),
        }
        Ok(())
    }
}
