//! The Leases in which the monitors tell each other what they have found. Each node writes only its own.

use std::collections::BTreeMap;

use quorate_kube::{Client, FieldManager, KubeError, PatchKind};
use quorate_plan::{NodeName, alerts::Record, assessment::Verdict};
use serde_json::{Value, json};

use crate::{facts::LISTS_WITHIN, utc};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// The records of all nodes, however old. One that this release cannot read is missing.
pub(super) async fn read(client: &Client) -> Result<BTreeMap<NodeName, Record>, KubeError> {
    let leases = client
        .list(
            &format!("{LEASES}?labelSelector=quorate%2Fmonitor"),
            LISTS_WITHIN,
        )
        .await?;
    let record = |lease: &Value| {
        let text = lease["metadata"]["annotations"]["quorate/record"].as_str()?;
        Some((
            lease["spec"]["holderIdentity"].as_str()?.parse().ok()?,
            serde_json::from_str(text).ok()?,
        ))
    };
    Ok(leases.items.iter().filter_map(record).collect())
}

/// The Node owns the Lease, so both are deleted together.
pub(super) async fn write(
    client: &Client,
    node: &NodeName,
    verdict: Verdict,
    record: &Record,
) -> Result<(), KubeError> {
    let name = format!("quorate-monitor-{node}");
    let object = client
        .get(&format!("/api/v1/nodes/{node}"), LISTS_WITHIN)
        .await
        .unwrap_or_default();
    let owner = object["metadata"]["uid"]
        .as_str()
        .map(|uid| json!({ "apiVersion": "v1", "kind": "Node", "name": node, "uid": uid }));
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": name,
            "labels": { "quorate/monitor": verdict },
            "annotations": { "quorate/record": json!(record).to_string() },
            "ownerReferences": Vec::from_iter(owner),
        },
        "spec": { "holderIdentity": node, "renewTime": utc::rfc3339(record.at_s).replace('Z', ".000000Z") },
    });
    let manager = FieldManager {
        name: "quorate-monitor",
        force: true,
    };
    client
        .patch(
            &format!("{LEASES}/{name}"),
            PatchKind::Apply(manager),
            &lease,
            LISTS_WITHIN,
        )
        .await
        .map(drop)
}
