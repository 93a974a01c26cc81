//! One cluster is repaired as `adopt` advises, converted and rolled back several times, and then converted for good. It already has a name for its
//! API. Start at [`CHAIN`].

mod advice;
mod back;
mod client_check;
mod retire;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::Result;

use super::conversion::{cluster_file, trusted};
use crate::{
    catalogue::{Chain, DEFAULT, Scenario, Tier},
    harness::{
        foreign::{FIRST_NODE, Foreign, Shape},
        stage::Stage,
    },
};

pub const CHAIN: Chain = Chain {
    name: "convert-rollback",
    tier: Tier::Full,
    kubernetes: DEFAULT,
    needs: &[],
    scenarios: &[
        Scenario {
            name: "advice",
            about: "seven problems of an existing cluster, each fixed with the commands and values that adopt prints",
            run: |stage| stage.shared(Cluster::create, advice::run),
        },
        Scenario {
            name: "convert-census",
            about: "under load at both addresses: a conversion stops at a remaining client, names it, and is rolled back without a failed request",
            run: |stage| stage.shared(Cluster::create, client_check::run),
        },
        Scenario {
            name: "convert-back",
            about: "under load: a conversion is rolled back from every checkpoint, then completed by runs that are killed at a seeded sample of steps",
            run: |stage| stage.shared(Cluster::create, back::run),
        },
        Scenario {
            name: "convert-retire",
            about: "under load: the old address is blocked once no client used it for a while, stays so after a power loss, and is opened again",
            run: |stage| stage.shared(Cluster::create, retire::run),
        },
    ],
};

const NAME: &str = "live-rollback";
const SUBNET: &str = "172.31.98.0/24";

/// The address of the first control-plane node.
const ADDRESS: &str = "172.31.98.11";

/// This machine's address on the hosts' network. Hosts cannot see which process connects from here.
const OPERATOR: &str = "172.31.98.1";

/// The API's name before the conversion. The new control-plane nodes and this machine do not resolve it.
const OLD_NAME: &str = "kube.live-rollback.internal";

/// The shared cluster.
struct Cluster {
    foreign: Foreign,
    file: String,
    /// An administrator's kubeconfig with [`ADDRESS`] as its server.
    old: PathBuf,
    /// Whether it has three control-plane nodes.
    is_converted: bool,
}

impl Cluster {
    fn create(stage: &mut Stage) -> Result<Self> {
        // The node's own address in kubeadm's configuration is one of the problems of `advice`. It does not prevent a conversion.
        let shape = Shape {
            endpoint: Some(OLD_NAME),
            cluster: format!(
                "controllerManager:\n  extraArgs: [{{ name: bind-address, value: {ADDRESS} }}]\n"
            ),
            etcd: format!(
                "    extraArgs: [{{ name: listen-metrics-urls, value: 'http://127.0.0.1:2381,http://{ADDRESS}:2381' }}]\n"
            ),
            ..Shape::default()
        };
        let foreign = Foreign::make(stage, NAME, SUBNET, &shape)?;
        let hosts = &foreign.hosts;
        let file = cluster_file(stage, hosts, NAME)?;
        trusted(stage, hosts, &file)?;
        let old = stage.directory.join("old.conf");
        let admin = hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?;
        fs::write(&old, admin.replace(OLD_NAME, ADDRESS))?;
        Ok(Self {
            foreign,
            file,
            old,
            is_converted: false,
        })
    }

    /// Waits until the writes of earlier loads are deleted. That work would delay the requests of the next load.
    fn await_deletions(&self, stage: &mut Stage) {
        stage.wait(
            "no namespace is terminating",
            Duration::from_secs(180),
            |_| {
                let namespaces = self.foreign.on_first_node("kubectl get namespaces");
                namespaces.is_ok_and(|list| !list.contains("Terminating"))
            },
        );
    }
}
