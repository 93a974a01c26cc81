//! A conversion with DNS records alone. The owner adds records for the new control-plane nodes once they serve. Then the first one loses power.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::Result;

use super::{Cluster, NAME, cluster_file, points_to, server};
use crate::{
    convert::conversion::{
        ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, endpoint, new_kubeconfig, old_kubeconfig,
    },
    create::bring_up::healthy,
    harness::{
        foreign::{FIRST_NODE, WORKERS},
        judge::{Api, has_nothing_to_do},
        load::Load,
        stage::{Stage, said},
    },
};

/// HTTP/2 pings tell a kubelet within 45 s that its control-plane node is down. It then tries the other DNS records.
const WORKERS_BACK: Duration = Duration::from_secs(180);

/// Leaves the first node off, so it is the last scenario of its chain.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let foreign = &cluster.foreign;
    let hosts = &foreign.hosts;
    points_to(hosts, NAME, &[FIRST_NODE])?;
    let file = &cluster_file(stage, hosts, NAME, "dns")?;
    let old = old_kubeconfig(stage, hosts)?;
    let before = Before::look(foreign)?;
    let at_old = Load::start_light(&old, None, "quorate-live-old")?;
    let part = [("conversion, at the old address", at_old.now())];
    let accepted = [
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ];
    let converted = stage.quorate(&accepted)?;
    stage.check_eq(
        "it is converted, and degraded without the new records",
        &converted.status.code(),
        &Some(10),
    );
    let words = said(&converted);
    stage.check(
        "it names the control-plane nodes that get no traffic yet",
        CONTROL_PLANE[1..].iter().all(|node| words.contains(node)),
    );
    points_to(hosts, NAME, &CONTROL_PLANE)?;

    healthy(stage, file, Duration::from_secs(120))?;
    // It still responds while the first control-plane node is off.
    let second = server(hosts, CONTROL_PLANE[1])?;
    let address = second.ip().to_string();
    let api = Api::of(stage, file, Some((&endpoint(NAME), &address)))?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, foreign)?;
    has_nothing_to_do(stage, &accepted)?;
    has_nothing_to_do(stage, &["apply", "--yes", "-f", file])?;
    at_old.finish_unharmed(stage, &part)?;

    let new = new_kubeconfig(stage, &old, file)?;
    let load = Load::start_at(&new, Some(second), "quorate-live-lost")?;
    let lost = [("the first control-plane node loses power", load.now())];
    hosts.power_off(FIRST_NODE)?;
    let began = Instant::now();
    stage.wait(
        "the others notice the loss of the first control-plane node",
        Duration::from_secs(120),
        |stage| {
            api.ready(stage)
                .is_ok_and(|ready| !ready.contains(FIRST_NODE))
        },
    );
    let others: BTreeSet<String> = CONTROL_PLANE[1..]
        .iter()
        .chain(&WORKERS)
        .map(|host| (*host).to_owned())
        .collect();
    stage.wait(
        "and all other nodes are Ready",
        WORKERS_BACK.saturating_sub(began.elapsed()),
        |stage| api.ready(stage).is_ok_and(|ready| ready == others),
    );
    let status = stage.quorate(&["status", "-f", file])?;
    stage.check_eq(
        "`quorate status` tells of the loss",
        &(status.status.code(), said(&status).contains(FIRST_NODE)),
        &(Some(10), true),
    );
    load.finish(stage, &lost)
}
