//! Kubelets that do not run, with the reason if it is known.

use super::Problem;
use crate::{Intent, Observation};

/// Checks the nodes in the file that have joined. These are nodes that the API has, or, if the API does not respond, nodes with a kubelet.conf.
pub(super) fn problems(intent: &Intent, seen: &Observation) -> Vec<Problem> {
    let spec = &intent.spec;
    let api = seen.api().ok().flatten();
    let nodes = api.and_then(|api| api.nodes.get().ok());
    let mut found = Vec::new();
    for node in spec.control_plane.keys().chain(spec.workers.keys()) {
        // Hosts that were not observed are reported elsewhere.
        let Ok(facts) = seen.host(node) else { continue };
        let (Ok(kubeconfigs), Ok(units)) = (facts.kubeconfigs.get(), facts.units.get()) else {
            continue;
        };
        let Some(unit) = units.get("kubelet").filter(|unit| !unit.active) else {
            continue;
        };
        let joined = match nodes {
            Some(nodes) => nodes.contains_key(node),
            None => kubeconfigs.contains_key("kubelet.conf"),
        };
        // Shortly after a boot it may not have been started yet.
        if !joined || matches!(facts.booting.get(), Ok(true)) {
            continue;
        }
        let data = facts.etcd_data.get();
        let emptied = data.is_ok_and(|data| data.marker.is_some() && !data.wal);
        let swaps = facts.machine.get().is_ok_and(|machine| machine.swap);
        let refuses = matches!(facts.kubelet.get(), Ok(Some(kubelet)) if kubelet.refuses_swap());
        let restoring = matches!(facts.restore.get(), Ok(Some(record)) if record.blocks_kubelet);
        let why = if restoring {
            "a restore has stopped it: run `quorate restore` or `quorate recover` again"
        } else if emptied {
            "the etcd data of this host, which was a voter, is gone: it must not start an empty etcd"
        } else if swaps && refuses {
            "it refuses to start while swap is in use: run `swapoff -a`, and remove it from /etc/fstab"
        } else {
            "`journalctl -u kubelet` on that host shows why"
        };
        found.push(Problem {
            on: node.to_string(),
            what: format!("kubelet is not running ({}): {why}", unit.state),
        });
    }
    found
}
