//! Ensures that the pod network is applied, and that its pods are ready on every node.

use quorate_base::flannel;
use quorate_kube::{Applied, Client, Existing, FieldManager};
use quorate_plan::{
    Permit,
    observation::{EndpointName, Owner},
    primitives::families,
    state::{self, PodNetwork},
};
use serde_json::Value;

use super::{ANSWER_WITHIN, Act, Work, flannel_addresses, network_pods, note, own_api};
use crate::{
    error::ActionError,
    facts::Installed,
    kubernetes::clients::present,
    programs::bundle::{Manifest, Role},
    system::{
        durable::{self, FileError},
        shown,
    },
};

/// The first variable of Flannel's container in the manifest.
const FIRST_VARIABLE: &str = "- name: POD_NAME\n";

impl Act for state::Network {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let network = &self.network;
        let client = own_api(work)?;
        let manifest = match network {
            PodNetwork::Flannel {
                pods,
                image,
                plugin,
            } => {
                let there = present(client.get(flannel::CONFIG_MAP_PATH, ANSWER_WITHIN).await)
                    .map_err(ActionError::kube("reading Flannel's configuration"))?;
                let text = match plugin {
                    Some(plugin) => with_plugin(plugin),
                    None => of_bundle(work)?,
                };
                let text = render(&text, pods, image, there.as_ref().is_some_and(has_nftables));
                let interface = format!(
                    "- {}\n            {FIRST_VARIABLE}",
                    flannel_addresses::variable()
                );
                at_the_endpoint(&text, &work.claim.intent.spec.endpoint)
                    .replace(FIRST_VARIABLE, &interface)
            }
            PodNetwork::Manifest { text, .. } => text.clone(),
        };
        let manager = FieldManager {
            name: "quorate",
            force: true,
        };
        // A manifest of the owner says what they want now.
        let existing = match network {
            PodNetwork::Flannel { .. } => Existing::KeepChanges,
            PodNetwork::Manifest { .. } => Existing::Apply,
        };
        let applied = client
            .apply_with(&manifest, manager, existing, ANSWER_WITHIN)
            .await?;
        work.progress
            .say(format!("applied {} objects", applied.len()));
        if let PodNetwork::Flannel { .. } = network {
            network_pods::renew_tokens(work, &client, Owner::Flannel, flannel::DAEMON_SET_PATH)
                .await?;
            flannel_addresses::record(&client).await?;
        }
        for set in applied.iter().filter(|object| object.kind == "DaemonSet") {
            ready(work, &client, set).await?;
        }
        // Write the marker last: after an interruption, the next run waits again.
        note(&client, "network", &network.digest()).await
    }
}

/// Whether a cluster's Flannel uses nftables, from its ConfigMap. That mode is kept: the hosts of such a cluster may lack what iptables needs.
fn has_nftables(map: &Value) -> bool {
    let text = map["data"]["net-conf.json"].as_str().unwrap_or_default();
    let config: Value = serde_json::from_str(text).unwrap_or_default();
    config["EnableNFTables"] == true
}

/// The manifest for official images. One more init container installs the CNI plugin, which no package of Kubernetes contains.
fn with_plugin(image: &str) -> String {
    let container = format!(
        "      initContainers:
        - name: install-plugin
          image: {image}
          imagePullPolicy: IfNotPresent
          command: [cp, -f, /flannel, /opt/cni/bin/flannel]
          volumeMounts:
            - {{ name: plugins, mountPath: /opt/cni/bin }}
"
    );
    let volume = "      volumes:
        - name: plugins
          hostPath: { path: /opt/cni/bin, type: DirectoryOrCreate }
";
    flannel::MANIFEST
        .replace("      initContainers:\n", &container)
        .replace("      volumes:\n", volume)
}

