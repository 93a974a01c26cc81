//! An existing cluster with a single control-plane node is converted to three that run the load balancer themselves, behind an address that they
//! share. Both addresses are under load. Then the node that holds the shared address loses power and comes back. The node that holds it by then
//! becomes the etcd leader and is replaced by another host.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use super::conversion::{
    ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, endpoint, file_with, new_kubeconfig, old_kubeconfig,
    pinned,
};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
        judge::{Api, ETCDCTL, leader, members, voters},
        load::Load,
        stage::{Stage, said},
        workload::Workload,
    },
};

const NAME: &str = "live-shared-address";
const SUBNET: &str = "172.31.79.0/24";
const SHARED: &str = "172.31.79.9";

/// A blank host that replaces a control-plane node at the end.
const SPARE: &str = "lb-1";

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let foreign = Foreign::make(stage, NAME, SUBNET, &Shape::default())?;
    let hosts = &foreign.hosts;
    let workload = Workload::start(stage, &foreign)?;
    let shared: SocketAddr = format!("{SHARED}:6443").parse()?;
    let file = &file(stage, hosts, &CONTROL_PLANE)?;
    pinned(
        stage,
        hosts,
        file,
        &[&CONTROL_PLANE[..], &WORKERS[..]].concat(),
    )?;

    let old = old_kubeconfig(stage, hosts)?;
    let at_old = Load::start_light(&old, None, "quorate-live-old")?;
    let before = Before::look(&foreign)?;
    let part_old = [("conversion, at the old address", at_old.now())];
    stage.succeed(&[
        "convert",
        "--pause-after",
        "certificate",
        "--yes",
        "-f",
        file,
    ])?;
    held_by_one(stage, hosts, file, &CONTROL_PLANE[..1], FIRST_NODE)?;
    let api = Api::of(stage, file, Some((&endpoint(NAME), SHARED)))?;
    let new = new_kubeconfig(stage, &old, file)?;
    let at_new = Load::start_light(&new, Some(shared), "quorate-live-new")?;
    let part_new = [("conversion, at the shared address", at_new.now())];
    stage.succeed(&[
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ])?;

    healthy(stage, file, Duration::from_secs(120))?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, &foreign)?;
    workload.unharmed(stage)?;
    workload.reader_moves(stage, file)?;
    held_by_one(stage, hosts, file, &CONTROL_PLANE, FIRST_NODE)?;
    let again = stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.check(
        "`apply` has nothing to do",
        said(&again).to_lowercase().contains("nothing to do"),
    );
    at_old.finish_unharmed(stage, &part_old)?;
    at_new.finish_unharmed(stage, &part_new)?;

    let load = Load::start_at(&new, Some(shared), "quorate-live-lost")?;
    let mut parts = vec![("who holds the address loses power", load.now())];
    let holder = loses_power(stage, hosts, &api, shared)?;
    workload.goes_on(stage)?;
    workload.reader_reads(
        stage,
        "without the control-plane node that held the address",
    )?;
    parts.push(("it comes back", load.now()));
    comes_back(stage, hosts, file, &holder)?;
    leads(stage, hosts, &holder)?;
    parts.push(("who holds it is replaced", load.now()));
    replaced(stage, hosts, &holder)?;
    load.finish(stage, &parts)
}

/// Cuts the power of the first control-plane node. Returns the node that holds the shared address afterwards.
fn loses_power(stage: &mut Stage, hosts: &Bare, api: &Api, shared: SocketAddr) -> Result<String> {
    hosts.power_off(FIRST_NODE)?;
    let lost = Instant::now();
    let answers = || TcpStream::connect_timeout(&shared, Duration::from_millis(200)).is_ok();
    stage.wait(
        "another control-plane node responds at the shared address",
        Duration::from_secs(30),
        |_| answers(),
    );
    stage.say(&format!(
        "the shared address answered again after {} ms",
        lost.elapsed().as_millis()
    ));
    stage.wait(
        "the others notice the loss of the control-plane node",
        Duration::from_secs(120),
        |stage| {
            api.ready(stage)
                .is_ok_and(|ready| !ready.contains(FIRST_NODE))
        },
    );
    let others: BTreeSet<String> = CONTROL_PLANE[1..]
        .iter()
        .map(|host| (*host).to_owned())
        .collect();
    let holders = holders(hosts, &CONTROL_PLANE[1..])?;
    stage.check(
        &format!("one of the others holds the address: {holders:?}"),
        holders.len() == 1 && holders.is_subset(&others),
    );
    holders
        .first()
        .cloned()
        .context("somebody holds the address")
}

