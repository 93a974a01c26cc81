//! Gives running nodes back what they have lost: images, files, units and rights. Start at [`restore`].
//!
//! This is a plan of its own, before everything else that `apply` does. It needs neither a quorum nor an API server, because the loss may be
//! the reason that there is none. It creates no CA and no etcd data, and stops no pod.

use std::collections::BTreeSet;

use super::{
    converge::{Convergence, security},
    draft::Draft,
    preflight, rolling, situation,
};
use crate::{
    Intent, NodeName, Observation, Planning, Refusal, Spec,
    control_plane::{
        change::Change,
        encryption::is_managed,
        pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    },
    derived::{
        edited, encryption,
        next_boot::{self, Fault, Source, is_own},
        peer_manifests::{Common, pod_at},
        revocation,
    },
    guard,
    kubeadm::ClusterSettings,
    observation::{FileKind, HostFacts},
    primitives::version::Version,
    refusal::RefusalCode,
    state::{self, HostState},
    step::{Reason, SecretTransfer, Step},
};

/// `None`: no node has lost anything that this plan can restore.
pub(super) fn restore(intent: &Intent, seen: &Observation) -> Option<Planning> {
    // The other steps may wait for an API server, which does not start from a damaged image.
    if let Some(planning) = images(intent, seen) {
        return Some(planning);
    }
    let mut planning = Draft::of(|draft| add_all(intent, seen, draft));
    if planning.plan.is_empty() {
        return (!planning.refused.is_empty()).then_some(planning);
    }
    // A refusal about the endpoint does not hold up the rest. The other plan reports it.
    let first = Draft::of(|draft| endpoint(intent, seen, draft));
    planning.plan.stages.splice(0..0, first.plan.stages);
    Some(planning)
}

/// Restores damaged images. That stops no container, so it needs no permit. `None`: no node that has joined has one.
pub(super) fn images(intent: &Intent, seen: &Observation) -> Option<Planning> {
    let (spec, bundle) = (&intent.spec, &intent.bundle);
    let mut steps = Vec::new();
    for (node, ..) in spec.machines() {
        let Ok(facts) = seen.host(node) else { continue };
        let images: BTreeSet<String> = facts.damaged_images.keys().cloned().collect();
        if images.is_empty()
            || !is_own(spec, node, facts)
            || !next_boot::has_joined(spec, seen, node)
        {
            continue;
        }
        // The host takes a blob from any of its bundles, or else from the registry.
        let mut id = String::new();
        if !bundle.id.is_empty() && bundle.images.values().any(|own| images.contains(own)) {
            id.clone_from(&bundle.id);
            steps.push(lost(node, state::Bundle { id: id.clone() }));
        }
        let restored = state::Images {
            bundle: id,
            images,
            of: None,
        };
        steps.push(lost(node, restored));
    }
    let mut draft = Draft::default();
    draft.stage(seen, "Restore damaged images", None, steps);
    Some(draft.finish()).filter(|planning| !planning.plan.is_empty())
}

