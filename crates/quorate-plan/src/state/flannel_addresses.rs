//! Flannel uses the addresses of the nodes.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation};

/// Flannel is told each node's address. By itself, it takes the first permanent one of the interface with the default route. Its pods restart one by one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FlannelAddresses {}

impl FlannelAddresses {
    /// The key in Quorate's notes which says that Flannel has this setting. Earlier releases installed it without.
    pub const NOTE: &str = "flannel-interface";
}

impl EndState for FlannelAddresses {
    fn sentence(&self) -> String {
        "Flannel uses the address of each node".to_owned()
    }

    fn details(&self) -> Vec<String> {
        vec!["its pods restart one at a time".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // Each of several hundred nodes takes a few seconds.
            limit_s: 3600,
            change: Needed::None,
            host: None,
            interruption: Interruption::Pods,
            rollback: Rollback::Stays,
            role: Role::Network,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        if api
            .notes
            .get()?
            .as_ref()
            .is_some_and(|notes| notes.contains_key("network") && !notes.contains_key(Self::NOTE))
        {
            found.note(
                "Flannel's interface",
                "that of the node's address",
                "its own choice",
            );
        }
        for (name, node) in api.nodes.get()?.iter().filter(|(_, node)| node.ready) {
            if let Some(address) = node.other_flannel_address {
                found.note(
                    format_args!("Flannel's address on {name}"),
                    "that of the node",
                    address,
                );
            }
        }
        Ok(())
    }
}
