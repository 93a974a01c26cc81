//! The state of the cluster's API, as this host's own API server reports it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use base64::Engine as _;
use quorate_base::flannel;
use quorate_kube::{Client, KubeError};
use quorate_plan::{
    Missing, Seen,
    control_plane::{adopted::Adopted, pods::API_SERVER},
    observation::{ApiView, ConversionLook, KubeadmConfig, Manifest, Readyz, Stored, Workload},
    state::ADOPTED,
};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::{
    PATIENCE, cluster_dns, conversion_api, lists_within, network_pods, no_answer, node_images,
    nodes,
    objects::{self, config_map, list},
    overload, patience, proxy,
    readyz::readyz_of,
    seen, webhooks,
};
use crate::{
    error::ActionError,
    facts::server_of,
    kubernetes::clients::{self, present},
    system::{paths::Paths, shown},
};

/// Time limit for all requests to the API in one observation. Each request also has its own limit. This limit matters if several requests in a row
/// hang.
const API_WITHIN: Duration = Duration::from_secs(12);

pub(super) async fn look(
    paths: &Paths,
    manifests: &Seen<BTreeMap<String, Manifest>>,
    own_etcd: Option<&quorate_etcd::Client>,
    converts: bool,
    reads_objects: bool,
) -> Seen<Option<ApiView>> {
    let address = match manifests.get() {
        Ok(manifests) if manifests.contains_key(API_SERVER) => {
            clients::apiserver_address(manifests)
        }
        Ok(_) => return Seen::now(None),
        Err(missing) => return Seen::Unknown(missing),
    };
    let Some(address) = address else {
        return Seen::Unknown(Missing::unreadable(
            "the API",
            "kube-apiserver.yaml has no --advertise-address",
        ));
    };
    if !reads_objects {
        return readiness(paths, address).await;
    }
    let is_direct = manifests
        .get()
        .is_ok_and(|manifests| webhooks::are_called_directly(&manifests[API_SERVER]));
    let within = overload::limit(API_WITHIN + overload::extra());
    let looked = timeout(within, async {
        tokio::select! {
            view = view(paths, address, converts, is_direct) => match view {
                Ok(view) => Seen::now(Some(view)),
                Err(err) => Seen::Unknown(no_answer("the API", &err)),
            },
            () = behind_a_learner(own_etcd) => {
                let why = "its etcd member is still a learner, which serves no apiserver";
                Seen::Unknown(Missing::no_answer("the API", why))
            }
        }
    });
    looked.await.unwrap_or_else(|_| {
        let why = format!("no answer within {} s", within.as_secs());
        Seen::Unknown(Missing::no_answer("the API", why))
    })
}

/// The objects in the cluster that contain an old address. Unknown if this host's API server is not ready.
pub(super) async fn address_search(
    paths: &Paths,
    conversion: &ConversionLook,
) -> Seen<BTreeSet<Stored>> {
    const WHAT: &str = "objects that hold an old address";
    match Box::pin(ready(paths)).await {
        Ok(Some(client)) => conversion_api::address_search(paths, &client, conversion).await,
        Ok(None) => Seen::Unknown(Missing::not_looked(WHAT)),
        Err(err) => Seen::Unknown(no_answer(WHAT, &err)),
    }
}

/// A client for this host's API server with permission to read everything. `None`: there is no API server, or it is not ready.
pub(super) async fn ready(paths: &Paths) -> Result<Option<Client>, ActionError> {
    let Some(address) = clients::apiserver_address(&super::manifests(paths)?) else {
        return Ok(None);
    };
    let client = clients::api(paths, "admin.conf", address)?;
    let readyz = client.readyz(patience()).await;
    if !readyz.map_err(ActionError::kube("/readyz"))?.is_ready() {
        return Ok(None);
    }
    Ok(Some(administrator(paths, client, address).await?.0))
}

/// Returns if this host's etcd reports that it is a learner, and otherwise never. An API server gets no response from a learner until the member
/// becomes a voter. Waiting for that would make all other facts outdated.
async fn behind_a_learner(own_etcd: Option<&quorate_etcd::Client>) {
    let learner = match own_etcd {
        Some(client) => client
            .status(patience())
            .await
            .is_ok_and(|status| status.is_learner),
        None => false,
    };
    if !learner {
        std::future::pending::<()>().await;
    }
}

/// What an API server of this cluster says about itself.
pub(crate) async fn readiness(paths: &Paths, address: SocketAddr) -> Seen<Option<ApiView>> {
    seen(
        "the API",
        without_objects(paths, address)
            .await
            .map(|(_, view)| Some(view)),
    )
}

