//! A cluster with 10,000 Secrets and 1,500 CustomResourceDefinitions of 100 KB is searched completely and converted. Only a worker has the image of
//! one of its DaemonSets, whose name has no registry. `apply`, a replacement and a playbook then run on the converted cluster.

use std::time::Duration;

use anyhow::Result;
use quorate_kube::{Client, Kubeconfig};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{Cluster, NAME};
use crate::{
    ansible::site::{ANSIBLE, SITE, changes, play, settle},
    convert::conversion::{CONTROL_PLANE, names, old_kubeconfig},
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, WORKERS, official},
        judge::{ETCDCTL, members, voters},
        stage::{Stage, said, tail},
    },
};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const SECRET_COUNT: usize = 10_000;
const DEFINITION_COUNT: usize = 1_500;
const WITHIN: Duration = Duration::from_secs(60);

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (hosts, file) = (&cluster.foreign.hosts, &cluster.file);
    settle(stage, NAME)?;
    let pause = official(stage, "pause")?;
    hosts.run(
        WORKERS[1],
        &format!("ctr -n k8s.io images tag {pause} docker.io/library/agent:1"),
    )?;

    let kubeconfig = old_kubeconfig(stage, hosts)?;
    let old = format!("https://{}:6443", hosts.address(FIRST_NODE)?);
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = Client::new(&Kubeconfig::load(&kubeconfig)?, None)?;
        create_many(&client, SECRETS, SECRET_COUNT, |n| secret(&format!("s{n}"), &"x".repeat(1000))).await?;
        create_many(&client, DEFINITIONS, DEFINITION_COUNT, definition).await?;
        let mut last = definition(9_999);
        last["spec"]["conversion"] = json!({
            "strategy": "Webhook", "webhook": { "conversionReviewVersions": ["v1"], "clientConfig": { "url": old } },
        });
        client.create(DEFINITIONS, &last, WITHIN).await?;
        client.create(SECRETS, &secret("z", &format!("server: {old}")), WITHIN).await?;
        client.create("/apis/apps/v1/namespaces/default/daemonsets", &agent(), WITHIN).await?;
        anyhow::Ok(())
    })?;
    stage.say("the cluster has its objects");

    let report = said(&stage.succeed(&["adopt", file])?);
    stage.say(&report);
    for object in ["Secret default/z", "k9999s.example.org"] {
        stage.check(
            &format!("`adopt` finds the old address in {object}"),
            report.contains(object),
        );
    }
    stage.kubectl(
        &kubeconfig,
        &[
            "delete",
            "secret/z",
            "crd/k9999s.example.org",
            "--wait=false",
        ],
    )?;
    cluster.converted = Some(cluster.convert(stage, Duration::from_secs(180))?);
    for node in ["cp-2", "cp-3"] {
        let has_it = hosts.holds(
            node,
            "ctr -n k8s.io images list -q | grep -qx docker.io/library/agent:1",
        );
        stage.check(&format!("{node} has the worker's image"), has_it);
    }

    let applied = succeeds(stage, &["apply", "--yes", "-f", file])?;
    stage.check(
        "`apply` has nothing to do",
        applied.contains("nothing to do"),
    );
    let played = play(stage, ANSIBLE, SITE, &[])?;
    stage.check("a play succeeds", played.status.success());
    changes(stage, &played, names(), &[]);
    replaced(stage, hosts, file)
}

/// Reinstalls the last control-plane node. Its new etcd member has to fetch all objects.
fn replaced(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let node = CONTROL_PLANE[2];
    let before = members(hosts, FIRST_NODE)?;
    succeeds(stage, &["replace", node, "--yes", "-f", file])?;
    let after = members(hosts, FIRST_NODE)?;
    let new = after.difference(&before).map(|member| member.name.as_str());
    stage.check_eq(
        "only the replaced node has a new etcd member",
        &new.collect::<Vec<_>>(),
        &vec![node],
    );
    stage.check_eq(
        "etcd has three members, and all vote",
        &(after.len(), voters(hosts, FIRST_NODE)?),
        &(3, CONTROL_PLANE.map(str::to_owned).into()),
    );
    for (prefix, count) in [
        ("/registry/secrets/default/s", SECRET_COUNT),
        (
            "/registry/apiextensions.k8s.io/customresourcedefinitions/k",
            DEFINITION_COUNT,
        ),
    ] {
        // A serializable read uses only this member's data.
        let get = format!(
            "{ETCDCTL} --command-timeout 60s get {prefix} --prefix --consistency s --keys-only --limit 1 -w json"
        );
        let found: Value = serde_json::from_str(&hosts.run(node, &get)?)?;
        stage.check_eq(
            &format!("the new member has all keys that begin with {prefix}"),
            &found["count"],
            &json!(count),
        );
    }
    Ok(())
}

/// Checks that `quorate` succeeds, and returns its output. The scenario continues after a failure.
fn succeeds(stage: &mut Stage, arguments: &[&str]) -> Result<String> {
    let output = stage.quorate(arguments)?;
    let text = said(&output);
    stage.say(&tail(&text, 60));
    stage.check(
        &format!("`quorate {}` succeeds", arguments.join(" ")),
        output.status.success(),
    );
    Ok(text)
}

/// Creates numbered objects, eight at a time.
async fn create_many(
    client: &Client,
    path: &'static str,
    count: usize,
    object: fn(usize) -> Value,
) -> Result<()> {
    const AT_ONCE: usize = 8;
    let mut writers = JoinSet::new();
    for first in 0..AT_ONCE {
        let client = client.clone();
        writers.spawn(async move {
            for number in (first..count).step_by(AT_ONCE) {
                client.create(path, &object(number), WITHIN).await?;
            }
            anyhow::Ok(())
        });
    }
    writers.join_all().await.into_iter().collect()
}

fn secret(name: &str, config: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": { "config": config } })
}

/// Its version is not served. Otherwise the controllers' watches of 1,500 resources would saturate a small machine.
fn definition(number: usize) -> Value {
    let schema =
        json!({ "openAPIV3Schema": { "type": "object", "description": "x".repeat(100_000) } });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("k{number}s.example.org") },
        "spec": {
            "group": "example.org", "scope": "Cluster",
            "names": { "kind": format!("K{number}"), "plural": format!("k{number}s") },
            "versions": [{ "name": "v1", "served": false, "storage": true, "schema": schema }],
        },
    })
}

/// Runs on the new control-plane nodes and on the worker that has its image.
fn agent() -> Value {
    let labels = json!({ "app": "agent" });
    let elsewhere = json!({ "key": "kubernetes.io/hostname", "operator": "NotIn", "values": [FIRST_NODE, WORKERS[0]] });
    json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": { "name": "agent" },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": {
            "containers": [{ "name": "agent", "image": "agent:1" }],
            "tolerations": [{ "operator": "Exists" }],
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{ "matchExpressions": [elsewhere] }],
            } } },
        } } },
    })
}
