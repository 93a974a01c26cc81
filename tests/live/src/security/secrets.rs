//! Secrets with known contents, as API servers return them and as etcd stores them. Start at [`create`].

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use quorate_kube::{Client, Kubeconfig};
use serde_json::{Value, json};
use tokio::{runtime, task::JoinSet};

use super::cluster::{Cluster, OWN_API};
use crate::harness::{
    bare::Bare,
    judge::{Api, ETCDCTL},
    load::Load,
    stage::Stage,
};

pub const NAMESPACE: &str = "stored";

/// The Secret that holds [`crate::backup::restore::CANARY`].
pub const WITH_CANARY: &str = "secret-0";

pub const CANARY_BASE64: &str = "Y2FuYXJ5LTVmMWQwYw==";

/// Concurrent requests. etcd commits them together.
const WRITERS: usize = 32;

/// The value of a Secret in base64. Any eight digits are valid base64.
fn value(number: usize) -> String {
    match number {
        0 => CANARY_BASE64.to_owned(),
        _ => format!("{number:08}"),
    }
}

/// Creates this number of small Secrets.
pub fn create(stage: &Stage, api: &Api, count: usize) -> Result<()> {
    api.kubectl(stage, &["create", "namespace", NAMESPACE])?;
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let client = Client::new(&Kubeconfig::load(&api.kubeconfig)?, None)?;
        let mut writers = JoinSet::new();
        for first in 0..WRITERS {
            let client = client.clone();
            writers.spawn(async move {
                let path = format!("/api/v1/namespaces/{NAMESPACE}/secrets");
                for number in (first..count).step_by(WRITERS) {
                    let secret = json!({
                        "apiVersion": "v1",
                        "kind": "Secret",
                        "metadata": { "name": format!("secret-{number}") },
                        "data": { "value": value(number) },
                    });
                    let created = client.create(&path, &secret, Duration::from_secs(60));
                    let what = || format!("failed to create Secret {number}");
                    created.await.with_context(what)?;
                }
                anyhow::Ok(())
            });
        }
        let results = writers.join_all().await;
        results.into_iter().collect::<Result<()>>()
    })?;
    stage.say(&format!("{count} Secrets were created"));
    Ok(())
}

/// Checks that every API server returns all Secrets with their contents.
pub fn are_readable(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/secrets");
    for node in &cluster.control_plane {
        let hosts = &cluster.hosts;
        let list = hosts.run(node, &format!("{OWN_API} get --raw {path}"))?;
        let list: Value = serde_json::from_str(&list)?;
        let items = list["items"].as_array().into_iter().flatten();
        let found: BTreeMap<&str, &Value> = items
            .filter_map(|one| Some((one["metadata"]["name"].as_str()?, &one["data"]["value"])))
            .collect();
        let is_wrong = |number: &usize| {
            let seen = found.get(format!("secret-{number}").as_str());
            seen.is_none_or(|seen| **seen != value(*number))
        };
        let wrong = Vec::from_iter((0..cluster.secrets).filter(is_wrong).take(10));
        stage.check_eq(
            &format!("{node} lists all Secrets, and none has another content"),
            &(found.len(), wrong),
            &(cluster.secrets, Vec::new()),
        );
        // A list may come from the API server's cache.
        let get = format!("{OWN_API} get --raw {path}/{WITH_CANARY} | grep -qF {CANARY_BASE64}");
        cluster.check_on(stage, node, "the API server reads a Secret from etcd", &get);
    }
    Ok(())
}

/// Checks that every API server reads what each of them writes now.
pub fn are_shared(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let (mut names, now_ms) = (String::new(), Load::unix_ms());
    for node in &cluster.control_plane {
        let name = format!(" from-{node}-{now_ms}");
        let create = format!("{OWN_API} create secret generic{name} --from-literal=a=b");
        cluster.hosts.run(node, &create)?;
        names += &name;
    }
    for node in &cluster.control_plane {
        let what = "the API server reads a new Secret of each API server";
        cluster.check_on(stage, node, what, &format!("{OWN_API} get secrets{names}"));
    }
    Ok(())
}

/// Checks that etcd has values of this resource, and that all begin with `k8s:enc:` and this provider and key.
pub fn are_stored_with(
    stage: &mut Stage,
    hosts: &Bare,
    node: &str,
    resource: &str,
    (provider, key): (&str, &str),
) -> Result<()> {
    let get = format!("{ETCDCTL} --command-timeout 60s get --prefix /registry/{resource}/");
    let fields = hosts.run(node, &format!("{get} --count-only -w fields"))?;
    let count = fields
        .lines()
        .find_map(|line| line.strip_prefix("\"Count\" : "));
    let count: usize = count.context("etcdctl prints a count")?.parse()?;
    let prefixes =
        format!("{get} --print-value-only | LC_ALL=C grep -ao '^k8s:enc:[a-z]*:v1:[^:]*:' || true");
    let mut seen = BTreeMap::new();
    for prefix in hosts.run(node, &prefixes)?.lines() {
        *seen.entry(prefix.to_owned()).or_default() += 1;
    }
    let prefix = format!("k8s:enc:{provider}:v1:{key}:");
    stage.check_eq(
        &format!("all {count} {resource} in etcd begin with {prefix}"),
        &seen,
        &BTreeMap::from([(prefix, count)]),
    );
    Ok(())
}
