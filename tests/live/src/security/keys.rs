//! The encryption keys on the hosts, and what Quorate says about them. Start at [`only`].

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{cluster::Cluster, secrets};
use crate::harness::{
    bare::Bare,
    stage::{Stage, said},
};

const FILE: &str = "/etc/kubernetes/pki/quorate-encryption.yaml";

/// A key in Quorate's file.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub name: String,
    /// In base64.
    pub secret: String,
}

/// The secretbox keys of a node. It encrypts with the first one.
pub fn of(hosts: &Bare, node: &str) -> Result<Vec<Key>> {
    let file: Value = serde_json::from_str(&hosts.run(node, &format!("cat {FILE}"))?)?;
    let mut all = Vec::new();
    for provider in providers(&file) {
        for key in provider["secretbox"]["keys"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let text = |field| key[field].as_str().context("a key lacks name or secret");
            let key = Key {
                name: text("name")?.to_owned(),
                secret: text("secret")?.to_owned(),
            };
            if !all.contains(&key) {
                all.push(key);
            }
        }
    }
    Ok(all)
}

/// The key with which a node encrypts.
pub fn first(hosts: &Bare, node: &str) -> Result<Key> {
    let key = of(hosts, node)?.into_iter().next();
    key.with_context(|| format!("{node} has no secretbox key"))
}

fn providers(file: &Value) -> impl Iterator<Item = &Value> {
    let rules = file["resources"].as_array().into_iter().flatten();
    rules.flat_map(|rule| rule["providers"].as_array().into_iter().flatten())
}

/// Checks the state and the exit code of `encryption status`, and returns its JSON.
pub fn state_is(stage: &mut Stage, cluster: &Cluster, state: &str, code: i32) -> Result<Value> {
    let output = stage.quorate(&["encryption", "status", "-o", "json", "-f", &cluster.file])?;
    let status: Value = serde_json::from_slice(&output.stdout).with_context(|| said(&output))?;
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let nodes = Vec::from_iter(nodes.filter_map(|node| node["name"].as_str()));
    stage.check_eq(
        &format!("`encryption status` says `{state}`, with all control-plane nodes"),
        &(&status["state"], output.status.code(), &nodes),
        &(&json!(state), Some(code), &cluster.control_plane),
    );
    if status["state"] != state {
        stage.say(&said(&output));
    }
    Ok(status)
}

/// Checks that all API servers have one and the same key, and that all Secrets are encrypted with it and readable. Returns the key.
pub fn only(stage: &mut Stage, cluster: &Cluster) -> Result<Key> {
    let (hosts, nodes) = (&cluster.hosts, &cluster.control_plane);
    let key = first(hosts, nodes[0])?;
    let status = state_is(stage, cluster, "on", 0)?;
    stage.check_eq("it names the key", &status["key"], &json!(key.name));
    stage.check("that is Quorate's", key.name.starts_with("quorate-"));
    let mut all = BTreeSet::new();
    for node in nodes {
        let own = of(hosts, node)?;
        let names = Vec::from_iter(own.iter().map(|key| &key.name));
        stage.check_eq(&format!("{node} has one key"), &names, &vec![&key.name]);
        all.extend(own);
        let used = format!(
            "stat -c %a {FILE} | grep -x 600
             grep -zx -e --encryption-provider-config={FILE} /proc/$(pgrep -xn kube-apiserver)/cmdline
             grep -F -e --encryption-provider-config={FILE} /etc/kubernetes/manifests/kube-apiserver.yaml"
        );
        let what = "the API server runs with the file, which only root reads";
        cluster.check_on(stage, node, what, &used);
    }
    stage.check_eq("all nodes have the same secret", &all.len(), &1);
    let stored = ["-n", "kube-system", "get", "cm", "kubeadm-config", "-oyaml"];
    let stored = cluster.api.kubectl(stage, &stored)?;
    stage.check("kubeadm-config names the file", stored.contains(FILE));
    secrets::are_stored_with(stage, hosts, nodes[0], "secrets", ("secretbox", &key.name))?;
    secrets::are_readable(stage, cluster)?;
    Ok(key)
}

/// Checks that no node has a dropped key below these folders.
pub fn is_gone(stage: &mut Stage, cluster: &Cluster, secret: &str, folders: &str) -> Result<()> {
    let search = format!(
        "grep -rlsF --exclude-dir=bundles --exclude-dir=bin -e '{secret}' {folders} || true"
    );
    for node in cluster.nodes() {
        let what = format!("no file of {node} has the old key");
        stage.check_eq(&what, &cluster.hosts.run(node, &search)?.as_str(), &"");
    }
    Ok(())
}
