//! A node that leaves the cluster, and how it leaves. Start at [`LeavingNode::of_member`].

use std::{collections::BTreeSet, net::IpAddr};

use super::draft::Draft;
use crate::{
    Goal, Intent, MemberId, NodeName, Observation, Refusal,
    derived::{
        health::{Account, Condition, host_of, peers_account},
        quorum::Quorum,
    },
    observation::{HostFacts, Member},
    primitives::{address::peer_url, seen::Missing},
    step::Reason,
};

/// A node that leaves, or that has left and was not cleaned up.
#[derive(Clone, Debug)]
pub(super) struct LeavingNode {
    /// Its node name. `None`: the name of its etcd member is not valid for a node, or only an address is left of it.
    pub(super) node: Option<NodeName>,
    /// The current or former addresses of its API server.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// Its etcd member. `None`: the member was removed already.
    pub(super) member: Option<LeavingMember>,
    /// How it goes.
    pub(super) departure: Departure,
}

/// The etcd member of a node that leaves.
#[derive(Clone, Debug)]
pub(super) struct LeavingMember {
    pub(super) id: MemberId,
    pub(super) peer_urls: BTreeSet<String>,
    pub(super) learner: bool,
}

/// How a node leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// The node is healthy: its replacement joins first, then the node is drained and its host is reset.
    Politely,
    /// The host responds, but its etcd member does not work: the member is removed first, and the host is reset.
    Sick,
    /// The host does not respond: the member is removed first, and the host is not reset.
    Silently(Silent),
    /// The node is no longer a member: what it left behind is deleted, and its host is reset if it has the cluster's ownership marker.
    Left,
}

/// Why a node is removed although its host does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Silent {
    /// Several observations show that it is dead: see [`crate::derived::health`].
    Dead,
    /// The address of its host is unknown.
    Unreached,
    /// Its member never started.
    NeverStarted,
    /// An operator accepted by name that it may not be dead.
    Accepted,
}

impl LeavingNode {
    /// Its name in messages.
    pub(super) fn label(&self) -> String {
        match (&self.node, &self.member, self.addresses.first()) {
            (Some(node), ..) => node.to_string(),
            (None, Some(member), _) => format!("member {}", member.id),
            (None, None, Some(address)) => address.to_string(),
            (None, None, None) => "nothing".into(),
        }
    }

    /// A node that is no longer a member.
    pub(super) fn left(node: Option<NodeName>, addresses: BTreeSet<IpAddr>) -> Self {
        Self {
            node,
            addresses,
            member: None,
            departure: Departure::Left,
        }
    }

    /// A member that the file names and that never voted: it never started, or its host lost the data before the bootstrap was finished.
    pub(super) fn never_started(
        node: &NodeName,
        address: IpAddr,
        id: MemberId,
        member: &Member,
    ) -> Self {
        Self {
            node: Some(node.clone()),
            addresses: [address].into(),
            member: Some(LeavingMember {
                id,
                peer_urls: member.peer_urls.clone(),
                learner: member.learner,
            }),
            departure: Departure::Silently(Silent::NeverStarted),
        }
    }

    /// Whether its member votes.
    pub(super) fn votes(&self) -> bool {
        self.member.as_ref().is_some_and(|member| !member.learner)
    }

    /// The node of that member, and how it leaves. `None`: its state is not clear yet, and `draft` waits for it or refuses.
    ///
    /// # Errors
    /// [`Refusal::Unchangeable`] if the member has the name of a host in the file, but another address, unless that host is being replaced.
    pub(super) fn of_member(
        intent: &Intent,
        seen: &Observation,
        quorum: &Quorum,
        id: MemberId,
        member: &Member,
        draft: &mut Draft,
    ) -> Result<Option<Self>, Refusal> {
        let node = name_of(intent, seen, id, member)?;
        let departure = match Condition::of(seen, quorum, id, member) {
            Condition::Healthy | Condition::Mute { .. } => Departure::Politely,
            Condition::Sick { .. } | Condition::Emptied => Departure::Sick,
            Condition::Unstarted => match node.as_ref().map(|node| seen.host(node)) {
                Some(Ok(_)) => Departure::Sick,
                Some(Err(_)) | None => Departure::Silently(Silent::NeverStarted),
            },
            Condition::Unreached(_) => Departure::Silently(Silent::Unreached),
            Condition::Dead(_) => Departure::Silently(Silent::Dead),
            Condition::Doubtful(accounts) => {
                let node = host_of(seen, id, member)
                    .ok_or_else(|| Missing::not_looked(format!("the host of member {id}")))?;
                let (may_become_a_verdict, told) =
                    (accounts.may_become_a_verdict(), accounts.to_string());
                let doubt = Refusal::NotProvenDead {
                    node: node.clone(),
                    member: id,
                    accounts: Box::new(accounts),
                };
                if doubt.accepted(&intent.accepted) {
                    Departure::Silently(Silent::Accepted)
                } else {
                    draft.unsettled = true;
                    if may_become_a_verdict {
                        draft.wait(&node, format!("{node} is not confirmed dead yet: {told}"));
                    } else {
                        draft.refuse(doubt);
                    }
                    return Ok(None);
                }
            }
        };
        Ok(Some(Self {
            node,
            addresses: addresses(&member.peer_urls),
            member: Some(LeavingMember {
                id,
                peer_urls: member.peer_urls.clone(),
                learner: member.learner,
            }),
            departure,
        }))
    }

