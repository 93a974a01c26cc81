//! The main use scenario: `quorate apply` bootstraps three control-plane nodes together, and starts them again after all hosts were off. kubectl and
//! etcdctl check the result.

use std::{fs, io::Read as _, os::unix::fs::PermissionsExt, time::Duration};

use anyhow::{Context, Result};
use flate2::read::MultiGzDecoder;
use serde_json::Value;

use super::cluster::{Cluster, HOSTS};
use crate::harness::stage::Stage;

/// Checks what `apply` has created.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, kubeconfig) = (&cluster.file, &cluster.api.kubeconfig);
    let mode = fs::metadata(kubeconfig)?.permissions().mode() & 0o777;
    stage.check_eq("the kubeconfig is for its owner only", &mode, &0o600);
    judge(stage, file, kubeconfig)?;
    ports(stage, file)?;
    nothing_to_do(stage, file)?;
    no_secrets(stage)
}

/// All hosts are off and their disks are kept, as after a reboot of this machine.
pub fn power_cycle(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = &cluster.file;
    for host in HOSTS {
        stage.succeed(&["local", "power-off", host, "-f", file])?;
    }
    stage.succeed(&["apply", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    judge(stage, file, &cluster.api.kubeconfig)?;
    nothing_to_do(stage, file)
}

/// Checks a cluster with the nodes and the subnet of [`Cluster`], with kubectl and etcdctl.
pub fn judge(stage: &mut Stage, file: &str, kubeconfig: &std::path::Path) -> Result<()> {
    let question = [
        "auth",
        "can-i",
        "get",
        "nodes",
        "--subresource=proxy",
        "--as=kube-apiserver-kubelet-client",
    ];
    let allowed = stage.kubectl(kubeconfig, &question).is_ok();
    stage.check("API servers may read logs from kubelets", allowed);
    let nodes: Value =
        serde_json::from_str(&stage.kubectl(kubeconfig, &["get", "nodes", "-o", "json"])?)?;
    let nodes = nodes["items"]
        .as_array()
        .context("kubectl lists nodes")?
        .clone();
    let ready = nodes
        .iter()
        .filter(|node| {
            let conditions = node["status"]["conditions"].as_array();
            conditions.is_some_and(|all| {
                all.iter()
                    .any(|one| one["type"] == "Ready" && one["status"] == "True")
            })
        })
        .count();
    stage.check_eq("all nodes are Ready (kubectl)", &ready, &4);
    let etcdctl = "ETCDCTL_API=3 etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/kubernetes/pki/etcd/ca.crt \
                   --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key";
    let members = stage.on_host(file, "cp-2", &format!("{etcdctl} member list"))?;
    let voters = members
        .lines()
        .filter(|line| line.contains("started") && line.trim_end().ends_with("false"))
        .count();
    stage.check_eq("etcd has three started voters (etcdctl)", &voters, &3);
    let endpoints: Value = serde_json::from_str(&stage.kubectl(
        kubeconfig,
        &["get", "endpointslices", "kubernetes", "-o", "json"],
    )?)?;
    let addresses = endpoints["endpoints"].as_array().map_or(0, Vec::len);
    stage.check_eq(
        "the `kubernetes` service has three addresses",
        &addresses,
        &3,
    );
    let tokens = stage.kubectl(
        kubeconfig,
        &["-n", "kube-system", "get", "secrets", "-o", "name"],
    )?;
    stage.check(
        "no bootstrap token and no certificate secret is left",
        !tokens.contains("bootstrap-token") && !tokens.contains("kubeadm-certs"),
    );
    let server = stage.on_host(file, "cp-2", "grep server: /etc/kubernetes/kubelet.conf")?;
    stage.check(
        "kubelets of control-plane nodes use their local API server",
        server.contains("172.31.61.12:6443"),
    );
    Ok(())
}

/// Checks that only the connections of the port matrix are possible between hosts. The cluster was built with these restrictions.
fn ports(stage: &mut Stage, file: &str) -> Result<()> {
    for (host, open) in [
        ("cp-1", "2379 2380 6443 10250 "),
        ("w-1", "6443 10250 "),
        ("lb-1", "6443 "),
    ] {
        let script = "for port in 22 2379 2380 6443 10250; do (timeout 2 bash -c \"exec 3<>/dev/tcp/172.31.61.12/$port\" 2>/dev/null \
                      && echo $port) & done | sort -n | tr '\\n' ' '; wait";
        let seen = stage.on_host(file, host, script)?;
        stage.check_eq(
            &format!("{host} reaches the control-plane ports of the port matrix"),
            &seen.as_str(),
            &open,
        );
    }
    Ok(())
}

/// Checks that a second `apply` reports that there is nothing to do, and changes nothing.
pub fn nothing_to_do(stage: &mut Stage, file: &str) -> Result<()> {
    let listing = "find /etc /usr/local/bin /opt/cni /var/lib/kubelet/config.yaml /var/lib/quorate -xdev -type f \
                   -not -path '*/fence.json' -not -name '*monitor-state*' -not -path '*/backups/*' -not -path '*/backup-work/*' -printf '%p %T@ %s\\n' | sort | sha256sum";
    let before: Vec<String> = ["cp-1", "cp-3", "w-1", "lb-1"]
        .iter()
        .map(|host| stage.on_host(file, host, listing))
        .collect::<Result<_>>()?;
    let again = stage.succeed(&["apply", "--yes", "-f", file])?;
    let said = String::from_utf8_lossy(&again.stdout).into_owned()
        + &String::from_utf8_lossy(&again.stderr);
    stage.check(
        "a second apply says that there is nothing to do",
        said.to_lowercase().contains("nothing to do"),
    );
    let after: Vec<String> = ["cp-1", "cp-3", "w-1", "lb-1"]
        .iter()
        .map(|host| stage.on_host(file, host, listing))
        .collect::<Result<_>>()?;
    stage.check_eq("and changed no file on any host", &after, &before);
    Ok(())
}

/// Waits until `quorate status` reports a healthy cluster.
pub fn healthy(stage: &mut Stage, file: &str, within: Duration) -> Result<()> {
    stage.wait("`quorate status` says healthy", within, |stage| {
        stage
            .quorate(&["status", "-f", file])
            .is_ok_and(|output| output.status.success())
    });
    Ok(())
}

/// Runs a drill, and checks its report.
pub fn drill(stage: &mut Stage, file: &str, which: &[&str]) -> Result<()> {
    let mut arguments = vec!["drill", "run"];
    arguments.extend(which);
    arguments.extend(["-f", file, "-o", "json"]);
    let report = stage.json(&arguments)?;
    let what = which.join(" ");
    stage.say(&format!(
        "{what}: longest gap new {} ms, kept {} ms, writes {} ms",
        report["newConnections"]["longestGapMs"],
        report["keptConnection"]["longestGapMs"],
        report["writes"]["longestGapMs"]
    ));
    stage.check(
        &format!("{what}: writes were acknowledged"),
        report["acknowledgedWrites"].as_u64().unwrap_or(0) > 50,
    );
    stage.check_eq(
        &format!("{what}: no rule of the history is broken"),
        &report["violations"],
        &Value::Array(vec![]),
    );
    for stream in ["newConnections", "keptConnection", "writes"] {
        let gap = report[stream]["longestGapMs"].as_u64().unwrap_or(u64::MAX);
        stage.check(
            &format!("{what}: gap of {stream} below the loose ceiling of 5 s (seen {gap} ms)"),
            gap < 5_000,
        );
    }
    Ok(())
}

/// Checks that neither the journal nor any other file of the operator's state contains a private key, a token or a certificate key.
fn no_secrets(stage: &mut Stage) -> Result<()> {
    let mut found = Vec::new();
    let mut left = vec![stage.directory.join("state")];
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(&directory)?.flatten() {
            let path = entry.path();
            if path.is_dir() {
                left.push(path);
                continue;
            }
            let mut bytes = fs::read(&path)?;
            if path.extension().is_some_and(|ending| ending == "gz") {
                let packed = std::mem::take(&mut bytes);
                MultiGzDecoder::new(packed.as_slice()).read_to_end(&mut bytes)?;
            }
            let text = String::from_utf8_lossy(&bytes);
            for secret in [
                "PRIVATE KEY",
                "AGE-SECRET-KEY",
                "certificateKey",
                "token-secret",
                "client-key-data",
            ] {
                if text.contains(secret) {
                    found.push(format!("{secret} in {}", path.display()));
                }
            }
        }
    }
    stage.check_eq(
        "no secret lies in the operator's state",
        &found,
        &Vec::new(),
    );
    Ok(())
}
