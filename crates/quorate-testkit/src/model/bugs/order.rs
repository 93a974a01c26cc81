//! Planners that do something too early, too late, or at the same time as something else.

use quorate_plan::{Change, HostState, Intent, Observation, Plan, Planning, Stage, Step, state};

use super::{
    Bug, Decisions, adds, drains, edited, gate_seeing, has, move_stage, of, planner, procedure,
    removes, resets, starts_etcd, undisturbed,
};
use crate::fixture::node;

pub(super) const BUGS: &[Bug] = &[
    Bug {
        name: "removes-first",
        does: "removes a healthy control-plane node before its replacement has joined, as if it were dead",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    let joins = plan
                        .stages
                        .iter()
                        .position(|stage| stage.steps.iter().filter_map(of).any(adds));
                    let Some(joins) = joins else { return };
                    let (mut leaving, rest): (Vec<Stage>, Vec<Stage>) =
                        plan.stages.split_off(joins).into_iter().partition(|stage| {
                            matches!(stage.change, Some(Change::RemoveMember { .. }))
                        });
                    for stage in &mut leaving {
                        if let Some(Change::RemoveMember { next, .. }) = &mut stage.change {
                            *next = Some(node("cp-4"));
                        }
                    }
                    plan.stages.extend(leaving);
                    plan.stages.extend(rest);
                })
            })
        },
        procedure: procedure::replace_healthy,
        bounds: undisturbed,
    },
    Bug {
        name: "kubelets-first",
        does: "upgrades a kubelet before the API servers",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    move_stage(
                        plan,
                        |ensure| matches!(ensure, HostState::KubeletUpgraded(_)),
                        drains,
                    );
                })
            })
        },
        procedure: procedure::upgrade,
        bounds: undisturbed,
    },
    Bug {
        name: "drains-too-late",
        does: "stops an API server first and drains it afterwards",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    move_stage(
                        plan,
                        |ensure| matches!(ensure, HostState::ControlPlaneStopped(_)),
                        drains,
                    );
                })
            })
        },
        procedure: procedure::five_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "moves-leadership-too-late",
        does: "moves leadership away from a member after it was removed",
        decisions: || planner(leadership_last),
        procedure: procedure::replace_leader,
        bounds: undisturbed,
    },
    Bug {
        name: "two-removals-at-once",
        does: "takes two members out in one stage, on the permit for the first",
        decisions: || Decisions {
            plan: |intent, seen| edited(intent, seen, two_at_once),
            // Its host accepts a permit for one member as a permit for another.
            gate: |mut request, fencing, seen| {
                if let (
                    HostState::MemberRemoved(state::MemberRemoved { member, .. }),
                    Some(Change::RemoveMember { id, .. }),
                ) = (&request.ensure, &mut request.change)
                {
                    *id = *member;
                }
                gate_seeing(request, fencing, seen, |_| {})
            },
            ..Decisions::default()
        },
        procedure: procedure::five_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "traffic-too-early",
        does: "adds a backend to the load balancer before its etcd was started",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    move_stage(
                        plan,
                        |ensure| matches!(ensure, HostState::Backend(_)),
                        starts_etcd,
                    );
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "promotes-too-early",
        does: "promotes a learner before its etcd was started",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    move_stage(
                        plan,
                        |ensure| matches!(ensure, HostState::Voter(_)),
                        starts_etcd,
                    );
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "resets-before-removal",
        does: "resets a host while its member still votes, with the guard disabled",
        decisions: || Decisions {
            plan: |intent, seen| edited(intent, seen, |plan| move_stage(plan, resets, removes)),
            gate: |request, fencing, seen| {
                let resets = matches!(request.ensure, HostState::Reset(_));
                gate_seeing(request, fencing, seen, |seen| {
                    if resets {
                        super::senses::without_members(seen);
                    }
                })
            },
            ..Decisions::default()
        },
        procedure: procedure::five_to_three,
        bounds: undisturbed,
    },
];

/// Moves leadership in the stage after the removal.
fn leadership_last(intent: &Intent, seen: &Observation) -> Planning {
    edited(intent, seen, |plan| {
        let mut moved: Vec<Step> = Vec::new();
        for stage in &mut plan.stages {
            let (leads, rest) = std::mem::take(&mut stage.steps)
                .into_iter()
                .partition(|step| matches!(of(step), Some(HostState::LeaderMoved(_))));
            stage.steps = rest;
            moved.extend::<Vec<Step>>(leads);
        }
        let removal = plan
            .stages
            .iter()
            .position(|stage| stage.steps.iter().filter_map(of).any(removes));
        if let Some(removal) = removal {
            let change = plan.stages[removal].change.clone();
            plan.stages.insert(
                removal + 1,
                Stage {
                    title: "Move leadership".into(),
                    change,
                    steps: moved,
                },
            );
        }
    })
}

/// Moves the second removal into the stage of the first.
fn two_at_once(plan: &mut Plan) {
    let removals: Vec<usize> = (0..plan.stages.len())
        .filter(|stage| has(plan, *stage, removes))
        .collect();
    if let [first, second, ..] = removals[..] {
        let steps = std::mem::take(&mut plan.stages[second].steps);
        plan.stages[first].steps.extend(steps);
    }
}
