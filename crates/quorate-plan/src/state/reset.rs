//! The host is reset.

use serde::{Deserialize, Serialize};

use super::{
    Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback,
    shared_address_removed,
};
use crate::{NodeName, Observation, kubeadm::Peer};

/// No process or configuration of the cluster is left on this host. etcd's data and the certificate authorities are archived by renaming them, never
/// deleted. The reset does not change etcd's membership. The host's ownership marker is deleted last.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reset {
    /// This host.
    pub node: Peer,
}

impl EndState for Reset {
    fn sentence(&self) -> String {
        "host is reset; etcd data and certificate authorities are archived".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec![
            "kubeadm reset without touching etcd's membership".to_owned(),
            "archived: etcd's data, certificate authorities, static pod manifests".to_owned(),
            "deleted: kubeconfigs, the kubelet's and the pod network's state".to_owned(),
        ]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // An API server takes up to a minute to stop.
            limit_s: 180,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        for name in facts.manifests.get()?.keys() {
            found.note(format_args!("{name}.yaml"), "archived", "there");
        }
        for name in facts.kubeconfigs.get()?.keys() {
            found.note(name, "deleted", "there");
        }
        if let Some(unit) = facts.units.get()?.get("kubelet")
            && (unit.active || unit.enabled)
        {
            found.note("unit kubelet", "stopped and disabled", &unit.state);
        }
        let data = facts.etcd_data.get()?;
        if data.wal {
            found.note("etcd's data", "archived", "in place");
        }
        if let Some(marker) = &data.marker {
            found.note("member marker", "none", marker.member);
        }
        let pki = facts.pki.get()?;
        if pki.authority.is_some() || !pki.certificates.is_empty() {
            found.note("certificates and keys", "archived", "in place");
        }
        if facts.bootstrap.get()?.is_some() {
            found.note("bootstrap", "none recorded", "recorded");
        }
        shared_address_removed::still_shares(found, facts)?;
        if let Some(mark) = facts.mark.get()? {
            found.note(
                "mark",
                "none",
                format_args!("{} as {}", mark.cluster, mark.node),
            );
        }
        Ok(())
    }
}
