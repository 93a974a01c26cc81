//! The components of a node trust the re-signed CAs.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, control_plane::inheritance::KUBELET, derived::cas, kubeadm::Peer,
};

/// etcd, the API server and the kubelet have restarted since the CAs were re-signed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CasLoaded {
    /// This host.
    pub node: Peer,
    /// Whether an etcd member on it votes together with others. One whose CA has expired does not.
    pub votes: bool,
}

impl EndState for CasLoaded {
    fn sentence(&self) -> String {
        "components have restarted with the re-signed CAs".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 900,
            change: Needed::to_interrupt(&self.node, self.votes),
            host: Some(&self.node),
            interruption: Interruption::Moment,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        if !cas::due(facts)?.is_empty() {
            found.note("the CAs", "re-signed", "not yet");
        }
        // The API server is only among the readers of new CAs together with etcd.
        let unloaded = &facts.maintenance.get()?.unloaded.readers;
        for reader in ["etcd", KUBELET]
            .into_iter()
            .filter(|one| unloaded.contains(*one))
        {
            found.note(reader, "restarted", "not yet");
        }
        Ok(())
    }
}
