//! Nodes fail, and are replaced, added and removed.

pub mod control_plane_nodes;
pub mod drills;
pub mod guard;
pub mod workers;

use crate::catalogue::{Chain, DEFAULT, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "guard",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "guard",
            about: "a control-plane node boots with an empty etcd directory: it stays out of etcd, the load balancer and the endpoints",
            run: guard::run,
        }],
    },
    Chain {
        name: "workers",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "workers",
            about: "a worker is reinstalled, replaced by another host, and exchanged by apply; its pod moves each time",
            run: workers::run,
        }],
    },
    Chain {
        name: "guard-all",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "guard-all",
            about: "as `guard`, with each of three control-plane nodes in turn",
            run: guard::all,
        }],
    },
    Chain {
        name: "replace",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "replace",
            about: "under load: a dead control-plane node is replaced, then the healthy one that leads etcd",
            run: control_plane_nodes::replaced,
        }],
    },
    Chain {
        name: "replace-isolated",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "replace-isolated",
            about: "under load: a control-plane node that is cut off is replaced, and comes back",
            run: control_plane_nodes::isolated,
        }],
    },
    Chain {
        name: "count",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "count",
            about: "under load: a killed join is rolled back, two operators at once, three control-plane nodes to five and back",
            run: control_plane_nodes::counted,
        }],
    },
    Chain {
        name: "broken-off",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "broken-off",
            about: "under load: apply, killed at every step, replaces a control-plane node, then three become five and three again",
            run: control_plane_nodes::broken_off,
        }],
    },
    Chain {
        name: "drills",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "drills",
            about: "every drill: leader, follower, a node by name, power and freeze; reports as JSON; refused drills",
            run: drills::run,
        }],
    },
];
