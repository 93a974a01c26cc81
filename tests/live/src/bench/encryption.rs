//! How long it takes to rewrite 10,000 Secrets with a new key: by Quorate, and with the kubectl commands of Kubernetes' documentation. Start at [`run`].

use std::time::Instant;

use anyhow::{Result, ensure};

use crate::{
    harness::{
        kill::{Ended, Place, run_until},
        stage::Stage,
    },
    security::{
        cluster::{Cluster, OWN_API},
        encryption::measured,
        keys,
        secrets::are_stored_with,
    },
};

const NODE: &str = "cp-1";

/// All API servers encrypt with the new key, and nothing is rewritten. At any later point kubectl's updates would not reach etcd.
const BEFORE_REWRITE: Place = Place::at_lines(&["\"stepStands\"", "\"pass\":\"writes\""], 3);

/// Runs the benchmark `bench-encryption`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let cluster = &Cluster::with_many_secrets(stage)?;
    let hosts = &cluster.hosts;
    let rotate = ["encryption", "rotate", "--yes", "-f", &cluster.file];
    let mut rows = Vec::new();
    for round in 0..super::rounds(1)? {
        let own = measured(stage, |stage| match round {
            0 => cluster.turn_on(stage, "encryption").map(drop),
            _ => stage.succeed(&rotate).map(drop),
        })?;
        let old = keys::only(stage, cluster)?;

        let ended = run_until(stage, &rotate, &BEFORE_REWRITE)?;
        ensure!(ended == Ended::Killed, "the rotation ended: {ended:?}");
        are_stored_with(stage, hosts, NODE, "secrets", ("secretbox", &old.name))?;
        let replace =
            format!("{OWN_API} get secrets -A -o json | {OWN_API} replace -f - >/dev/null");
        let began = Instant::now();
        hosts.run(NODE, &replace)?;
        let kubectl_s = began.elapsed().as_secs_f64();
        let new = keys::first(hosts, NODE)?;
        are_stored_with(stage, hosts, NODE, "secrets", ("secretbox", &new.name))?;
        stage.succeed(&rotate)?;
        rows.push((own, kubectl_s));
    }
    println!("| Quorate, s | its peak memory, MiB | kubectl, s |\n|---|---|---|");
    for (own, kubectl_s) in rows {
        let (time_s, peak_mib) = (own.time_s, own.peak_mib);
        println!("| {time_s:.1} | {peak_mib:.0} | {kubectl_s:.1} |");
    }
    Ok(())
}
