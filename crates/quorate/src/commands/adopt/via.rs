//! Reads the nodes of an existing cluster from its API, with a kubeconfig. Start at [`ask`].

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_base::escape;
use quorate_kube::{Client, KubeError, Kubeconfig};
use quorate_plan::{control_plane::adopted::Adopted, primitives::name::NameError};
use serde_json::Value;

use super::{Host, Via, Whose};
use crate::{exit::Exit, failure::Failure, text_file};

/// Time limit for each request.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Labels of control-plane nodes: the current one, and the one that kubeadm used before 1.20.
const CONTROL_PLANE_LABELS: [&str; 2] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];

/// Queries the API of a kubeconfig context, by default the current one. Each path in `given` is a file, or a list of files separated by colons.
///
/// # Errors
/// If the kubeconfig cannot be used, the API does not respond, or the cluster has no control-plane node.
pub(super) async fn ask(given: &[PathBuf], context: Option<&str>) -> Result<Whose, Failure> {
    let config = kubeconfig(given, context)?;
    let server = escape::line(config.server());
    let unknown = |error: KubeError| {
        let doing = format!("could not read the cluster's nodes from {server}");
        Failure::doing(Exit::Unknown, doing, &error)
            .hint("or name the nodes without --via: --control-plane-node NAME=ADDRESS, and --worker NAME=ADDRESS for each worker")
    };
    let client = Client::new(&config, None).map_err(unknown)?;
    let nodes = client.list("/api/v1/nodes", ANSWER_MAX).await;
    let nodes = nodes.map_err(unknown)?.items;
    let version = client.get("/version", ANSWER_MAX).await.map_err(unknown)?;
    let whose = read(&nodes, &version).map_err(|what| {
        let context = escape::line(config.context());
        Failure::new(
            Exit::Refused,
            format!("{server}, context `{context}`: {what}"),
        )
        .hint("or name the nodes yourself: `quorate adopt --control-plane-node NAME=ADDRESS --worker NAME=ADDRESS …`")
    })?;
    let map = match client
        .get(
            "/api/v1/namespaces/kube-system/configmaps/kubeadm-config",
            ANSWER_MAX,
        )
        .await
    {
        // A conversion does not need it, and the user may only be allowed to list nodes.
        Err(_) if whose.control_plane_nodes.len() == 1 => Value::Null,
        other => other.map_err(unknown)?,
    };
    let kubeadm = Adopted::read(
        map["data"]["ClusterConfiguration"]
            .as_str()
            .unwrap_or_default(),
        None,
    )
    .ok();
    let endpoint = kubeadm
        .and_then(|kubeadm| kubeadm.text(&["controlPlaneEndpoint"]))
        .filter(|text| !text.is_empty());
    Ok(Whose {
        endpoint,
        via: Some(Via {
            context: escape::line(config.context()),
            server,
        }),
        ..whose
    })
}

fn kubeconfig(given: &[PathBuf], context: Option<&str>) -> Result<Kubeconfig, Failure> {
    let files = files(given);
    let mut texts = Vec::new();
    for file in &files {
        // Like kubectl, ignore missing files of a list.
        if files.len() == 1 || file.exists() {
            let (text, _) = text_file::as_saved("the kubeconfig", file)?;
            texts.push((text, file.parent().unwrap_or(Path::new("."))));
        }
    }
    let shown: Vec<String> = files
        .iter()
        .map(|file| file.display().to_string())
        .collect();
    let shown = shown.join(":");
    if texts.is_empty() {
        return Err(Failure::usage(format!("no kubeconfig exists at `{shown}`")));
    }
    let texts: Vec<(&str, &Path)> = texts
        .iter()
        .map(|(text, of)| (text.as_str(), *of))
        .collect();
    Kubeconfig::merged(&texts, context)
        .map_err(|error| Failure::doing(Exit::Usage, format!("could not use `{shown}`"), &error))
}

/// Splits lists into single files. An existing file whose name contains a colon is not split.
fn files(given: &[PathBuf]) -> Vec<PathBuf> {
    let lists = given.iter().flat_map(|given| match given.exists() {
        true => vec![given.clone()],
        false => std::env::split_paths(given).collect(),
    });
    lists.filter(|file| !file.as_os_str().is_empty()).collect()
}

/// Reads the API's responses.
///
/// # Errors
/// The expected and actual values, in one line.
fn read(nodes: &[Value], version: &Value) -> Result<Whose, String> {
    let mut control_plane_nodes = Vec::new();
    let mut workers = Vec::new();
    for node in nodes {
        let labels = &node["metadata"]["labels"];
        let of = match CONTROL_PLANE_LABELS
            .iter()
            .any(|label| labels.get(label).is_some())
        {
            true => &mut control_plane_nodes,
            false => &mut workers,
        };
        of.push(host(node)?);
    }
    workers.sort_by(|a, b| a.name.cmp(&b.name));
    one_address_each(control_plane_nodes.iter().chain(&workers))?;
    let seen = version["gitVersion"].as_str().unwrap_or_default();
    let kubernetes = release(seen).ok_or_else(|| {
        format!(
            "expected a version as `v1.35.4`, found `{}`",
            escape::line(seen)
        )
    })?;
    if control_plane_nodes.is_empty() {
        return Err(format!(
            "expected a node with the label {}",
            CONTROL_PLANE_LABELS[0]
        ));
    }
    control_plane_nodes.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Whose {
        control_plane_nodes,
        workers,
        kubernetes: Some(kubernetes),
        endpoint: None,
        via: None,
    })
}