async fn without_objects(
    paths: &Paths,
    address: SocketAddr,
) -> Result<(Client, ApiView), ActionError> {
    // Use a client certificate: after an anonymous request over HTTP/2, the API server responds and closes the connection.
    let client = clients::api(paths, "admin.conf", address)?;
    let (readyz, version) = tokio::join!(
        Box::pin(client.readyz(patience())),
        Box::pin(client.get("/version", patience())),
    );
    let readyz = readyz_of(readyz.map_err(ActionError::kube("/readyz"))?);
    let version = version.map_err(ActionError::kube("/version"))?;
    let version = version["gitVersion"].as_str().unwrap_or_default();
    let served = client
        .certificate()
        .and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    let view = ApiView {
        compatibility: None,
        served_not_after: served.map(|(_, served)| served.validity().not_after.timestamp()),
        version: shown::line(version.strip_prefix('v').unwrap_or(version)),
        forbids_admin: false,
        calico_guesses_addresses: false,
        unreachable_webhooks: waits(&readyz),
        absent_objects: waits(&readyz),
        proxy_sets_conntrack_limit: waits(&readyz),
        proxy_mode: waits(&readyz),
        nodes: waits(&readyz),
        endpoints: waits(&readyz),
        kubeadm: waits(&readyz),
        cluster_info: waits(&readyz),
        workloads: waits(&readyz),
        node_images: waits(&readyz),
        cluster_dns: waits(&readyz),
        notes: waits(&readyz),
        tokens: waits(&readyz),
        uploaded_certs: waits(&readyz),
        conversion: waits(&readyz),
        readyz,
    };
    Ok((client, view))
}

async fn view(
    paths: &Paths,
    address: SocketAddr,
    converts: bool,
    is_direct: bool,
) -> Result<ApiView, ActionError> {
    let (client, view) = Box::pin(without_objects(paths, address)).await?;
    if !view.readyz.ready {
        return Ok(view);
    }
    let (client, forbids_admin) = Box::pin(administrator(paths, client, address)).await?;
    let conversion = async {
        match converts {
            true => Some(Box::new(Box::pin(conversion_api::look(&client)).await)),
            false => None,
        }
    };
    let by_origin = async {
        let (images, none) = (
            || Box::pin(node_images::look(&client)),
            || Ok(BTreeSet::new()),
        );
        if converts {
            let (notes, images) = tokio::join!(Box::pin(notes(&client)), images());
            return (notes, images, none());
        }
        let notes = Box::pin(notes(&client)).await;
        match is_adopted(&notes) {
            true => (notes, images().await, none()),
            false if notes.is_err() => (notes, none(), none()),
            false => (
                notes,
                none(),
                Box::pin(objects::absent(paths, &client)).await,
            ),
        }
    };
    let (
        nodes,
        calico_guesses_addresses,
        endpoints,
        kubeadm,
        cluster_info,
        workloads,
        dns,
        (notes, node_images, absent),
        webhooks,
        tokens,
        certs,
        proxy,
        conversion,
    ) = tokio::join!(
        Box::pin(nodes::nodes_with_leases(&client)),
        Box::pin(nodes::calico_guesses_addresses(&client)),
        Box::pin(endpoints(&client)),
        Box::pin(kubeadm_config(&client)),
        Box::pin(cluster_info(&client)),
        Box::pin(workloads(&client)),
        Box::pin(cluster_dns::look(&client)),
        Box::pin(by_origin),
        Box::pin(webhooks::unreachable(paths, &client, is_direct)),
        Box::pin(own_tokens(&client)),
        Box::pin(uploaded_certs(&client)),
        Box::pin(proxy::configuration(&client)),
        Box::pin(conversion),
    );
    let (dns, dns_pods_ready) = match dns {
        Ok((dns, ready)) => (Ok(dns), ready),
        Err(err) => (Err(err), None),
    };
    let workloads = workloads.map(|workloads| with_dns_pods(workloads, dns_pods_ready));
    // The manifests of a cluster that Quorate created are rendered from the cluster file instead.
    let adopted = converts || is_adopted(&notes);
    let kubeadm = kubeadm.map(|config| {
        config.map(|config| KubeadmConfig {
            adopted: config.adopted.filter(|_| adopted),
            ..config
        })
    });
    let proxy = seen("kube-proxy's configuration", proxy);
    Ok(ApiView {
        forbids_admin,
        calico_guesses_addresses,
        unreachable_webhooks: seen("admission webhooks", webhooks),
        absent_objects: seen("the objects of kubeadm and the add-ons", absent),
        proxy_sets_conntrack_limit: proxy.clone().map(|(sets_limit, _)| sets_limit),
        proxy_mode: proxy.map(|(_, mode)| mode),
        nodes: seen("nodes", nodes),
        endpoints: seen("the API's endpoints", endpoints),
        kubeadm: seen("kubeadm-config", kubeadm),
        cluster_info: seen("cluster-info", cluster_info),
        workloads: seen("workloads", workloads),
        node_images: seen("images of the cluster's nodes", node_images),
        cluster_dns: seen("where cluster DNS runs", dns),
        notes: seen("Quorate's notes", notes),
        tokens: seen("bootstrap tokens", tokens),
        uploaded_certs: seen("uploaded certificates", certs),
        conversion: Seen::now(conversion),
        ..view
    })
}

