//! Secrets that are encrypted at rest, as Kubernetes' documentation describes, and the API server's other files: checks that restored and new nodes
//! have them. Start at [`encrypt`].

use std::{fs, time::Duration};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    archives::no_secret_outside,
    cluster::{Cluster, NAME},
    restore::NODES,
};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::ETCDCTL,
        stage::{Stage, said},
    },
    upgrade::minor::KUBECTL,
};

const FOLDER: &str = "/etc/kubernetes/enc";
const CONFIGURATION: &str = "/etc/kubernetes/enc/enc.yaml";

const FLAG: &str = "encryption-provider-config";
const WITHIN: Duration = Duration::from_secs(180);

/// Replaces a node with a new one, which is refused until it has the keys.
pub fn replace_a_node(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    // The model knows neither a restored cluster nor the copied file.
    stage.tell(NAME, Happened::ByHand);
    let (old, new) = cluster.substitute_last(stage)?;
    let Cluster {
        file,
        hosts,
        nodes,
        key,
        ..
    } = &*cluster;
    let replace = ["replace", old, "--with", new, "--yes", "-f", file];
    let refused = said(&stage.quorate(&replace)?);
    let is_named = refused.contains(&format!("file {CONFIGURATION}: missing"));
    stage.check("a new node without the keys is refused", is_named);
    if !is_named {
        stage.say(&refused);
    }
    let text = hosts.run(nodes[0], &format!("cat {CONFIGURATION}"))?;
    let copy = format!("umask 077; mkdir -p {FOLDER}; printf %s '{text}' >{CONFIGURATION}");
    hosts.run(new, &copy)?;
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&replace)?;
    all_decrypt(stage, hosts, nodes);
    no_secret_outside(stage, hosts, nodes, key)
}

/// etcd has the Secret in encrypted form, and each API server reads it.
pub fn is_in_effect(stage: &mut Stage, hosts: &Bare) {
    let stored = format!("{ETCDCTL} get /registry/secrets/default/saved | grep -a k8s:enc:aescbc");
    stage.check(
        "the Secret is encrypted in etcd",
        hosts.holds("cp-1", &stored),
    );
    all_decrypt(stage, hosts, &NODES);
}

/// The archive has the audit policy and the admission configuration.
pub fn settings_are_saved(stage: &mut Stage, backup: &str) -> Result<()> {
    stage.succeed(&["backup", "unpack", backup, "unpacked"])?;
    let unpacked = stage.directory.join("unpacked");
    let folders = fs::read_dir(unpacked.join("files/etc/kubernetes/settings"));
    let folders: Vec<_> = folders.into_iter().flatten().flatten().collect();
    for (name, content) in [
        ("audit.yaml", "Metadata"),
        ("admission.yaml", "PodSecurity"),
        ("pod-security.yaml", "baseline"),
    ] {
        let is_saved = folders.iter().any(|folder| {
            fs::read_to_string(folder.path().join(name)).is_ok_and(|text| text.contains(content))
        });
        stage.check(&format!("the archive has {name}"), is_saved);
    }
    Ok(fs::remove_dir_all(unpacked)?)
}

/// The API server of each node refuses a privileged pod, and logs that request.
pub fn settings_are_in_effect(stage: &mut Stage, hosts: &Bare) {
    let privileged = format!(
        "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes run audited-pod --image=none --privileged --dry-run=server 2>&1 || true"
    );
    let logged = "grep -q audited-pod /var/log/kubernetes/audit/audit.log";
    for node in NODES {
        let answer = hosts.run(node, &privileged).unwrap_or_default();
        stage.check(
            &format!("admission is in effect on {node}: {}", answer.trim()),
            answer.contains("violates PodSecurity"),
        );
        let what = format!("the audit policy is in effect on {node}");
        stage.wait(&what, Duration::from_secs(10), |_| {
            hosts.holds(node, logged)
        });
    }
}

/// The API server of each of these nodes reads the Secret.
pub fn all_decrypt(stage: &mut Stage, hosts: &Bare, nodes: &[&str]) {
    let read = format!(
        "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get secret saved"
    );
    for node in nodes {
        let what = format!("the API server of {node} decrypts the Secret");
        stage.check(&what, hosts.holds(node, &read));
    }
}

/// Gives all API servers a key, and returns it.
pub fn encrypt(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<String> {
    encrypt_on(stage, hosts, file, &NODES, "secrets")
}

/// Like [`encrypt`], for these nodes and this list of resources.
pub fn encrypt_on(
    stage: &mut Stage,
    hosts: &Bare,
    file: &str,
    nodes: &[&str],
    resources: &str,
) -> Result<String> {
    let key = hosts.run("cp-1", "head -c 32 /dev/urandom | base64")?;
    let key = key.trim();
    for node in nodes {
        hosts.run(node, &format!(
            "umask 077; mkdir {FOLDER}; cd /etc/kubernetes
             printf '%s\\n' 'apiVersion: apiserver.config.k8s.io/v1' 'kind: EncryptionConfiguration' \
               'resources: [{{ resources: [{resources}], providers: [{{ aescbc: {{ keys: [{{ name: one, secret: {key} }}] }} }}, {{ identity: {{}} }}] }}]' >{CONFIGURATION}
             sed -e 's|^    - kube-apiserver$|&\\n    - --{FLAG}={CONFIGURATION}|' \
               -e 's|^    volumeMounts:$|&\\n    - {{ name: enc, mountPath: {FOLDER}, readOnly: true }}|' \
               -e 's|^  volumes:$|&\\n  - {{ name: enc, hostPath: {{ path: {FOLDER}, type: DirectoryOrCreate }} }}|' manifests/kube-apiserver.yaml >edited
             mv edited manifests/kube-apiserver.yaml"
        ))?;
    }
    let runs = format!(
        "pgrep -f '^kube-apiserver --{FLAG}'; {KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get --raw /readyz"
    );
    stage.wait("all API servers encrypt Secrets", WITHIN, |_| {
        nodes.iter().all(|node| hosts.holds(node, &runs))
    });
    healthy(stage, file, WITHIN)?;
    Ok(key.to_owned())
}
