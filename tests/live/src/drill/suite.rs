//! Every fault that works over SSH.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{
    cluster::{Cluster, NAME, WITHIN, drill},
    passes,
};
use crate::{
    backup::restore::{create, ends_with},
    convert::existing,
    create::bring_up::healthy,
    harness::{
        pages::{self, Reading},
        stage::Stage,
    },
};

/// Runs the scenario `drill-suite`.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let directory = stage.directory.clone();
    let read = |name: &str| fs::read_to_string(directory.join(name));
    pages::run(
        stage,
        "drill-suite",
        &Reading {
            words: &[("prod", NAME)],
            directory: &directory,
            after: &|_, _| Ok(()),
        },
    )?;
    let report: Value = serde_json::from_str(&read("suite.json")?)?;
    let drills = report["drills"]
        .as_array()
        .context("the report has no drills")?;
    let faults: BTreeSet<_> = drills.iter().map(|one| one["fault"].as_str()).collect();
    stage.check_eq("different faults", &faults.len(), &20);
    stage.check(
        "the backup was restored",
        report["restore"]["passed"] == true,
    );
    stage.check(
        "each fault has a new pod, DNS queries, and load on every API server",
        drills.iter().all(|one| {
            [("objectives", 6), ("apiServers", 3)]
                .iter()
                .all(|(key, count)| one[key].as_object().is_some_and(|all| all.len() == *count))
        }),
    );
    for (fault, key, sign) in [
        ("freezeEtcd", "events", "etcd has elected"),
        ("freezeScheduler", "events", "has taken the Lease"),
        ("isolate", "notReady", "cp-"),
    ] {
        stage.check(
            &format!("{fault} shows `{sign}` in {key}"),
            drills
                .iter()
                .any(|one| one["fault"] == fault && one[key].to_string().contains(sign)),
        );
    }
    stage.check_eq(
        "the page has a timeline of each",
        &read("suite.html")?.matches("class=timeline").count(),
        &drills.len(),
    );
    stage.check(
        "the XML has no failure",
        read("suite.xml")?.contains(r#"failures="0" errors="0""#),
    );
    stage.check(
        "no namespace is left",
        !cluster.kubectl("get namespaces")?.contains("quorate"),
    );
    cluster.is_clean(stage)
}

/// Runs the scenario `drill-reboot`.
pub fn reboot(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let hosts = &cluster.hosts;
    hosts.run("cp-2", "systemctl disable kubelet; touch /run/same-boot")?;
    ends_with(
        stage,
        &drill("reboot --target cp-2"),
        3,
        "kubelet.service does not start at boot",
    )?;
    hosts.run("cp-2", "test -e /run/same-boot; systemctl enable kubelet")?;
    passes(stage, &["reboot", "--target", "cp-2", "--cluster", NAME])?;
    stage.check(
        "the host has booted",
        hosts.holds("cp-2", "test ! -e /run/same-boot"),
    );
    cluster.is_clean(stage)
}

/// Runs the scenario `drill-adopted`.
pub fn adopted(stage: &mut Stage) -> Result<()> {
    let (foreign, file) = existing::adopted(stage)?;
    // kubeadm has started both pods on the first node.
    foreign.on_first_node("kubectl -n kube-system delete $(kubectl -n kube-system get pods -l k8s-app=kube-dns -o name | head -1)")?;
    healthy(stage, &file, WITHIN)?;
    create(stage, &file)?;
    let address = foreign.hosts.address("lb-1")?.to_string();
    for fault in ["freeze-etcd", "kill-kubelet", "isolate"] {
        passes(
            stage,
            &[
                fault,
                "--away",
                "12",
                "--cluster",
                "live-existing",
                "--endpoint-address",
                &address,
                "-f",
                &file,
            ],
        )?;
    }
    Ok(())
}
