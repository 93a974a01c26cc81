//! Runs a command on nodes, reboots them, or both. Start at [`plan`].

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
};

use super::{
    converge::Convergence,
    draft::Draft,
    preflight,
    rolling::{Roll, Visit, groups, votes},
};
use crate::{
    Intent, NodeName, Observation, Planning, Refusal,
    intent::{Goal, HostCommand},
    primitives::seen::Missing,
    state,
    step::Reason,
};

impl Goal {
    /// The reboot of these nodes. An interrupted one continues: nodes that have booted since it began are not rebooted again.
    ///
    /// # Errors
    /// [`Missing`] if a host was not observed.
    pub fn reboot(
        nodes: &BTreeSet<NodeName>,
        parallel: NonZeroUsize,
        seen: &Observation,
    ) -> Result<Self, Missing> {
        let begun = interrupted(seen).find_map(|goal| match goal {
            Self::Reboot { boots, .. } if boots.keys().eq(nodes) => Some(boots.clone()),
            _ => None,
        });
        Ok(Self::Reboot {
            boots: begun.map_or_else(|| boot_ids(nodes, seen), Ok)?,
            parallel,
        })
    }

    /// A command for these nodes. An interrupted one continues on the nodes where it has not succeeded, also with other options.
    ///
    /// # Errors
    /// [`Missing`] if a host was not observed.
    pub fn maintain(
        nodes: &BTreeSet<NodeName>,
        parallel: NonZeroUsize,
        command: HostCommand,
        reboot: bool,
        seen: &Observation,
    ) -> Result<Self, Missing> {
        let begun = interrupted(seen).find_map(|goal| match goal {
            Self::Maintain {
                boots,
                command: begun,
                ..
            } if boots.keys().eq(nodes) && begun.words == command.words => {
                Some((boots.clone(), begun.id.clone()))
            }
            _ => None,
        });
        let (boots, id) = match begun {
            Some(begun) => begun,
            None => (boot_ids(nodes, seen)?, command.id),
        };
        Ok(Self::Maintain {
            boots,
            parallel,
            command: HostCommand { id, ..command },
            reboot,
        })
    }
}

/// The goals of operations that still hold a lock.
pub(super) fn interrupted(seen: &Observation) -> impl Iterator<Item = &Goal> {
    let claims = seen
        .hosts
        .values()
        .filter_map(|facts| facts.get().ok()?.fencing.get().ok()?.claim.as_ref());
    claims.map(|claim| &claim.intent.goal)
}

fn boot_ids(
    nodes: &BTreeSet<NodeName>,
    seen: &Observation,
) -> Result<BTreeMap<NodeName, String>, Missing> {
    nodes
        .iter()
        .map(|node| {
            Ok((
                node.clone(),
                seen.host(node)?.machine.get()?.boot_id.clone(),
            ))
        })
        .collect()
}

pub(super) fn plan(
    intent: &Intent,
    seen: &Observation,
    boots: &BTreeMap<NodeName, String>,
    parallel: NonZeroUsize,
    command: Option<&HostCommand>,
    reboot: bool,
) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    let mut add_all = || -> Result<(), Refusal> {
        let convergence = Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)?;
        let verb = if command.is_some() {
            "Maintain"
        } else {
            "Reboot"
        };
        let roll = Roll {
            convergence: &convergence,
            verb,
            drains_pods: true,
            restarts_pods: true,
        };
        let visit = |node| {
            let (peer, votes) = (convergence.peer(node), votes(&intent.spec, node));
            let old_boot = reboot.then(|| boots[node].as_str());
            let ran = command.map(|command| {
                state::Maintained {
                    node: peer.clone(),
                    votes,
                    command: command.clone(),
                }
                .into()
            });
            let rebooted = old_boot.map(|boot| {
                state::Rebooted {
                    node: peer,
                    boot: boot.to_owned(),
                    votes,
                }
                .into()
            });
            Visit {
                node,
                states: ran.into_iter().chain(rebooted).collect(),
                old_boot,
            }
        };
        for group in groups(&intent.spec, parallel, |node| boots.contains_key(node)) {
            // The state of a node that is away is unknown, so nothing begins with it.
            if draft.planning_stages.is_empty() {
                group
                    .iter()
                    .try_for_each(|node| seen.host(node).map(drop))?;
            }
            roll.add(
                &mut draft,
                &group.into_iter().map(visit).collect::<Vec<_>>(),
            )?;
        }
        Ok(())
    };
    if let Err(refusal) = add_all() {
        draft.refuse(refusal);
    }
    draft.finish()
}
