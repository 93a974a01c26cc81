//! Waits until the controller manager and the scheduler have leaders. Start at [`lead`].

use std::sync::OnceLock;

use quorate_base::utc;
use quorate_kube::Client;
use quorate_plan::{
    control_plane::pods::{CONTROLLER_MANAGER, SCHEDULER},
    observation::Manifest,
};
use serde_json::Value;

use super::{ANSWER_WITHIN, TOOL_WITHIN, Work};
use crate::{error::ActionError, facts, system::shown};

const COMPONENTS: [&str; 2] = [CONTROLLER_MANAGER, SCHEDULER];

/// A new leader fills its caches before it acts, and publishes no sign of that.
const STARTS_WITHIN_MS: u64 = 4000;

/// A leader that restarts keeps its Lease for 15 s. Meanwhile nothing takes an evicted pod out of its Services, or replaces it.
pub(super) async fn lead(work: &Work<'_>, client: &Client) -> Result<(), ActionError> {
    let manifests = &facts::manifests(work.paths)?;
    let [manager, scheduler] = COMPONENTS.map(|component| async move {
        let Some(path) = manifests
            .get(component)
            .and_then(|manifest| lease_path(component, manifest))
        else {
            return Ok(());
        };
        let first = OnceLock::new();
        let what = format!("a leader of {component}, before pods are evicted");
        work.wait_for(&what, TOOL_WITHIN, || async {
            let lease = client.get(&path, ANSWER_WITHIN).await;
            let lease = lease.map_err(|error| shown::chain(&error))?;
            match is_active(first.get_or_init(|| lease.clone()), &lease) {
                true => Ok(()),
                false => Err("no leader has renewed its Lease".to_owned()),
            }
        })
        .await
    });
    tokio::try_join!(manager, scheduler).map(drop)
}

/// `None`: it runs without an election, or a file of the owner decides that.
fn lease_path(component: &str, manifest: &Manifest) -> Option<String> {
    let is_off = manifest
        .flag("leader-elect")
        .is_some_and(|value| ["0", "f", "false"].contains(&value.to_lowercase().as_str()));
    let namespace = manifest.flag("leader-elect-resource-namespace");
    let name = manifest.flag("leader-elect-resource-name");
    (!is_off && manifest.flag("config").is_none()).then(|| {
        format!(
            "/apis/coordination.k8s.io/v1/namespaces/{}/leases/{}",
            namespace.unwrap_or("kube-system"),
            name.unwrap_or(component)
        )
    })
}

/// Only the leader's own times are compared, because clocks differ between hosts.
fn is_active(first: &Value, lease: &Value) -> bool {
    let time_ms = |lease: &Value, key| utc::parse_ms(lease["spec"][key].as_str()?);
    let renewed_ms = time_ms(lease, "renewTime");
    let since_ms = time_ms(lease, "acquireTime").unwrap_or_default();
    renewed_ms != time_ms(first, "renewTime")
        && renewed_ms.is_some_and(|renewed_ms| renewed_ms.abs_diff(since_ms) >= STARTS_WITHIN_MS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_leader_counts_once_it_has_started_and_renews() {
        let lease = |acquired_s: u8, renewed_s: u8| {
            let time = |seconds| format!("2026-01-01T00:00:{seconds:02}.000000Z");
            json!({ "spec": { "acquireTime": time(acquired_s), "renewTime": time(renewed_s) } })
        };
        let first = lease(0, 20);
        assert!(is_active(&first, &lease(0, 22)));
        assert!(!is_active(&first, &first));
        assert!(!is_active(&first, &lease(36, 38)));
        assert!(is_active(&first, &lease(36, 40)));
    }
}
