//! Components get arguments, files and timers from the cluster file: in a new cluster, in a running one, and on a replaced node.

use std::fs;

use anyhow::Result;

use super::{
    cluster::{CONTROL_PLANE, Cluster},
    tune::{all_are_tuned, tune},
};
use crate::harness::stage::{Stage, said};

pub const FILES: [(&str, &str); 4] = [
    (
        "audit.yaml",
        "apiVersion: audit.k8s.io/v1\nkind: Policy\n\
         rules: [{ level: Metadata, resources: [{ group: \"\", resources: [pods] }], verbs: [create] }]\n",
    ),
    (
        "authentication.yaml",
        "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous:\n  enabled: true\n  \
         conditions: [{ path: /livez }, { path: /readyz }, { path: /api/v1/namespaces/kube-public/configmaps/cluster-info }]\n",
    ),
    (
        "admission.yaml",
        "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n\
         plugins: [{ name: PodSecurity, path: pod-security.yaml }]\n",
    ),
    (
        "pod-security.yaml",
        "apiVersion: pod-security.admission.config.k8s.io/v1\nkind: PodSecurityConfiguration\n\
         defaults: { enforce: baseline }\nexemptions: { namespaces: [kube-system, kube-flannel] }\n",
    ),
];

/// Without the grace period, each API server would wait 30 s for its watches.
pub(super) const SETTINGS: &str = "\
apiServer:
  auditPolicy: audit.yaml
  authenticationConfig: authentication.yaml
  admissionConfig: admission.yaml
  certSANs: [first.example.org]
  extraArgs:
    shutdown-watch-termination-grace-period: 2s
    enable-admission-plugins: NodeRestriction,NamespaceExists
    event-ttl: 2h
controllerManager: { extraArgs: { terminated-pod-gc-threshold: 100 } }
scheduler: { extraArgs: [{ name: profiling, value: false }] }
etcd: { extraArgs: { quota-backend-bytes: 4294967296 } }
kubelet: { extraArgs: { max-pods: 50 } }
";

/// Runs this scenario.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, api) = (&cluster.file, &cluster.api);
    for node in CONTROL_PLANE {
        in_effect(
            stage,
            file,
            node,
            "first",
            &["--event-ttl=2h", "--max-pods=50"],
        )?;
    }

    let second = fs::read_to_string(file)?
        .replace("event-ttl: 2h", "event-ttl: 3h")
        .replace("max-pods: 50", "max-pods: 60")
        .replace("first.example.org", "second.example.org")
        .replace(
            "    enable-admission-plugins: NodeRestriction,NamespaceExists\n",
            "",
        );
    fs::write(file, second)?;
    let plan = said(&stage.quorate(&["plan", "-f", file])?);
    stage.check("`plan` names `tune`", plan.contains("`quorate tune`"));
    // One pass over the nodes changes these settings and the timers.
    tune(stage, file, api)?;
    let second = fs::read_to_string(file)?;
    let stored = ["-n", "kube-system", "get", "cm", "kubeadm-config", "-oyaml"];
    let stored = api.kubectl(stage, &stored)?;
    stage.check(
        "kubeadm-config has the new arguments only",
        stored.contains("3h") && !stored.contains("NamespaceExists"),
    );

    let manifest = "cat /etc/kubernetes/manifests/kube-apiserver.yaml";
    let before = stage.on_host(file, "cp-1", manifest)?;
    fs::write(file, second.replace("event-ttl", "event-tll"))?;
    let failed = stage.quorate(&["tune", "--yes", "-f", file])?;
    stage.say(&said(&failed));
    stage.check(
        "a typo stops the roll with the API server's error",
        !failed.status.success() && said(&failed).contains("unknown flag: --event-tll"),
    );
    let after = stage.on_host(file, "cp-1", manifest)?;
    stage.check("the previous manifest is back", before == after);
    fs::write(file, &second)?;
    stage.succeed(&["tune", "--yes", "-f", file])?;

    stage.succeed(&["replace", "cp-3", "--yes", "-f", file])?;
    let flags = [
        "--event-ttl=3h",
        "--max-pods=60",
        "--enable-admission-plugins=NodeRestriction",
    ];
    for node in CONTROL_PLANE {
        in_effect(stage, file, node, "second", &flags)?;
    }
    all_are_tuned(stage, file)
}

/// Checks the processes of a node, and its own API server under an additional name.
fn in_effect(stage: &mut Stage, file: &str, node: &str, name: &str, flags: &[&str]) -> Result<()> {
    let running = stage.on_host(file, node, "cat /proc/[0-9]*/cmdline || true")?;
    let constant = [
        "--terminated-pod-gc-threshold=100",
        "--profiling=false",
        "--quota-backend-bytes=4294967296",
    ];
    let all = flags.iter().chain(&constant);
    let missing = Vec::from_iter(all.filter(|flag| !running.contains(&format!("{flag}\0"))));
    stage.check_eq(&format!("{node} lacks no argument"), &missing, &Vec::new());

    let kubectl = format!(
        "kubectl --server https://127.0.0.1:6443 --tls-server-name {name}.example.org \
         --certificate-authority /etc/kubernetes/pki/ca.crt"
    );
    let privileged = format!(
        "{kubectl} --kubeconfig /etc/kubernetes/admin.conf run audited-{name} --image=none --privileged --dry-run=server"
    );
    // Without the configuration, all clients may read the version. kubectl asks for a password if it has no credentials, and the server ignores it.
    let anonymous = format!(
        "{kubectl} --kubeconfig /dev/null --username none --password none get --raw /version"
    );
    for (what, command, expected) in [
        ("admission", privileged.as_str(), "violates PodSecurity"),
        ("authentication", &anonymous, "logged in"),
        (
            "the audit policy",
            "cat /var/log/kubernetes/audit/audit.log",
            &format!("audited-{name}"),
        ),
    ] {
        let output = stage.on_host(file, node, &format!("{command} 2>&1 || true"))?;
        stage.check(
            &format!("{what} is in effect on {node}"),
            output.contains(expected),
        );
    }
    Ok(())
}
