//! The owner encrypts Secrets at rest, as Kubernetes' documentation describes. Then all control-plane nodes are lost, and one archive restores them.
//! The archive also brings back the audit policy and the admission configuration. At last a new node replaces one of the nodes.

use std::{fs, time::Duration};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    archives,
    restore::{NODES, destroy, populate, restored, write},
};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::ETCDCTL,
        stage::{Stage, said},
    },
    maintenance::settings::FILES,
    membership::control_plane_nodes::ControlPlaneNodes,
    upgrade::minor::KUBECTL,
};

const NAME: &str = "live-encrypted";

const FOLDER: &str = "/etc/kubernetes/enc";
const CONFIGURATION: &str = "/etc/kubernetes/enc/enc.yaml";

const SETTINGS: &str = "apiServer: { auditPolicy: audit.yaml, admissionConfig: admission.yaml }\n";

const FLAG: &str = "encryption-provider-config";
const WITHIN: Duration = Duration::from_secs(180);

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    for (name, text) in FILES {
        fs::write(stage.directory.join(name), text)?;
    }
    let cluster = ControlPlaneNodes::begin_with(stage, NAME, "172.31.122.0/24", SETTINGS)?;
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
    settings_are_saved(stage, &backup)?;
    // From here on only the archive has the settings.
    fs::write(file, fs::read_to_string(file)?.replace(SETTINGS, ""))?;

    let newer = write(stage, "newer")?;
    destroy(stage, file, &NODES)?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    restored(stage, &token, newer, 2)?;
    let stored = format!("{ETCDCTL} get /registry/secrets/default/saved | grep -a k8s:enc:aescbc");
    stage.check(
        "the Secret is encrypted in etcd",
        hosts.holds("cp-1", &stored),
    );
    decrypt(stage, hosts, &NODES);
    settings_are_in_effect(stage, hosts);
    cluster.judge(stage, &NODES)?;

    // The model knows neither a restored cluster nor the copied file.
    stage.tell(NAME, Happened::ByHand);
    let nodes = ["cp-1", "cp-2", "cp-4"];
    cluster.want(stage, &nodes)?;
    let replace = ["replace", "cp-3", "--with", "cp-4", "--yes", "-f", file];
    let refused = said(&stage.quorate(&replace)?);
    let is_named = refused.contains(&format!("file {CONFIGURATION}: missing"));
    stage.check("a new node without the keys is refused", is_named);
    if !is_named {
        stage.say(&refused);
    }
    let text = hosts.run("cp-1", &format!("cat {CONFIGURATION}"))?;
    let copy = format!("umask 077; mkdir -p {FOLDER}; printf %s '{text}' >{CONFIGURATION}");
    hosts.run("cp-4", &copy)?;
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&replace)?;
    decrypt(stage, hosts, &nodes);
    archives::no_secret_outside(stage, hosts, &nodes, &key)
}

fn settings_are_saved(stage: &mut Stage, backup: &str) -> Result<()> {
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
fn settings_are_in_effect(stage: &mut Stage, hosts: &Bare) {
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

fn decrypt(stage: &mut Stage, hosts: &Bare, nodes: &[&str]) {
    let read = format!(
        "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes get secret saved"
    );
    for node in nodes {
        let what = format!("the API server of {node} decrypts the Secret");
        stage.check(&what, hosts.holds(node, &read));
    }
}

/// Gives all API servers a key, and returns it.
fn encrypt(stage: &mut Stage, hosts: &Bare) -> Result<String> {
    let key = hosts.run("cp-1", "head -c 32 /dev/urandom | base64")?;
    let key = key.trim();
    for node in NODES {
        hosts.run(node, &format!(
            "umask 077; mkdir {FOLDER}; cd /etc/kubernetes
             printf '%s\\n' 'apiVersion: apiserver.config.k8s.io/v1' 'kind: EncryptionConfiguration' \
               'resources: [{{ resources: [secrets], providers: [{{ aescbc: {{ keys: [{{ name: one, secret: {key} }}] }} }}, {{ identity: {{}} }}] }}]' >{CONFIGURATION}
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
        NODES.iter().all(|node| hosts.holds(node, &runs))
    });
    Ok(key.to_owned())
}
