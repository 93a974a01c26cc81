//! A converted cluster gets a patch release. A worker is off before the upgrade and lost during it, and the command is killed at every step.

use std::{fs, time::Duration};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use crate::{
    bring_up::healthy,
    conversion::{CONTROL_PLANE, cluster_file, trusted},
    foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
    judge::members,
    killed::at_every_step,
    registry::Registry,
    stage::Stage,
    upgrade::{is_complete, name_version, stops},
    upgrade_patch::{NEW, check_version},
};

const NAME: &str = "live-upgrade-converted";
const SUBNET: &str = "172.31.106.0/24";
const GATEWAY: [u8; 4] = [172, 31, 106, 1];
const AWAY: &str = WORKERS[1];

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let foreign = Foreign::make(stage, NAME, SUBNET, &Shape::default())?;
    let hosts = &foreign.hosts;
    let file = &cluster_file(stage, hosts, NAME)?;
    trusted(stage, hosts, file)?;
    stage.succeed(&["convert", "--yes", "-f", file])?;
    let voters = members(hosts, FIRST_NODE)?;
    let registry = Registry::start_with(stage, GATEWAY.into(), NEW)?;
    for node in CONTROL_PLANE.into_iter().chain(WORKERS) {
        hosts.run(node, &registry.as_mirror())?;
    }
    name_version(stage, file, NEW)?;
    let upgrade = ["upgrade", "--yes", "-f", file];

    hosts.power_off(AWAY)?;
    stops(stage, &upgrade, &["refused[missing]", AWAY])?;
    stage.check(
        "no upgrade has begun",
        !hosts.holds(FIRST_NODE, "test -e /var/lib/quorate/upgrade.json"),
    );
    hosts.power_on(AWAY)?;
    healthy(stage, file, Duration::from_secs(180))?;

    let paused = [&upgrade[..], &["--pause-after", WORKERS[0]]].concat();
    let killed = at_every_step(stage, &paused)?;
    for node in CONTROL_PLANE {
        for state in ["upgradeStaged", "controlPlaneUpgraded", "kubeletUpgraded"] {
            let is_killed = killed.contains(&(node.to_owned(), state.to_owned()));
            stage.check(&format!("a run was killed at {state} of {node}"), is_killed);
        }
    }

    hosts.power_off(AWAY)?;
    stops(stage, &upgrade, &["refused[missing]", AWAY])?;
    let text = fs::read_to_string(file)?;
    let lines = text.split_inclusive('\n');
    let rest = lines.filter(|line| !line.contains(&format!("name: {AWAY},")));
    fs::write(file, rest.collect::<String>())?;
    stage.tell(NAME, Happened::ByHand);
    let accept = format!("worker-may-run={AWAY}");
    stage.succeed(&["remove", AWAY, "--accept", &accept, "--yes", "-f", file])?;
    stage.succeed(&upgrade)?;

    check_version(stage, hosts, CONTROL_PLANE.len() + 1, NEW)?;
    stage.check_eq(
        "etcd has the same members",
        &members(hosts, FIRST_NODE)?,
        &voters,
    );
    is_complete(stage, file)
}