    /// A learner, whose join is rolled back. If the file names its host, `repair` resets the host in a separate step.
    pub(super) fn learner(
        intent: &Intent,
        seen: &Observation,
        id: MemberId,
        member: &Member,
    ) -> Result<Self, Refusal> {
        let node = name_of(intent, seen, id, member)?;
        let removed_from_spec = node
            .as_ref()
            .is_some_and(|node| intent.spec.machine(node).is_none() && seen.host(node).is_ok());
        Ok(Self {
            node,
            addresses: addresses(&member.peer_urls),
            member: Some(LeavingMember {
                id,
                peer_urls: member.peer_urls.clone(),
                learner: true,
            }),
            departure: if removed_from_spec {
                Departure::Sick
            } else {
                Departure::Silently(Silent::NeverStarted)
            },
        })
    }

    /// Why its member and its entries in the cluster are removed.
    pub(super) fn because(&self, asked: &Reason) -> Reason {
        match self.departure {
            Departure::Politely | Departure::Sick => asked.clone(),
            Departure::Silently(Silent::Dead) => Reason::Dead,
            Departure::Silently(Silent::Unreached) => Reason::Unreached,
            Departure::Silently(Silent::Accepted) => Reason::Accepted,
            Departure::Silently(Silent::NeverStarted) | Departure::Left => Reason::LeftBehind,
        }
    }
}

/// The node name of a member's host. This is the name that the file, or the list of machines that left the file, has for the member's peer address.
/// Otherwise it is the member's own name.
fn name_of(
    intent: &Intent,
    seen: &Observation,
    id: MemberId,
    member: &Member,
) -> Result<Option<NodeName>, Refusal> {
    let known = intent
        .machines()
        .find(|(_, machine, _)| member.peer_urls.contains(&peer_url(machine.address)));
    if let Some((node, ..)) = known {
        return Ok(Some(node.clone()));
    }
    let Some(name) = host_of(seen, id, member).or_else(|| member.name.parse().ok()) else {
        return Ok(None);
    };
    match intent.spec.machine(&name) {
        // Otherwise two members would have the same name and share one Node object.
        Some(machine) => {
            let is_replaced =
                matches!(&intent.goal, Goal::Replace { node, with: None, .. } if *node == name);
            // The leader may still report a connection to a member that runs on the host at the new address.
            let has_moved = matches!(seen.etcd_at(&name), Ok(Some(view)) if view.member == id && view.leader.is_none());
            let has_left = has_moved
                || Quorum::of(seen)?.is_some_and(|quorum| {
                    matches!(peers_account(seen, &quorum, id), Account::Gone(_))
                });
            if is_replaced && has_left {
                return Ok(Some(name));
            }
            let advice = match has_left {
                true => format!("`quorate replace {name}` joins it at that address"),
                false => format!("stop etcd at the old address, then run `quorate replace {name}`"),
            };
            Err(Refusal::Unchangeable {
                what: format!("the address of {name}"),
                is: list(&addresses(&member.peer_urls)),
                wanted: format!("{}: {advice}", machine.address),
            })
        }
        None => Ok(Some(name)),
    }
}

fn list(addresses: &BTreeSet<IpAddr>) -> String {
    let texts: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
    texts.join(", ")
}

/// The IP addresses in these URLs. DNS names are skipped.
pub(super) fn addresses(urls: &BTreeSet<String>) -> BTreeSet<IpAddr> {
    urls.iter()
        .filter_map(|url| {
            let host = url.split_once("://")?.1.rsplit_once(':')?.0;
            host.trim_matches(['[', ']']).parse().ok()
        })
        .collect()
}

/// Whether the host belongs to this cluster.
pub(super) fn has_marker(intent: &Intent, facts: &HostFacts) -> bool {
    match facts.mark.get() {
        Ok(Some(mark)) => mark.cluster == intent.spec.name,
        Ok(None) | Err(_) => false,
    }
}

/// Whether the host has data that only an etcd member has, or a host that began to join: etcd's data, a member marker, static pods.
pub(super) fn has_member_data(facts: &HostFacts) -> Result<bool, Missing> {
    let data = facts.etcd_data.get()?;
    Ok(data.wal || data.marker.is_some() || !facts.manifests.get()?.is_empty())
}
