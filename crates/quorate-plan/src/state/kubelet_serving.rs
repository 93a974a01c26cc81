//! The kubelet serves a certificate of the cluster's CA.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, control_plane::certificates::KUBELET_SERVING, derived::cas,
    kubeadm::Peer,
};

/// The kubelet serves a certificate of the cluster's CA, for the name and the address of its node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KubeletServing {
    /// This host.
    pub node: Peer,
    /// A certificate that expires within this many days is renewed.
    pub within_days: u32,
}

impl EndState for KubeletServing {
    fn sentence(&self) -> String {
        "kubelet serves a certificate of the cluster's CA".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 240,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::Kubelet,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let Some(own) = &facts.pki.get()?.kubelet_serving else {
            found.note(KUBELET_SERVING, "signed by the cluster's CA", "not so");
            return Ok(());
        };
        let days = (own.not_after - cas::now_s(facts)?).div_euclid(86_400);
        if days < i64::from(self.within_days) {
            let wanted = format!("valid for {} days", self.within_days);
            found.note(KUBELET_SERVING, wanted, format_args!("{days} days left"));
        }
        for name in [self.node.name.to_string(), self.node.address.to_string()] {
            if !own.sans.contains(&name) {
                found.note(
                    KUBELET_SERVING,
                    format_args!("valid for {name}"),
                    "not in its names",
                );
            }
        }
        Ok(())
    }
}