/// Whether another tool created the cluster. Quorate notes that when it takes one over. A cluster without any notes was not created by Quorate either.
fn is_adopted(notes: &Result<Option<BTreeMap<String, String>>, KubeError>) -> bool {
    match notes {
        Ok(Some(notes)) => notes.contains_key(ADOPTED),
        Ok(None) => true,
        Err(_) => false,
    }
}

/// A client with permission to read everything, and whether admin.conf is forbidden. It is while kubeadm is still configuring a new cluster, and after
/// its owner has revoked it.
async fn administrator(
    paths: &Paths,
    client: Client,
    address: SocketAddr,
) -> Result<(Client, bool), ActionError> {
    // Its limit is never extended: the observation continues without a response.
    let forbidden = clients::is_forbidden(&client, PATIENCE).await;
    let other = forbidden.then(|| clients::super_admin(paths, address));
    Ok((other.flatten().unwrap_or(client), forbidden))
}

fn waits<T>(readyz: &Readyz) -> Seen<T> {
    Seen::Unknown(Missing::no_answer(
        "the API",
        format!("/readyz answers {}", readyz.status),
    ))
}

/// Addresses of the endpoints of the `kubernetes` Service.
pub(crate) async fn endpoints(client: &Client) -> Result<BTreeSet<std::net::IpAddr>, KubeError> {
    let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
    let slice = present(client.get(path, patience()).await)?.unwrap_or_default();
    Ok(list(&slice["endpoints"])
        .flat_map(|endpoint| list(&endpoint["addresses"]))
        .filter_map(|address| address.as_str()?.parse().ok())
        .collect())
}

async fn kubeadm_config(client: &Client) -> Result<Option<KubeadmConfig>, KubeError> {
    let (map, kubelet) = tokio::join!(
        config_map(client, "kube-system", "kubeadm-config"),
        config_map(client, "kube-system", "kubelet-config"),
    );
    let (Some(map), kubelet) = (map?, kubelet?) else {
        return Ok(None);
    };
    let text = map["data"]["ClusterConfiguration"]
        .as_str()
        .unwrap_or_default();
    let kubelet = kubelet
        .as_ref()
        .and_then(|map| map["data"]["kubelet"].as_str());
    Ok(parse_kubeadm_config(text, kubelet))
}

pub(crate) fn parse_kubeadm_config(text: &str, kubelet: Option<&str>) -> Option<KubeadmConfig> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Config {
        #[serde(default)]
        kubernetes_version: String,
        #[serde(default)]
        control_plane_endpoint: String,
    }
    let config: Config = serde_saphyr::from_str(text).ok()?;
    let version = &config.kubernetes_version;
    Some(KubeadmConfig {
        kubernetes: shown::line(version.strip_prefix('v').unwrap_or(version)),
        endpoint: shown::line(&config.control_plane_endpoint),
        // An unknown format counts as a missing configuration: no manifests are rendered from it.
        adopted: Adopted::read(text, kubelet).ok().map(Box::new),
    })
}

/// The cluster's current kubeadm configuration in the API. `None`: kubeadm did not create the cluster.
pub(crate) async fn adopted(client: &Client) -> Result<Option<KubeadmConfig>, KubeError> {
    kubeadm_config(client).await
}

async fn cluster_info(client: &Client) -> Result<Option<String>, KubeError> {
    let map = config_map(client, "kube-public", "cluster-info").await?;
    Ok(map
        .and_then(|map| server_of(map["data"]["kubeconfig"].as_str()?))
        .map(|server| shown::line(&server)))
}

/// The namespaces whose workloads are observed.
const NAMESPACES: [&str; 2] = ["kube-system", flannel::NAMESPACE];

