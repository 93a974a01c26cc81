//! Upgrades Kubernetes in the order of its version skew policy: all API servers, then the add-ons, then the kubelets. `docs/contributing/design/upgrade.md` has the
//! reasons. Start at [`plan`].

use std::{collections::BTreeSet, num::NonZeroUsize};

use super::{
    backups,
    converge::Convergence,
    draft::Draft,
    existing, lost, other_runtime,
    peer_proxy::PeerProxy,
    preflight, rejoin,
    rolling::{Roll, Visit, asked, groups, votes},
    situation,
};
use crate::{
    Goal, HostState, Intent, Missing, NodeName, Observation, Planning, Refusal, Spec,
    control_plane::{
        certificates::{ETCD, FRONT_PROXY, KUBERNETES},
        pods::API_SERVER,
    },
    derived::quorum::Quorum,
    kubeadm::Peer,
    observation::{StaticPod, UpgradePart},
    primitives::version::Version,
    state,
    step::Reason,
};

/// Number of minor versions by which a kubelet may be older than the API servers.
const KUBELET_SKEW_MAX: u32 = 3;

/// A certificate must outlast the upgrade, which may pause for days.
const CERTIFICATE_DAYS_MIN: i64 = 7;

const CA_KEYS: [&str; 3] = [KUBERNETES.key, ETCD.key, FRONT_PROXY.key];

/// Refuses a goal that conflicts with an unfinished upgrade.
pub(super) fn in_the_way(intent: &Intent, seen: &Observation) -> Option<Refusal> {
    let version = seen.upgrading_to(&intent.spec)?;
    let conflicts = match intent.goal {
        // A later patch release may fix what the first node has shown.
        Goal::Upgrade { .. } => !Version::parse(version)
            .zip(Version::parse(&intent.spec.kubernetes))
            .is_some_and(|(begun, new)| new >= begun && new.minor() == begun.minor()),
        _ => !intent.goal.profile().runs_during_upgrade,
    };
    conflicts.then(|| Refusal::UpgradeUnfinished {
        version: version.to_owned(),
    })
}

pub(super) fn plan(
    intent: &Intent,
    seen: &Observation,
    pause_after: Option<&NodeName>,
    parallel: NonZeroUsize,
) -> Planning {
    // `apply` refuses during an upgrade, and a member that only lacks its image must not be removed.
    if let Some(planning) = lost::images(intent, seen).or_else(|| rejoin::plan(intent, seen)) {
        return planning;
    }
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if let Err(refusal) = draft_upgrade(intent, seen, pause_after, parallel, &mut draft) {
        draft.refuse(refusal);
    }
    draft.finish()
}

/// What blocks an upgrade to any version. What depends on the new version is only checked when the cluster file names it.
pub(super) fn blockers(intent: &Intent, seen: &Observation) -> Vec<Refusal> {
    let mut draft = Draft::default();
    let checked = Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)
        .and_then(|convergence| health(&convergence, &mut draft))
        .and_then(|()| Ok(versions(intent, seen, &mut draft)?));
    if let Err(refusal) = checked {
        draft.refuse(refusal);
    }
    draft.refused.extend(
        intent
            .spec
            .machines()
            .filter_map(|(node, ..)| other_runtime::refusal(seen, node)),
    );
    draft.refused
}

