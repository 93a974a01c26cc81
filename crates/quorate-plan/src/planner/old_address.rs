//! Blocks clients outside the cluster at the old API address of a converted cluster, once none of them has connected for a given time. It can also
//! allow them again. Start at [`retire`]. `docs/contributing/design/0005-conversion.md` explains why Quorate cannot do more.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use super::{
    convert::{Foreign, client_check},
    draft::Draft,
    old_address_rule::{hosts, on},
    preflight,
};
use crate::{
    Intent, Observation, Planning, Refusal,
    kubeadm::Peer,
    observation::{ConnectedClient, HostFacts, OldAddress, OldAddressRule},
    primitives::seen::Missing,
    spec::BalancerSpec,
    step::Reason,
};

/// The first run starts to record all clients that use the old address. Once no client outside the cluster has connected for `quiet_for_s` seconds,
/// the next run refuses such clients. In between there is nothing to do.
pub(super) fn retire(intent: &Intent, seen: &Observation, quiet_for_s: u64) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if draft.refused.is_empty()
        && let Err(refusal) = draft_retirement(intent, seen, quiet_for_s, &mut draft)
    {
        draft.refuse(refusal);
    }
    draft.finish()
}

/// Allows all clients at the old address again.
pub(super) fn keep(intent: &Intent, seen: &Observation) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if draft.refused.is_empty()
        && let Err(missing) = draft_opening(intent, seen, &mut draft)
    {
        draft.refuse(missing.into());
    }
    draft.finish()
}

