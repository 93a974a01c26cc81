//! Nodes fail, and are replaced, added and removed. [`guard`] changes no node, and runs in a chain of [`crate::create`].

mod cluster;
pub mod control_plane_nodes;
pub mod guard;
mod interrupted;
mod replace;
mod workers;

use self::cluster::Cluster;
use crate::{
    catalogue::{Chain, DEFAULT, Scenario, Tier},
    create::killed,
};

pub const CHAINS: &[Chain] = &[Chain {
    name: "membership",
    tier: Tier::Full,
    kubernetes: DEFAULT,
    needs: &[],
    scenarios: &[
        Scenario {
            name: "killed",
            about: "apply, killed at a sample of its steps and started again, ends in the same cluster",
            run: |stage| {
                stage.shared(Cluster::create_with_kills, |stage, cluster| {
                    let kubeconfig = &cluster.control_plane.api().kubeconfig;
                    killed::check(stage, cluster.file(), kubeconfig)
                })
            },
        },
        Scenario {
            name: "join-rollback",
            about: "under load: a join is killed halfway, and repair rolls it back",
            run: |stage| stage.shared(Cluster::create, interrupted::roll_back),
        },
        Scenario {
            name: "replace",
            about: "under load: the healthy node that leads etcd is replaced, and the second of two operators is refused",
            run: |stage| stage.shared(Cluster::create, replace::leader),
        },
        Scenario {
            name: "replace-isolated",
            about: "under load: a control-plane node that is cut off is replaced, and comes back",
            run: |stage| stage.shared(Cluster::create, replace::isolated),
        },
        Scenario {
            name: "replace-killed",
            about: "under load: apply, killed at a sample of its steps, replaces a control-plane node",
            run: |stage| stage.shared(Cluster::create, interrupted::replace),
        },
        Scenario {
            name: "resize-killed",
            about: "under load: apply, killed at a sample of its steps, goes from three control-plane nodes to five and back",
            run: |stage| stage.shared(Cluster::create, interrupted::resize),
        },
        Scenario {
            name: "workers",
            about: "a worker is reinstalled, replaced by another host, and exchanged by apply; its pod moves each time",
            run: |stage| stage.shared(Cluster::create, workers::run),
        },
    ],
}];
