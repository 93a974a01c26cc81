//! etcd's static pod manifest.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    control_plane::change::Change,
    kubeadm::{ClusterSettings, Peer},
};

/// etcd's static pod manifest is in place. `initial_members` decides whether the member bootstraps a cluster or joins one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EtcdMember {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
    /// The initial members of a new cluster, for etcd's `--initial-cluster`. Empty: the member joins the existing cluster as the learner that was
    /// added for it.
    #[serde(rename = "founders")]
    pub initial_members: BTreeSet<Peer>,
}

impl EndState for EtcdMember {
    fn sentence(&self) -> String {
        match self.initial_members.len() {
            0 => "etcd manifest: joins the existing members".to_owned(),
            count => format!("etcd manifest: bootstraps a cluster of {count}"),
        }
    }

    fn details(&self) -> Vec<String> {
        let mut lines = vec![format!("peers reach it at {}", self.node.peer_url())];
        let initial_members = self.initial_members.iter();
        lines.extend(
            initial_members
                .map(|peer| format!("initial cluster: {}={}", peer.name, peer.peer_url())),
        );
        lines
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // A joining member receives the whole database first. The host stops waiting earlier if it receives no data.
            limit_s: match self.initial_members.is_empty() {
                true => 9000,
                false => 120,
            },
            change: match self.initial_members.is_empty() {
                true => Needed::Exactly(Change::AddVoter {
                    node: self.node.name.clone(),
                }),
                false if self.initial_members.contains(&self.node) => {
                    Needed::Exactly(Change::Bootstrap {
                        nodes: self
                            .initial_members
                            .iter()
                            .map(|peer| peer.name.clone())
                            .collect(),
                    })
                }
                false => Needed::Never,
            },
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Repair,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let node = &self.node;
        let initial_members = &self.initial_members;
        let Some(manifest) = facts.manifests.get()?.get("etcd") else {
            found.note("etcd.yaml", "present", "missing");
            return Ok(());
        };
        found.equal(
            "etcd's name",
            &node.name.as_str(),
            &manifest.flag("name").unwrap_or("none"),
        );
        if initial_members.is_empty() {
            found.equal(
                "etcd's initial-cluster-state",
                &"existing",
                &manifest.flag("initial-cluster-state").unwrap_or("new"),
            );
        } else {
            let wanted = initial_cluster(initial_members);
            found.equal(
                "etcd's initial-cluster",
                &wanted.as_str(),
                &manifest.flag("initial-cluster").unwrap_or("none"),
            );
        }
        Ok(())
    }
}

/// The value of `--initial-cluster` for these initial members.
pub fn initial_cluster(initial_members: &BTreeSet<Peer>) -> String {
    let members: Vec<String> = initial_members
        .iter()
        .map(|peer| format!("{}={}", peer.name, peer.peer_url()))
        .collect();
    members.join(",")
}