fn draft_opening(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Missing> {
    let mut steps = Vec::new();
    for node in intent.spec.control_plane.keys() {
        if seen.host(node)?.old_address.get()?.is_some() {
            steps.push(on(intent, node, None, Reason::TakenBack));
        }
    }
    let title = "Allow all clients at the old address";
    draft.stage(seen, title, None, steps);
    Ok(())
}

fn draft_retirement(
    intent: &Intent,
    seen: &Observation,
    quiet_for_s: u64,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    told_apart(intent)?;
    let mut foreign = Foreign::of(intent, seen)?;
    if !foreign.voters.iter().eq(intent.spec.control_plane.keys()) {
        return Err(not_now(
            "an unfinished conversion",
            format!(
                "{} of {} control-plane nodes vote",
                foreign.voters.len(),
                intent.spec.control_plane.len()
            ),
            "run `quorate convert` first: the old address is needed until all clients are switched",
        ));
    }
    let (original, facts) = converted(intent, seen)?;
    (foreign.original, foreign.facts) = (original.clone(), facts);
    every_node_is_named(&foreign)?;
    let rule = OldAddressRule {
        address: match original.address {
            IpAddr::V4(address) => address,
            IpAddr::V6(_) => {
                return Err(
                    Missing::not_looked("an IPv4 address of the control-plane node").into(),
                );
            }
        },
        inside: inside(&foreign, draft)?,
        remember_s: quiet_for_s,
        refuse: false,
    };
    let closed = OldAddressRule {
        refuse: true,
        ..rule.clone()
    };
    let now = facts.old_address.get()?.as_ref();
    // Once the address is blocked, remaining clients cannot connect anyway. The run reports them at its end.
    if !now.is_some_and(|now| now.rule.refuse) {
        for refusal in client_check::refusals(&foreign)? {
            draft.refuse(refusal);
        }
    }
    let step = |rule| vec![on(intent, &original.name, Some(rule), Reason::Converts)];
    let first = match now {
        Some(now) if now.rule.refuse => Some((
            "Refuse clients outside the cluster at the old address",
            closed,
        )),
        Some(now) if now.rule == rule && now.loaded => {
            came(now, &original, facts, intent, draft);
            let quiet = now.over >= Duration::from_secs(quiet_for_s);
            quiet.then_some((
                "Refuse clients outside the cluster at the old address",
                closed,
            ))
        }
        Some(_) | None => Some((
            "Record clients outside the cluster at the old address",
            rule,
        )),
    };
    if let Some((title, rule)) = first {
        draft.stage(seen, title, None, step(rule));
    }
    Ok(())
}

/// A client that connected in the recorded time counts like one that is connected now.
fn came(now: &OldAddress, original: &Peer, facts: &HostFacts, intent: &Intent, draft: &mut Draft) {
    let machine = facts.machine.get().ok();
    let ipv6 = machine.and_then(|machine| machine.ipv6_beside.get(&original.address));
    let to = |from: &IpAddr| match ipv6 {
        Some(own) if from.is_ipv6() => (*own, 6443).into(),
        Some(_) | None => (original.address, 6443).into(),
    };
    let connected_clients: BTreeSet<ConnectedClient> = now
        .connected_clients
        .iter()
        .map(|from| ConnectedClient {
            to: to(from),
            from: *from,
            process: Some(format!("a client in the last {} s,", now.rule.remember_s)),
        })
        .collect();
    if connected_clients.is_empty() {
        return;
    }
    let node = original.name.clone();
    let refusal = Refusal::OldAddressInUse {
        node,
        connected_clients,
        name: None,
    };
    if !refusal.accepted(&intent.accepted) {
        draft.refuse(refusal);
    }
}

/// Refuses if clients of the endpoint look like clients of the old address. They only differ if they come through Quorate's load balancers.
fn told_apart(intent: &Intent) -> Result<(), Refusal> {
    match &intent.spec.balancer {
        BalancerSpec::Quorate { .. } | BalancerSpec::Shared { .. } => Ok(()),
        BalancerSpec::Dns => Err(not_now(
            "no load balancer, only DNS records",
            "the endpoint's name resolves to the old address itself".into(),
            "keep the old address: clients of the endpoint need it to reach that control-plane node",
        )),
        BalancerSpec::External | BalancerSpec::Nlb { .. } => Err(not_now(
            "a load balancer that Quorate does not manage",
            "the source addresses of its connections are unknown".into(),
            "keep the old address; or block it with your own packet filter, except for your load balancer, the control-plane nodes, the workers and the pods",
        )),
    }
}

/// Refuses if the cluster has a node that the file does not name, because that node would lose its connection to the API.
fn every_node_is_named(foreign: &Foreign<'_>) -> Result<(), Refusal> {
    let spec = &foreign.intent.spec;
    let nodes = foreign.api.nodes.get()?.keys();
    let unnamed: Vec<String> = nodes
        .filter(|node| spec.machine(node).is_none())
        .map(ToString::to_string)
        .collect();
    if unnamed.is_empty() {
        return Ok(());
    }
    Err(not_now(
        "nodes that the cluster file does not name",
        unnamed.join(", "),
        "add them to the file, or remove them from the cluster",
    ))
}

fn not_now(what: &str, seen: String, way: &str) -> Refusal {
    Refusal::NotConvertible {
        what: format!("retiring the old address: {what}"),
        seen,
        way: way.into(),
        fixable: true,
    }
}

/// The original control-plane node, which has the backup from before the conversion.
fn converted<'a>(intent: &Intent, seen: &'a Observation) -> Result<(Peer, &'a HostFacts), Refusal> {
    for node in intent.spec.control_plane.keys() {
        let facts = seen.host(node)?;
        let backup = facts.conversion()?.backup.get()?.as_ref();
        if backup.is_some_and(|backup| backup.objects.is_some())
            && let Some(peer) = intent.spec.peer(node)
        {
            return Ok((peer, facts));
        }
    }
    Err(not_now(
        "the control-plane node with the old address",
        "no control-plane node has a backup from before a conversion".into(),
        "there is nothing to retire: that node was removed, or Quorate did not convert the cluster",
    ))
}

/// Addresses and networks of the cluster: its hosts, its load balancers and its pods.
fn inside(foreign: &Foreign<'_>, draft: &mut Draft) -> Result<BTreeSet<String>, Refusal> {
    let mut inside = hosts(foreign.intent);
    let adopted = foreign.adopted()?;
    match adopted.text(&["networking", "podSubnet"]) {
        Some(networks) => inside.extend(networks.split(',').map(|one| one.trim().to_owned())),
        None => {
            let refusal = Refusal::Unproven {
                node: foreign.original.name.clone(),
                unknowns: [
                    "the addresses of pods: kubeadm-config has no podSubnet. Pods whose packets reach the control-plane node with their own address would be refused there"
                        .to_owned(),
                ]
                .into(),
            };
            if !refusal.accepted(&foreign.intent.accepted) {
                draft.refuse(refusal);
            }
        }
    }
    Ok(inside)
}