fn draft_upgrade(
    intent: &Intent,
    seen: &Observation,
    pause_after: Option<&NodeName>,
    parallel: NonZeroUsize,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    preflight::fitting_bundle(intent)?;
    let spec = &intent.spec;
    let nodes = || spec.control_plane.keys().chain(spec.workers.keys());
    nodes().try_for_each(|node| seen.host(node)?.upgrade().map(drop))?;
    let first = nodes()
        .next()
        .ok_or_else(|| Missing::not_looked("a control-plane node"))?;
    // If the only control-plane node was interrupted and does not serve, its host has to finish or roll back before anything else can be observed.
    let unverified = seen
        .host(first)?
        .upgrade()?
        .and_then(|record| record.unverified);
    let stranded = unverified.filter(|_| spec.control_plane.len() == 1 && seen.api().is_err());
    let convergence = &match stranded {
        Some(_) => Convergence::of_foreign(
            intent,
            seen,
            situation::settings(intent, seen, situation::machine_kind(spec, seen)?, None),
            BTreeSet::new(),
        ),
        None => Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)?,
    };
    let version = || spec.kubernetes.clone();
    let visit = |node, state: HostState| Visit {
        node,
        states: vec![state],
        old_boot: None,
    };
    let control_plane = |node| state::ControlPlaneUpgraded {
        node: convergence.peer(node),
        version: version(),
        votes: votes(spec, node),
    };
    let kubelet = |node| state::KubeletUpgraded {
        node: convergence.peer(node),
        version: version(),
        votes: votes(spec, node),
        components: (!situation::foreign(seen, node)).then(|| convergence.installed(node)),
    };
    if let Some(part) = stranded {
        let step = match part {
            UpgradePart::ControlPlane => asked(first, control_plane(first)),
            UpgradePart::Kubelet => asked(first, kubelet(first)),
        };
        draft.add(
            &format!("Finish or roll back the upgrade of {first}"),
            None,
            vec![step],
        );
        return Ok(());
    }
    let addons = asked(
        first,
        state::AddonsUpgraded {
            node: convergence.peer(first),
            version: version(),
        },
    );
    let mut roll = Roll {
        convergence,
        verb: "Upgrade the control plane of",
        drains_pods: false,
        restarts_pods: true,
    };

    let has_control_plane = spec
        .control_plane
        .keys()
        .all(|node| roll.is_reached(&asked(node, control_plane(node))));
    let is_upgraded = has_control_plane
        && roll.is_reached(&addons)
        && nodes().all(|node| roll.is_reached(&asked(node, kubelet(node))));
    if !is_upgraded {
        versions(intent, seen, draft)?;
        let (bundle, pulls) = (&intent.bundle.id, convergence.is_existing());
        let steps = nodes().flat_map(|node| {
            let staged = state::UpgradeStaged {
                node: convergence.peer(node),
                version: version(),
                bundle: bundle.clone(),
                pulls,
            };
            let states = convergence.bundle().into_iter().chain([staged.into()]);
            states.map(move |state: HostState| asked(node, state))
        });
        let steps: Vec<_> = steps.collect();
        let proxy = PeerProxy::needed(convergence);
        let has_restarted = proxy.as_ref().is_some_and(PeerProxy::is_on_somewhere)
            && steps.iter().all(|step| roll.is_reached(step));
        // Later, the upgrade itself makes nodes unhealthy for a while, and the guard judges each interruption.
        if seen.upgrading_to(spec).is_none() && !has_restarted {
            health(convergence, draft)?;
        }
        convergence.take_over(draft);
        draft.stage(seen, "Stage and check the new version", None, steps);
        if let Some(proxy) = proxy {
            proxy.add(draft)?;
        }
    }
    // Once the add-ons are done, the pass over the kubelets decides which control-plane node has clients.
    let is_past_addons = has_control_plane && roll.is_reached(&addons);
    for node in spec.control_plane.keys() {
        if !is_past_addons {
            roll.add(
                draft,
                &[with_renewal(
                    &roll,
                    visit(node, control_plane(node).into()),
                )?],
            )?;
        }
        if pause_after == Some(node) {
            return Ok(());
        }
    }
    draft.stage(seen, "Upgrade the add-ons", None, vec![addons]);
    (roll.verb, roll.drains_pods) = ("Upgrade the kubelet of", true);
    for group in groups(spec, parallel, |_| true) {
        let visits = group.iter().map(|node| visit(node, kubelet(node).into()));
        roll.add(draft, &visits.collect::<Vec<_>>())?;
        if pause_after.is_some_and(|node| group.contains(&node)) {
            return Ok(());
        }
    }
    let finished = nodes().map(|node| asked(node, state::UpgradeFinished {}));
    if !is_upgraded || finished.clone().any(|step| !roll.is_reached(&step)) {
        backups::after_upgrade(intent, seen, draft, is_upgraded);
    }
    draft.add(
        "Clean up",
        None,
        finished
            .filter(|step| !is_upgraded || !roll.is_reached(step))
            .collect(),
    );
    Ok(())
}

fn renews(intent: &Intent) -> bool {
    matches!(
        intent.goal,
        Goal::Upgrade {
            keeps_certificates: false,
            ..
        }
    )
}

