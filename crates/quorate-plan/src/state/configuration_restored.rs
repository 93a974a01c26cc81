//! kubeadm's original configuration is restored.

use serde::{Deserialize, Serialize};

use super::{
    ADOPTED, Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api,
};
use crate::{
    NodeName, Observation,
    kubeadm::Peer,
    observation::{HostFacts, OriginalObjects},
    primitives::seen::Missing,
};

/// `kubeadm-config` is the same as in the backup on this host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfigurationRestored {
    /// This host.
    pub node: Peer,
}

impl EndState for ConfigurationRestored {
    fn sentence(&self) -> String {
        "kubeadm's original configuration is restored".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["from /var/lib/quorate/conversion".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Convert,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let Some(kept) = kept(facts)? else {
            return Ok(());
        };
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        match api.kubeadm.get()? {
            None => found.note("kubeadm-config", "as it was", "missing"),
            Some(config) => {
                let now = config.adopted.as_ref().map(|adopted| &adopted.cluster);
                if now != Some(&kept.adopted.cluster) {
                    found.note("kubeadm-config", "as it was", "another");
                }
            }
        }
        let notes = api.notes.get()?;
        if notes
            .as_ref()
            .is_some_and(|notes| notes.contains_key(ADOPTED))
        {
            found.note("annotation of the conversion", "none", ADOPTED);
        }
        Ok(())
    }
}

fn kept(facts: &HostFacts) -> Result<Option<&OriginalObjects>, Missing> {
    let backup = facts.conversion()?.backup.get()?.as_ref();
    Ok(backup.and_then(|backup| backup.objects.as_ref()))
}
