//! `cluster-info` names the endpoint.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, api};
use crate::{NodeName, Observation};

/// `cluster-info` points to `server`, and has a valid signature for every bootstrap token.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// The server, as `https://NAME:PORT`.
    pub server: String,
}

impl EndState for ClusterInfo {
    fn sentence(&self) -> String {
        format!(
            "cluster-info points to {} and is signed for every token",
            self.server
        )
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: None,
            interruption: Interruption::Joins,
            rollback: Rollback::Convert,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let server = &self.server;
        let Some(api) = api::view(found, seen)? else {
            return Ok(());
        };
        match api.cluster_info.get()? {
            None => found.note("cluster-info", "published", "missing"),
            Some(now) => found.equal("cluster-info", server, now),
        }
        for token in api.conversion()?.unsigned.get()? {
            found.note(
                format_args!("cluster-info for token {token}"),
                "signed",
                "a missing or outdated signature",
            );
        }
        Ok(())
    }
}
