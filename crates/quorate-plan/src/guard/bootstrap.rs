//! Guard for a bootstrap: every initial control-plane node must be known to have no data, or only data of this same bootstrap.

use std::collections::BTreeSet;

use super::EVIDENCE_AGE_MAX;
use crate::{
    NodeName, Observation,
    derived::quorum::needed,
    observation::{Bootstrap, HostFacts},
    primitives::seen::Missing,
    refusal::Refusal,
};

pub(super) fn judge(
    seen: &Observation,
    initial_members: &BTreeSet<NodeName>,
) -> Result<(), Refusal> {
    let begun = has_data_of(seen, initial_members)?;
    for node in initial_members {
        let facts = fresh(seen, node)?;
        let data = facts.etcd_data.get()?;
        if let Some(bootstrap) = facts.bootstrap.get()? {
            if bootstrap.nodes == *initial_members && !bootstrap.done {
                // The host has data of this same bootstrap, which was interrupted. Continuing is safe, because initial members wait for each other.
                // If the host already has a member marker, the empty-data guard takes precedence.
                continue;
            }
            let found = format!(
                "a bootstrap on {} ({})",
                list(&bootstrap.nodes),
                if bootstrap.done {
                    "finished"
                } else {
                    "in progress"
                }
            );
            return Err(Refusal::HostNotEmpty {
                node: node.clone(),
                found,
            });
        }
        // Other hosts have data of this bootstrap, and this host does not even have a record of it: it was reinstalled meanwhile. It no longer takes
        // part in the bootstrap, whatever data it has now, but the others may continue.
        if begun {
            continue;
        }
        let found = if data.marker.is_some() {
            Some("the marker of an etcd member")
        } else if data.wal {
            Some("etcd data")
        } else if facts.manifests.get()?.contains_key("etcd") {
            Some("an etcd manifest")
        } else if facts.pki.get()?.authority.is_some() {
            Some("certificate authorities")
        } else {
            None
        };
        if let Some(found) = found {
            return Err(Refusal::HostNotEmpty {
                node: node.clone(),
                found: found.into(),
            });
        }
    }
    Ok(())
}

/// Whether a bootstrap may be restarted. Its remaining data is useless if only a minority of the initial members still has any, no client was ever
/// sent to the cluster, and the bootstrap was not restarted before.
///
/// # Errors
/// [`Refusal::HostNotEmpty`] if the cluster may have served clients, [`Refusal::BootstrapFailed`] the second time, [`Refusal::WouldLoseQuorum`] if a
/// majority still has its data, [`Missing`].
pub(crate) fn restartable(
    seen: &Observation,
    initial_members: &BTreeSet<NodeName>,
) -> Result<(), Refusal> {
    let mut with_data = BTreeSet::new();
    let mut again = false;
    for node in initial_members {
        let facts = fresh(seen, node)?;
        // A host gets its marker before any client is sent to a control-plane node. Without a marker, the cluster has confirmed no write to a client.
        if facts.etcd_data.get()?.marker.is_some() {
            return Err(Refusal::HostNotEmpty {
                node: node.clone(),
                found: "the marker of an etcd member, whose cluster may have served".into(),
            });
        }
        if facts.etcd_data.get()?.wal {
            with_data.insert(node.clone());
            again |= own(facts, initial_members)?
                .is_some_and(|own| own.restarts >= Bootstrap::RESTARTS_MAX);
        }
    }
    if again {
        return Err(Refusal::BootstrapFailed {
            nodes: initial_members.clone(),
            lost: initial_members.difference(&with_data).cloned().collect(),
        });
    }
    let needed = needed(initial_members.len());
    if with_data.len() >= needed {
        return Err(Refusal::WouldLoseQuorum {
            change: "archiving data of the initial control-plane nodes".into(),
            voters: initial_members.len(),
            healthy: initial_members.len() - with_data.len(),
            needed,
        });
    }
    Ok(())
}

/// Whether an initial member has started to write etcd data.
fn has_data_of(seen: &Observation, initial_members: &BTreeSet<NodeName>) -> Result<bool, Refusal> {
    for node in initial_members {
        let facts = fresh(seen, node)?;
        if facts.etcd_data.get()?.wal && own(facts, initial_members)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The host's record of that bootstrap, if it is in progress.
fn own<'a>(
    facts: &'a HostFacts,
    initial_members: &BTreeSet<NodeName>,
) -> Result<Option<&'a Bootstrap>, Missing> {
    let noted = facts.bootstrap.get()?.as_ref();
    Ok(noted.filter(|bootstrap| bootstrap.nodes == *initial_members && !bootstrap.done))
}

pub(super) fn fresh<'a>(seen: &'a Observation, node: &NodeName) -> Result<&'a HostFacts, Missing> {
    match seen.hosts.get(node) {
        Some(facts) => facts.within(EVIDENCE_AGE_MAX),
        None => Err(Missing::not_looked(format!("host {node}"))),
    }
}

fn list(nodes: &BTreeSet<NodeName>) -> String {
    nodes
        .iter()
        .map(NodeName::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}