/// The keys of CAs that are not on a node.
fn external_keys(seen: &Observation, node: &NodeName) -> Result<Vec<&'static str>, Missing> {
    let pki = seen.host(node)?.pki.get()?;
    Ok(CA_KEYS
        .into_iter()
        .filter(|key| pki.missing.contains(*key))
        .collect())
}

/// Renews the certificates while the node has no clients, and before its components restart anyway. Nothing comes before the end of a begun change.
fn with_renewal<'a>(roll: &Roll<'_>, mut visit: Visit<'a>) -> Result<Visit<'a>, Missing> {
    let (Convergence { intent, seen, .. }, node) = (roll.convergence, visit.node);
    let is_untouched = !roll.is_reached(&asked(node, visit.states[0].clone()))
        && seen
            .host(node)?
            .upgrade()?
            .is_none_or(|record| !record.has_begun());
    if renews(intent) && is_untouched && external_keys(seen, node)? != CA_KEYS {
        visit.states.insert(
            0,
            state::UpgradeCertificates {
                node: roll.convergence.peer(node),
            }
            .into(),
        );
    }
    Ok(visit)
}

/// The nodes on which this plan cannot renew all certificates.
pub(super) fn warnings(intent: &Intent, seen: &Observation, plan: &crate::Plan) -> Vec<String> {
    let warning = |node| {
        let keys = external_keys(seen, node)
            .ok()
            .filter(|keys| !keys.is_empty())?
            .join(", ");
        Some(format!(
            "{node} lacks {keys}, so the upgrade does not renew the certificates of that CA: see `quorate explain external-ca`"
        ))
    };
    intent
        .spec
        .control_plane
        .keys()
        .filter(|_| renews(intent) && !plan.is_empty())
        .filter_map(warning)
        .chain(selinux_mount(intent, seen, plan))
        .chain(ipvs(intent, seen, plan))
        .collect()
}

fn ipvs(intent: &Intent, seen: &Observation, plan: &crate::Plan) -> Option<String> {
    let upgrades = matches!(intent.goal, Goal::Upgrade { .. }) && !plan.is_empty();
    seen.api().ok()??.ipvs_warning().filter(|_| upgrades)
}

/// The warning before kubelets get `SELinuxMount`.
fn selinux_mount(intent: &Intent, seen: &Observation, plan: &crate::Plan) -> Option<String> {
    let since = quorate_base::releases::SELINUX_MOUNT_SINCE;
    let is_before = |version: &str| Version::parse(version).is_some_and(|it| it.minor() < since);
    let nodes = seen.api().ok()??.nodes.get().ok()?;
    let is_affected = |(node, object): (&NodeName, &crate::observation::Node)| {
        let machine = seen.host(node).and_then(|facts| facts.machine.get());
        is_before(&object.kubelet) && machine.is_ok_and(|machine| machine.enforces_selinux)
    };
    let upgrades = matches!(intent.goal, Goal::Upgrade { .. }) && !plan.is_empty();
    (upgrades && !is_before(&intent.spec.kubernetes) && nodes.iter().any(is_affected)).then(|| format!(
        "nodes enforce SELinux: from 1.{since} on, pods with different SELinux labels cannot share a volume on one node, unless they have `seLinuxChangePolicy: Recursive`"
    ))
}

fn block(draft: &mut Draft, node: &NodeName, reason: String) {
    draft.refuse(Refusal::UpgradeBlocked {
        node: node.clone(),
        reason,
    });
}