/// Checks that all addresses differ. Machines with two networks may report an address that all of them have, for example with VirtualBox.
fn one_address_each<'a>(hosts: impl Iterator<Item = &'a Host>) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for host in hosts {
        if let Some(other) = seen.insert(host.address, &host.name) {
            return Err(format!(
                "expected a unique InternalIP on each node, found {} on {other} and {}: set `--node-ip` of their kubelets",
                host.address, host.name
            ));
        }
    }
    Ok(())
}

fn host(node: &Value) -> Result<Host, String> {
    let name = node["metadata"]["name"].as_str().unwrap_or_default();
    let shown = escape::line(name);
    let addresses = node["status"]["addresses"].as_array();
    let address = addresses
        .into_iter()
        .flatten()
        .filter(|address| address["type"] == "InternalIP")
        .find_map(|address| address["address"].as_str()?.parse::<Ipv4Addr>().ok());
    Ok(Host {
        name: name
            .parse()
            .map_err(|error: NameError| format!("expected a node's name: {error}"))?,
        address: address
            .ok_or_else(|| format!("expected an IPv4 InternalIP on node {shown}, found none"))?,
    })
}

/// Extracts `1.35.4` from `v1.35.4` or `v1.35.4+vendor`.
fn release(seen: &str) -> Option<String> {
    let version = seen.strip_prefix('v')?;
    let (release, _) = version.split_once('+').unwrap_or((version, ""));
    let parts: Vec<&str> = release.split('.').collect();
    let numbers = parts.iter().all(|part| part.parse::<u32>().is_ok());
    (parts.len() == 3 && numbers).then(|| release.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str, label: Option<&str>, addresses: &[(&str, &str)]) -> Value {
        let addresses: Vec<Value> = addresses
            .iter()
            .map(|(of, address)| json!({ "type": of, "address": address }))
            .collect();
        let mut node = json!({ "metadata": { "name": name, "labels": {} }, "status": { "addresses": addresses } });
        if let Some(label) = label {
            node["metadata"]["labels"][label] = json!("");
        }
        node
    }

    fn version() -> Value {
        json!({ "gitVersion": "v1.35.4" })
    }

    fn own(address: &str) -> [(&'static str, &str); 1] {
        [("InternalIP", address)]
    }

    #[test]
    fn one_control_plane_node_and_its_workers_are_found() {
        let nodes = [
            node(
                "w2",
                None,
                &[("Hostname", "w2"), ("InternalIP", "10.0.0.22")],
            ),
            node(
                "cp1",
                Some(CONTROL_PLANE_LABELS[0]),
                &[("InternalIP", "fd00::1"), ("InternalIP", "10.0.0.11")],
            ),
            node("w1", None, &own("10.0.0.21")),
            node("w3.example.org", None, &own("10.0.0.23")),
        ];
        let found = read(&nodes, &version()).unwrap();
        assert_eq!(
            found.control_plane_nodes,
            ["cp1=10.0.0.11".parse().unwrap()]
        );
        let workers: Vec<String> = found
            .workers
            .iter()
            .map(|host| host.name.to_string())
            .collect();
        assert_eq!(workers, ["w1", "w2", "w3.example.org"]);
        assert_eq!(found.kubernetes.as_deref(), Some("1.35.4"));
        // A cluster that was upgraded from a version before 1.20 may only have the older label.
        let old = [node(
            "cp1",
            Some(CONTROL_PLANE_LABELS[1]),
            &own("10.0.0.11"),
        )];
        let found = read(&old, &json!({ "gitVersion": "v1.34.2+vendor.1" })).unwrap();
        assert_eq!(found.kubernetes.as_deref(), Some("1.34.2"));
    }

    #[test]
    fn what_is_no_cluster_is_told() {
        let control_plane_node =
            |name| node(name, Some(CONTROL_PLANE_LABELS[0]), &own("10.0.0.11"));
        for (nodes, version, words) in [
            (vec![], version(), "expected a node with the label"),
            (
                vec![node("cp1", Some(CONTROL_PLANE_LABELS[0]), &[])],
                version(),
                "IPv4 InternalIP on node cp1",
            ),
            (
                vec![node("a\u{1b}[2J", None, &own("10.0.0.1"))],
                version(),
                "expected a node's name",
            ),
            (
                vec![control_plane_node("cp1")],
                json!({}),
                "expected a version",
            ),
            (
                vec![
                    control_plane_node("cp1"),
                    node("w1", None, &own("10.0.0.11")),
                ],
                version(),
                "10.0.0.11 on cp1 and w1: set `--node-ip`",
            ),
            (
                vec![control_plane_node("cp1")],
                json!({ "gitVersion": "v1.35" }),
                "found `v1.35`",
            ),
        ] {
            let error = read(&nodes, &version).unwrap_err();
            assert!(error.contains(words), "expected `{words}`, found `{error}`");
            assert!(!error.contains('\u{1b}'), "{error:?}");
        }
    }
}
