//! The original kubeconfigs are restored.

use serde::{Deserialize, Serialize};

use super::{
    Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, connections,
};
use crate::{NodeName, Observation, kubeadm::Peer};

/// Every kubeconfig of this host points to the server that it had in the backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KubeconfigsRestored {
    /// This host.
    pub node: Peer,
    /// Whether the host is a control-plane node.
    #[serde(rename = "master")]
    pub control_plane_node: bool,
}

impl EndState for KubeconfigsRestored {
    fn sentence(&self) -> String {
        "the original kubeconfigs are restored".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["from /var/lib/quorate/conversion".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: Some(&self.node),
            interruption: match self.control_plane_node {
                true => Interruption::None,
                false => Interruption::Kubelet,
            },
            rollback: Rollback::Convert,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let node = &self.node;
        let control_plane_node = self.control_plane_node;
        let own = facts.conversion()?;
        let Some(backup) = own.backup.get()? else {
            return Ok(());
        };
        let now = own.kubeconfigs.get()?;
        for (path, servers) in &backup.kubeconfigs {
            // A kubeconfig that was deleted since the backup is not restored.
            if let Some(now) = now.get(path)
                && now != servers
            {
                found.note(path, connections::list(servers), connections::list(now));
            }
        }
        if control_plane_node {
            return Ok(());
        }
        // A kubelet that was not restarted keeps its connection to the endpoint. It loses the API when the next step removes the endpoint's names
        // from the certificate.
        let was = backup
            .kubeconfigs
            .get(connections::KUBELET)
            .into_iter()
            .flatten();
        let way = was.filter_map(|server| connections::literal(server)).next();
        if let Some(way) = &way
            && connections::addresses_of(way, facts)?
                .iter()
                .any(|to| connections::points_to(facts, to))
        {
            connections::kubelet_restarted(found, own)?;
        }
        connections::connected(found, "kubelet", way.as_ref(), facts)?;
        connections::alive(found, &node.name, seen)
    }
}
