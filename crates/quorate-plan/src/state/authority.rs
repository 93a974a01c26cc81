//! The host has the certificate authorities.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, control_plane::change::Change, observation::Bootstrap};

/// The host has the complete CA set: cluster, front proxy, etcd, service accounts. The host creates it, or gets a copy from another host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Authority {
    /// The bootstrap that the CA set is created for.
    #[serde(rename = "founding")]
    pub bootstrap: Option<Bootstrap>,
    /// The host that the CA set is copied from. `None`: this host creates it.
    pub of: Option<NodeName>,
}

impl EndState for Authority {
    fn sentence(&self) -> String {
        match &self.of {
            None => "certificate authorities are created here".to_owned(),
            Some(node) => format!("certificate authorities are those of {node}"),
        }
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: match (&self.of, &self.bootstrap) {
                (Some(_), _) => Needed::None,
                // New certificate authorities are only allowed for a bootstrap. At any other time they would cut a host off from its cluster.
                (None, Some(bootstrap)) => Needed::Exactly(Change::Bootstrap {
                    nodes: bootstrap.nodes.clone(),
                }),
                (None, None) => Needed::Never,
            },
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let bootstrap = self.bootstrap.as_ref();
        let other = self.of.as_ref().map(|of| seen.host(of)).transpose()?;
        let pki = facts.pki.get()?;
        for file in &pki.missing {
            found.note(file, "present", "missing");
        }
        match (&pki.authority, other) {
            (None, _) => found.note("certificate authorities", "complete", "none"),
            (Some(_), None) => {}
            (Some(own), Some(other)) => match &other.pki.get()?.authority {
                Some(theirs) => found.equal("certificate authorities", theirs, own),
                None => found.note(
                    "certificate authorities of the sending host",
                    "complete",
                    "none",
                ),
            },
        }
        if let Some(bootstrap) = bootstrap {
            match facts.bootstrap.get()? {
                Some(seen) if seen.nodes == bootstrap.nodes => {}
                Some(seen) => found.note(
                    "initial control-plane nodes",
                    format_args!("{:?}", bootstrap.nodes),
                    format_args!("{:?}", seen.nodes),
                ),
                None => found.note(
                    "initial control-plane nodes",
                    format_args!("{:?}", bootstrap.nodes),
                    "none noted",
                ),
            }
        }
        Ok(())
    }
}