/// Restores the load balancers and the shared address while an API server serves. The other steps may depend on that: a worker requests its
/// certificate at the endpoint, and a reload of systemd ends a load balancer whose unit is lost. keepalived does not give up the address then if
/// its check is lost too, because it counts a script that cannot be started as a success.
fn endpoint(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Refusal> {
    let spec = &intent.spec;
    let serves = |node: &&NodeName| {
        next_boot::has_joined(spec, seen, node)
            && matches!(seen.api_at(node), Ok(Some(view)) if view.readyz.ready)
    };
    let serving: Vec<&NodeName> = spec.control_plane.keys().filter(serves).collect();
    let Some(authority) = next_boot::authority(spec, seen).filter(|_| !serving.is_empty()) else {
        return Ok(());
    };
    let convergence =
        Convergence::of_foreign(intent, seen, settings(intent, seen)?, BTreeSet::new());
    let (mut steps, mut sharers) = (Vec::new(), BTreeSet::new());
    for (node, _) in spec.balancers() {
        let Ok(facts) = seen.host(node) else { continue };
        let (Ok(balancer), Ok(sharing)) = (facts.balancer.get(), facts.sharing.get()) else {
            continue;
        };
        // The other plan adds a control-plane node that does not share the address yet, after its peers know it.
        let shares = sharing.share.is_some();
        let had_balancer = !spec.control_plane.contains_key(node)
            || ((shares || balancer.is_some()) && next_boot::has_joined(spec, seen, node));
        if !had_balancer || !is_own(spec, node, facts) {
            continue;
        }
        // One that works keeps its binary, and its connections.
        if !matches!(balancer, Some(own) if own.active && !own.binary.is_empty()) {
            steps.push(convergence.load_balancer(node, Reason::Lost));
        }
        steps.extend(
            serving
                .iter()
                .map(|backend| convergence.backend(node, authority, backend)),
        );
        sharers.extend(shares.then(|| node.clone()));
    }
    draft.stage(seen, "Restore the load balancers", None, steps);
    convergence.share(draft, &sharers);
    Ok(())
}

fn add_all(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Refusal> {
    let spec = &intent.spec;
    let (mut together, mut reinstalled, mut workers) = (Vec::new(), Vec::new(), Vec::new());
    for (node, ..) in spec.machines() {
        let Ok(facts) = seen.host(node) else { continue };
        // The other plan reports facts that are unknown.
        let Ok(faults) = next_boot::faults(facts) else {
            continue;
        };
        let breaking = edited::breakage(spec, facts);
        let is_whole = faults.is_empty()
            && breaking.is_none()
            && next_boot::stopped_units(facts).is_empty()
            && next_boot::lost_keys(spec, seen, facts).is_empty();
        if is_whole || !is_own(spec, node, facts) || !next_boot::has_joined(spec, seen, node) {
            continue;
        }
        let steps = files(intent, seen, node, &faults)?;
        let components = edited::of_components(spec, facts);
        let is_component = |(_, files): &(_, edited::Edited)| {
            files.keys().any(|path| components.contains_key(path))
        };
        let reinstalls = breaking.as_ref().is_some_and(is_component);
        if let Some((why, files)) = breaking {
            let (node, files) = (node.clone(), edited::describe(&files));
            let refusal = Refusal::FileEdited { node, why, files };
            if !refusal.accepted(&intent.accepted) {
                return Err(refusal);
            }
        }
        if lacks_components(facts) || reinstalls {
            reinstalled.push((node, steps));
        } else {
            together.extend(steps);
            together.push(lost(node, state::UnitsStarted {}));
        }
        if spec.workers.contains_key(node)
            && faults
                .iter()
                .any(|fault| fault.source(spec, seen, node) == Source::KubeletCredentials)
        {
            workers.push(node);
        }
    }
    draft.stage(seen, "Restore lost files and units", None, together);
    for (node, steps) in reinstalled {
        reinstall(intent, seen, draft, node, steps)?;
    }
    authorize_admin(intent, seen, draft)?;
    if let Some(signer) = next_boot::authority(spec, seen) {
        workers_credentials(spec, seen, draft, signer, &workers, &Reason::Lost, false);
    }
    Ok(())
}

/// The steps that restore the files of kubeadm on one node, without an API server.
fn files(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    faults: &[Fault<'_>],
) -> Result<Vec<Step>, Refusal> {
    let (spec, facts) = (&intent.spec, seen.host(node)?);
    let from = |source| -> BTreeSet<String> {
        let found = faults
            .iter()
            .filter(|fault| fault.source(spec, seen, node) == source);
        found
            .filter_map(|fault| match fault {
                Fault::File(path, _) => Some((*path).to_owned()),
                Fault::Disabled(_) | Fault::Image(..) => None,
            })
            .collect()
    };
    let mut steps = Vec::new();
    if spec.control_plane.contains_key(node)
        && let Some(of) = next_boot::authority(spec, seen)
    {
        let lacks_credentials = !from(Source::KubeletCredentials).is_empty();
        let needs_cas = lacks_credentials
            || next_boot::lacks(facts, FileKind::Issued)
            || !from(Source::Peer).is_empty()
            || !next_boot::lost_keys(spec, seen, facts).is_empty();
        if needs_cas && facts.pki.get()?.authority.is_none() {
            let copied = state::Authority {
                bootstrap: None,
                of: Some(of.clone()),
            };
            steps.push(Step {
                secret_transfer: Some(SecretTransfer::CaSet { from: of.clone() }),
                ..lost(node, copied)
            });
        }
        steps.extend(credentials(spec, node, Reason::Lost, false).filter(|_| lacks_credentials));
    }
    if from(Source::Peer).iter().any(|path| is_managed(path))
        && let Some(of) = encryption::source(seen, spec.control_plane.keys())
    {
        steps.push(security::keys_copied(node, Some(of), Reason::Lost));
    }
    let files = from(Source::Derived);
    if let Some(peer) = spec.peer(node).filter(|_| !files.is_empty()) {
        let mut settings = settings(intent, seen)?;
        if spec.workers.contains_key(node) {
            settings.extra = settings.extra.of_workers();
        }
        steps.push(lost(
            node,
            state::FilesRestored {
                peers: (files.iter().filter_map(|path| pod_at(path)))
                    .filter_map(|pod| Some((pod.to_owned(), Common::of(spec, seen, node, pod)?)))
                    .collect(),
                settings,
                node: peer,
                files,
            },
        ));
    }
    Ok(steps)
}

/// Whether a program or unit of the node is lost. The other steps may need it.
fn lacks_components(facts: &HostFacts) -> bool {
    match (facts.components.get(), facts.broken_files.get()) {
        (Ok(Some(components)), Ok(files)) => {
            files.keys().any(|path| components.differing.contains(path))
        }
        _ => false,
    }
}

/// Installs the components of a node again, before its other steps. That may restart containerd, for which a voter needs a permit.
fn reinstall(
    intent: &Intent,
    seen: &Observation,
    draft: &mut Draft,
    node: &NodeName,
    others: Vec<Step>,
) -> Result<(), Refusal> {
    preflight::fitting_bundle(intent)?;
    let spec = &intent.spec;
    let convergence =
        Convergence::of_foreign(intent, seen, settings(intent, seen)?, BTreeSet::new());
    let installs = convergence
        .bundle()
        .into_iter()
        .chain([convergence.installed(node).into()]);
    let mut steps = draft.open(
        seen,
        installs
            .map(|state| lost(node, state))
            .chain(others)
            .collect(),
    );
    steps.push(lost(node, state::UnitsStarted {}));
    let interrupts = rolling::votes(spec, node) && guard::hosts_a_voter(seen, node)?;
    if interrupts {
        steps.push(lost(
            node,
            state::Serving {
                node: convergence.peer(node),
            },
        ));
    }
    let change = interrupts.then(|| Change::Interrupt { node: node.clone() });
    draft.add(&format!("Restore the components of {node}"), change, steps);
    Ok(())
}

fn lost(node: &NodeName, state: impl Into<HostState>) -> Step {
    Step::on_host(node, state.into(), Reason::Lost)
}

/// The settings that files are derived from. They come from the cluster file, so it has to describe the running cluster.
fn settings(intent: &Intent, seen: &Observation) -> Result<ClusterSettings, Refusal> {
    let spec = &intent.spec;
    situation::unchanged(spec, seen)?;
    // Without an API server, only the manifests show the version.
    let manifests = spec
        .control_plane
        .keys()
        .filter_map(|node| seen.host(node).ok()?.manifests.get().ok());
    let pods = manifests
        .flatten()
        .filter(|(name, _)| matches!(name.as_str(), API_SERVER | CONTROLLER_MANAGER | SCHEDULER));
    let mut versions = pods.filter_map(|(_, manifest)| Version::of_image(&manifest.image));
    if let Some(running) =
        versions.find(|running| Version::parse(&spec.kubernetes) != Some(*running))
    {
        return Err(Refusal::Unchangeable {
            what: "kubernetesVersion".into(),
            is: running.to_string(),
            wanted: spec.kubernetes.clone(),
        });
    }
    let (kind, adopted) = (
        situation::machine_kind(spec, seen)?,
        situation::adopted(spec, seen)?,
    );
    Ok(situation::settings(intent, seen, kind, adopted))
}

/// Gives a revoked admin.conf its rights back, if the operator has accepted that.
fn authorize_admin(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Refusal> {
    let spec = &intent.spec;
    let mut nodes = revocation::seen_by(spec, seen);
    let is_accepted = nodes
        .iter()
        .any(|node| intent.accepts(RefusalCode::AdminRevoked, node));
    if !is_accepted {
        return match nodes.first().filter(|_| revocation::breaks_kube_vip(seen)) {
            Some(node) => Err(Refusal::AdminRevoked {
                node: (*node).clone(),
            }),
            None => Ok(()),
        };
    }
    nodes.retain(|node| {
        seen.host(node)
            .is_ok_and(|facts| is_own(spec, node, facts) && next_boot::can_sign(facts))
    });
    let node = nodes.first().and_then(|node| spec.peer(node));
    let step = node.map(|node| lost(&node.name.clone(), state::AdminAuthorized { node }));
    draft.stage(seen, "Authorize admin.conf", None, Vec::from_iter(step));
    Ok(())
}

/// The step that gives the kubelet of a node a new certificate.
pub(super) fn credentials(
    spec: &Spec,
    node: &NodeName,
    because: Reason,
    renews: bool,
) -> Option<Step> {
    let state = state::KubeletCredentials {
        node: spec.peer(node)?,
        renews,
    };
    Some(Step::on_host(node, state.into(), because))
}

/// Gives the kubelets of workers new certificates, with bootstrap tokens that `signer` creates. A later step has to delete those.
pub(super) fn workers_credentials(
    spec: &Spec,
    seen: &Observation,
    draft: &mut Draft,
    signer: &NodeName,
    workers: &[&NodeName],
    because: &Reason,
    renews: bool,
) {
    let Some(peer) = spec.peer(signer).filter(|_| !workers.is_empty()) else {
        return;
    };
    let serves = Step::on_host(
        signer,
        state::Serving { node: peer }.into(),
        Reason::Prerequisite,
    );
    draft.stage(seen, "Wait for the control plane", None, vec![serves]);
    let steps = workers
        .iter()
        .filter_map(|node| credentials(spec, node, because.clone(), renews));
    let steps = steps.map(|step| Step {
        secret_transfer: Some(SecretTransfer::JoinToken {
            from: signer.clone(),
        }),
        ..step
    });
    draft.stage(
        seen,
        "Issue new certificates for the kubelets of workers",
        None,
        steps.collect(),
    );
}
