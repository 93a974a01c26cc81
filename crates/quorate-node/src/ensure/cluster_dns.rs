//! Ensures that CoreDNS is installed as by kubeadm, after there are enough nodes for its pods, and that it needs no more nodes than the cluster has.

use quorate_kube::PatchKind;
use quorate_plan::{Permit, observation::Owner, state};
use serde_json::{Value, json};

use super::{
    ANSWER_WITHIN, Act, Work, cluster_config::local_kubeconfig, network_pods, objects, own_api,
};
use crate::{
    error::ActionError,
    facts,
    kubernetes::{
        clients::present,
        kubeadm::{Extra, Kubeadm},
    },
};

impl Act for state::ClusterDns {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        let kubeconfig = local_kubeconfig(work, node).await?;
        let extra = Extra::default();
        let kubeadm = Kubeadm::new(
            work.paths,
            work.tools,
            settings,
            node,
            &extra,
            work.patience,
        )?;
        let client = own_api(work)?;
        let is_new = objects::add_on(
            &client,
            &kubeadm,
            ("coredns", facts::DNS),
            kubeconfig.path(),
        )
        .await?;
        let stored = client.get(facts::DNS, ANSWER_WITHIN).await;
        let stored = stored.map_err(ActionError::kube("reading cluster DNS"))?;
        // An interrupted action may have created it. Its owner's changes raise the generation.
        let is_unchanged = is_new || stored["metadata"]["generation"] == 1;
        if work.claim.intent.spec.control_plane.len() > 1 && is_unchanged {
            spread(work).await?;
        }
        network_pods::renew_tokens(work, &client, Owner::CoreDns, facts::DNS).await
    }
}

/// Spreads the pods over the nodes. By default, both would be scheduled on the first ready node, and fail with it.
async fn spread(work: &Work<'_>) -> Result<(), ActionError> {
    let constraint = facts::dns_constraint();
    let patch = json!({ "spec": { "template": { "spec": { "topologySpreadConstraints": [constraint] } } } });
    own_api(work)?
        .patch(facts::DNS, PatchKind::Strategic, &patch, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("spreading cluster DNS"))?;
    Ok(())
}

impl Act for state::DnsConstraintRemoved {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        let failed = || ActionError::kube("removing the spread constraint of cluster DNS");
        let deployment = present(client.get(facts::DNS, ANSWER_WITHIN).await).map_err(failed())?;
        if let Some(patch) = deployment.as_ref().and_then(removal) {
            let patched = client.patch(facts::DNS, PatchKind::Json, &patch, ANSWER_WITHIN);
            patched.await.map_err(failed())?;
        }
        Ok(())
    }
}

/// The JSON patch that removes Quorate's constraint, unless another client changes it first. `None`: the Deployment does not have it.
fn removal(deployment: &Value) -> Option<Value> {
    let (index, constraint) = facts::own_dns_constraint(deployment)?;
    let path = format!("/spec/template/spec/topologySpreadConstraints/{index}");
    Some(json!([
        { "op": "test", "path": path, "value": constraint },
        { "op": "remove", "path": path },
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorates_own_constraint_is_removed() {
        let removed = |constraints: Value| {
            let pod = json!({ "topologySpreadConstraints": constraints });
            let patch = removal(&json!({ "spec": { "template": { "spec": pod } } }))?;
            Some(patch[1]["path"].as_str()?.rsplit_once('/')?.1.to_owned())
        };
        let own = facts::dns_constraint();
        let with = |key: &str, value: Value| {
            let mut edited = own.clone();
            edited[key] = value;
            edited
        };
        let mut earlier = own.clone();
        earlier.as_object_mut().unwrap().remove("matchLabelKeys");
        let zones = with("topologyKey", json!("topology.kubernetes.io/zone"));

        assert_eq!(removed(json!([own])).unwrap(), "0");
        assert_eq!(removed(json!([zones, earlier])).unwrap(), "1");
        assert_eq!(removed(json!([zones, with("minDomains", json!(3))])), None);
        assert_eq!(
            removed(json!([with("nodeTaintsPolicy", json!("Honor"))])),
            None
        );
        assert_eq!(removed(Value::Null), None);
    }
}
