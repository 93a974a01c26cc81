//! Finds the objects in the cluster that contain the API's old address. Start at [`AddressSearch::look`].
//!
//! The search reads every ConfigMap, Secret, workload and CustomResourceDefinition of the cluster. With thousands of them this takes seconds. So a
//! session searches once at its start and rarely after that. It reads one kind after the other, and holds one page in memory at a time.
//!
//! The result only contains the places where the address was found. The decoded value of a Secret is wiped from memory before the next one is read.

mod needle;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::{Duration, Instant},
};

use base64::Engine as _;
use quorate_kube::{Client, Content, KubeError, Listing};
use quorate_plan::{Seen, observation::Stored};
use serde_json::Value;
use tokio::{sync::Mutex, time::timeout};
use zeroize::Zeroizing;

use super::{
    LISTS_WITHIN,
    objects::{config_map, list},
};
use crate::system::shown;
use needle::Needle;

/// Time limit for all lists together. The operator's machine waits longer than this for an observation. For 150 MB of
/// CustomResourceDefinitions, the API server has to deliver about 4 MB per second. With a slower one, the result is unknown.
const ADDRESS_SEARCH_MAX: Duration = Duration::from_secs(40);
/// Time limit for one page of a list. A server that takes longer counts as unresponsive.
const PAGE_WITHIN: Duration = Duration::from_secs(10);
/// Maximum size of a page in bytes.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// Number of objects in the first page of a list. Objects of 100 KB fill half of the maximum size.
const FIRST_PAGE: usize = 40;
/// How long an empty result is reused.
const GOOD_FOR: Duration = Duration::from_secs(120);
/// How long a result with findings is reused. It is shorter, because an operator may be fixing the cause.
const GOOD_FOR_FINDINGS: Duration = Duration::from_secs(60);
/// How long an error is reused. One slow response must not use up the time that a run waits for missing facts.
const GOOD_FOR_ERRORS: Duration = Duration::from_secs(20);
/// Maximum number of findings that are reported. An operator would not read more.
const TOLD_MAX: usize = 200;
/// Maximum length of a text that is searched, in bytes. An object has less than 1.5 MiB.
const BYTES_MAX: usize = 2 << 20;

/// Objects that kubeadm maintains. A conversion changes the address in them.
const SWITCHED: [&str; 3] = [
    "kube-public/cluster-info",
    "kube-system/kube-proxy",
    "kube-system/kubeadm-config",
];

/// All Secrets except types that contain no kubeconfig and may be large.
const SECRETS: &str = "/api/v1/secrets?fieldSelector=type%21%3Dhelm.sh%2Frelease.v1%2Ctype%21%3Dkubernetes.io%2Fservice-account-token%2Ctype%21%3Dkubernetes.io%2Ftls%2Ctype%21%3Dbootstrap.kubernetes.io%2Ftoken";

/// Kinds with a pod template, and the path to its pod spec.
const TEMPLATES: [(&str, &str, &str); 4] = [
    (
        "DaemonSet",
        "/apis/apps/v1/daemonsets",
        "/spec/template/spec",
    ),
    (
        "Deployment",
        "/apis/apps/v1/deployments",
        "/spec/template/spec",
    ),
    (
        "StatefulSet",
        "/apis/apps/v1/statefulsets",
        "/spec/template/spec",
    ),
    (
        "CronJob",
        "/apis/batch/v1/cronjobs",
        "/spec/jobTemplate/spec/template/spec",
    ),
];

/// Kinds that may contain URLs to which the API server sends requests.
const WEBHOOKS: [(&str, &str); 2] = [
    (
        "ValidatingWebhookConfiguration",
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    ),
    (
        "MutatingWebhookConfiguration",
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    ),
];