/// The manifest in the bundle that is installed on this host.
fn of_bundle(work: &Work<'_>) -> Result<String, ActionError> {
    let missing = |seen: &str| {
        ActionError::because(
            format!(
                "cannot read `{}` from this host's bundle",
                flannel::MANIFEST_FILE
            ),
            seen,
            "build the bundle again, or use the one the plan was made with",
        )
    };
    let bundle = Installed::read(work.paths)?
        .ok_or_else(|| missing("no bundle is installed"))?
        .bundle;
    let folder = work.paths.bundle(&bundle);
    let manifest = Manifest::read(&folder, &bundle)?;
    let file = manifest
        .of(Role::Addon)
        .find(|file| file.name() == flannel::MANIFEST_FILE)
        .ok_or_else(|| missing("no such file"))?;
    file.check(&folder, &mut std::io::sink())?;
    let path = file.under(&folder);
    let text = durable::read_text(&path)?
        .ok_or_else(|| FileError::new("read", &path)(std::io::ErrorKind::NotFound.into()))?;
    Ok(text)
}

/// Lets Flannel connect to the endpoint, as the kubelet and kube-proxy do. The `kubernetes` service has no rules yet when a host boots: Flannel
/// would wait 30 s for its first connection, and no pod starts there before Flannel does.
fn at_the_endpoint(manifest: &str, endpoint: &EndpointName) -> String {
    let EndpointName { host, port } = endpoint;
    manifest.replace(
        FIRST_VARIABLE,
        &format!(
            "- {{ name: KUBERNETES_SERVICE_HOST, value: \"{host}\" }}\n            \
             - {{ name: KUBERNETES_SERVICE_PORT, value: \"{port}\" }}\n            {FIRST_VARIABLE}"
        ),
    )
}

/// Replaces the variables in the bundle's manifest, and sets the mode. Bundles of earlier versions contain `true`.
fn render(text: &str, pods: &str, image: &str, nftables: bool) -> String {
    let mode = |value: bool| format!("\"EnableNFTables\": {value}");
    let ipv4 = families::ipv4(pods).unwrap_or_default();
    let networks = match families::ipv6(pods) {
        Some(ipv6) => format!("{ipv4}\", \"EnableIPv6\": true, \"IPv6Network\": \"{ipv6}"),
        None => ipv4.to_owned(),
    };
    text.replace("${POD_NETWORK}", &networks)
        .replace("${IMAGE}", image)
        .replace(&mode(!nftables), &mode(nftables))
}

async fn ready(work: &Work<'_>, client: &Client, set: &Applied) -> Result<(), ActionError> {
    let namespace = set.namespace.as_deref().unwrap_or("default");
    let path = format!(
        "/apis/apps/v1/namespaces/{namespace}/daemonsets/{}",
        set.name
    );
    let what = format!("the pods of {namespace}/{}", set.name);
    work.wait(&what, || async {
        let object = client
            .get(&path, ANSWER_WITHIN)
            .await
            .map_err(|err| shown::line(&shown::chain(&err)))?;
        rolled_out(&object)
    })
    .await
}

