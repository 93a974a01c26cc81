//! Predicts what will come up later in a conversion: problems that would stop it ([`fixes`]), and differences from an ordinary cluster that Quorate
//! handles ([`notes`]).

use std::collections::BTreeSet;

use super::{
    Foreign, endpoint, inherited,
    note::{Note, TAINTS},
    obstacles,
};
use crate::{
    Refusal,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    primitives::seen::Missing,
};

/// Certificates that are valid for fewer days than this are mentioned.
const DAYS_LEFT_FEW: i64 = 30;

/// The folder in which kubeadm stores etcd's data.
const ETCD_DATA: &str = "/var/lib/etcd";

/// The socket of dockershim, through which kubelets used Docker. Any other socket belongs to a container runtime that nodes can still use.
const DOCKERSHIM: &str = "/dockershim.sock";

/// Flags that kubeadm itself writes, by manifest, with the component's name in a ClusterConfiguration. Joining nodes are compared with the running
/// control-plane nodes anyway. With this list, operators know about differences before the conversion starts.
const KUBEADMS: [(&str, &str, &[&str]); 4] = [
    (
        "etcd",
        "etcd.local",
        &[
            "advertise-client-urls",
            "cert-file",
            "client-cert-auth",
            "data-dir",
            "experimental-initial-corrupt-check",
            "experimental-watch-progress-notify-interval",
            "feature-gates",
            "initial-advertise-peer-urls",
            "initial-cluster",
            "initial-cluster-state",
            "key-file",
            "listen-client-urls",
            "listen-metrics-urls",
            "listen-peer-urls",
            "name",
            "peer-cert-file",
            "peer-client-cert-auth",
            "peer-key-file",
            "peer-trusted-ca-file",
            "snapshot-count",
            "trusted-ca-file",
            "watch-progress-notify-interval",
        ],
    ),
    (
        API_SERVER,
        "apiServer",
        &[
            "advertise-address",
            "allow-privileged",
            "authorization-mode",
            "client-ca-file",
            "enable-admission-plugins",
            "enable-bootstrap-token-auth",
            "etcd-cafile",
            "etcd-certfile",
            "etcd-keyfile",
            "etcd-servers",
            "feature-gates",
            "kubelet-client-certificate",
            "kubelet-client-key",
            "kubelet-preferred-address-types",
            "proxy-client-cert-file",
            "proxy-client-key-file",
            "requestheader-allowed-names",
            "requestheader-client-ca-file",
            "requestheader-extra-headers-prefix",
            "requestheader-group-headers",
            "requestheader-username-headers",
            "secure-port",
            "service-account-issuer",
            "service-account-key-file",
            "service-account-signing-key-file",
            "service-cluster-ip-range",
            "tls-cert-file",
            "tls-private-key-file",
        ],
    ),
    (
        CONTROLLER_MANAGER,
        "controllerManager",
        &[
            "allocate-node-cidrs",
            "authentication-kubeconfig",
            "authorization-kubeconfig",
            "bind-address",
            "client-ca-file",
            "cluster-cidr",
            "cluster-name",
            "cluster-signing-cert-file",
            "cluster-signing-key-file",
            "controllers",
            "feature-gates",
            "kubeconfig",
            "leader-elect",
            "node-cidr-mask-size",
            "requestheader-client-ca-file",
            "root-ca-file",
            "service-account-private-key-file",
            "service-cluster-ip-range",
            "use-service-account-credentials",
        ],
    ),
    (
        SCHEDULER,
        "scheduler",
        &[
            "authentication-kubeconfig",
            "authorization-kubeconfig",
            "bind-address",
            "feature-gates",
            "kubeconfig",
            "leader-elect",
        ],
    ),
];

/// Listen addresses that kubeadm sets and that users often change.
const LISTENS: [(&str, &str); 2] = [
    ("bind-address", "127.0.0.1"),
    ("listen-metrics-urls", "http://127.0.0.1:2381"),
];

