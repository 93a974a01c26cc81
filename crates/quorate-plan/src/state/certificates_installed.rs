//! A control-plane node uses certificates that an external CA has signed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, short};
use crate::{NodeName, Observation, control_plane::certificates::SignedCertificate, kubeadm::Peer};

/// The files of this host contain these certificates. Components that read them only when they start were restarted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificatesInstalled {
    /// This host.
    pub node: Peer,
    /// The certificates, by file below `/etc/kubernetes`.
    pub certificates: BTreeMap<String, SignedCertificate>,
}

impl EndState for CertificatesInstalled {
    fn sentence(&self) -> String {
        "the signed certificates are installed, and all components use them".to_owned()
    }

    fn details(&self) -> Vec<String> {
        self.certificates.keys().cloned().collect()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::NoRestart,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let pki = seen.host(on)?.pki.get()?;
        for (file, signed) in &self.certificates {
            let own = pki.certificates.get(file);
            let own = own.and_then(|own| own.digest.as_deref());
            if own != Some(signed.digest.as_str()) {
                found.note(file, short(&signed.digest), own.map_or("none", short));
            }
        }
        for component in &pki.outdated {
            found.note(component, "restarted with its new certificate", "not yet");
        }
        Ok(())
    }
}
