//! A converted cluster gets a patch release. The command is killed at every step, and a worker is lost before its turn.

use std::fs;

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    minor::{is_complete, name_version, stops},
    patch::{NEW, check_version},
};
use crate::{
    convert::conversion::{CONTROL_PLANE, cluster_file, trusted},
    harness::{
        foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
        judge::members,
        kill::at_every_step,
        stage::Stage,
    },
    servers::registry::Registry,
};

const NAME: &str = "live-upgrade-converted";
const SUBNET: &str = "172.31.106.0/24";
const GATEWAY: [u8; 4] = [172, 31, 106, 1];
const AWAY: &str = WORKERS[1];

/// Without this setting, containerd ignores mirrors when it pulls.
const WITH_MIRRORS: &str = r#"
printf '[plugins."io.containerd.cri.v1.images".registry]\nconfig_path = "/etc/containerd/certs.d"\n' >>/etc/containerd/config.toml
"#;

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let shape = Shape {
        everywhere: WITH_MIRRORS.into(),
        ..Shape::default()
    };
    let foreign = Foreign::make(stage, NAME, SUBNET, &shape)?;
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

    let paused = [&upgrade[..], &["--pause-after", WORKERS[0]]].concat();
    let killed = at_every_step(stage, &paused)?;
    for node in CONTROL_PLANE {
        for state in ["upgradeStaged", "controlPlaneUpgraded", "kubeletUpgraded"] {
            let is_killed = killed.contains(&(node.to_owned(), state.to_owned()));
            stage.check(&format!("a run was killed at {state} of {node}"), is_killed);
        }
    }

    hosts.power_off(AWAY)?;
    stage.tell(NAME, Happened::PoweredOff(AWAY.parse()?));
    let words = ["waiting: w-2 to answer", "`quorate remove w-2`"];
    stops(stage, &upgrade, &words)?;
    let text = fs::read_to_string(file)?;
    let lines = text.split_inclusive('\n');
    let rest = lines.filter(|line| !line.contains(&format!("name: {AWAY},")));
    fs::write(file, rest.collect::<String>())?;
    let accept = format!("worker-may-run={AWAY}");
    stage.succeed(&["remove", AWAY, "--accept", &accept, "--yes", "-f", file])?;
    stage.succeed(&upgrade)?;

    check_version(stage, hosts, &CONTROL_PLANE, CONTROL_PLANE.len() + 1, NEW)?;
    stage.check_eq(
        "etcd has the same members",
        &members(hosts, FIRST_NODE)?,
        &voters,
    );
    is_complete(stage, file)
}
