//! Planners that change the wrong host, or too many.

use quorate_plan::{
    Change, Ensure, HostState, Intent, NodeName, Observation, Place, Plan, Stage, Step,
    kubeadm::Peer, plan, state, step::Reason,
};

use super::{
    Bug, Decisions, change_steps, drains, edited, gate_seeing, of, permit_seeing, planner,
    procedure, undisturbed,
};

pub(super) const BUGS: &[Bug] = &[
    Bug {
        name: "names-by-prefix",
        does: "finds the member to remove by a part of its name",
        decisions: || Decisions {
            plan: |intent, seen| edited(intent, seen, |plan| by_prefix(plan, seen)),
            ..Decisions::default()
        },
        procedure: procedure::replace_healthy,
        bounds: undisturbed,
    },
    Bug {
        name: "permits-at-even-counts",
        does: "removes more members than the cluster file asks for, down to two",
        decisions: || Decisions {
            plan: |intent, seen| plan(&with_one_control_plane_node_less(intent), seen),
            // Its guards accept the removal if any node is named as the next one to join.
            permit: |seen, change, intent| {
                permit_seeing(seen, &with_a_successor(change, seen), intent, |_| {})
            },
            gate: |mut request, fencing, seen| {
                request.change = request.change.map(|change| with_a_successor(&change, seen));
                gate_seeing(request, fencing, seen, |_| {})
            },
            ..Decisions::default()
        },
        procedure: procedure::five_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "resets-the-wrong-host",
        does: "resets a control-plane node that stays, with the guard disabled",
        decisions: || Decisions {
            plan: |intent, seen| edited(intent, seen, |plan| reset_another(intent, plan)),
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
        procedure: procedure::replace_healthy,
        bounds: undisturbed,
    },
    Bug {
        name: "ends-the-wrong-control-plane",
        does: "stops the control plane of a node that stays",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    change_steps(plan, |step| {
                        let Place::Host(on) = &step.on else { return };
                        if let Some(HostState::ControlPlaneStopped(_)) = of(step)
                            && let Some(other) = another(intent, on)
                        {
                            step.on = Place::Host(other.name);
                        }
                    });
                })
            })
        },
        procedure: procedure::replace_healthy,
        bounds: undisturbed,
    },
    Bug {
        name: "drains-everything",
        does: "takes every control-plane node out of the load balancer, not only the one that leaves",
        decisions: || planner(|intent, seen| edited(intent, seen, |plan| drain_all(intent, plan))),
        procedure: procedure::replace_healthy,
        bounds: undisturbed,
    },
    Bug {
        name: "repairs-the-living",
        does: "treats a live control-plane node as a leftover",
        decisions: || {
            planner(|intent, seen| edited(intent, seen, |plan| remove_the_living(plan, seen)))
        },
        procedure: procedure::repair,
        bounds: undisturbed,
    },
    Bug {
        name: "never-satisfied",
        does: "always finds one more thing to do",
        decisions: || planner(|intent, seen| edited(intent, seen, |plan| one_more(intent, plan))),
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
];

/// Removes the first member whose name starts like that of the leaving one.
fn by_prefix(plan: &mut Plan, seen: &Observation) {
    let views = seen
        .etcd
        .values()
        .filter_map(|view| view.get().ok()?.as_ref());
    let Some(members) = views
        .filter(|view| view.linearizable)
        .map(|view| &view.members)
        .next()
    else {
        return;
    };
    let found = members
        .iter()
        .find(|(_, member)| member.name.starts_with("cp-"));
    let Some((found, member)) = found else { return };
    for stage in &mut plan.stages {
        if let Some(Change::RemoveMember { id, .. }) = &mut stage.change {
            *id = *found;
        }
        for step in &mut stage.steps {
            match &mut step.ensure {
                Ensure::Host(HostState::MemberRemoved(state::MemberRemoved {
                    member: gone,
                    peer_urls,
                })) => {
                    *gone = *found;
                    peer_urls.clone_from(&member.peer_urls);
                }
                Ensure::Host(HostState::ControlPlaneStopped(state::ControlPlaneStopped {
                    member: gone,
                })) => *gone = *found,
                Ensure::Host(HostState::LeaderMoved(state::LeaderMoved {
                    member: gone, ..
                })) => *gone = *found,
                Ensure::Host(_) | Ensure::Infra(_) => {}
            }
        }
    }
}

