//! Converts an existing cluster with a single control-plane node whose endpoint Quorate does not manage: first behind the owner's load balancer, then
//! with DNS records only. The owner directs clients to the new control-plane nodes once they serve. Then the first one loses power.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    conversion::{
        ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, endpoint, new_kubeconfig, old_kubeconfig,
    },
    endpoints::{LB, cluster_file, points_to, server, trusted},
};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
        judge::Api,
        load::Load,
        stage::{Stage, said},
    },
    servers::nlb::{balancer_of_its_owner, lead},
};

const NAME: &str = "live-outside";
const SUBNET: &str = "172.31.77.0/24";

/// HTTP/2 pings tell a kubelet within 45 s that its control-plane node is down. It then tries the other DNS records.
const WORKERS_BACK: Duration = Duration::from_secs(180);

/// An endpoint that Quorate does not manage, and how its owner changes it.
struct Outside<'a> {
    /// The endpoint's kind in the cluster file.
    kind: &'static str,
    hosts: &'a Bare,
    /// Directs clients to these control-plane nodes.
    point_to: fn(&Bare, &[&str]) -> Result<()>,
    /// The control-plane nodes to which clients are directed before the conversion. A load balancer that checks `/readyz` may already include the new
    /// ones.
    before: &'static [&'static str],
    /// The exit code of a conversion before the owner has directed clients to the new control-plane nodes.
    ends_with: i32,
    /// The address at which the endpoint responds while the first control-plane node is off.
    answers: SocketAddr,
}

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    {
        let foreign = Foreign::make(stage, NAME, SUBNET, &Shape::default())?;
        let hosts = &foreign.hosts;
        let ca = hosts.run(FIRST_NODE, "cat /etc/kubernetes/pki/ca.crt")?;
        balancer_of_its_owner(stage, hosts, LB, &ca)?;
        points_to(hosts, NAME, &[LB])?;
        let outside = Outside {
            kind: "external",
            hosts,
            point_to: |hosts, control_plane_nodes| {
                let servers = control_plane_nodes
                    .iter()
                    .map(|control_plane_node| {
                        Ok((
                            (*control_plane_node).to_owned(),
                            server(hosts, control_plane_node)?,
                        ))
                    })
                    .collect::<Result<BTreeMap<_, _>>>()?;
                lead(hosts, LB, &servers)
            },
            before: &CONTROL_PLANE,
            ends_with: 0,
            answers: server(hosts, LB)?,
        };
        all_the_way(stage, &foreign, &outside)?;
    }
    stage.succeed(&["local", "destroy", "--cluster", NAME, "--yes"])?;
    stage.tell(NAME, Happened::AllDestroyed);
    let pinned = format!("state/quorate/clusters/{NAME}/known_hosts");
    fs::remove_file(stage.directory.join(pinned))?;

    let foreign = Foreign::make(stage, NAME, SUBNET, &Shape::default())?;
    let hosts = &foreign.hosts;
    let outside = Outside {
        kind: "dns",
        hosts,
        point_to: |hosts, control_plane_nodes| points_to(hosts, NAME, control_plane_nodes),
        before: &[FIRST_NODE],
        ends_with: 10,
        answers: server(hosts, "cp-2")?,
    };
    all_the_way(stage, &foreign, &outside)
}

fn all_the_way(stage: &mut Stage, foreign: &Foreign, outside: &Outside<'_>) -> Result<()> {
    let (kind, hosts) = (outside.kind, outside.hosts);
    (outside.point_to)(hosts, outside.before)?;
    let file = &cluster_file(stage, hosts, NAME, kind)?;
    trusted(stage, hosts, file)?;
    let old = old_kubeconfig(stage, hosts)?;
    let before = Before::look(foreign)?;
    let at_old = Load::start_at(&old, None, "quorate-live-old")?;
    let converts = format!("{kind}: conversion, at the old address");
    let part = [(converts.as_str(), at_old.now())];
    let accepted = [
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ];
    let converted = stage.quorate(&accepted)?;
    let ended = converted.status.code();
    stage.check_eq(
        &format!("{kind}: it is converted"),
        &ended,
        &Some(outside.ends_with),
    );
    if outside.before != CONTROL_PLANE {
        let words = said(&converted);
        stage.check(
            &format!("{kind}: it names the control-plane nodes that get no traffic yet"),
            CONTROL_PLANE[1..]
                .iter()
                .all(|control_plane_node| words.contains(control_plane_node)),
        );
        (outside.point_to)(hosts, &CONTROL_PLANE)?;
    }

    healthy(stage, file, Duration::from_secs(120))?;
    let address = outside.answers.ip().to_string();
    let api = Api::of(stage, file, Some((&endpoint(NAME), &address)))?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, foreign)?;
    for verb in [&accepted[..], &["apply", "--yes", "-f", file]] {
        let again = stage.succeed(verb)?;
        stage.check(
            &format!("{kind}: `{}` has nothing to do", verb[0]),
            said(&again).to_lowercase().contains("nothing to do"),
        );
    }
    at_old.finish_unharmed(stage, &part)?;

    let new = new_kubeconfig(stage, &old, file)?;
    let load = Load::start_at(&new, Some(outside.answers), "quorate-live-lost")?;
    let loses = format!("{kind}: the first control-plane node loses power");
    let lost = [(loses.as_str(), load.now())];
    hosts.power_off(FIRST_NODE)?;
    let began = Instant::now();
    stage.wait(
        &format!("{kind}: the others notice the loss of the first control-plane node"),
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
        &format!("{kind}: and everybody else is Ready"),
        WORKERS_BACK.saturating_sub(began.elapsed()),
        |stage| api.ready(stage).is_ok_and(|ready| ready == others),
    );
    let status = stage.quorate(&["status", "-f", file])?;
    stage.check_eq(
        &format!("{kind}: `quorate status` tells of the loss"),
        &(status.status.code(), said(&status).contains(FIRST_NODE)),
        &(Some(10), true),
    );
    load.finish(stage, &lost)
}