async fn workloads(client: &Client) -> Result<BTreeMap<String, Workload>, KubeError> {
    let (workloads, mut failing) = tokio::join!(
        Box::pin(counted_workloads(client)),
        Box::pin(network_pods::failing(client, &NAMESPACES)),
    );
    let mut workloads = workloads?;
    for (name, workload) in &mut workloads {
        workload.failing = failing.remove(name);
    }
    Ok(workloads)
}

async fn counted_workloads(client: &Client) -> Result<BTreeMap<String, Workload>, KubeError> {
    let mut found = BTreeMap::new();
    for namespace in NAMESPACES {
        for (kind, wanted, ready) in [
            ("daemonsets", "desiredNumberScheduled", "numberReady"),
            ("deployments", "replicas", "readyReplicas"),
        ] {
            let path = format!("/apis/apps/v1/namespaces/{namespace}/{kind}");
            for object in client.list(&path, lists_within()).await?.items {
                let name = object["metadata"]["name"].as_str().unwrap_or_default();
                let count = |field: &str| {
                    let count = object["status"][field].as_u64().unwrap_or_default();
                    u32::try_from(count).unwrap_or(u32::MAX)
                };
                let workload = Workload {
                    wanted: count(wanted),
                    ready: count(ready),
                    failing: None,
                };
                found.insert(format!("{namespace}/{}", shown::line(name)), workload);
            }
        }
    }
    Ok(found)
}

/// Corrects the number of ready pods of cluster DNS. The status of its Deployment is outdated while no controller manager leads, for example after the
/// node of the previous leader was removed.
fn with_dns_pods(
    mut workloads: BTreeMap<String, Workload>,
    ready: Option<u32>,
) -> BTreeMap<String, Workload> {
    if let (Some(dns), Some(ready)) = (workloads.get_mut("kube-system/coredns"), ready) {
        dns.ready = dns.ready.min(ready);
    }
    workloads
}

async fn notes(client: &Client) -> Result<Option<BTreeMap<String, String>>, KubeError> {
    let map = config_map(client, "kube-system", "quorate").await?;
    Ok(map.map(|map| {
        let data = map["data"].as_object();
        data.into_iter()
            .flatten()
            .filter_map(|(key, value)| Some((shown::line(key), shown::line(value.as_str()?))))
            .collect()
    }))
}

/// IDs of the bootstrap tokens that Quorate created. The rest of each Secret is discarded.
pub(crate) async fn own_tokens(client: &Client) -> Result<BTreeSet<String>, KubeError> {
    let path = "/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken";
    let secrets = client.list(path, lists_within()).await?;
    let text = |value: &Value| {
        let bytes = base64::engine::general_purpose::STANDARD.decode(value.as_str()?);
        String::from_utf8(bytes.ok()?).ok()
    };
    Ok(secrets
        .items
        .iter()
        .filter(|secret| {
            text(&secret["data"]["description"]).as_deref()
                == Some(crate::kubernetes::token::DESCRIPTION)
        })
        .filter_map(|secret| text(&secret["data"]["token-id"]))
        .map(|id| shown::line(&id))
        .collect())
}

/// The Secret that `kubeadm init phase upload-certs` creates.
pub(crate) const UPLOADED_CERTS: &str = "/api/v1/namespaces/kube-system/secrets/kubeadm-certs";

/// Whether this Secret exists. Its content is discarded here.
async fn uploaded_certs(client: &Client) -> Result<bool, KubeError> {
    Ok(present(client.get(UPLOADED_CERTS, patience()).await)?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_cluster_dns_count_more_than_an_outdated_status() {
        let workload = |ready| Workload {
            wanted: 2,
            ready,
            failing: None,
        };
        let found = |counted| {
            let found = [("kube-system/coredns".to_owned(), workload(2))].into();
            with_dns_pods(found, counted)["kube-system/coredns"].ready
        };
        assert_eq!(found(Some(1)), 1);
        assert_eq!(found(Some(3)), 2);
        assert_eq!(found(None), 2);
    }

    #[test]
    fn kubeadms_configuration() {
        let text = "apiVersion: kubeadm.k8s.io/v1beta4\ncontrolPlaneEndpoint: api:6443\nkind: ClusterConfiguration\nkubernetesVersion: v1.35.4\n";
        let seen = parse_kubeadm_config(text, None).unwrap();
        assert_eq!(
            (seen.kubernetes.as_str(), seen.endpoint.as_str()),
            ("1.35.4", "api:6443")
        );
    }
}