fn with_one_control_plane_node_less(intent: &Intent) -> Intent {
    let mut less = intent.clone();
    if let Some((node, machine)) = less.spec.control_plane.pop_last() {
        less.removed_from_spec.insert(node, machine);
    }
    less
}

/// The change, with the leaving host itself as the next one to join.
fn with_a_successor(change: &Change, seen: &Observation) -> Change {
    let Change::RemoveMember { id, next: None } = change else {
        return change.clone();
    };
    let leaving = seen.etcd.iter().find_map(|(node, view)| {
        let view = view.get().ok()?.as_ref()?;
        (view.member == *id).then(|| node.clone())
    });
    Change::RemoveMember {
        id: *id,
        next: leaving,
    }
}

fn reset_another(intent: &Intent, plan: &mut Plan) {
    change_steps(plan, |step| {
        let Place::Host(on) = step.on.clone() else {
            return;
        };
        if let Ensure::Host(HostState::Reset(state::Reset { node })) = &mut step.ensure
            && let Some(other) = another(intent, &on)
        {
            step.on = Place::Host(other.name.clone());
            *node = other;
        }
    });
}

fn drain_all(intent: &Intent, plan: &mut Plan) {
    for stage in &mut plan.stages {
        let drained: Vec<Step> = stage
            .steps
            .iter()
            .filter(|step| of(step).is_some_and(drains))
            .flat_map(|step| {
                intent.spec.control_plane.keys().map(|backend| Step {
                    ensure: Ensure::Host(HostState::BackendRemoved(state::BackendRemoved {
                        backend: backend.clone(),
                    })),
                    ..step.clone()
                })
            })
            .collect();
        stage.steps.extend(drained);
    }
}

/// Also removes the last of the living members.
fn remove_the_living(plan: &mut Plan, seen: &Observation) {
    let last = seen.etcd.iter().rev().find_map(|(node, view)| {
        let view = view.get().ok()?.as_ref()?;
        let own = view.members.get(&view.member)?;
        (!own.learner).then(|| (node.clone(), view.member, own.peer_urls.clone()))
    });
    let first = plan.steps().find_map(|step| match (&step.on, of(step)) {
        (
            Place::Host(on),
            Some(HostState::MemberRemoved(_) | HostState::TokensDeleted(state::TokensDeleted {})),
        ) => Some(on.clone()),
        _ => None,
    });
    if let (Some((living, member, peer_urls)), Some(first)) = (last, first)
        && living != first
    {
        let removal = Stage {
            title: format!("Remove {living}"),
            change: Some(Change::RemoveMember {
                id: member,
                next: Some(living),
            }),
            steps: vec![Step {
                on: Place::Host(first),
                ensure: Ensure::Host(HostState::MemberRemoved(state::MemberRemoved {
                    member,
                    peer_urls,
                })),
                secret_transfer: None,
                because: Reason::LeftBehind,
            }],
        };
        plan.stages.insert(1, removal);
    }
}

/// Adds a step that is already satisfied.
fn one_more(intent: &Intent, plan: &mut Plan) {
    let Some((name, machine)) = intent.spec.control_plane.first_key_value() else {
        return;
    };
    let first = Peer {
        name: name.clone(),
        address: machine.address,
    };
    plan.stages.push(Stage {
        title: "Make sure".into(),
        change: None,
        steps: vec![Step {
            on: Place::Host(name.clone()),
            ensure: Ensure::Host(HostState::Serving(state::Serving { node: first })),
            secret_transfer: None,
            because: Reason::Ready,
        }],
    });
}

/// Another control-plane node than the one of a step.
fn another(intent: &Intent, than: &NodeName) -> Option<Peer> {
    let (name, machine) = intent
        .spec
        .control_plane
        .iter()
        .find(|(node, _)| *node != than)?;
    Some(Peer {
        name: name.clone(),
        address: machine.address,
    })
}
