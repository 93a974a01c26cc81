//! The nodes' monitor, with Debian's Prometheus, node_exporter and Alertmanager, and a receiver for heartbeats and messages.

mod alarms;
mod calls;
mod cluster;
mod quiet;
mod receiver;

use self::cluster::Cluster;
use crate::catalogue::{Chain, OLDEST, Scenario, Tier};

/// `monitor-replace` removes the URLs, so it is the last one.
pub const CHAINS: &[Chain] = &[Chain {
    name: "monitor",
    tier: Tier::Full,
    kubernetes: OLDEST,
    needs: &[],
    scenarios: &[
        Scenario {
            name: "monitor-rules",
            about: "promtool tests the alert rules, and each has a test and a runbook",
            run: quiet::rules,
        },
        Scenario {
            name: "monitor-quiet",
            about: "ten healthy minutes and a rolling reboot cause no alarm; test messages, the dashboard's queries and the components' metrics work",
            run: |stage| stage.shared(Cluster::create, quiet::run),
        },
        Scenario {
            name: "monitor-drill",
            about: "a drill that cuts a node off causes no alarm",
            run: |stage| stage.shared(Cluster::create, quiet::drill),
        },
        Scenario {
            name: "monitor-loss",
            about: "a node loses power: alert, message and missing heartbeat are seen within five minutes, and resolve after its return",
            run: |stage| stage.shared(Cluster::create, alarms::loss),
        },
        Scenario {
            name: "monitor-quorum",
            about: "two nodes are lost after an operation was abandoned, and the survivor raises the alarm",
            run: |stage| stage.shared(Cluster::create, alarms::quorum),
        },
        Scenario {
            name: "monitor-calls",
            about: "failed backups silence the heartbeat; a chat's message passes TLS and a proxy",
            run: |stage| stage.shared(Cluster::create, calls::run),
        },
        Scenario {
            name: "monitor-replace",
            about: "a new node gets the URLs from another one, `monitoring: false` leaves no file, and a cluster without the monitor gets it",
            run: |stage| stage.shared(Cluster::create, alarms::replace),
        },
    ],
}];
