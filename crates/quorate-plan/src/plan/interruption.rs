//! What clients notice of a stage in a conversion, and how to roll it back. Both are derived from the steps, so a plan never shows anything else than
//! what it does. Start at [`of`].

use serde::Serialize;

use crate::{
    plan::Stage,
    state::{HostState, Interruption, Rollback},
    step::Ensure,
};

/// What to expect of a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Expected {
    /// What clients of the cluster notice.
    pub interruption: &'static str,
    /// How to roll it back.
    pub undo: Rollback,
    /// Whether the conversion cannot be rolled back after this stage. Nodes can then only be removed, with a quorum check.
    pub point_of_no_return: bool,
}

impl Rollback {
    /// The rollback as text for users.
    pub fn text(self) -> &'static str {
        match self {
            Self::Stays => "not needed",
            Self::Convert => "`quorate convert --undo`",
            Self::Repair => "`quorate repair`, then `quorate convert --undo`",
            Self::Remove => "`quorate remove`, with a quorum check",
        }
    }
}

impl Interruption {
    fn text(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::NoRestart => "none: nothing restarts, open connections stay",
            Self::Joins => "none, except for a node that joins within half a second",
            Self::Pods => "none: pods are re-created one by one",
            Self::Proxy => "none: its pod is re-created, the node's rules stay",
            Self::Kubelet => "none: the kubelet restarts, pods keep running, the node stays Ready",
            Self::Moment => "API requests may pause briefly, usually for less than a second",
        }
    }
}

/// What to expect of a stage in a conversion. `joined`: a second control-plane node votes by then.
pub fn of(stage: &Stage, joined: bool) -> Expected {
    let steps = stage.steps.iter().map(|step| cost(&step.ensure));
    let (worst, undo) = steps.fold(
        (Interruption::None, Rollback::Stays),
        |(cost, undo), (more, back)| (cost.max(more), undo.max(back)),
    );
    let promotes = stage.steps.iter().any(|step| promotes(&step.ensure));
    Expected {
        interruption: worst.text(),
        undo: if (joined || promotes) && undo > Rollback::Stays {
            Rollback::Remove
        } else {
            undo
        },
        point_of_no_return: promotes && !joined,
    }
}

/// What to expect of each stage in the plan of a conversion, in order. `joined`: a second control-plane node votes already.
pub fn of_all(stages: &[Stage], mut joined: bool) -> Vec<Expected> {
    let mut all = Vec::new();
    for stage in stages {
        let expected = of(stage, joined);
        joined |= expected.point_of_no_return;
        all.push(expected);
    }
    all
}

fn promotes(ensure: &Ensure) -> bool {
    matches!(ensure, Ensure::Host(HostState::Voter(_)))
}

fn cost(ensure: &Ensure) -> (Interruption, Rollback) {
    match ensure {
        Ensure::Infra(_) => (Interruption::None, Rollback::Stays),
        Ensure::Host(host) => {
            let profile = host.profile();
            (profile.interruption, profile.rollback)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        kubeadm::Peer,
        state,
        step::{Reason, Step},
    };

    fn stage(ensures: Vec<HostState>) -> Stage {
        let node = "cp-1".parse().unwrap();
        let step = |ensure| Step::on_host(&node, ensure, Reason::Converts);
        Stage {
            title: "x".into(),
            change: None,
            steps: ensures.into_iter().map(step).collect(),
        }
    }

    fn peer(name: &str, last: u8) -> Peer {
        Peer {
            name: name.parse().unwrap(),
            address: [10, 0, 0, last].into(),
        }
    }

    #[test]
    fn the_way_back_ends_at_the_first_promotion_alone() {
        let learner = |name, last| {
            HostState::Learner(state::Learner {
                joining_node: peer(name, last),
            })
        };
        let voter = |name, last| {
            HostState::Voter(state::Voter {
                joining_node: peer(name, last),
            })
        };
        let server = "https://api.demo.internal:6443".to_owned();
        let stages = [
            stage(vec![HostState::Guarded(state::Guarded {})]),
            stage(vec![HostState::ClusterInfo(state::ClusterInfo { server })]),
            stage(vec![learner("cp-2", 12)]),
            stage(vec![voter("cp-2", 12)]),
            stage(vec![learner("cp-3", 13)]),
            stage(vec![voter("cp-3", 13)]),
            stage(vec![HostState::DnsSpread(state::DnsSpread {})]),
        ];
        let ways = |joined| {
            of_all(&stages, joined)
                .iter()
                .map(|one| (one.undo, one.point_of_no_return))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            ways(false),
            [
                (Rollback::Stays, false),
                (Rollback::Convert, false),
                (Rollback::Repair, false),
                (Rollback::Remove, true),
                (Rollback::Remove, false),
                (Rollback::Remove, false),
                (Rollback::Stays, false),
            ]
        );
        assert!(ways(true).iter().all(|(_, end)| !end), "it lies behind");
    }

    #[test]
    fn a_stage_costs_what_its_worst_step_does() {
        let node = peer("w-1", 101);
        let kept = HostState::BackedUp(state::BackedUp {
            node: node.clone(),
            control_plane_node: false,
        });
        let led = HostState::KubeconfigsRestored(state::KubeconfigsRestored {
            node,
            control_plane_node: false,
        });
        assert_eq!(of(&stage(vec![kept.clone()]), false).interruption, "none");
        let both = of(&stage(vec![led, kept]), false);
        assert!(both.interruption.contains("kubelet restarts"));
        assert_eq!(both.undo, Rollback::Convert);
    }
}
