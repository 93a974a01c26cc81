//! The objectives of drills in a cluster file.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::duration;
use serde::{Deserialize, Serialize};

use super::{
    findings::Findings,
    raw::{At, Drill},
};
use crate::primitives::diagnostic::Code;

/// What the file says about drills.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrillSpec {
    /// The limits that it sets.
    pub limits: BTreeMap<Objective, Duration>,
    /// The image of the new pod. `None`: the nodes' `pause`.
    pub image: Option<String>,
}

impl DrillSpec {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A time that a drill measures and limits. Its name in JSON is its key in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Objective {
    /// The longest time without a response on new connections.
    NewConnectionGap,
    /// The same on a connection that was open before the fault.
    OpenConnectionGap,
    /// The longest time without an acknowledged write.
    WriteGap,
    /// The longest time without an answer of cluster DNS.
    DnsGap,
    /// From the fault until a new pod runs.
    NewPod,
    /// From the end of the fault until the cluster is healthy.
    Healthy,
}

impl Objective {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::NewConnectionGap,
        Self::OpenConnectionGap,
        Self::WriteGap,
        Self::DnsGap,
        Self::NewPod,
        Self::Healthy,
    ];

    /// What is measured.
    pub fn title(self) -> &'static str {
        match self {
            Self::NewConnectionGap => "gap for new connections",
            Self::OpenConnectionGap => "gap for open connections",
            Self::WriteGap => "gap in writes",
            Self::DnsGap => "gap in cluster DNS",
            Self::NewPod => "time until a new pod runs",
            Self::Healthy => "time until healthy",
        }
    }
}

pub(super) fn check(findings: &mut Findings<'_>, keys: Drill) -> DrillSpec {
    let given = [
        keys.new_connection_gap,
        keys.open_connection_gap,
        keys.write_gap,
        keys.dns_gap,
        keys.new_pod,
        keys.healthy,
    ];
    let mut limits = BTreeMap::new();
    for (objective, key) in Objective::ALL.into_iter().zip(given) {
        let Some(At { value, span }) = key else {
            continue;
        };
        // A fault may last as long as the other limits, and after five minutes Kubernetes evicts the pods of its node.
        let minutes_max = if objective == Objective::Healthy {
            30
        } else {
            4
        };
        let range = Duration::from_millis(100)..=Duration::from_secs(60 * minutes_max);
        match duration::parse(&value) {
            Some(limit) if range.contains(&limit) => {
                limits.insert(objective, limit);
            }
            Some(_) => {
                findings
                    .report(Code::BadTimer, span, "this objective is out of range")
                    .label = format!("expected 100ms to {minutes_max}m")
            }
            None => {
                findings
                    .report(Code::WrongType, span, "expected a time with a unit")
                    .label = "such as 500ms, 3s or 1m30s".into()
            }
        }
    }
    DrillSpec {
        limits,
        image: keys.image.map(|image| image.value),
    }
}
