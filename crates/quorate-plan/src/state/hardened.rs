//! The files of a node have the modes and owners of the CIS benchmark.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation};

/// Only root can read the kubelet's unit and configuration, and etcd's data directory belongs to the user `etcd`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hardened {}

impl EndState for Hardened {
    fn sentence(&self) -> String {
        "files of kubelet and etcd have the modes and owners of the CIS benchmark".to_owned()
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 120,
            change: Needed::None,
            host: None,
            interruption: Interruption::NoRestart,
            rollback: Rollback::Stays,
            role: Role::OfHost,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if !seen.host(on)?.maintenance.get()?.is_hardened {
            found.note("modes and owners", "those of `hardening`", "others");
        }
        Ok(())
    }
}
