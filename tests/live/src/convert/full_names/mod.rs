//! One cluster whose hosts and nodes have fully qualified names, as on AWS, is converted and then restored. Start at [`CHAIN`].

mod away;
mod restore;

use anyhow::Result;

use super::conversion::{balancer_hosts, file_of, pinned};
use crate::{
    catalogue::{Chain, DEFAULT, Scenario, Tier},
    harness::{
        foreign::{Foreign, Names, Shape},
        stage::Stage,
    },
};

pub const CHAIN: Chain = Chain {
    name: "convert-full-names",
    tier: Tier::Full,
    kubernetes: DEFAULT,
    needs: &[],
    scenarios: &[
        Scenario {
            name: "convert-away",
            about: "a conversion with an unreachable worker; a second operator takes over while the first is suspended",
            run: |stage| stage.shared(Cluster::create, away::run),
        },
        Scenario {
            name: "convert-names",
            about: "nodes with fully qualified names: the backup of their conversion is restored, and the cluster is converted again",
            run: |stage| stage.shared(Cluster::create, restore::run),
        },
    ],
};

const NAME: &str = "live-names";
const SUBNET: &str = "172.31.81.0/24";

const CONTROL_PLANE: [&str; 3] = ["cp-1.example.org", "cp-2.example.org", "cp-3.example.org"];
const FIRST_NODE: &str = CONTROL_PLANE[0];
const WORKERS: [&str; 2] = ["ip-172-31-81-101.eu-central-1.compute.internal", "w-2"];
const LB: &str = "lb-1";

/// The shared cluster.
struct Cluster {
    foreign: Foreign,
    file: String,
    /// Whether it has three control-plane nodes.
    is_converted: bool,
}

impl Cluster {
    fn create(stage: &mut Stage) -> Result<Self> {
        let names = Names {
            control_plane_node: (FIRST_NODE, 11),
            workers: vec![(WORKERS[0], 101), (WORKERS[1], 102)],
            empty: vec![(CONTROL_PLANE[1], 12), (CONTROL_PLANE[2], 13), (LB, 201)],
        };
        let foreign = Foreign::make_of(stage, NAME, SUBNET, names, &Shape::default())?;
        let hosts = &foreign.hosts;
        let balancer = balancer_hosts(hosts)?;
        let file = file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &WORKERS)?;
        let all = [&CONTROL_PLANE[..], &WORKERS, &[LB]].concat();
        pinned(stage, hosts, &file, &all)?;
        Ok(Self {
            foreign,
            file,
            is_converted: false,
        })
    }
}
