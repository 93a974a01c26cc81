//! Who holds the lock of a cluster. Fencing tokens keep a second operator, or an old run that resumes late, from changing a cluster that has changed
//! since.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Intent;

/// A fencing token. A host refuses an action if its token is lower than the highest one that the host has received.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct Fence(pub u64);

impl Fence {
    /// The next higher token, which supersedes this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Who runs an operation. Other operators see this, and a run recognizes its own operation by it after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operator {
    /// User name on the operator's machine.
    pub user: String,
    /// The operator's machine.
    pub machine: String,
    /// Process ID of `quorate` on that machine.
    pub pid: u32,
    /// The ID of this run. The journal has the same name.
    pub run: String,
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}@{} (process {}, run {})",
            self.user, self.machine, self.pid, self.run
        )
    }
}

/// A running operation. Every host that it changes stores it together with the fencing token, so any operator's machine can finish the operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// The fencing token.
    pub fence: Fence,
    /// The operator who took the lock.
    pub operator: Operator,
    /// Start time in seconds since 1970 (UTC), by the operator's clock. Only for users, no decision depends on it.
    pub since: u64,
    /// What the operator wants.
    pub intent: Intent,
}

impl Claim {
    /// The form that hosts store: see [`Intent::for_hosts`].
    #[must_use]
    pub fn for_hosts(&self) -> Self {
        Self {
            intent: self.intent.for_hosts(),
            operator: self.operator.clone(),
            ..*self
        }
    }
}
