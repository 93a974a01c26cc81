//! Renews the certificates of control-plane nodes, one node after the other, and the expired ones of kubelets. This also works while the API does not respond, because its certificates
//! have expired: only the hosts themselves are asked. No node is drained, because neither its API server nor its etcd restarts.

use std::collections::{BTreeMap, BTreeSet};

use super::{converge::security, draft::Draft, existing, lost, preflight};
use crate::{
    Intent, NodeName, Observation, Planning, Refusal, Spec,
    control_plane::certificates::{RENEWABLE, SignedCertificate},
    derived::next_boot,
    observation::HostFacts,
    state,
    step::{Place, Reason, Step},
};

/// `nodes` are the control-plane nodes to renew. Empty: all of them. With `signed`, these certificates are installed, and the hosts issue none.
pub(super) fn renew(
    intent: &Intent,
    seen: &Observation,
    nodes: &BTreeSet<NodeName>,
    within_days: u32,
    signed: &BTreeMap<NodeName, BTreeMap<String, SignedCertificate>>,
) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    let control_plane_nodes = intent.spec.control_plane.keys();
    for node in control_plane_nodes.filter(|node| nodes.is_empty() || nodes.contains(*node)) {
        // Every host has to respond before the first one is changed.
        let facts = match seen.host(node) {
            Ok(facts) => facts,
            Err(missing) => {
                draft.refuse(missing.into());
                continue;
            }
        };
        let Some(peer) = intent.spec.peer(node) else {
            continue;
        };
        let step = if signed.is_empty() {
            let renewed = state::CertificatesRenewed {
                node: peer,
                within_days,
            };
            if let Err(refusal) = can_issue(&renewed, facts) {
                draft.refuse(refusal);
            }
            Step::on_host(node, renewed.into(), Reason::Expires)
        } else if let Some(certificates) = signed.get(node) {
            let installed = state::CertificatesInstalled {
                node: peer,
                certificates: certificates.clone(),
            };
            Step::on_host(node, installed.into(), Reason::Asked)
        } else {
            continue;
        };
        let title = format!("Renew the certificates of {node}");
        // Without its kubelet, the node's components would not start again.
        let kubelet = lost::credentials(&intent.spec, node, Reason::Expires, false).filter(|_| {
            signed.is_empty() && next_boot::has_expired_kubelet(facts) && next_boot::can_sign(facts)
        });
        draft.stage(
            seen,
            &title,
            None,
            kubelet.into_iter().chain([step]).collect(),
        );
    }
    if nodes.is_empty() && signed.is_empty() {
        workers(intent, seen, &mut draft, false);
    }
    if signed.is_empty() {
        let all = intent.spec.machines().map(|(node, ..)| node);
        let chosen = all.filter(|node| nodes.is_empty() || nodes.contains(*node));
        kubelets(intent, seen, &mut draft, chosen, within_days);
    }
    mark_first(&intent.spec, seen, &mut draft);
    draft.finish()
}

/// A host without an ownership marker accepts no step, and `apply` needs valid certificates to write one.
pub(super) fn mark_first(spec: &Spec, seen: &Observation, draft: &mut Draft) {
    let has_step = |node: &NodeName| {
        let mut steps = draft.planning_stages.iter().flat_map(|stage| &stage.steps);
        steps.any(|step| step.on == Place::Host(node.clone()))
    };
    let steps: Vec<Step> = existing::unmarked(spec, seen)
        .into_iter()
        .filter(|node| has_step(node))
        .map(|node| {
            Step::on_host(
                node,
                state::Prepared::marked(spec, node).into(),
                Reason::Prerequisite,
            )
        })
        .collect();
    if !steps.is_empty() {
        draft.add("Mark the hosts", None, steps);
        draft.planning_stages.rotate_right(1);
    }
}

/// Renews the serving certificates that Quorate has signed for the kubelets of these nodes.
pub(super) fn kubelets<'a>(
    intent: &Intent,
    seen: &Observation,
    draft: &mut Draft,
    nodes: impl Iterator<Item = &'a NodeName>,
    within_days: u32,
) {
    let Some(signer) = intent.spec.control_plane.keys().next() else {
        return;
    };
    let nodes = nodes.filter(|node| security::is_signed(seen, node));
    let steps = nodes.filter_map(|node| security::signed(&intent.spec, signer, node, within_days));
    let title = "Renew the serving certificates of the kubelets";
    draft.stage(seen, title, None, steps.collect());
}

/// Kubelets renew their own certificates, but not after they have expired. `renews`: those that expire soon are replaced too.
pub(super) fn workers(intent: &Intent, seen: &Observation, draft: &mut Draft, renews: bool) {
    let spec = &intent.spec;
    let is_due = match renews {
        true => next_boot::has_expiring_kubelet,
        false => next_boot::has_expired_kubelet,
    };
    let expired = spec
        .workers
        .keys()
        .filter(|node| seen.host(node).is_ok_and(is_due));
    let signer = spec
        .control_plane
        .keys()
        .find(|node| seen.host(node).is_ok_and(next_boot::can_sign));
    let Some(signer) = signer else { return };
    let expired: Vec<&NodeName> = expired.collect();
    lost::workers_credentials(
        spec,
        seen,
        draft,
        signer,
        &expired,
        &Reason::Expires,
        renews,
    );
    let tokens = seen
        .api()
        .ok()
        .flatten()
        .and_then(|api| api.tokens.get().ok());
    if !expired.is_empty() || tokens.is_some_and(|tokens| !tokens.is_empty()) {
        let deleted = Step::on_host(
            signer,
            state::TokensDeleted {}.into(),
            Reason::NoLongerNeeded,
        );
        draft.follow_up("Clean up", deleted);
    }
}

/// Checks that the host has the CA's key for every certificate that it has to renew.
fn can_issue(wanted: &state::CertificatesRenewed, facts: &HostFacts) -> Result<(), Refusal> {
    let pki = facts.pki.get()?;
    let now_s = (facts.machine.get()?.clock_ms / 1000).cast_signed();
    let expires = |file: &str| {
        let certificate = pki.certificates.get(file);
        certificate.is_some_and(|certificate| wanted.expires(file, certificate, now_s))
    };
    let keys: BTreeSet<String> = RENEWABLE
        .into_iter()
        .filter(|(file, ca)| pki.missing.contains(ca.key) && expires(file))
        .map(|(_, ca)| ca.key.to_owned())
        .collect();
    if keys.is_empty() {
        return Ok(());
    }
    let node = wanted.node.name.clone();
    Err(Refusal::ExternalCa { node, keys })
}