/// A kind whose conversion webhook may have a URL.
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Why the search failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoredError {
    #[error(transparent)]
    Kube(#[from] KubeError),
    #[error("more than {TOLD_MAX} of them")]
    Many,
    #[error("they were not all listed within {} s", ADDRESS_SEARCH_MAX.as_secs())]
    Late,
}

/// The last result of a session, with its time.
#[derive(Debug, Default)]
pub(crate) struct AddressSearch(Mutex<Option<Found>>);

#[derive(Debug)]
struct Found {
    watched: BTreeSet<SocketAddr>,
    at: Instant,
    stored: Seen<BTreeSet<Stored>>,
}

impl Found {
    fn is_good(&self, watched: &BTreeSet<SocketAddr>) -> bool {
        let good_for = match self.stored.get() {
            Ok(stored) if stored.is_empty() => GOOD_FOR,
            Ok(_) => GOOD_FOR_FINDINGS,
            Err(_) => GOOD_FOR_ERRORS,
        };
        self.watched == *watched && self.at.elapsed() < good_for
    }
}

impl AddressSearch {
    /// Returns the last result with its age while it can be reused. Otherwise runs `take` for a new one.
    pub(super) async fn look(
        &self,
        watched: &BTreeSet<SocketAddr>,
        take: impl Future<Output = Seen<BTreeSet<Stored>>>,
    ) -> Seen<BTreeSet<Stored>> {
        let mut last = self.0.lock().await;
        let found = match last.take().filter(|found| found.is_good(watched)) {
            Some(found) => found,
            None => Found {
                watched: watched.clone(),
                stored: take.await,
                at: Instant::now(),
            },
        };
        let mut stored = found.stored.clone();
        stored.grow_older(found.at.elapsed());
        *last = Some(found);
        stored
    }
}

/// Searches all kinds. `before` is the cluster's `controlPlaneEndpoint` before the conversion, if it had one and the backup contains it.
pub(super) async fn take(
    client: &Client,
    watched: &BTreeSet<SocketAddr>,
    before: Option<&str>,
) -> Result<BTreeSet<Stored>, StoredError> {
    let found = async {
        let kubeadm = config_map(client, "kube-system", "kubeadm-config").await?;
        let mut needles: BTreeSet<Needle> = watched.iter().map(Needle::of_address).collect();
        needles.extend(before.and_then(Needle::read));
        let text = kubeadm
            .as_ref()
            .and_then(|map| map["data"]["ClusterConfiguration"].as_str());
        needles.extend(text.and_then(endpoint_of).as_deref().and_then(Needle::read));
        stored(client, &needles).await
    };
    match timeout(ADDRESS_SEARCH_MAX, found).await {
        Ok(found) => found,
        Err(_) => Err(StoredError::Late),
    }
}

/// DaemonSets that mount the host's `/etc/cni`.
pub(super) async fn networks(client: &Client) -> Result<BTreeSet<String>, KubeError> {
    let daemonsets = client.list(TEMPLATES[0].1, LISTS_WITHIN).await?;
    Ok(daemonsets.items.iter().filter_map(network).collect())
}

fn endpoint_of(text: &str) -> Option<String> {
    let config: Value = serde_saphyr::from_str(text).ok()?;
    config["controlPlaneEndpoint"].as_str().map(str::to_owned)
}

async fn stored(
    client: &Client,
    needles: &BTreeSet<Needle>,
) -> Result<BTreeSet<Stored>, StoredError> {
    let mut search = Search {
        needles,
        found: BTreeSet::new(),
    };
    each(client, "/api/v1/configmaps", |map| {
        let data = map["data"].as_object().filter(|_| !is_switched(map));
        for (key, value) in data.into_iter().flatten() {
            search.text("ConfigMap", map, &format!("key {key}"), key, value);
        }
    })
    .await?;
    each(client, SECRETS, |secret| search.secret(secret)).await?;
    for (kind, path, place) in TEMPLATES {
        each(client, path, |object| search.template(kind, object, place)).await?;
    }
    for (kind, path) in WEBHOOKS {
        each(client, path, |object| search.webhooks(kind, object)).await?;
    }
    each(client, DEFINITIONS, |object| search.conversion(object)).await?;
    if search.found.len() > TOLD_MAX {
        return Err(StoredError::Many);
    }
    Ok(search.found)
}

/// Calls `visit` for every object of a kind, one after the other.
async fn each(client: &Client, path: &str, mut visit: impl FnMut(&Value)) -> Result<(), KubeError> {
    let listing = Listing {
        page_bytes_max: PAGE_BYTES_MAX,
        first_page: FIRST_PAGE,
        page_within: PAGE_WITHIN,
        ..Listing::of(path, ADDRESS_SEARCH_MAX)
    };
    client.each(listing, |object| visit(&object)).await?;
    Ok(())
}

fn is_switched(map: &Value) -> bool {
    SWITCHED.contains(&name_of(map).as_str())
}

/// `namespace/name`, or only the name if the object has no namespace.
fn name_of(object: &Value) -> String {
    let text = |key: &str| object["metadata"][key].as_str();
    let name = text("name").unwrap_or_default();
    shown::line(&match text("namespace") {
        Some(namespace) => format!("{namespace}/{name}"),
        None => name.to_owned(),
    })
}

/// The name of a DaemonSet, if it installs a pod network.
pub(super) fn network(daemonset: &Value) -> Option<String> {
    let volumes = &daemonset["spec"]["template"]["spec"]["volumes"];
    let installs = list(volumes).any(|volume| {
        let path = volume["hostPath"]["path"].as_str().unwrap_or_default();
        path.trim_end_matches('/') == "/etc/cni" || path.starts_with("/etc/cni/")
    });
    installs.then(|| name_of(daemonset))
}

/// The container runtime's socket of each node, from the annotation that kubeadm sets.
pub(super) async fn sockets(client: &Client) -> Result<BTreeMap<String, String>, KubeError> {
    let mut sockets = BTreeMap::new();
    let listing = Listing {
        content: Content::Metadata,
        ..Listing::of("/api/v1/nodes", LISTS_WITHIN)
    };
    client
        .each(listing, |node| sockets.extend(socket(&node)))
        .await?;
    Ok(sockets)
}

fn socket(node: &Value) -> Option<(String, String)> {
    let annotations = &node["metadata"]["annotations"];
    let socket = annotations["kubeadm.alpha.kubernetes.io/cri-socket"].as_str()?;
    Some((name_of(node), shown::line(socket)))
}

struct Search<'a> {
    needles: &'a BTreeSet<Needle>,
    found: BTreeSet<Stored>,
}

