//! The kubelet has a valid certificate.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, derived::next_boot, kubeadm::Peer, observation::FileKind};

/// The kubelet has a kubeconfig and a certificate that has not expired. A control-plane node issues it, and a worker requests it with a bootstrap
/// token.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KubeletCredentials {
    /// This host.
    pub node: Peer,
    /// Whether one that expires within a month is replaced too. The cluster signs none beyond the expiry of its CA.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub renews: bool,
}

impl EndState for KubeletCredentials {
    fn sentence(&self) -> String {
        "kubelet has a valid certificate".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["the kubelet restarts; its pods keep running".to_owned()]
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
        facts.pki.get()?;
        facts.broken_files.get()?;
        if next_boot::lacks(facts, FileKind::KubeletCredentials) {
            found.note("the kubelet's credentials", "valid", "none");
        } else if next_boot::has_expired_kubelet(facts) {
            found.note("the kubelet's certificate", "valid", "expired");
        } else if self.renews && next_boot::has_expiring_kubelet(facts) {
            found.note("the kubelet's certificate", "valid for a month", "less");
        }
        Ok(())
    }
}
