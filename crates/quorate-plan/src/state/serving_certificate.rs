//! The API server serves a certificate with all names.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    kubeadm::{ClusterSettings, Peer},
    observation::HostConversion,
    primitives::seen::Missing,
};

/// The API server on this host serves a certificate with all names. It was not restarted for that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServingCertificate {
    /// The cluster.
    pub settings: ClusterSettings,
    /// This host.
    pub node: Peer,
}

impl EndState for ServingCertificate {
    fn sentence(&self) -> String {
        "apiserver serves a certificate with all names, without a restart".to_owned()
    }

    fn details(&self) -> Vec<String> {
        let names: Vec<&str> = self.settings.sans.iter().map(String::as_str).collect();
        vec![format!("names {}", names.join(", "))]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::NoRestart,
            rollback: Rollback::Convert,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let settings = &self.settings;
        let node = &self.node;
        const FILE: &str = "pki/apiserver.crt";
        let own = [node.name.to_string(), node.address.to_string()];
        match facts.pki.get()?.certificates.get(FILE) {
            None => found.note(FILE, "issued", "missing"),
            Some(certificate) => {
                for san in settings.sans.iter().chain(&own) {
                    if !certificate.sans.contains(san) {
                        found.note(FILE, format_args!("valid for {san}"), "not in its names");
                    }
                }
            }
        }
        served_as_it_lies(found, facts.conversion()?)
    }
}

pub(super) fn served_as_it_lies(
    found: &mut Differences,
    own: &HostConversion,
) -> Result<(), Missing> {
    match (own.serving.get()?, own.served.get()?) {
        (Some(file), Some(served)) if file == served => {}
        (_, None) => found.note("apiserver", "serving", "none here"),
        (_, Some(_)) => found.note("served certificate", "the one on disk", "another"),
    }
    Ok(())
}
