//! A dual-stack cluster of kubeadm is converted, and then gets settings from its cluster file. Start at [`run`].

use std::time::Duration;

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    conversion::{CONTROL_PLANE, balancer_hosts, file_of, pinned, refused},
    settings,
};
use crate::{
    create::{bring_up::healthy, dual_stack::has_both_families},
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Names, Shape},
        judge::has_nothing_to_do,
        stage::Stage,
    },
    upgrade::minor::stops,
};

const NAME: &str = "live-convert-dual";
const NODES: [&str; 4] = [FIRST_NODE, "cp-2", "cp-3", "w-1"];

/// Runs the scenario `convert-dual-stack`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let mut hosts = Bare::make(stage, NAME, "172.31.176.0/24", &[("lb-1", 201)])?;
    hosts.has_ipv6 = true;
    for (host, number) in [("cp-2", 12), ("cp-3", 13)] {
        hosts.grow(host, number)?;
    }
    let names = Names {
        control_plane_node: (FIRST_NODE, 11),
        workers: vec![("w-1", 101)],
        empty: Vec::new(),
    };
    let foreign = Foreign::make_among(stage, hosts, names, &Shape::default())?;
    let hosts = &foreign.hosts;
    let balancer = balancer_hosts(hosts)?;
    let file = &file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &["w-1"])?;
    pinned(stage, hosts, file, &[&NODES[..], &["lb-1"]].concat())?;

    let own = hosts.ipv6("cp-3")?;
    let address = |verb| format!("ip address {verb} {own}/64 dev host0");
    hosts.run("cp-3", &address("delete"))?;
    refused(stage, file, &["cp-3: expected an IPv6 address"])?;
    hosts.run("cp-3", &(address("add") + " nodad"))?;

    // A client whose kubeconfig has a name with an AAAA record connects like this.
    let (old, client) = (hosts.ipv6(FIRST_NODE)?, hosts.ipv6("w-1")?.to_string());
    let server = format!("--server https://[{old}]:6443 --tls-server-name kubernetes");
    let watch =
        format!("kubectl --kubeconfig /etc/kubernetes/kubelet.conf {server} get node w-1 --watch");
    hosts.run("w-1", &format!("systemd-run --unit client {watch}"))?;
    refused(stage, file, &["old-address-in-use", &client])?;
    hosts.run("w-1", "systemctl stop client")?;
    stage.succeed(&["convert", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(120))?;
    has_both_families(stage, hosts, &NODES, file)?;

    let retire = ["convert", "--retire-old-endpoint", "--yes", "-f", file];
    stage.succeed(&retire)?;
    let comes = format!("curl -sfkg -m 5 https://[{old}]:6443/livez");
    stage.check("a client comes over IPv6", hosts.holds("w-1", &comes));
    stops(stage, &retire, &["old-address-in-use", &client])?;
    stage.succeed(&["convert", "--keep-old-endpoint", "--yes", "-f", file])?;
    takes_settings(stage, hosts, file)
}

/// Nodes of kubeadm and of Quorate get the settings, and a replacement keeps them.
fn takes_settings(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    settings::write(file)?;
    settings::write_proxy_mode(file)?;
    for command in [&["tune"][..], &["replace", "cp-3"]] {
        // The model does not know that the owner has chosen nftables, and has no world for the runs from there on.
        stage.tell(NAME, Happened::ByHand);
        stage.succeed(&[command, &["--yes", "-f", file]].concat())?;
    }
    healthy(stage, file, Duration::from_secs(120))?;
    settings::hold(stage, hosts, CONTROL_PLANE)?;
    settings::has_proxy_mode(stage, hosts, &NODES, "ip6");
    has_nothing_to_do(stage, &["tune", "--yes", "-f", file])?;
    has_both_families(stage, hosts, &NODES, file)
}
