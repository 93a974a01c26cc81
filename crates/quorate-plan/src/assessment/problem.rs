//! A problem, its next step, and which other problem it follows from. Start at [`Problem::on_node`].

use serde::{Deserialize, Serialize};

use super::ProblemKind;
use crate::NodeName;

/// Something that does not work, or would not work after the next restart or failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The subject: a node's name, `endpoint`, `etcd`, `cluster`, `backups`.
    pub on: String,
    /// What was expected and what was observed.
    pub what: String,
    /// Its kind.
    pub code: ProblemKind,
    /// What to do about it. A consequence has the next step of its cause.
    pub next: Next,
    /// The index of the problem that causes this one, in the same list. `None`: it is no consequence of another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<usize>,
    /// Why the usual command is not the next step: it would be refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead: Option<String>,
    /// The node that is at fault. `None`: it may be any.
    #[serde(skip)]
    about: Option<NodeName>,
}

/// What to do about a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Next {
    /// Run this command of Quorate, with the same cluster file.
    Command(String),
    /// Only an operator can do this.
    Manual(String),
}

impl Next {
    /// The command or the instruction.
    pub fn text(&self) -> &str {
        let (Self::Command(text) | Self::Manual(text)) = self;
        text
    }

    fn for_node(self, node: &NodeName) -> Self {
        let named = |text: String| text.replace("NODE", node.as_str());
        match self {
            Self::Command(text) => Self::Command(named(text)),
            Self::Manual(text) => Self::Manual(named(text)),
        }
    }
}

impl Problem {
    /// A problem of one node.
    pub(super) fn on_node(code: ProblemKind, node: &NodeName, what: impl Into<String>) -> Self {
        Self::on(code, node.as_str(), what).about(node)
    }

    /// A problem of a part of the cluster that is not one node.
    pub(super) fn on(code: ProblemKind, subject: &str, what: impl Into<String>) -> Self {
        Self {
            on: subject.to_owned(),
            what: what.into(),
            code,
            next: code.next(),
            cause: None,
            instead: None,
            about: None,
        }
    }

    /// Names the node that is at fault, if that is not the subject.
    pub(super) fn about(self, node: &NodeName) -> Self {
        Self {
            next: self.code.next().for_node(node),
            about: Some(node.clone()),
            ..self
        }
    }

    /// A problem that a node has found on itself. Its next step stays.
    pub(super) fn found_by(self, node: &NodeName) -> Self {
        Self {
            about: self.about.or(Some(node.clone())),
            cause: None,
            ..self
        }
    }

    /// Replaces the next step by a command.
    pub(super) fn run(self, command: impl Into<String>) -> Self {
        Self {
            next: Next::Command(command.into()),
            ..self
        }
    }

    /// Replaces the next step by one that only an operator can take.
    pub(super) fn by_hand(self, step: impl Into<String>) -> Self {
        Self {
            next: Next::Manual(step.into()),
            ..self
        }
    }

    fn explains(&self, other: &Self) -> bool {
        let same_node = match (&self.about, &other.about) {
            // A load balancer serves all nodes.
            (Some(own), Some(theirs)) => own == theirs || self.code == ProblemKind::BalancerStopped,
            (None, _) | (_, None) => true,
        };
        same_node && self.code.causes(other.code)
    }
}

/// Puts causes before their consequences, and links each consequence to its first cause.
pub(super) fn order(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.sort_by_key(|problem| problem.code);
    for at in 0..problems.len() {
        let (earlier, rest) = problems.split_at_mut(at);
        let problem = &mut rest[0];
        if let Some(direct) = earlier.iter().position(|cause| cause.explains(problem)) {
            problem.cause = earlier[direct].cause.or(Some(direct));
            problem.next = earlier[direct].next.clone();
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cause_is_ordered_after_its_consequence() {
        for cause in ProblemKind::ALL {
            for earlier in ProblemKind::ALL.iter().filter(|kind| *kind < cause) {
                assert!(!cause.causes(*earlier), "{cause:?} causes {earlier:?}");
            }
        }
    }

    #[test]
    fn a_consequence_is_linked_to_the_first_cause_on_its_node() {
        let (one, two) = ("cp-1".parse().unwrap(), "cp-2".parse().unwrap());
        let ordered = order(vec![
            Problem::on(ProblemKind::WorkloadUnready, "cluster", ""),
            Problem::on_node(ProblemKind::ApiUnready, &two, ""),
            Problem::on_node(ProblemKind::NodeNotReady, &one, ""),
            Problem::on_node(ProblemKind::DataLost, &one, ""),
        ]);
        let found: Vec<_> = ordered
            .iter()
            .map(|it| (it.code.code(), it.cause))
            .collect();
        assert_eq!(
            found,
            [
                ("data-lost", None),
                ("api-unready", None),
                ("node-not-ready", Some(0)),
                ("workload-unready", Some(0))
            ]
        );
        assert_eq!(
            ordered[3].next,
            Next::Command("quorate replace cp-1".into())
        );
    }
}
