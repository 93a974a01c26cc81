//! Ensures that CoreDNS is installed as by kubeadm, after there are enough nodes for its pods.

use quorate_kube::PatchKind;
use quorate_plan::{Permit, observation::Owner, state};
use serde_json::json;

use super::{ANSWER_WITHIN, Act, Work, cluster_config::local_kubeconfig, network_pods, own_api};
use crate::{
    error::ActionError,
    facts,
    kubernetes::kubeadm::{Extra, Kubeadm},
};

impl Act for state::ClusterDns {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        let kubeconfig = local_kubeconfig(work, node)?;
        let extra = Extra::default();
        Kubeadm::new(
            work.paths,
            work.tools,
            settings,
            node,
            &extra,
            work.patience,
        )?
        .phase_with(
            &["addon", "coredns"],
            &[("--kubeconfig", kubeconfig.path())],
        )
        .await?;
        if work.claim.intent.spec.control_plane.len() > 1 {
            spread(work).await?;
        }
        network_pods::renew_tokens(work, &own_api(work)?, Owner::CoreDns, facts::DNS).await
    }
}

/// Spreads the pods over the nodes. By default, both would be scheduled on the first ready node, and fail with it.
async fn spread(work: &Work<'_>) -> Result<(), ActionError> {
    let constraint = json!({
        "maxSkew": 1,
        "minDomains": 2,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "k8s-app": "kube-dns" } },
        // Otherwise the old pods of a rollout count too. If they occupy the other nodes, both new pods may get the same one.
        "matchLabelKeys": ["pod-template-hash"],
    });
    let patch = json!({ "spec": { "template": { "spec": { "topologySpreadConstraints": [constraint] } } } });
    own_api(work)?
        .patch(facts::DNS, PatchKind::Strategic, &patch, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("spreading cluster DNS"))?;
    Ok(())
}