/// Checks the version skew policy, also for nodes that the file does not name.
fn versions(intent: &Intent, seen: &Observation, draft: &mut Draft) -> Result<(), Missing> {
    let target = Version::parse(&intent.spec.kubernetes)
        .ok_or_else(|| Missing::not_looked("the new version"))?;
    let mut check = |node, what: &str, running: Option<Version>, skew_max| {
        let reason = match running {
            None => format!("the version of its {what} is unknown"),
            Some(running) if running > target => {
                format!("its {what} runs {running}, and Kubernetes has no downgrade to {target}")
            }
            Some(running) if running.minor() + skew_max < target.minor() => format!(
                "its {what} runs {running}, which is too old for {target}: upgrade to 1.{} first",
                running.minor() + 1
            ),
            Some(_) => return,
        };
        block(draft, node, reason);
    };
    for node in intent.spec.control_plane.keys() {
        let manifest = seen.host(node)?.manifests.get()?.get(API_SERVER);
        check(
            node,
            "API server",
            manifest.and_then(|manifest| Version::of_image(&manifest.image)),
            1,
        );
    }
    let api = seen
        .api()?
        .ok_or_else(|| Missing::not_looked("the cluster's API"))?;
    for (node, object) in api.nodes.get()? {
        check(
            node,
            "kubelet",
            Version::parse(&object.kubelet),
            KUBELET_SKEW_MAX,
        );
    }
    for (node, object) in api.nodes.get()? {
        if object.control_plane && !intent.spec.control_plane.contains_key(node) {
            block(
                draft,
                node,
                "the cluster file does not name this control-plane node".into(),
            );
        }
    }
    Ok(())
}

/// etcd raises its cluster version only when every member runs the new one, and the upgrade would never reach a member that the file does not name.
pub(super) fn leftover_members(spec: &Spec, quorum: &Quorum, draft: &mut Draft) {
    let peers = spec.peers();
    let Some(first) = peers.first() else { return };
    for (id, member) in &quorum.members {
        let mut urls = peers.iter().map(Peer::peer_url);
        if !urls.any(|url| member.peer_urls.contains(&url)) {
            let reason = format!(
                "etcd has the member {id}, which the cluster file does not name: add its node to the file, or remove it"
            );
            block(draft, &first.name, reason);
        }
    }
}

/// An upgrade only begins in a healthy cluster: a node that fails afterwards has failed because of it.
fn health(convergence: &Convergence<'_>, draft: &mut Draft) -> Result<(), Refusal> {
    let Convergence {
        intent, spec, seen, ..
    } = *convergence;
    for refusal in preflight::refusals(intent, seen) {
        draft.refuse(refusal);
    }
    let quorum = convergence.quorum()?;
    let api = seen
        .api()?
        .ok_or_else(|| Missing::not_looked("the cluster's API"))?;
    leftover_members(spec, &quorum, draft);
    let to_mark = existing::unmarked(spec, seen);
    for node in spec.control_plane.keys().chain(spec.workers.keys()) {
        let facts = seen.host(node)?;
        if facts.mark.get()?.is_none() && !(convergence.is_existing() && to_mark.contains(&node)) {
            block(draft, node, "Quorate does not manage it yet: run `quorate apply` with the old version in the file".into());
        } else if !api
            .nodes
            .get()?
            .get(node)
            .is_some_and(|object| object.ready)
        {
            block(draft, node, "it is not Ready".into());
        }
        if !spec.control_plane.contains_key(node) {
            continue;
        }
        let member = quorum.by_peer_url(&convergence.peer(node).peer_url());
        if !member.is_some_and(|(id, member)| !member.learner && quorum.healthy.contains(&id)) {
            block(draft, node, "it is not a healthy etcd voter".into());
        }
        for (name, pod) in facts.static_pods.get()? {
            if let StaticPod::Failing { error } | StaticPod::NotStarted { error } = pod {
                block(draft, node, format!("{name} does not run: {error}"));
            }
        }
        for (file, fault) in facts.manifest_faults.get()? {
            block(
                draft,
                node,
                format!("/etc/kubernetes/manifests/{file}: {fault}; move it out of that folder"),
            );
        }
        let needed_s =
            (facts.machine.get()?.clock_ms / 1000).cast_signed() + CERTIFICATE_DAYS_MIN * 86_400;
        let mut certificates = facts.pki.get()?.certificates.iter();
        if let Some((file, _)) =
            certificates.find(|(file, one)| *file != "kubelet.conf" && one.not_after < needed_s)
        {
            let risk = format!(
                "{file} expires within {CERTIFICATE_DAYS_MIN} days: run `quorate certs renew`"
            );
            let refusal = Refusal::UpgradeRisk {
                node: node.clone(),
                risk,
            };
            if !refusal.accepted(&intent.accepted) {
                draft.refuse(refusal);
            }
        }
    }
    Ok(())
}
