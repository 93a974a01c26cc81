//! Renews the certificates of control-plane nodes, one node after the other. This also works while the API does not respond, because its certificates
//! have expired: only the hosts themselves are asked.

use std::collections::BTreeSet;

use super::{draft::Draft, preflight};
use crate::{
    Intent, NodeName, Observation, Planning,
    state::{self, HostState},
    step::{Reason, Step},
};

/// `nodes` are the control-plane nodes to renew. Empty: all of them.
pub(super) fn renew(
    intent: &Intent,
    seen: &Observation,
    nodes: &BTreeSet<NodeName>,
    within_days: u32,
) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    let control_plane_nodes = intent.spec.control_plane.keys();
    for node in control_plane_nodes.filter(|node| nodes.is_empty() || nodes.contains(*node)) {
        // Every host has to respond before the first one is changed.
        if let Err(missing) = seen.host(node) {
            draft.refuse(missing.into());
            continue;
        }
        let Some(peer) = intent.spec.peer(node) else {
            continue;
        };
        let renewed = HostState::CertificatesRenewed(state::CertificatesRenewed {
            node: peer,
            within_days,
        });
        let title = format!("Renew the certificates of {node}");
        let step = Step::on_host(node, renewed, Reason::Expires);
        draft.stage(seen, &title, None, vec![step]);
    }
    draft.finish()
}