/// Problems that would stop the conversion before the first join: flags that were edited into a manifest and are not in kubeadm's configuration.
///
/// # Errors
/// [`Missing`] if the manifests were not observed; another refusal if kubeadm did not create the cluster.
pub(super) fn fixes(foreign: &Foreign<'_>) -> Result<Vec<Refusal>, Refusal> {
    let adopted = foreign.adopted()?;
    let manifests = foreign.facts.manifests.get()?;
    let mut found = Vec::new();
    for (file, component, usual) in KUBEADMS {
        let Some(manifest) = manifests.get(file) else {
            continue;
        };
        let told = adopted.extra_arguments(component);
        let flags = manifest.flags.iter().filter_map(|flag| {
            let flag = flag.strip_prefix("--")?;
            Some(flag.split_once('=').unwrap_or((flag, "")))
        });
        let as_usual = |name: &str, value: &str| {
            let elsewhere = LISTENS.iter().any(|(of, at)| *of == name && *at != value);
            usual.contains(&name) && !elsewhere
        };
        let edited: BTreeSet<String> = flags
            .filter(|(name, value)| !as_usual(name, value) && !told.contains_key(*name))
            .map(|(name, _)| format!("--{name}"))
            .collect();
        if !edited.is_empty() {
            let edited: Vec<String> = edited.into_iter().collect();
            // kubeadm mounts no additional files into etcd's pod.
            let files = match file {
                "etcd" => String::new(),
                _ => format!(", with their files in {component}.extraVolumes"),
            };
            found.push(Refusal::NotConvertible {
                what: format!("{file}.yaml on {}", foreign.original.name),
                seen: format!("set manually in the manifest: {}", edited.join(", ")),
                way: format!(
                    "new control-plane nodes are created from kubeadm-config and would not have these flags: add them to {component}.extraArgs in the ConfigMap kube-system/kubeadm-config{files}"
                ),
                fixable: true,
            });
        }
    }
    found.extend(inherited::kubelet(foreign)?);
    found.extend(inherited::proxy(foreign)?);
    Ok(found)
}

/// Differences from an ordinary cluster that Quorate handles, or that the operator should know.
///
/// # Errors
/// [`Missing`] if something needed for this was not observed.
pub(super) fn notes(foreign: &Foreign<'_>) -> Result<Vec<Note>, Missing> {
    let mut notes = Vec::new();
    let mut note = |about: &str, what: String| {
        notes.push(Note {
            about: about.to_owned(),
            what,
        });
    };
    let first = &foreign.original.name;
    endpoint_note(foreign, &mut note)?;
    let machine = foreign.facts.machine.get()?;
    if machine.hostname != first.as_str() {
        let what = format!(
            "the node's name is {first}, its host name is {}: the node keeps the name {first}",
            machine.hostname
        );
        note("names", what);
    }
    if let Some(node) = foreign.api.nodes.get()?.get(first)
        && !node.tainted
    {
        let what = format!(
            "{first} has no control-plane taint and keeps running ordinary pods; new control-plane nodes do not run them"
        );
        note(TAINTS, what);
    }
    for (file, days) in obstacles::days_left(foreign)? {
        let what = obstacles::validity(days);
        if file == "pki/apiserver.crt" && days < DAYS_LEFT_FEW {
            note(
                "certificates",
                format!("{file}: {what}; `convert` issues a new one"),
            );
        } else if (obstacles::DAYS_LEFT_MIN..DAYS_LEFT_FEW).contains(&days) {
            let way = if file == "kubelet.conf" {
                format!("{}: `{}`", obstacles::ROTATED, obstacles::TO_ROTATED)
            } else {
                "renew it soon, or upgrade, which renews it".to_owned()
            };
            note("certificates", format!("{file}: {what}; {way}"));
        }
    }
    files(foreign, &mut note)?;
    homes(foreign, &mut note)?;
    for node in foreign.intent.spec.control_plane.keys() {
        let held = foreign
            .seen
            .host(node)
            .and_then(|facts| facts.held_mounts.get());
        for place in held.into_iter().flat_map(|mounts| mounts.keys()) {
            let what = format!(
                "{place} on {node} is in use outside its pod: stop that program before you replace or remove the node"
            );
            note("volumes", what);
        }
    }
    for (node, socket) in foreign.api.conversion()?.sockets.get()? {
        if socket.ends_with(DOCKERSHIM) {
            let what = format!(
                "annotation of {node}: {socket}, which Kubernetes removed in 1.24; `kubeadm upgrade` still reads it: `kubectl annotate node {node} --overwrite \
                 kubeadm.alpha.kubernetes.io/cri-socket=unix:///run/containerd/containerd.sock`, or with cri-dockerd =unix:///var/run/cri-dockerd.sock"
            );
            note("container runtime", what);
        }
    }
    Ok(notes)
}

