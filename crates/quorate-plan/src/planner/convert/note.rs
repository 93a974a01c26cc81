//! A note in the assessment of a cluster that another tool created.

use serde::{Deserialize, Serialize};

/// The subject of the note that the first node lacks the control-plane taint.
pub(super) const TAINTS: &str = "taints";
/// The subject of notes on labels and taints that only the first node has.
pub(super) const LABELS_AND_TAINTS: &str = "labels and taints";

/// Something to know about the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Note {
    /// The subject.
    pub about: String,
    /// The fact, as a sentence.
    pub what: String,
}
