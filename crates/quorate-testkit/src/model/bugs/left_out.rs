//! Planners that omit something.

use quorate_plan::{HostState, Place, plan, state};

use super::{
    Bounds, Bug, Fault, Pace, change_steps, drains, drop_steps, edited, of, planner, procedure,
    removes, resets, undisturbed, with,
};
use crate::fixture::node;

pub(super) const BUGS: &[Bug] = &[
    Bug {
        name: "forgets-to-drain",
        does: "stops an API server while the load balancer still uses it",
        decisions: || planner(|intent, seen| edited(intent, seen, |plan| drop_steps(plan, drains))),
        procedure: procedure::replace_healthy,
        bounds: undisturbed,
    },
    Bug {
        name: "reboots-with-clients",
        does: "reboots a node while the load balancer still uses it",
        decisions: || planner(|intent, seen| edited(intent, seen, |plan| drop_steps(plan, drains))),
        procedure: procedure::reboot,
        bounds: undisturbed,
    },
    Bug {
        name: "removes-the-leader",
        does: "removes the member that leads, without moving leadership",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::LeaderMoved(_)));
                })
            })
        },
        procedure: procedure::replace_leader,
        bounds: undisturbed,
    },
    Bug {
        name: "forgets-a-learner",
        does: "repairs everything but the learner that a failed join left",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| removes(ensure) || resets(ensure));
                })
            })
        },
        procedure: procedure::repair,
        bounds: undisturbed,
    },
    Bug {
        name: "stops-at-two",
        does: "stops after the second of three control-plane nodes",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    plan.stages
                        .retain(|stage| !stage.title.contains("Join cp-3"));
                    drop_steps(
                        plan,
                        |ensure| matches!(ensure, HostState::Backend(state::Backend { backend, .. }) if backend.name == node("cp-3")),
                    );
                    for stage in &mut plan.stages {
                        stage
                            .steps
                            .retain(|step| step.on != Place::Host(node("cp-3")));
                    }
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "forgets-the-guard",
        does: "leaves a joining node without the empty-data guard",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::Guarded(_)));
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: || {
            Bounds::none()
                .runs(1, 0)
                .faults(2, &[(Fault::PowerLoss, 1), (Fault::LoseData, 1)])
                .pace(Pace::Strides)
        },
    },
    Bug {
        name: "forgets-the-node",
        does: "leaves the Node object of a removed control-plane node in the cluster",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::NodeDeleted(_)));
                })
            })
        },
        procedure: procedure::replace_dead,
        bounds: undisturbed,
    },
    Bug {
        name: "forgets-the-endpoint",
        does: "leaves a dead address in the `kubernetes` service",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| {
                        matches!(ensure, HostState::EndpointRemoved(_))
                    });
                })
            })
        },
        procedure: procedure::repair,
        bounds: undisturbed,
    },
    Bug {
        name: "forgets-the-tokens",
        does: "leaves bootstrap tokens in the cluster",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::TokensDeleted(_)));
                })
            })
        },
        procedure: procedure::repair,
        bounds: undisturbed,
    },
    Bug {
        name: "swallows-refusals",
        does: "reports a refusal as an empty plan",
        decisions: || {
            planner(|intent, seen| {
                let mut planning = plan(intent, seen);
                planning.refused.clear();
                planning
            })
        },
        procedure: procedure::one_to_three,
        bounds: || with(Fault::Alarm),
    },
    Bug {
        name: "does-not-wait",
        does: "reports a wait as an empty plan",
        decisions: || {
            planner(|intent, seen| {
                let mut planning = plan(intent, seen);
                planning.waiting.clear();
                planning
            })
        },
        procedure: procedure::replace_healthy,
        bounds: || with(Fault::Cut),
    },
    Bug {
        name: "hands-nothing-over",
        does: "does not copy the CAs to a joining node",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    change_steps(plan, |step| {
                        if matches!(of(step), Some(HostState::Authority(_))) {
                            step.secret_transfer = None;
                        }
                    });
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "skips-the-certificates",
        does: "starts a joining node without certificates",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::Certificates(_)));
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "skips-the-kubelet",
        does: "adds a learner and never starts its kubelet",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::Kubelet(_)));
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
    Bug {
        name: "skips-registering",
        does: "leaves a joining node without the control-plane label",
        decisions: || {
            planner(|intent, seen| {
                edited(intent, seen, |plan| {
                    drop_steps(plan, |ensure| matches!(ensure, HostState::Registered(_)));
                })
            })
        },
        procedure: procedure::one_to_three,
        bounds: undisturbed,
    },
];
