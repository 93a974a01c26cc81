//! One cluster with the settings that Quorate would choose is adopted, filled with objects and converted. Its hosts are then compared with those that
//! `quorate apply` builds. Start at [`CHAIN`].

mod alike;
mod large;
mod via;

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;

use super::conversion::{CONTROL_PLANE, api, cluster_file, names, trusted};
use crate::{
    catalogue::{Chain, DEFAULT, Need, Scenario, Tier},
    create::bring_up::healthy,
    harness::{
        foreign::{Foreign, Shape, WORKERS},
        host_state,
        stage::Stage,
    },
};

pub const CHAIN: Chain = Chain {
    name: "convert-plain",
    tier: Tier::Full,
    kubernetes: DEFAULT,
    needs: &[Need::Ansible],
    scenarios: &[
        Scenario {
            name: "adopt-via",
            about: "adopt reads the nodes and the version of an existing cluster from its API",
            run: |stage| stage.shared(Cluster::create, via::run),
        },
        Scenario {
            name: "convert-large",
            about: "10,000 Secrets and 1,500 large CRDs are searched, an image with a short name is copied from a worker, and the cluster is converted; then apply, a play and a replacement",
            run: |stage| stage.shared(Cluster::create, large::run),
        },
        Scenario {
            name: "convert-alike",
            about: "hosts of a converted cluster equal those that apply creates: files, flags, units, settings and images",
            run: |stage| stage.shared(Cluster::create, alike::run),
        },
    ],
};

const NAME: &str = "live-plain";
const SUBNET: &str = "172.31.72.0/24";

/// The shared cluster.
struct Cluster {
    foreign: Foreign,
    file: String,
    /// The inventory of the hosts right after the conversion, before a play or a replacement has changed them. `None`: it is not converted.
    converted: Option<BTreeSet<String>>,
}

impl Cluster {
    fn create(stage: &mut Stage) -> Result<Self> {
        // The cluster name and key algorithm that Quorate uses. Other chains cover kubeadm's default name and RSA.
        let shape = Shape {
            cluster: format!("clusterName: {NAME}\nencryptionAlgorithm: ECDSA-P256\n"),
            ..Shape::default()
        };
        let foreign = Foreign::make(stage, NAME, SUBNET, &shape)?;
        let file = cluster_file(stage, &foreign.hosts, NAME)?;
        trusted(stage, &foreign.hosts, &file)?;
        Ok(Self {
            foreign,
            file,
            converted: None,
        })
    }

    /// Converts the cluster, and returns the inventory of its hosts.
    fn convert(&self, stage: &mut Stage, healthy_within: Duration) -> Result<BTreeSet<String>> {
        let (hosts, file) = (&self.foreign.hosts, &self.file);
        stage.succeed(&["convert", "--yes", "-f", file])?;
        healthy(stage, file, healthy_within)?;
        api(stage, hosts, file, NAME)?.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
        host_state::taken(hosts, &names())
    }
}
