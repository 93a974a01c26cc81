//! Ensures that kube-proxy does not set the connection tracking limit. Running pods keep their configuration until they restart.

use quorate_kube::PatchKind;
use quorate_plan::{Permit, state};
use serde_json::{Value, json};

use super::{ANSWER_WITHIN, Act, Work, drained::is_ready, own_api};
use crate::{
    error::ActionError,
    facts::{LISTS_WITHIN, proxy::with_default_limit},
    kubernetes::clients::present,
};

const CONFIG_MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kube-proxy";
const PODS: &str = "/api/v1/namespaces/kube-system/pods";

impl Act for state::ConntrackUnmanaged {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        let map = present(client.get(CONFIG_MAP, ANSWER_WITHIN).await)
            .map_err(ActionError::kube("reading kube-proxy's configuration"))?;
        let Some((map, text)) = map.and_then(|map| unmanaged(&map).map(|text| (map, text))) else {
            return Ok(());
        };
        // With the version, the patch fails if the owner has edited the ConfigMap since it was read.
        let patch = json!({
            "metadata": { "resourceVersion": map["metadata"]["resourceVersion"] },
            "data": { "config.conf": text },
        });
        client
            .patch(CONFIG_MAP, PatchKind::Merge, &patch, ANSWER_WITHIN)
            .await
            .map_err(ActionError::kube("writing kube-proxy's configuration"))?;
        // A crashed pod would get the configuration at its next restart, which can be five minutes away.
        let path = format!("{PODS}?labelSelector=k8s-app%3Dkube-proxy");
        let pods = client.list(&path, LISTS_WITHIN).await;
        let pods = pods.map_err(ActionError::kube("listing the pods of kube-proxy"))?;
        let failing = pods.items.iter().filter(|pod| !is_ready(pod));
        for name in failing.filter_map(|pod| pod["metadata"]["name"].as_str()) {
            let path = format!("{PODS}/{name}");
            present(client.delete(&path, ANSWER_WITHIN).await)
                .map_err(ActionError::kube("deleting a pod of kube-proxy"))?;
        }
        Ok(())
    }
}

/// The configuration in the ConfigMap with `maxPerCore: 0`. `None`: it has a value already.
fn unmanaged(map: &Value) -> Option<String> {
    let mut config = with_default_limit(map)?;
    config["conntrack"]["maxPerCore"] = 0.into();
    // In the form that kubeadm writes, one line changes and the owner's comments stay. JSON is YAML too.
    let text = map["data"]["config.conf"].as_str()?;
    let edited = text.replace("maxPerCore: null", "maxPerCore: 0");
    let is_right = serde_saphyr::from_str::<Value>(&edited).is_ok_and(|read| read == config);
    Some(if is_right {
        edited
    } else {
        format!("{config:#}\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(text: &str) -> Option<String> {
        unmanaged(&json!({ "data": { "config.conf": text } }))
    }

    #[test]
    fn only_the_default_limit_is_changed() {
        let text =
            |value| format!("# ours\nconntrack:\n  maxPerCore: {value}\n  min: null\nmode: ipvs\n");
        assert_eq!(edited(&text("null")), Some(text("0")));
        for kept in [&text("0"), &text("65536"), "conntrack: 1", "a text", "{"] {
            assert_eq!(edited(kept), None, "{kept}");
        }
        assert_eq!(unmanaged(&json!({})), None);
    }

    #[test]
    fn a_configuration_without_the_key_keeps_its_values() {
        let text = edited("mode: ipvs\n").unwrap();
        assert_eq!(
            serde_saphyr::from_str::<Value>(&text).unwrap(),
            json!({ "mode": "ipvs", "conntrack": { "maxPerCore": 0 } })
        );
    }
}
