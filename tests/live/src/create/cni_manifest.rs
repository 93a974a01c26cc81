//! The pod network comes from the user's own manifest of more than 4 MiB, most of it CRDs.

use std::{fmt::Write as _, fs, time::Duration};

use anyhow::Result;

use super::bring_up::healthy;
use crate::{
    ansible::site::{ANSIBLE, SITE, play, settle, trust},
    harness::{
        bare::Bare,
        stage::{Stage, said},
    },
};

const NAME: &str = "live-manifest";
const NETWORK: &str = "172.31.79";
const HOSTS: [(&str, u8); 2] = [("cp-1", 11), ("lb-1", 201)];
const DEFINITION_COUNT: usize = 50;
const PROPERTY_COUNT: usize = 1_800;

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let hosts = Bare::make(stage, NAME, &format!("{NETWORK}.0/24"), &HOSTS)?;
    let file = &cluster_file(stage, &hosts, "flannel")?;
    trust(stage, &hosts, file, &HOSTS)?;
    // No registry is reachable. This gives the node Flannel's image.
    stage.succeed(&["apply", "--yes", "-f", file])?;
    let get = |object: &str, field: &str| {
        let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
        hosts.run(
            "cp-1",
            &format!("{kubectl} get {object} -o 'jsonpath={field}'"),
        )
    };

    cluster_file(stage, &hosts, "{ manifest: cni.yaml }")?;
    let path = stage.directory.join("cni.yaml");
    let text = manifest(stage, "0644")?;
    stage.check("the manifest has more than 4 MiB", text.len() > 4 << 20);
    fs::write(&path, text)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    let definitions = get("crds", "{.items[*].metadata.name}")?;
    stage.check_eq(
        "the cluster has all CRDs",
        &definitions.split_whitespace().count(),
        &DEFINITION_COUNT,
    );
    let object = format!("k{DEFINITION_COUNT}s.example.org/default");
    let mode = get(&object, "{.property0000}")?;
    stage.check_eq("and the object of the last one", &mode.trim(), &"420");
    healthy(stage, file, Duration::from_secs(120))?;
    let again = said(&stage.succeed(&["apply", "--yes", "-f", file])?);
    stage.check(
        "a second `apply` has nothing to do",
        again.contains("nothing to do"),
    );

    fs::write(&path, manifest(stage, "0600")?)?;
    settle(stage, NAME)?;
    let played = play(stage, ANSIBLE, SITE, &[])?;
    stage.check("a play succeeds", played.status.success());
    let mode = get(&object, "{.property0000}")?;
    stage.check_eq("it applies the changed manifest", &mode.trim(), &"384");
    Ok(())
}

/// Writes the cluster file with this value of `network.cni`.
fn cluster_file(stage: &Stage, hosts: &Bare, cni: &str) -> Result<String> {
    let text = format!(
        "apiVersion: quorate/v1
name: {NAME}
backups: false
endpoint:
  host: api.{NAME}.internal
  hostsFile: managed
  balancer: {{ kind: quorate, hosts: [{{ name: lb-1, address: {NETWORK}.201 }}] }}
controlPlane: {{ hosts: [{{ name: cp-1, address: {NETWORK}.11 }}] }}
network: {{ cni: {cni} }}
provider: {{ kind: ssh, user: root, identity: {} }}
components: {{ source: bundle, path: {} }}
",
        hosts.identity("cp-1")?.display(),
        stage.bundle.display()
    );
    let file = stage.directory.join(format!("{NAME}.yaml"));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}

/// Flannel, the CRDs, and a list with one object of the last CRD, which has this octal value.
fn manifest(stage: &Stage, mode: &str) -> Result<String> {
    let mut text = fs::read_to_string(stage.bundle.join("manifests/kube-flannel.yml"))?
        .replace("${POD_NETWORK}", "10.244.0.0/16")
        .replace("${IMAGE}", stage.image("flannel")?);
    for number in 1..=DEFINITION_COUNT {
        write!(
            text,
            "---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{ name: k{number}s.example.org }}
spec:
  group: example.org
  scope: Cluster
  names: {{ kind: K{number}, plural: k{number}s }}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
"
        )?;
        for property in 0..PROPERTY_COUNT {
            writeln!(
                text,
                "          property{property:04}:\n            type: integer"
            )?;
        }
    }
    write!(
        text,
        "---
apiVersion: v1
kind: List
items:
- apiVersion: example.org/v1
  kind: K{DEFINITION_COUNT}
  metadata: {{ name: default }}
  property0000: {mode}
"
    )?;
    Ok(text)
}
