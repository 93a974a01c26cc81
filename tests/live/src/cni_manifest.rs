//! The pod network comes from the user's own manifest of more than 4 MiB, most of it CRDs.

use std::{fmt::Write as _, fs, time::Duration};

use anyhow::Result;

use crate::{
    ansible::{ANSIBLE, SITE, play, settle},
    bring_up::healthy,
    stage::{Stage, said},
};

const NAME: &str = "live-manifest";
const DEFINITION_COUNT: usize = 50;
const PROPERTY_COUNT: usize = 1_800;

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = &stage.local_cluster(NAME, "172.31.79.0/24", 1, 1)?;
    // No registry is reachable. This gives the nodes Flannel's image.
    stage.succeed(&["apply", "--yes", "-f", file])?;
    let kubeconfig = stage.directory.join("kubeconfig");
    let out = kubeconfig.display().to_string();
    stage.succeed(&["kubeconfig", "-f", file, "--out", &out])?;
    let get = |stage: &Stage, object: &str, field: &str| {
        let output = format!("-o=jsonpath={field}");
        stage.kubectl(&kubeconfig, &["get", object, &output])
    };

    let text = fs::read_to_string(file)?;
    fs::write(
        file,
        text.replace("cni: flannel", "cni: { manifest: cni.yaml }"),
    )?;
    let path = stage.directory.join("cni.yaml");
    let text = manifest(stage, "0644")?;
    stage.check("the manifest has more than 4 MiB", text.len() > 4 << 20);
    fs::write(&path, text)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    let definitions = get(stage, "crds", "{.items[*].metadata.name}")?;
    stage.check_eq(
        "the cluster has all CRDs",
        &definitions.split_whitespace().count(),
        &DEFINITION_COUNT,
    );
    let object = format!("k{DEFINITION_COUNT}s.example.org/default");
    let mode = get(stage, &object, "{.property0000}")?;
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
    let mode = get(stage, &object, "{.property0000}")?;
    stage.check_eq("it applies the changed manifest", &mode.trim(), &"384");
    Ok(())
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
