//! Frees unused space in etcd's databases: followers first, the leader last. Start at [`plan`].

use std::collections::BTreeSet;

use super::{
    converge::Convergence,
    draft::Draft,
    maintain::interrupted,
    preflight,
    rolling::{Roll, Visit, asked, votes},
};
use crate::{
    Goal, Intent, Missing, NodeName, Observation, Planning, Reason, Refusal, guard::near_quota,
    state,
};

impl Goal {
    /// A new defragmentation with this ID, or the interrupted one.
    pub fn defragment(id: String, compact: bool, seen: &Observation) -> Self {
        let begun = interrupted(seen).find(
            |goal| matches!(goal, Self::Defragment { compact: begun, .. } if *begun == compact),
        );
        let leads = |node: &&NodeName| matches!(seen.etcd_at(node), Ok(Some(view)) if view.leader == Some(view.member));
        begun.cloned().unwrap_or_else(|| Self::Defragment {
            id,
            last: seen.etcd.keys().find(leads).cloned(),
            compact,
        })
    }
}

pub(super) fn plan(
    intent: &Intent,
    seen: &Observation,
    id: &str,
    last: Option<&NodeName>,
    compact: bool,
) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if let Err(refusal) = add(intent, seen, id, last, compact, &mut draft) {
        draft.refuse(refusal);
    }
    draft.finish()
}

fn add(
    intent: &Intent,
    seen: &Observation,
    id: &str,
    last: Option<&NodeName>,
    compact: bool,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let convergence = &Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)?;
    let quorum = convergence.quorum()?;
    if let Some((alarm, member)) = quorum.alarms.iter().find(|(kind, _)| kind != "NOSPACE") {
        return Err(Refusal::AlarmRaised {
            alarm: alarm.clone(),
            member: *member,
            has_left: quorum.has_left(*member),
        });
    }
    let is_full = !quorum.alarms.is_empty();
    let mut nodes: Vec<&NodeName> = intent.spec.control_plane.keys().collect();
    nodes.sort_by_key(|node| Some(*node) == last);
    let roll = Roll {
        convergence,
        verb: "Defragment",
        drains_pods: false,
        restarts_pods: false,
    };
    let mut still_full = None;
    for node in &nodes {
        let view = seen
            .etcd_at(node)?
            .ok_or_else(|| Missing::not_looked(format!("etcd on {node}")))?;
        still_full = near_quota(node, view)
            .filter(|refusal| !refusal.accepted(&intent.accepted))
            .or(still_full);
        // API servers cannot compact a full database, because they record each compaction in it.
        let state = state::Defragmented {
            node: convergence.peer(node),
            id: id.to_owned(),
            compacts: compact || is_full,
            others_write: !is_full && votes(&intent.spec, node),
        };
        match is_full {
            true => draft.stage(
                seen,
                &format!("Defragment {node}"),
                None,
                vec![asked(node, state)],
            ),
            false => roll.add(
                draft,
                &[Visit {
                    node,
                    states: vec![state.into()],
                    old_boot: None,
                }],
            )?,
        }
    }
    match still_full {
        // The next writes would raise the alarm again.
        Some(refusal) if is_full && draft.planning_stages.is_empty() => return Err(refusal),
        _ => draft.stage(
            seen,
            "Accept writes again",
            None,
            vec![asked(nodes[0], state::SpaceAlarmsDisarmed {})],
        ),
    }
    Ok(())
}