/// Checks that every scheduled pod of a DaemonSet is ready and up to date.
fn rolled_out(object: &serde_json::Value) -> Result<(), String> {
    let status = &object["status"];
    let count = |field: &str| status[field].as_u64().unwrap_or_default();
    let current = count("observedGeneration")
        >= object["metadata"]["generation"]
            .as_u64()
            .unwrap_or_default();
    let (wanted, updated, ready) = (
        count("desiredNumberScheduled"),
        count("updatedNumberScheduled"),
        count("numberReady"),
    );
    if current && wanted > 0 && updated == wanted && ready == wanted {
        return Ok(());
    }
    Err(format!("{ready} of {wanted} ready, {updated} up to date"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn placeholders_are_filled_in() {
        let text = "Network: ${POD_NETWORK}\nimage: ${IMAGE}\nimage: ${IMAGE}\n";
        let rendered = render(text, "10.1.0.0/16", "x:1", false);
        assert_eq!(rendered, "Network: 10.1.0.0/16\nimage: x:1\nimage: x:1\n");
    }

    #[test]
    fn flannel_gets_both_families() {
        let rendered = render(flannel::MANIFEST, "10.1.0.0/16,fd00:1::/56", "x:1", false);
        let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
        let map = objects.iter().find(|one| one["kind"] == "ConfigMap");
        let text = map.unwrap()["data"]["net-conf.json"].as_str().unwrap();
        let config: Value = serde_json::from_str(text).unwrap();
        assert_eq!(
            json!([
                config["Network"],
                config["EnableIPv6"],
                config["IPv6Network"]
            ]),
            json!(["10.1.0.0/16", true, "fd00:1::/56"])
        );
    }

    #[test]
    fn new_clusters_have_iptables_and_existing_ones_what_they_had() {
        let manifest = flannel::MANIFEST;
        let earlier = manifest.replace("\"EnableNFTables\": false", "\"EnableNFTables\": true");
        assert_ne!(manifest, earlier);
        for text in [manifest, &earlier] {
            for nftables in [false, true] {
                let rendered = render(text, "10.1.0.0/16", "x:1", nftables);
                let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
                let map = objects.iter().find(|one| one["kind"] == "ConfigMap");
                assert_eq!(has_nftables(map.unwrap()), nftables);
            }
        }
        assert!(!has_nftables(&json!({ "data": { "net-conf.json": "{}" } })));
    }

    #[test]
    fn the_official_plugin_is_installed_before_the_configuration_that_names_it() {
        let rendered = render(&with_plugin("plugin:2"), "10.1.0.0/16", "x:1", false);
        let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
        let set = objects.iter().find(|one| one["kind"] == "DaemonSet");
        let pod = &set.unwrap()["spec"]["template"]["spec"];
        let (plugin, volume) = (&pod["initContainers"][0], &pod["volumes"][0]);
        assert_eq!(plugin["image"], "plugin:2");
        assert_eq!(plugin["volumeMounts"][0]["name"], volume["name"]);
        assert_eq!(volume["hostPath"]["path"], "/opt/cni/bin");
        assert_eq!(pod["initContainers"][1]["image"], "x:1");
    }

    #[test]
    fn flannel_connects_to_the_endpoint() {
        let manifest = flannel::MANIFEST;
        let endpoint = EndpointName {
            host: "api.demo.internal".to_owned(),
            port: 443,
        };
        let rendered = at_the_endpoint(&render(manifest, "10.1.0.0/16", "x:1", false), &endpoint);
        let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
        let set = objects.iter().find(|one| one["kind"] == "DaemonSet");
        let variables = &set.unwrap()["spec"]["template"]["spec"]["containers"][0]["env"];
        assert_eq!(
            variables[0],
            json!({ "name": "KUBERNETES_SERVICE_HOST", "value": "api.demo.internal" })
        );
        assert_eq!(
            variables[1],
            json!({ "name": "KUBERNETES_SERVICE_PORT", "value": "443" })
        );
        assert_eq!(variables[2]["name"], "POD_NAME");
    }

    #[test]
    fn ready_on_every_node_and_not_before() {
        let set = |generation: u64, observed: u64, wanted: u64, updated: u64, ready: u64| {
            json!({ "metadata": { "generation": generation }, "status": {
                "observedGeneration": observed, "desiredNumberScheduled": wanted,
                "updatedNumberScheduled": updated, "numberReady": ready } })
        };
        assert!(rolled_out(&set(1, 1, 3, 3, 3)).is_ok());
        for not_yet in [
            set(2, 1, 3, 3, 3),
            set(1, 1, 3, 3, 2),
            set(1, 1, 3, 2, 3),
            set(1, 1, 0, 0, 0),
            json!({}),
        ] {
            assert!(rolled_out(&not_yet).is_err(), "{not_yet}");
        }
    }
}
