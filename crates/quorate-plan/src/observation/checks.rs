//! What only `status` and `check` find out, in addition to an observation: whether every control-plane node could do the work alone, and whether the
//! cluster works for its users.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::FailingPod;
use crate::NodeName;

/// What a control-plane node has found without changing anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Standby {
    /// Its components that keep failing to read their Lease, each with its last error. They cannot take over.
    pub without_lease: BTreeMap<String, String>,
    /// The kubelets of a sample that its API server does not reach, each with the error.
    pub unreachable_kubelets: BTreeMap<NodeName, String>,
    /// The aggregated APIs that its API server does not serve, each with the error.
    pub failing_apis: BTreeMap<String, String>,
    /// Nodes on which a pod gets no sandbox, each with that pod and its last event. Only one node looks for them.
    pub without_sandbox: BTreeMap<NodeName, String>,
    /// A pod of each Deployment in `kube-system` that does not start or keeps exiting. The same node looks for them.
    pub failing_pods: BTreeMap<String, FailingPod>,
}

/// The results of `check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Checked {
    /// The nodes that were to get a pod.
    pub nodes: BTreeSet<NodeName>,
    /// Everything that was tried.
    pub trials: Vec<Trial>,
}

/// One thing that was tried.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trial {
    /// What was tried.
    pub kind: TrialKind,
    /// The node of the pod, or of the API server that got a token. `None`: it is about the cluster.
    pub on: Option<NodeName>,
    /// The other node: that of the pod which was called, or of the API server which was asked or has issued the token.
    pub with: Option<NodeName>,
    /// The result.
    pub result: TrialResult,
    /// Whether the node `on` has found a likely cause of the failure on itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_local_cause: bool,
}

/// What `check` tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TrialKind {
    /// A namespace is created, and gets its account.
    Namespace,
    /// A new pod starts.
    Start,
    /// It exchanges data with a pod on another node.
    Reach,
    /// It resolves a name.
    Resolve,
    /// It reaches a Service.
    Service,
    /// Its log is read.
    Logs,
    /// A command runs in it.
    Exec,
    /// An API server accepts the token of another one.
    Token,
    /// The namespace is deleted.
    Deletion,
}

/// How a trial has ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TrialResult {
    /// It works.
    Passed,
    /// It does not, with this error.
    Failed(String),
    /// It was not tried for this reason, such as a policy, taint or quota.
    NotChecked(String),
}

impl From<Result<(), String>> for TrialResult {
    fn from(result: Result<(), String>) -> Self {
        result.map_or_else(Self::Failed, |()| Self::Passed)
    }
}

impl TrialKind {
    /// What works if it passes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Namespace => "a new namespace",
            Self::Start => "a new pod",
            Self::Reach => "the pod network",
            Self::Resolve => "DNS",
            Self::Service => "Services",
            Self::Logs => "logs",
            Self::Exec => "exec",
            Self::Token => "tokens",
            Self::Deletion => "the deletion of a namespace",
        }
    }
}

impl Trial {
    /// A trial that involves at most one node.
    pub fn of(kind: TrialKind, on: Option<&NodeName>, result: impl Into<TrialResult>) -> Self {
        Self {
            kind,
            on: on.cloned(),
            with: None,
            result: result.into(),
            has_local_cause: false,
        }
    }

    /// Names the other node.
    #[must_use]
    pub fn with(self, node: &NodeName) -> Self {
        Self {
            with: Some(node.clone()),
            ..self
        }
    }

    /// Its error, if it has failed.
    pub fn error(&self) -> Option<&str> {
        match &self.result {
            TrialResult::Failed(error) => Some(error),
            TrialResult::Passed | TrialResult::NotChecked(_) => None,
        }
    }

    /// Whether this node is at one of its ends.
    pub fn involves(&self, node: &NodeName) -> bool {
        [&self.on, &self.with]
            .into_iter()
            .flatten()
            .any(|one| one == node)
    }
}

impl Checked {
    /// What works on a node. One other node is enough for each direction, so that a fault of a peer does not count.
    pub fn passed(&self, node: &NodeName) -> BTreeSet<TrialKind> {
        let works = |kind: &TrialKind| {
            let passes = |is_meant: &dyn Fn(&Trial) -> bool| {
                let mut trials = Vec::from_iter(
                    self.trials
                        .iter()
                        .filter(|one| one.kind == *kind && is_meant(one)),
                );
                // What a node does with itself only counts if it is alone.
                if trials.iter().any(|one| one.on != one.with) {
                    trials.retain(|one| one.on != one.with);
                }
                trials.is_empty() || trials.iter().any(|one| one.result == TrialResult::Passed)
            };
            passes(&|one| one.on.as_ref() == Some(node))
                && passes(&|one| one.with.as_ref() == Some(node))
        };
        let tried = self.trials.iter().filter(|one| one.involves(node));
        tried.map(|one| one.kind).filter(works).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_passes_although_a_peer_fails_and_not_by_itself() {
        let nodes = ["a", "b", "c"].map(|name| name.parse::<NodeName>().unwrap());
        let pairs = nodes
            .iter()
            .flat_map(|on| nodes.iter().map(move |with| (on, with)));
        let trial = |(on, with): (&NodeName, &NodeName)| {
            let result = if *on == nodes[0] && on != with {
                Err(String::new())
            } else {
                Ok(())
            };
            Trial::of(TrialKind::Token, Some(on), result).with(with)
        };
        let checked = Checked {
            nodes: BTreeSet::new(),
            trials: pairs.map(trial).collect(),
        };
        assert_eq!(
            nodes.each_ref().map(|node| checked.passed(node).len()),
            [0, 1, 1]
        );
    }
}
