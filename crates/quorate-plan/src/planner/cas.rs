//! Re-signs the CAs with their keys, and renews what has expired with them. Start at [`add`].
//!
//! Old and re-signed CAs verify the same certificates, so hosts may get them in any order. Every component that reads them only when it starts
//! restarts afterwards.

use super::{
    certificates,
    draft::Draft,
    lost,
    passes::{self, Pass},
    preflight,
    rolling::{asked, votes},
};
use crate::{
    Intent, NodeName, Observation, Quorum, Reason, Refusal, SecretTransfer, Status, Step,
    derived::{cas, next_boot},
    kubeadm::Peer,
    state,
};

pub(super) fn add(
    intent: &Intent,
    seen: &Observation,
    within_days: u32,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let spec = &intent.spec;
    draft.refused = preflight::held(intent, seen);
    let peers = Vec::from_iter(spec.peers());
    for Peer { name, .. } in &peers {
        let pki = seen.host(name)?.pki.get()?;
        if pki.authority.is_none() {
            return Err(Refusal::CannotSign {
                node: name.clone(),
                what: "the CAs".to_owned(),
                why: "it lacks their keys, so only their owner can renew them".to_owned(),
            });
        }
    }
    let is_open = |step: &Step| !matches!(step.status(seen), Status::Reached(_));
    let is_due = |node: &NodeName| is_open(&asked(node, state::CasRenewed { of: None }));
    // An unreachable worker or load balancer must not keep the control plane down. A later run updates it.
    let responds = |node: &&NodeName| seen.host(node).is_ok();
    let copied = |node: &NodeName, of: Option<&NodeName>| Step {
        secret_transfer: of
            .cloned()
            .map(|from| match spec.control_plane.contains_key(node) {
                true => SecretTransfer::CaSet { from },
                false => SecretTransfer::ClusterCa { from },
            }),
        ..asked(node, state::CasRenewed { of: of.cloned() })
    };
    let first = &peers[0].name;
    let renewed = spec.control_plane.keys().skip(1).find(|node| !is_due(node));
    let others = spec.machines().map(|(node, ..)| node);
    let others = others.filter(|node| *node != first).filter(responds);
    let files = [
        Pass::Together("Re-sign the CAs", vec![copied(first, renewed)]),
        Pass::Together(
            "Copy the CAs to the other hosts",
            others.map(|node| copied(node, Some(first))).collect(),
        ),
    ];
    passes::add(intent, seen, draft, &files)?;

    for peer in &peers {
        let node = &peer.name;
        let kubelet = lost::credentials(spec, node, Reason::Expires, true);
        let mut steps = draft.open(seen, Vec::from_iter(kubelet));
        let leaves = state::CertificatesRenewed {
            node: peer.clone(),
            within_days,
        };
        // It also restarts the components whose kubeconfigs have changed.
        let leaves = Step::on_host(node, leaves.into(), Reason::Expires);
        steps.extend((is_due(node) || is_open(&leaves)).then_some(leaves));
        draft.add(&format!("Renew the certificates of {node}"), None, steps);
    }

    let loaded = |node: &Peer, votes| state::CasLoaded {
        node: node.clone(),
        votes,
    };
    let (expired, running): (Vec<&Peer>, Vec<&Peer>) = peers
        .iter()
        .partition(|peer| cas::locks_out_etcd(seen, &peer.name));
    let rescued = expired
        .iter()
        .map(|peer| asked(&peer.name, loaded(peer, false)));
    let serving = expired.iter().chain(&running).map(|peer| {
        let node = (*peer).clone();
        Step::on_host(&peer.name, state::Serving { node }.into(), Reason::Ready)
    });
    let mut restarts = vec![Pass::Together(
        "Restart the members whose CA has expired",
        rescued.collect(),
    )];
    if !expired.is_empty() || seen.api().is_err() {
        restarts.push(Pass::Together(
            "Wait for the control plane",
            serving.collect(),
        ));
    }
    // Without a quorum, the other nodes are planned after that.
    if expired.is_empty() || Quorum::of(seen).is_ok() {
        let state = |peer: &&Peer| (peer.name.clone(), loaded(peer, votes(spec, first)).into());
        restarts.push(Pass::Rolling(
            "Restart",
            running.iter().map(state).collect(),
        ));
    }
    passes::add(intent, seen, draft, &restarts)?;

    certificates::workers(intent, seen, draft, true);
    // Until the API responds again, only the worker itself can tell.
    let has_kubelet = |node: &NodeName| {
        let kubeconfigs = seen
            .host(node)
            .ok()
            .and_then(|facts| facts.kubeconfigs.get().ok());
        kubeconfigs.is_some_and(|all| all.contains_key("kubelet.conf"))
    };
    let is_node = |node: &&NodeName| match seen.api() {
        Ok(Some(_)) => next_boot::has_joined(spec, seen, node),
        Ok(None) | Err(_) => has_kubelet(node),
    };
    let workers = spec
        .workers
        .keys()
        .filter(is_node)
        .filter_map(|node| spec.peer(node));
    let workers = workers.map(|peer| asked(&peer.name, loaded(&peer, false)));
    draft.stage(
        seen,
        "Restart the kubelets of the workers",
        None,
        workers.collect(),
    );
    certificates::kubelets(
        intent,
        seen,
        draft,
        spec.machines().map(|(node, ..)| node),
        within_days,
    );
    let published = spec
        .control_plane
        .keys()
        .map(|node| asked(node, state::CaPublished {}));
    draft.stage(seen, "Restart the add-ons", None, published.collect());
    certificates::mark_first(spec, seen, draft);
    Ok(())
}
