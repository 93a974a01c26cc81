//! The arguments that a cluster file may not set. Start at [`objection`].

use std::{collections::BTreeMap, path::Path};

use super::{AUDIT_LOGS, Volume};
use crate::{
    control_plane::{
        inheritance::KUBELET,
        pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    },
    primitives::secrets,
};

const CERTIFICATES: &str = "Quorate manages the certificates and keys, and their files";
const ADDRESSES: &str =
    "Quorate sets it for each node: clients and health checks depend on its value";
const MEMBERSHIP: &str = "Quorate manages etcd's members and their data";
const LEASE: &str = "only one instance may lead: `controlPlane.leaderLeaseSeconds` sets the timers";
const SECRET: &str = "it needs a secret, and Quorate distributes none";
const OTHER_SOURCE: &str = "a configuration file would override the arguments that Quorate manages";
const NETWORKS: &str = "it follows from `network.pods` and `network.services`";

/// Component, arguments, reason. A `*` at one end of a name matches any text.
#[rustfmt::skip]
const RESERVED: &[(&str, &str, &str)] = &[
    (API_SERVER, "advertise-address bind-address secure-port etcd-servers* etcd-prefix endpoint-reconciler-type", ADDRESSES),
    (API_SERVER, "client-ca-file tls-cert-file tls-private-key-file etcd-cafile etcd-certfile etcd-keyfile kubelet-client-* proxy-client-* \
                  requestheader-client-ca-file service-account-key-file service-account-signing-*", CERTIFICATES),
    (API_SERVER, "service-cluster-ip-range", NETWORKS),
    (API_SERVER, "anonymous-auth enable-bootstrap-token-auth authorization-config",
     "health checks and joining nodes depend on kubeadm's authentication and authorization"),
    (API_SERVER, "encryption-provider-config", "`encryption: true` sets it, and distributes the keys"),
    (API_SERVER, "token-auth-file", SECRET),
    (API_SERVER, "audit-policy-file", "`apiServer.auditPolicy` sets it"),
    (API_SERVER, "authentication-config", "`apiServer.authenticationConfig` sets it"),
    (API_SERVER, "admission-control-config-file", "`apiServer.admissionConfig` sets it"),
    (CONTROLLER_MANAGER, "*kubeconfig client-ca-file requestheader-client-ca-file root-ca-file *-cert-file *-key-file", CERTIFICATES),
    (CONTROLLER_MANAGER, "master secure-port", ADDRESSES),
    (CONTROLLER_MANAGER, "cluster-cidr service-cluster-ip-range", NETWORKS),
    (CONTROLLER_MANAGER, "leader-elect*", LEASE),
    (SCHEDULER, "*kubeconfig client-ca-file *-cert-file *-key-file", CERTIFICATES),
    (SCHEDULER, "master secure-port", ADDRESSES),
    (SCHEDULER, "config write-config-to", OTHER_SOURCE),
    (SCHEDULER, "leader-elect*", LEASE),
    ("etcd", "name data-dir wal-dir initial-cluster* discovery* force-new-cluster strict-reconfig-check unsafe-no-fsync", MEMBERSHIP),
    ("etcd", "advertise-client-urls initial-advertise-peer-urls listen-client-* listen-peer-urls", ADDRESSES),
    ("etcd", "*cert-file *key-file *trusted-ca-file *client-cert-auth *auto-tls *-allowed-cn *-allowed-hostname", CERTIFICATES),
    ("etcd", "config-file", OTHER_SOURCE),
    ("etcd", "heartbeat-interval election-timeout", "`etcd.timers` sets it"),
    (KUBELET, "*kubeconfig cert-dir client-ca-file rotate-certificates", CERTIFICATES),
    (KUBELET, "address node-ip hostname-override provider-id register-node root-dir pod-manifest-path cgroup-driver container-runtime-endpoint",
     "it belongs to each node, and Quorate depends on its value"),
    (KUBELET, "config", OTHER_SOURCE),
    (KUBELET, "manifest-url-header", SECRET),
];

/// Why a component with these volumes may not get this argument. `None`: it may.
pub(crate) fn objection(
    component: &str,
    (name, value): (&str, &str),
    volumes: &BTreeMap<String, Volume>,
) -> Option<&'static str> {
    let is_it = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(beginning)) => name.starts_with(beginning),
        (None, None) => name == pattern,
    };
    let mut reserved = RESERVED.iter().filter(|(of, ..)| *of == component);
    if let Some((.., why)) = reserved.find(|(_, names, _)| names.split(' ').any(is_it)) {
        return Some(why);
    }
    let has = |part: &str| value.split(',').any(|one| one == part);
    let is_in = |folder: &str| Path::new(value).starts_with(folder) && !value.contains("..");
    let is_writable = || {
        let mut volumes = volumes.values();
        (is_in(AUDIT_LOGS) && Path::new(value) != Path::new(AUDIT_LOGS))
            || volumes.any(|one| !one.read_only && is_in(&one.mount_path))
    };
    // The kubelet's arguments are words in an environment file, and timers are added to the other manifests line by line.
    let needs_quotes = |c: char| c.is_whitespace() || "\"'`\\$".contains(c);
    match name {
        _ if secrets::in_text(value) != value => Some(SECRET),
        _ if value.contains(char::is_control) => Some("its value has to be one line"),
        _ if component != API_SERVER && value.contains(needs_quotes) => {
            Some("its value may not contain spaces, quotes, `\\` or `$`")
        }
        "bind-address" if !["0.0.0.0", "127.0.0.1"].contains(&value) => {
            Some("only 0.0.0.0 and 127.0.0.1 are valid on every node")
        }
        "listen-metrics-urls"
            if !["http://0.0.0.0:2381", "http://127.0.0.1:2381"].contains(&value) =>
        {
            Some("etcd's probes need http://0.0.0.0:2381 or http://127.0.0.1:2381")
        }
        "authorization-mode" if component == API_SERVER && !(has("Node") && has("RBAC")) => {
            Some("kubelets and controllers need the modes Node and RBAC")
        }
        "audit-log-path" if value != "-" && !is_writable() => Some(
            "the API server can only write to a file in /var/log/kubernetes/audit or in `extraVolumes`, or to `-`",
        ),
        _ => None,
    }
}