fn endpoint_note(
    foreign: &Foreign<'_>,
    note: &mut impl FnMut(&str, String),
) -> Result<(), Missing> {
    let before = foreign.old_endpoint()?;
    let wanted = foreign.intent.spec.endpoint.to_string();
    let host = before.rsplit_once(':').map_or(before, |(host, _)| host);
    // Like kubeadm, ignores the case of the name, and uses the API's default port if there is none.
    let as_read = if host == before {
        format!("{before}:6443")
    } else {
        before.to_owned()
    };
    let what = if before.is_empty() {
        return Ok(());
    } else if as_read.eq_ignore_ascii_case(&wanted) {
        format!(
            "{before} is kept: it has to point to the load balancer before the first node joins"
        )
    } else if host == foreign.original.address.to_string() {
        format!(
            "{before} is the control-plane node's own address: all clients are switched to {wanted}"
        )
    } else {
        format!(
            "{before} keeps pointing to the control-plane node; all clients are switched to {wanted}"
        )
    };
    note("endpoint", what);
    if endpoint::in_use_until_balanced(foreign)? {
        for (node, to) in crate::derived::bypass::undeclared(foreign.intent, foreign.seen) {
            let what = format!(
                "on {node} it points to {to}: once the load balancer is ready, `convert` stops until you change or accept that"
            );
            note("endpoint", what);
        }
        for (node, mut bypass) in endpoint::bypasses(foreign) {
            // If it ran now, the command would break the only way to the API.
            bypass.command = None;
            let what = format!(
                "on {node} it points to {bypass}: once the load balancer is ready, `convert` stops until you change that"
            );
            note("endpoint", what);
        }
    }
    Ok(())
}

/// Kubeconfigs in users' home folders on the hosts. Their owners have to change them.
fn homes(foreign: &Foreign<'_>, note: &mut impl FnMut(&str, String)) -> Result<(), Missing> {
    let old = foreign.old_servers()?;
    // The operator's name for the endpoint may not work on a node.
    let spec = &foreign.intent.spec;
    let option = match spec.operator.endpoint_host {
        Some(_) => format!(" --endpoint-address {}", spec.endpoint.host),
        None => String::new(),
    };
    for (node, ..) in foreign.intent.spec.machines() {
        let Ok(facts) = foreign.seen.host(node) else {
            continue;
        };
        let Ok(own) = facts.conversion() else {
            continue;
        };
        let homes = match own.homes.get() {
            Ok(homes) => homes,
            Err(missing) => {
                note("users' kubeconfigs", format!("{node}: {missing}"));
                continue;
            }
        };
        for (path, servers) in homes {
            match servers {
                None => note(
                    "users' kubeconfigs",
                    format!("{path} on {node} cannot be parsed: check its server yourself"),
                ),
                Some(servers) if !servers.is_disjoint(&old) => note(
                    "users' kubeconfigs",
                    format!(
                        "{path} on {node} points to the old address and is not changed: after the conversion, copy it here, run `quorate kubeconfig rewrite{option}` on the copy, and copy it back"
                    ),
                ),
                Some(_) => {}
            }
        }
    }
    Ok(())
}

fn files(foreign: &Foreign<'_>, note: &mut impl FnMut(&str, String)) -> Result<(), Missing> {
    let manifests = foreign.facts.manifests.get()?;
    if let Some(server) = manifests.get(API_SERVER) {
        let mut named: Vec<&str> = server.files.keys().map(String::as_str).collect();
        named.retain(|path| server.managed_encryption() != Some(path));
        if !named.is_empty() {
            let joining_nodes = foreign.intent.spec.control_plane.keys();
            let joining_nodes = joining_nodes.filter(|node| !foreign.voters.contains(*node));
            let joining_nodes: Vec<&str> = joining_nodes.map(|node| node.as_str()).collect();
            let what = format!(
                "kube-apiserver reads {}: copy it to {} manually before they join, it may contain keys",
                named.join(", "),
                joining_nodes.join(", ")
            );
            note("files", what);
        }
    }
    let folder = manifests
        .get("etcd")
        .and_then(|etcd| etcd.flag("data-dir"))
        .filter(|folder| *folder != ETCD_DATA);
    if let Some(folder) = folder {
        let what = format!("it is in {folder}, as it will be on new control-plane nodes");
        note("etcd's data", what);
    }
    let own = foreign.facts.conversion()?;
    if let Some(mount) = own.data_mount.get()? {
        let what = format!(
            "it is on a separate disk, mounted at {mount}; new control-plane nodes use a separate disk only if you mount one"
        );
        note("etcd's data", what);
    }
    Ok(())
}
