//! The owner encrypts Secrets at rest, as Kubernetes' documentation describes. Then all control-plane nodes are lost, and one archive restores them.

use std::time::Duration;

use anyhow::Result;
use quorate_testkit::conform::Happened;

use crate::{
    backups,
    bare::Bare,
    bring_up::healthy,
    control_plane_nodes::ControlPlaneNodes,
    judge::ETCDCTL,
    restore::{NODES, destroy, populate, restored, write},
    stage::{Stage, said},
    upgrade::KUBECTL,
};

const NAME: &str = "live-encrypted";

/// kubeadm mounts this folder into the API server.
const CONFIGURATION: &str = "/etc/kubernetes/pki/encryption.yaml";

const FLAG: &str = "encryption-provider-config";
const WITHIN: Duration = Duration::from_secs(180);

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let cluster = ControlPlaneNodes::begin(stage, NAME, "172.31.122.0/24")?;
    let (file, hosts) = (cluster.file(), cluster.hosts());
    let key = encrypt(stage, hosts)?;
    healthy(stage, file, WITHIN)?;
    stage.tell(NAME, Happened::ByHand);
    let token = populate(stage)?;
    let output = stage.succeed(&["backup", "create", "-f", file])?;
    stage.check(
        "the backup decrypts a Secret",
        said(&output).contains("decrypt"),
    );
    let backup = String::from_utf8(output.stdout)?.trim().to_owned();

    let newer = write(stage, "newer")?;
    destroy(stage, file, &NODES)?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    restored(stage, &token, newer, 2)?;
    let stored = format!("{ETCDCTL} get /registry/secrets/default/saved | grep -a k8s:enc:aescbc");
    stage.check(
        "the Secret is encrypted in etcd",
        hosts.holds("cp-1", &stored),
    );
    let read = format!(
        "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get secret saved"
    );
    for node in NODES {
        let what = format!("the API server of {node} decrypts it");
        stage.check(&what, hosts.holds(node, &read));
    }
    cluster.judge(stage, &NODES)?;
    backups::no_secret_outside(stage, hosts, &NODES, &key)
}

/// Gives all API servers a key, and stores the flag in kubeadm's configuration. Returns the key.
fn encrypt(stage: &mut Stage, hosts: &Bare) -> Result<String> {
    let key = hosts.run("cp-1", "head -c 32 /dev/urandom | base64")?;
    let key = key.trim();
    for node in NODES {
        hosts.run(node, &format!(
            "umask 077; cd /etc/kubernetes
             printf '%s\\n' 'apiVersion: apiserver.config.k8s.io/v1' 'kind: EncryptionConfiguration' \
               'resources: [{{ resources: [secrets], providers: [{{ aescbc: {{ keys: [{{ name: one, secret: {key} }}] }} }}, {{ identity: {{}} }}] }}]' >{CONFIGURATION}
             sed 's|^    - kube-apiserver$|&\\n    - --{FLAG}={CONFIGURATION}|' manifests/kube-apiserver.yaml >edited
             mv edited manifests/kube-apiserver.yaml"
        ))?;
    }
    let runs = format!(
        "pgrep -f '^kube-apiserver --{FLAG}'; {KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get --raw /readyz"
    );
    stage.wait("all API servers encrypt Secrets", WITHIN, |_| {
        NODES.iter().all(|node| hosts.holds(node, &runs))
    });
    let store = format!(
        "cd /root; {KUBECTL} -n kube-system get configmap kubeadm-config -o jsonpath={{.data.ClusterConfiguration}} >kubeadm.yaml
         sed -n '/^apiServer:/,/^apiVersion/p' kubeadm.yaml | grep -q '^  extraArgs:' || sed -i 's/^apiServer:.*/apiServer:\\n  extraArgs:/' kubeadm.yaml
         sed -i '/^apiServer:/,/^apiVersion/ s|^  extraArgs:|&\\n  - {{ name: {FLAG}, value: {CONFIGURATION} }}|' kubeadm.yaml
         {KUBECTL} -n kube-system create configmap kubeadm-config --from-file=ClusterConfiguration=kubeadm.yaml --dry-run=client -o yaml | {KUBECTL} replace -f -"
    );
    stage.wait("the endpoint serves", WITHIN, |_| {
        hosts.holds("cp-1", &format!("{KUBECTL} get --raw /readyz"))
    });
    hosts.run("cp-1", &store)?;
    Ok(key.to_owned())
}
