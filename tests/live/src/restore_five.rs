//! Three of five control-plane nodes are lost, and one of the two survivors was off during the last writes. The recovery has to keep them.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use crate::{
    bare::Bare,
    bring_up::healthy,
    continuity::Continuity,
    judge::{Api, ETCDCTL, leader},
    restore::destroy,
    stage::{Stage, said},
    upgrade::KUBECTL,
};

const NAME: &str = "live-recover-five";
const NODES: [&str; 5] = ["cp-1", "cp-2", "cp-3", "cp-4", "cp-5"];
const LOST: [&str; 3] = ["cp-3", "cp-4", "cp-5"];
const REVISION: &str = "jsonpath={.metadata.resourceVersion}";
const WRITES: usize = 5;
const WITHIN: Duration = Duration::from_secs(120);

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster(NAME, "172.31.131.0/24", 5, 0)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let (hosts, api) = (Bare::open(NAME)?, Api::of(stage, &file, None)?);

    // Losing a follower needs no election. If it were only isolated, TCP would deliver the writes later.
    let (ahead, behind) = match leader(&hosts, &NODES).is_ok_and(|node| node == "cp-2") {
        true => ("cp-2", "cp-1"),
        false => ("cp-1", "cp-2"),
    };
    hosts.power_off(behind)?;
    let written = write(stage, &hosts, ahead);
    let first = written.values().copied().min().unwrap_or_default();
    let last = written.values().copied().max().unwrap_or_default();
    for node in LOST {
        hosts.power_off(node)?;
    }
    // A leader would send its log to the other survivor.
    let has_no_leader = format!("{ETCDCTL} endpoint status -w json | grep 'etcdserver: no leader'");
    stage.wait("etcd has no leader", WITHIN, |_| {
        hosts.holds(ahead, &has_no_leader)
    });
    destroy(stage, &file, &LOST)?;
    hosts.power_on(behind)?;
    hosts.booted(behind)?;

    let output = said(&stage.succeed(&["recover", "--yes", "-f", &file])?);
    let saved = (
        saved_revision(&output, behind),
        saved_revision(&output, ahead),
    );
    stage.check(
        &format!(
            "both survivors are saved, and only {ahead} has revisions {first} to {last}: {saved:?}"
        ),
        matches!(saved, (Some(older), Some(newer)) if older < first && newer >= last),
    );
    stage.check(
        &format!("the recovery continues with the data of {ahead}"),
        output.contains(&format!("continues with the data of {ahead}")),
    );
    for (name, revision) in &written {
        let found = api.kubectl(
            stage,
            &[
                "get",
                "configmap",
                name,
                "--ignore-not-found",
                "-o",
                REVISION,
            ],
        )?;
        stage.check_eq(
            &format!("{name} is there with its revision"),
            &found,
            &revision.to_string(),
        );
    }
    let etcdctl = |words: &str| hosts.run(behind, &format!("{ETCDCTL} {words}"));
    Continuity::of_etcd(last, etcdctl)?.check(stage, "etcd");

    stage.wait(
        "the `kubernetes` service has five addresses",
        WITHIN,
        |stage| {
            api.serving(stage)
                .is_ok_and(|serving| serving.len() == NODES.len())
        },
    );
    healthy(stage, &file, WITHIN)?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    api.whole(stage, &hosts, &NODES, &[])
}

/// Creates ConfigMaps through the API server of a node, so that its etcd member has applied them. Returns the acknowledged ones with their revisions.
fn write(stage: &mut Stage, hosts: &Bare, node: &str) -> BTreeMap<String, u64> {
    let (mut written, mut attempts) = (BTreeMap::new(), 0);
    stage.wait("four members acknowledge writes", WITHIN, |_| {
        attempts += 1;
        let name = format!("write-{attempts}");
        let create = format!(
            "{KUBECTL} --server https://127.0.0.1:6443 --tls-server-name kubernetes --request-timeout 15s create configmap {name} -o '{REVISION}'"
        );
        let answer = hosts.run(node, &create).unwrap_or_default();
        if let Ok(revision) = answer.trim().parse::<u64>() {
            written.insert(name, revision);
        }
        written.len() == WRITES
    });
    written
}

/// The revision of a survivor, from the output of `quorate recover`.
fn saved_revision(output: &str, node: &str) -> Option<u64> {
    let (_, rest) = output.split_once(&format!("{node}: saved revision "))?;
    rest.split(' ').next()?.parse().ok()
}