impl Search<'_> {
    fn note(&mut self, kind: &str, object: &Value, place: &str, key: &str, text: &str) {
        if text.len() > BYTES_MAX {
            return;
        }
        for needle in self.needles {
            if needle.is_in(key, text) {
                self.found.insert(Stored {
                    kind: kind.to_owned(),
                    object: name_of(object),
                    key: shown::line(place),
                    address: shown::line(&format!("{}:{}", needle.host, needle.port)),
                });
            }
        }
    }

    fn text(&mut self, kind: &str, object: &Value, place: &str, key: &str, value: &Value) {
        if let Some(text) = value.as_str() {
            self.note(kind, object, place, key, text);
        }
    }

    fn secret(&mut self, secret: &Value) {
        for (key, value) in secret["data"].as_object().into_iter().flatten() {
            let encoded = value.as_str().unwrap_or_default();
            let bytes = base64::engine::general_purpose::STANDARD.decode(encoded);
            let Ok(bytes) = bytes.map(Zeroizing::new) else {
                continue;
            };
            if let Ok(text) = std::str::from_utf8(&bytes) {
                self.note("Secret", secret, &format!("key {key}"), key, text);
            }
        }
    }

    fn template(&mut self, kind: &str, object: &Value, place: &str) {
        let Some(pod) = object.pointer(place) else {
            return;
        };
        for container in list(&pod["initContainers"]).chain(list(&pod["containers"])) {
            let name = container["name"].as_str().unwrap_or_default();
            for variable in list(&container["env"]) {
                let key = variable["name"].as_str().unwrap_or_default();
                let place = format!("container {name}, variable {key}");
                self.text(kind, object, &place, key, &variable["value"]);
            }
            for (what, words) in [
                ("command", &container["command"]),
                ("args", &container["args"]),
            ] {
                for word in list(words) {
                    self.text(kind, object, &format!("container {name}, {what}"), "", word);
                }
            }
        }
    }

    /// Searches the URL of the webhook that converts a custom resource.
    fn conversion(&mut self, definition: &Value) {
        let kind = "CustomResourceDefinition";
        let client = &definition["spec"]["conversion"]["webhook"]["clientConfig"];
        self.text(kind, definition, "conversion webhook", "", &client["url"]);
    }

    fn webhooks(&mut self, kind: &str, object: &Value) {
        for webhook in list(&object["webhooks"]) {
            let name = webhook["name"].as_str().unwrap_or_default();
            let place = format!("webhook {name}");
            self.text(kind, object, &place, "", &webhook["clientConfig"]["url"]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn needles() -> BTreeSet<Needle> {
        let own = Needle::of_address(&"10.0.0.11:6443".parse().unwrap());
        [own, Needle::read("k8s.old.example").unwrap()].into()
    }

    fn found(search: impl FnOnce(&mut Search<'_>)) -> Vec<String> {
        let needles = needles();
        let mut all = Search {
            needles: &needles,
            found: BTreeSet::new(),
        };
        search(&mut all);
        all.found.iter().map(Stored::to_string).collect()
    }

    fn named(namespace: &str, name: &str) -> Value {
        json!({ "namespace": namespace, "name": name })
    }

    #[test]
    fn a_text_leads_there_or_only_looks_like_it() {
        let own = Needle::of_address(&"10.0.0.11:6443".parse().unwrap());
        for (key, text) in [
            (
                "kubeconfig",
                "clusters:\n- cluster:\n    server: https://10.0.0.11:6443\n",
            ),
            ("x", "10.0.0.11:6443"),
            ("x", "a=10.0.0.11:6443,b"),
            ("KUBERNETES_SERVICE_HOST", "10.0.0.11"),
            (
                "values.yaml",
                "k8sServiceHost: \"10.0.0.11\"\nk8sServicePort: 6443\n",
            ),
            ("x", "{\n  \"KUBERNETES_SERVICE_HOST\": \"10.0.0.11\",\n}"),
            ("env", "export KUBERNETES_SERVICE_HOST=10.0.0.11"),
        ] {
            assert!(own.is_in(key, text), "{key}: {text}");
        }
        for (key, text) in [
            ("x", "110.0.0.11:6443"),
            ("x", "10.0.0.11:64430"),
            ("x", "10.0.0.11:9100"),
            ("x", "10.0.0.11"),
            ("x", "10.0.0.112:6443"),
            ("KUBERNETES_SERVICE_HOST", "10.0.0.12"),
            ("KUBERNETES_SERVICE_PORT", "10.0.0.11"),
            ("x", ""),
            ("x", "é10.0.0.11"),
        ] {
            assert!(!own.is_in(key, text), "{key}: {text}");
        }
    }

    #[test]
    fn objects_tell_where_and_nothing_else() {
        let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        let kubeconfig =
            "users: [{ user: { token: very-secret } }]\nserver: https://k8s.old.example:6443\n";
        let secret = json!({
            "metadata": named("app", "legacy-kubeconfig"),
            "data": { "config": encode(kubeconfig), "other": encode("x"), "bad": "%" },
        });
        let seen = found(|search| search.secret(&secret));
        assert_eq!(
            seen,
            ["Secret app/legacy-kubeconfig, key config: k8s.old.example:6443"]
        );
        let cilium = json!({
            "metadata": named("kube-system", "cilium\u{1b}[2J"),
            "spec": { "template": { "spec": {
                "initContainers": [{ "name": "config", "env": [{ "name": "KUBERNETES_SERVICE_HOST", "value": "10.0.0.11" }] }],
                "containers": [{ "name": "agent", "args": ["--k8s-api-server=https://10.0.0.11:6443"], "env": [{ "name": "X", "valueFrom": {} }] }],
                "volumes": [{ "name": "etc-cni-netd", "hostPath": { "path": "/etc/cni/net.d" } }],
            } } },
        });
        let seen = found(|search| search.template("DaemonSet", &cilium, TEMPLATES[0].2));
        assert_eq!(
            seen,
            [
                "DaemonSet kube-system/cilium\\u{1b}[2J, container agent, args: 10.0.0.11:6443",
                "DaemonSet kube-system/cilium\\u{1b}[2J, container config, variable KUBERNETES_SERVICE_HOST: 10.0.0.11:6443",
            ]
        );
        assert_eq!(
            network(&cilium).unwrap(),
            "kube-system/cilium\\u{1b}[2J",
            "it installs a pod network"
        );
        assert!(network(&json!({ "metadata": named("x", "y") })).is_none());
        let webhook = json!({
            "metadata": { "name": "policy" },
            "webhooks": [
                { "name": "a.example", "clientConfig": { "url": "https://10.0.0.11:6443/x" } },
                { "name": "b.example", "clientConfig": { "service": {} } },
            ],
        });
        let seen = found(|search| search.webhooks(WEBHOOKS[0].0, &webhook));
        assert_eq!(
            seen,
            ["ValidatingWebhookConfiguration policy, webhook a.example: 10.0.0.11:6443"]
        );
        let definition = json!({
            "metadata": { "name": "things.example.com" },
            "spec": { "conversion": { "strategy": "Webhook", "webhook": {
                "clientConfig": { "url": "https://10.0.0.11:6443/convert" },
            } } },
        });
        let seen = found(|search| search.conversion(&definition));
        assert_eq!(
            seen,
            ["CustomResourceDefinition things.example.com, conversion webhook: 10.0.0.11:6443"]
        );
        let none = json!({ "metadata": { "name": "x" }, "spec": { "conversion": { "strategy": "None" } } });
        assert!(found(|search| search.conversion(&none)).is_empty());
        let job = json!({ "metadata": named("x", "nightly"), "spec": { "jobTemplate": { "spec": { "template": { "spec": {
            "containers": [{ "name": "c", "command": ["curl", "https://10.0.0.11:6443"] }],
        } } } } } });
        let seen = found(|search| search.template("CronJob", &job, TEMPLATES[3].2));
        assert_eq!(
            seen,
            ["CronJob x/nightly, container c, command: 10.0.0.11:6443"]
        );
    }

    #[tokio::test]
    async fn a_session_searches_once_and_not_for_each_observation() {
        let address_search = AddressSearch::default();
        let own: BTreeSet<SocketAddr> = ["10.0.0.11:6443".parse().unwrap()].into();
        let taken = std::cell::Cell::new(0);
        let look = async |watched: &BTreeSet<SocketAddr>| {
            let take = async {
                taken.set(taken.get() + 1);
                Seen::now(BTreeSet::new())
            };
            address_search.look(watched, take).await
        };
        for _ in 0..3 {
            assert!(look(&own).await.get().unwrap().is_empty());
        }
        assert_eq!(taken.get(), 1);
        let _other = look(&BTreeSet::new()).await;
        assert_eq!(taken.get(), 2, "of other addresses nothing is known yet");
    }

    #[test]
    fn a_search_that_found_something_is_soon_repeated() {
        let found = |stored, seconds| Found {
            watched: BTreeSet::new(),
            at: Instant::now()
                .checked_sub(Duration::from_secs(seconds))
                .unwrap(),
            stored,
        };
        let nothing = || Seen::now(BTreeSet::new());
        let late = || Seen::Unknown(quorate_plan::Missing::not_looked("objects"));
        assert!(found(nothing(), 100).is_good(&BTreeSet::new()));
        assert!(!found(nothing(), 121).is_good(&BTreeSet::new()));
        assert!(found(late(), 1).is_good(&BTreeSet::new()));
        assert!(!found(late(), 21).is_good(&BTreeSet::new()));
    }

    #[test]
    fn what_kubeadm_maintains_is_switched() {
        assert!(is_switched(
            &json!({ "metadata": named("kube-public", "cluster-info") })
        ));
        assert!(!is_switched(
            &json!({ "metadata": named("app", "kube-proxy") })
        ));
        let node = json!({ "metadata": { "name": "w-1", "annotations": {
            "kubeadm.alpha.kubernetes.io/cri-socket": "/var/run/dockershim.sock",
        } } });
        let (name, socket) = socket(&node).unwrap();
        assert_eq!(
            (name.as_str(), socket.as_str()),
            ("w-1", "/var/run/dockershim.sock")
        );
    }
}
