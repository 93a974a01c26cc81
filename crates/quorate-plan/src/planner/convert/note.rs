//! A note in the assessment of a cluster that another tool created.

use serde::{Deserialize, Serialize};

/// Something to know about the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Note {
    /// The subject.
    pub about: String,
    /// The fact, as a sentence.
    pub what: String,
}