/// The node comes back. It does not take the shared address from its current holder, and there is nothing left to do.
fn comes_back(stage: &mut Stage, hosts: &Bare, file: &str, holder: &str) -> Result<()> {
    hosts.power_on(FIRST_NODE)?;
    healthy(stage, file, Duration::from_secs(180))?;
    held_by_one(stage, hosts, file, &CONTROL_PLANE, holder)?;
    let again = stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.check(
        "`apply` has nothing to do when it is back",
        said(&again).to_lowercase().contains("nothing to do"),
    );
    Ok(())
}

/// Makes the node that is going to be replaced the etcd leader, too.
fn leads(stage: &mut Stage, hosts: &Bare, host: &str) -> Result<()> {
    let led = leader(hosts, &CONTROL_PLANE)?;
    if led != host {
        let members = members(hosts, host)?;
        let member = members.iter().find(|member| member.name == host);
        let id = &member.context("it is a member")?.id;
        hosts.run(&led, &format!("{ETCDCTL} move-leader {id}"))?;
    }
    let now = leader(hosts, &CONTROL_PLANE)?;
    stage.check_eq(&format!("{host} leads etcd"), &now.as_str(), &host);
    Ok(())
}

/// Replaces the node that holds the shared address, and checks that nothing of the load balancer is left on it.
fn replaced(stage: &mut Stage, hosts: &Bare, holder: &str) -> Result<()> {
    let stay: Vec<&str> = CONTROL_PLANE
        .into_iter()
        .filter(|host| *host != holder)
        .chain([SPARE])
        .collect();
    let file = &file(stage, hosts, &stay)?;
    pinned(stage, hosts, file, &[SPARE])?;
    stage.succeed(&["replace", holder, "--with", SPARE, "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    let wanted: BTreeSet<String> = stay.iter().map(|host| (*host).to_owned()).collect();
    let seen = voters(hosts, stay[0])?;
    stage.check_eq("etcd has the expected voters (etcdctl)", &seen, &wanted);
    let left = "pgrep -x keepalived || ss -ltn | grep -w 7443 || ip -o address | grep -w PLACE || \
                nft list tables | grep quorate || ls /etc/quorate/keepalived.conf /etc/quorate/lb.json \
                /etc/systemd/system/quorate-keepalived.service /etc/systemd/system/quorate-lb.service"
        .replace("PLACE", SHARED);
    let left = hosts.run(holder, &format!("{{ {left}; }} 2>/dev/null || true"))?;
    stage.check_eq(
        &format!("nothing of the load balancer and the address is left on {holder}"),
        &left.trim(),
        &"",
    );
    let gone = hosts.address(holder)?.to_string();
    for host in &stay {
        stage.check(
            &format!("keepalived on {host} does not know {holder} any more"),
            !hosts.holds(
                host,
                &format!("grep -qw {gone} /etc/quorate/keepalived.conf"),
            ),
        );
    }
    let now = holders(hosts, &stay)?;
    stage.check_eq("one of them holds the address", &now.len(), &1);
    let now = now.first().context("somebody holds the address")?;
    held_by_one(stage, hosts, file, &stay, now)
}

/// The nodes that hold the shared address, according to their kernels.
fn holders(hosts: &Bare, among: &[&str]) -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for host in among {
        if hosts
            .run(host, "ip -o -4 address")?
            .contains(&format!(" {SHARED}/32 "))
        {
            found.insert((*host).to_owned());
        }
    }
    Ok(found)
}

/// Checks that the kernels and `quorate status` agree on the node that holds the shared address.
fn held_by_one(
    stage: &mut Stage,
    hosts: &Bare,
    file: &str,
    among: &[&str],
    holder: &str,
) -> Result<()> {
    stage.check_eq(
        &format!("{holder} holds the shared address"),
        &holders(hosts, among)?,
        &[holder.to_owned()].into(),
    );
    let words = said(&stage.quorate(&["status", "-f", file])?);
    let line = format!("shared address: {SHARED}, held by {holder}");
    let survives = if among.len() > 1 { "yes" } else { "no" };
    let survives = format!("survives the loss of the load balancer: {survives}");
    let told = words.contains(&line) && words.contains(&survives);
    stage.check("and `quorate status` says so", told);
    if !told {
        stage.say(&words);
    }
    Ok(())
}

fn file(stage: &Stage, hosts: &Bare, control_plane_nodes: &[&str]) -> Result<String> {
    let balancer = format!("on: controlPlane, address: {SHARED}");
    file_with(stage, hosts, NAME, &balancer, control_plane_nodes)
}
