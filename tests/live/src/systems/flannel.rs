//! Clusters with Flannel on another system than Debian 12: [`create`] has a new cluster, and [`convert`] one of kubeadm.

use std::{fs, time::Duration};

use anyhow::Result;
use quorate_local::System;

use super::hosts::{has_traits, use_sudo};
use crate::{
    convert::conversion::{
        self, ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, balancer_hosts, file_of, pinned,
    },
    create::bring_up::{drill, healthy},
    harness::{
        bare::Bare,
        foreign::{EMPTY_HOSTS, FIRST_NODE, Foreign, Names, Shape},
        judge::{Api, has_nothing_to_do, reach_services},
        load::Load,
        stage::{Stage, said},
    },
};

const WORKER: &str = "w-1";

const HEALTHY_WITHIN: Duration = Duration::from_secs(120);

/// The narrow rows of `docs/reference/ports.md`, as a host firewall that rejects everything else.
const FIREWALL: &str = "
cat >/etc/nftables.conf <<'END'
table inet firewall {
  chain input {
    type filter hook input priority 10
    ct state established,related accept
    iifname lo accept
    tcp dport { 22, 6443 } accept
    ip saddr { 172.31.107.0/24, 10.244.0.0/16 } tcp dport { 2379, 2380, 10250 } accept
    ip saddr 172.31.107.0/24 udp dport 8472 accept
    reject with icmpx admin-prohibited
  }
}
END
systemctl --quiet enable --now nftables
";

/// Creates three control-plane nodes with a shared address and a worker. The etcd leader loses power, and a node is replaced.
pub fn create(stage: &mut Stage, system: System) -> Result<()> {
    const NAME: &str = "live-system";
    let file = &stage.cluster("system.yaml").display().to_string();
    let bundle = stage.bundle.display().to_string();
    stage.succeed(&["init", "--name", NAME, "--bundle", &bundle, file])?;
    stage.settle_in("172.31.106.0/24", file)?;
    stage.without_backups(file)?;
    let with_default = fs::read_to_string(file)?;
    let keys = format!("kind: local, system: {}", system.as_str());
    let text = with_default.replace("kind: local", &keys);
    fs::write(file, &text)?;
    let apply = ["apply", "--yes", "-f", file];
    stage.succeed(&apply)?;

    let hosts = &Bare::open(NAME)?;
    let nodes = [&CONTROL_PLANE[..], &[WORKER]].concat();
    let api = Api::of(stage, file, None)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[WORKER])?;
    reach_services(stage, hosts, &nodes);
    has_traits(stage, hosts, WORKER, system);
    has_nothing_to_do(stage, &apply)?;

    fs::write(file, with_default)?;
    let refused = stage.quorate(&apply)?;
    let cause = format!("another system ({}, not debian-12)", system.as_str());
    stage.check(
        "the system of existing hosts cannot be changed",
        refused.status.code() == Some(2) && said(&refused).contains(&cause),
    );
    fs::write(file, text)?;

    drill(stage, file, &["power-loss", "--target", "leader"])?;
    healthy(stage, file, HEALTHY_WITHIN)?;
    stage.succeed(&["replace", "cp-2", "--yes", "-f", file])?;
    healthy(stage, file, HEALTHY_WITHIN)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[WORKER])?;
    reach_services(stage, hosts, &nodes);
    has_traits(stage, hosts, "cp-2", system);
    has_nothing_to_do(stage, &apply)
}

/// Converts a cluster under load, as a user with sudo and behind host firewalls. Then its first node loses power.
pub fn convert(stage: &mut Stage, system: System) -> Result<()> {
    const NAME: &str = "live-system-convert";
    stage.system = system;
    let names = Names {
        workers: vec![(WORKER, 101)],
        ..Names::default()
    };
    let foreign = Foreign::make_of(stage, NAME, "172.31.107.0/24", names, &Shape::default())?;
    let hosts = &foreign.hosts;
    let all = [
        &[FIRST_NODE, WORKER][..],
        &EMPTY_HOSTS.map(|(host, _)| host),
    ]
    .concat();
    for host in &all {
        hosts.run(host, FIREWALL)?;
    }
    let balancer = balancer_hosts(hosts)?;
    let file = &file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &[WORKER])?;
    use_sudo(hosts, &all, file)?;
    pinned(stage, hosts, file, &all)?;

    let old = conversion::old_kubeconfig(stage, hosts)?;
    let load = Load::start_light(&old, None, "quorate-live-old")?;
    let before = Before::look(&foreign)?;
    let part = [("conversion, at the old address", load.now())];
    let convert = [
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ];
    stage.succeed(&convert)?;
    healthy(stage, file, HEALTHY_WITHIN)?;
    let api = conversion::api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[WORKER])?;
    before.unharmed(stage, &foreign)?;
    load.finish_unharmed(stage, &part)?;
    reach_services(stage, hosts, &CONTROL_PLANE);
    has_traits(stage, hosts, "cp-2", system);
    has_nothing_to_do(stage, &convert)?;

    hosts.power_off(FIRST_NODE)?;
    api.misses(stage, FIRST_NODE);
    reach_services(stage, hosts, &CONTROL_PLANE[1..]);
    Ok(())
}
