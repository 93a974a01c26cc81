//! The twelve CIS controls of `hardening`, as scripts that succeed on a hardened host. Start at [`hold`].

use anyhow::Result;

use super::cluster::{Cluster, OWN_API};
use crate::harness::{load::Load, stage::Stage};

pub const SERVING: &str = "/var/lib/kubelet/pki/kubelet";

const AUDIT_LOG: &str = "/var/log/kubernetes/audit/audit.log";

/// The API server's arguments whose effect takes days, or a kubelet with a wrong certificate.
const ARGUMENTS: [&str; 4] = [
    "--audit-log-maxage=30",
    "--audit-log-maxbackup=10",
    "--audit-log-maxsize=100",
    "--kubelet-certificate-authority=/etc/kubernetes/pki/ca.crt",
];

/// What holds, and the script that tests it.
type Control = (String, String);

/// Checks all controls on all nodes.
pub fn hold(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes() {
        let mut all = [effects(cluster, node)?, files(cluster, node)].concat();
        if cluster.control_plane.contains(&node) {
            all.extend(ARGUMENTS.map(argument));
            all.extend(cluster.nodes().into_iter().map(reads_logs));
        }
        for (what, script) in all {
            cluster.check_on(stage, node, &what, &script);
        }
    }
    Ok(())
}

/// Checks that the scripts tell a node without hardening from one with it.
pub fn have_no_effect(stage: &mut Stage, cluster: &Cluster, node: &str) -> Result<()> {
    let mut held = effects(cluster, node)?;
    held.retain(|(_, script)| cluster.hosts.holds(node, script));
    let held = Vec::from_iter(held.into_iter().map(|(what, _)| what));
    stage.check_eq(&format!("{node} is not hardened yet"), &held, &Vec::new());
    Ok(())
}

/// What clients notice.
fn effects(cluster: &Cluster, node: &str) -> Result<Vec<Control>> {
    let address = cluster.hosts.address(node)?;
    let trust =
        format!("-CAfile /etc/kubernetes/pki/ca.crt -verify_hostname {node} -verify_ip {address}");
    let mut all = vec![(
        "the kubelet serves a certificate of the cluster's CA for its name and address".to_owned(),
        format!(
            "openssl verify {trust} -purpose sslserver {SERVING}.crt
             openssl s_client -connect {address}:10250 </dev/null 2>/dev/null | openssl verify {trust}"
        ),
    )];
    if !cluster.control_plane.contains(&node) {
        return Ok(all);
    }
    for (component, port) in [
        ("API server", 6443),
        ("controller manager", 10257),
        ("scheduler", 10259),
    ] {
        // The last two sign their own certificates.
        let get = format!(
            "kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://127.0.0.1:{port} --insecure-skip-tls-verify get --raw"
        );
        all.push((
            format!("the {component} has no /debug/pprof"),
            format!(
                "{get} /healthz; {get} '/debug/pprof/threadcreate?debug=1' 2>&1 | grep NotFound"
            ),
        ));
    }
    let name = format!("audited-{}", Load::unix_ms());
    all.push((
        "the audit log has a request".to_owned(),
        // The entry is written after the response, so the second request gives it time.
        format!(
            "for _ in 1 2; do {OWN_API} get secret {name} --ignore-not-found; done; grep -q {name} {AUDIT_LOG}"
        ),
    ));
    // Kubelets ask for 3607 s. A token that was extended to a year has the claim `warnafter`.
    all.push((
        "the token of a pod is not extended".to_owned(),
        format!(
            "claims=$({OWN_API} -n kube-system create token kube-proxy --duration 3607s --bound-object-kind Pod --bound-object-name {} \
               | cut -d. -f2 | tr '_-' '/+' | base64 -d 2>/dev/null || true)
             echo \"$claims\" | grep '\"exp\"' | grep -v warnafter",
            proxy_pod(node)
        ),
    ));
    Ok(all)
}

fn files(cluster: &Cluster, node: &str) -> Vec<Control> {
    let private = |paths: &str| {
        format!(
            "modes=$(stat -L -c '%a %n' {paths}); echo \"$modes\"; ! echo \"$modes\" | grep -qv '^600 '"
        )
    };
    let mut all = vec![
        (
            "only root reads the kubelet's unit and its drop-ins".to_owned(),
            private("$(systemctl show kubelet --value -p FragmentPath -p DropInPaths)"),
        ),
        (
            "only root reads the kubelet's configuration".to_owned(),
            private("/var/lib/kubelet/config.yaml"),
        ),
    ];
    if cluster.control_plane.contains(&node) {
        all.push((
            "etcd's data directory belongs to etcd:etcd".to_owned(),
            "stat -c %U:%G /var/lib/etcd | grep -x etcd:etcd".to_owned(),
        ));
    }
    all
}

fn argument(argument: &str) -> Control {
    (
        format!("the API server runs with {argument}"),
        format!("grep -zx -e {argument} /proc/$(pgrep -xn kube-apiserver)/cmdline"),
    )
}

/// The API server accepts the certificate of that node's kubelet.
fn reads_logs(of: &str) -> Control {
    (
        format!("the API server reads the log of a pod on {of}"),
        format!("{OWN_API} -n kube-system logs --tail 1 {}", proxy_pod(of)),
    )
}

/// A shell expression for the name of kube-proxy's pod on a node.
fn proxy_pod(node: &str) -> String {
    format!(
        "$({OWN_API} -n kube-system get pods -l k8s-app=kube-proxy --field-selector spec.nodeName={node} -o 'jsonpath={{.items[0].metadata.name}}')"
    )
}
