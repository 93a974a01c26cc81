//! The packet filter rule at the old API address of a converted cluster, which has to allow every host of the cluster.

use std::collections::BTreeSet;

use super::draft::Draft;
use crate::{
    Intent, NodeName, Observation,
    observation::OldAddressRule,
    spec::Role,
    state::{self, HostState},
    step::{Reason, Step},
};

/// The addresses of all hosts in the file.
pub(super) fn hosts(intent: &Intent) -> BTreeSet<String> {
    let machines = intent.spec.machines();
    machines
        .map(|(_, machine, _)| machine.address.to_string())
        .collect()
}

/// Allows hosts that were added to the file since, before they join the cluster. Connections of their pods through the `kubernetes` Service reach
/// each control-plane node at its own address. With N control-plane nodes, one in N of these connections would be refused.
pub(super) fn follow(intent: &Intent, seen: &Observation, draft: &mut Draft) {
    let mut steps = Vec::new();
    for (node, _, role) in intent.spec.machines() {
        let Role::ControlPlane = role else { continue };
        // Another check reports hosts that were not observed.
        let Ok(facts) = seen.host(node) else { continue };
        let now = match facts.old_address.get() {
            Ok(Some(now)) => now,
            Ok(None) => continue,
            Err(missing) => {
                draft.refuse(missing.into());
                continue;
            }
        };
        let more = hosts(intent);
        if !more.is_subset(&now.rule.inside) {
            let mut rule = now.rule.clone();
            rule.inside.extend(more);
            steps.push(on(intent, node, Some(rule), Reason::Prerequisite));
        }
    }
    let title = "Allow new hosts at the old address";
    draft.stage(seen, title, None, steps);
}

/// The step that gives a control-plane node this rule, or none.
pub(super) fn on(
    intent: &Intent,
    node: &NodeName,
    rule: Option<OldAddressRule>,
    because: Reason,
) -> Step {
    let peer = intent
        .spec
        .peer(node)
        .expect("a control-plane node of the cluster file");
    Step::on_host(
        node,
        HostState::OldAddress(state::OldAddress { node: peer, rule }),
        because,
    )
}
