//! The current state of the cluster, from which a plan starts, and the settings that no plan can change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    Goal, Intent, NodeName, Observation, Refusal, Spec,
    control_plane::{adopted::Adopted, pods::API_SERVER, settings::ByHand},
    derived::{encryption, health, next_boot, quorum::Quorum},
    guard::EARLIER_VOLUME,
    kubeadm::ClusterSettings,
    observation::{Bootstrap, FileKind, HostFacts, MachineKind, VolumeContent},
    primitives::{
        image,
        seen::{Missing, Seen},
        version::Version,
    },
    spec::{BringUp, Role},
};

/// The properties that the kubelets' configuration in the cluster is for. The provider reports them before the machines exist. Without a provider, they
/// are those of the first control-plane node that was observed. Each host adapts its own copy.
pub(super) fn machine_kind(spec: &Spec, seen: &Observation) -> Result<MachineKind, Missing> {
    let mut missing = Missing::not_looked("a control-plane node");
    for (i, node) in spec.control_plane.keys().enumerate() {
        match kind_of(seen, node) {
            Ok(kind) => return Ok(kind),
            Err(why) if i == 0 => missing = why,
            Err(_) => {}
        }
    }
    Err(missing)
}

/// The properties of one machine.
pub(super) fn kind_of(seen: &Observation, node: &NodeName) -> Result<MachineKind, Missing> {
    match seen.infra.get(node) {
        Some(view) => view.get().map(|view| view.kind),
        None => Ok(seen.host(node)?.machine.get()?.kind()),
    }
}

/// The configuration of a cluster that another tool created. Quorate's notes in the cluster mark it as such, and a control-plane node has the rest.
/// The result is unknown if a control-plane node was installed by another tool and no API server responds.
pub(super) fn adopted(spec: &Spec, seen: &Observation) -> Result<Option<Adopted>, Missing> {
    let config = match seen.api() {
        Ok(Some(api)) => api.kubeadm.get(),
        Ok(None) => return Ok(None),
        Err(missing) => Err(missing),
    };
    match config {
        Ok(config) => match config.as_ref().and_then(|config| config.adopted.as_deref()) {
            Some(adopted) => Ok(Some(like_a_control_plane_node(
                spec,
                seen,
                adopted.clone(),
            )?)),
            None => Ok(None),
        },
        Err(missing) if spec.control_plane.keys().any(|node| foreign(seen, node)) => Err(missing),
        Err(_) => Ok(None),
    }
}

/// Adds the settings that are only known on a control-plane node. A node that joined later is preferred, so that the source stays the same when the
/// original node is removed.
fn like_a_control_plane_node(
    spec: &Spec,
    seen: &Observation,
    adopted: Adopted,
) -> Result<Adopted, Missing> {
    // A node that was added by hand may lack it.
    let adopted = Adopted {
        kube_vip: seen.kube_vip().cloned().map(Box::new),
        ..adopted
    };
    let mut first = None;
    for facts in spec
        .control_plane
        .keys()
        .filter_map(|node| seen.host(node).ok())
    {
        let Ok(Some(etcd)) = facts.manifests.get().map(|manifests| manifests.get("etcd")) else {
            continue;
        };
        if etcd.flag("initial-cluster-state") == Some("existing") {
            return adopted.like(facts);
        }
        first = first.or(Some(facts));
    }
    match first {
        Some(facts) => adopted.like(facts),
        None => Ok(adopted),
    }
}

/// Whether another tool made that host a node: it has a kubelet.conf or has lost it, but Quorate installed no components on it.
pub(super) fn foreign(seen: &Observation, node: &NodeName) -> bool {
    seen.host(node).is_ok_and(|facts| {
        let has_it =
            matches!(facts.kubeconfigs.get(), Ok(files) if files.contains_key("kubelet.conf"));
        let has_lost_it = || {
            let nodes = seen
                .api()
                .ok()
                .flatten()
                .and_then(|api| api.nodes.get().ok());
            next_boot::lacks(facts, FileKind::KubeletCredentials)
                && nodes.is_none_or(|nodes| nodes.contains_key(node))
        };
        matches!(facts.components.get(), Ok(None)) && (has_it || has_lost_it())
    })
}

pub(super) fn settings(
    intent: &Intent,
    seen: &Observation,
    kind: MachineKind,
    adopted: Option<Adopted>,
) -> ClusterSettings {
    let spec = &intent.spec;
    let mut sans: BTreeSet<String> = [spec.endpoint.host.clone()].into();
    for (name, machine, role) in spec.machines() {
        match role {
            Role::ControlPlane => {
                sans.insert(name.to_string());
                sans.insert(machine.address.to_string());
            }
            Role::Balancer => {
                sans.insert(machine.address.to_string());
            }
            Role::Worker => {}
        }
    }
    sans.extend(spec.shared_address().map(|address| address.to_string()));
    if let Some(adopted) = &adopted {
        sans.extend(adopted.sans());
    }
    sans.extend(spec.settings.sans.iter().cloned());
    // New nodes get the timers and settings of the existing ones. Only `tune` changes those.
    let mut timers = spec.timers.flags();
    let (wanted, mut extra) = (
        &spec.settings.components,
        crate::control_plane::settings::Settings::default(),
    );
    for name in wanted.0.keys() {
        extra.copy(name, wanted);
    }
    let mut by_hand = None;
    if let Goal::Restore { backup, .. } = &intent.goal {
        by_hand = ByHand::of(&backup.manifests, backup.settings.of(API_SERVER));
        timers.inherit(&backup.manifests);
        extra.inherit(&backup.manifests, &backup.settings);
    } else {
        let nodes = spec
            .control_plane
            .keys()
            .chain(intent.removed_from_spec.keys())
            .rev();
        for facts in nodes.filter_map(|node| seen.host(node).ok()) {
            let Ok(manifests) = facts.manifests.get() else {
                continue;
            };
            timers.inherit(manifests);
            if let Ok(own) = facts.maintenance.get() {
                extra.inherit(manifests, &own.settings);
                // While the owner edits one node after the other, a node with the arguments counts: it may have encrypted Secrets.
                let added = ByHand::of(manifests, own.settings.of(API_SERVER));
                by_hand = added.filter(|added| !added.is_empty()).or(by_hand);
            }
        }
    }
    ClusterSettings {
        timers,
        extra,
        // An original configuration has to name them itself.
        by_hand: (by_hand.filter(|_| adopted.is_none()).unwrap_or_default())
            .with_encryption(encryption::managed_path(intent, seen).as_deref()),
        without_kube_proxy: spec.network.without_kube_proxy,
        fixed_conntrack_limit: false,
        proxy_mode: None,
        cluster: spec.name.clone(),
        kubernetes: spec.kubernetes.clone(),
        endpoint: spec.endpoint.clone(),
        sans,
        pods: spec.network.pods.clone(),
        services: spec.network.services.clone(),
        images: images(intent, seen),
        kind,
        adopted: adopted.map(Box::new),
    }
}

/// The images of the components. A later patch release from `etcd upgrade` takes the place of their etcd.
fn images(intent: &Intent, seen: &Observation) -> BTreeMap<String, String> {
    let running = match &intent.goal {
        Goal::Restore { backup, .. } => {
            backup.manifests.get("etcd").map(|etcd| etcd.image.as_str())
        }
        _ => seen
            .images_of(&intent.spec, "etcd")
            .max_by_key(|image| Version::of_image(image)),
    };
    let mut images = intent.bundle.images.clone();
    if let Some((own, running)) = images.get_mut("etcd").zip(running)
        && !image::is_bundled(running)
        && image::minor_version(running) == image::minor_version(own)
        && Version::of_image(running) > Version::of_image(own)
    {
        running.clone_into(own);
    }
    images
}

/// The bootstrap that is in progress, or the one that a cluster of empty hosts begins with. `None`: the cluster exists.
///
/// # Errors
/// [`Refusal::WrongClusterFile`] if a control-plane node that left the file has etcd data, [`Missing`] if a host was not observed.
pub(super) fn bootstrap(intent: &Intent, seen: &Observation) -> Result<Option<Bootstrap>, Refusal> {
    let spec = &intent.spec;
    let mut empty = true;
    for node in spec.control_plane.keys() {
        let facts = match seen.hosts.get(node) {
            Some(Seen::Known { value, .. }) => value,
            Some(Seen::Unknown(missing)) => return Err(missing.clone().into()),
            None => return Err(Missing::not_looked(format!("host {node}")).into()),
        };
        match facts.bootstrap.get()? {
            Some(bootstrap) if !bootstrap.done => {
                return in_progress(spec, seen, node, bootstrap);
            }
            Some(_) => empty = false,
            None => {}
        }
        let data = facts.etcd_data.get()?;
        if data.wal || data.marker.is_some() || facts.manifests.get()?.contains_key("etcd") {
            empty = false;
        }
        if earlier_volume(facts)? {
            empty = false;
        }
    }
    if !empty {
        return Ok(None);
    }
    // Reinstalled control-plane nodes are empty too. The data of their cluster may still be on a node that the file no longer names.
    let mut left = BTreeSet::new();
    for (node, _, role) in intent.machines() {
        if role.is_none() && !intent.removed_workers.contains_key(node) {
            let data = seen.host(node)?.etcd_data.get()?;
            if data.wal || data.marker.is_some() {
                left.insert(node.to_string());
            }
        }
    }
    if !left.is_empty() {
        return Err(Refusal::WrongClusterFile { names: left });
    }
    let nodes = match spec.bring_up {
        BringUp::Together => spec.control_plane.keys().cloned().collect(),
        BringUp::OneByOne => spec.control_plane.keys().take(1).cloned().collect(),
    };
    Ok(Some(Bootstrap::of(nodes)))
}

/// If the file no longer names all initial members of a bootstrap, but etcd has a quorum, the bootstrap is over. The cluster is then an ordinary one
/// with members to remove.
///
/// # Errors
/// [`Refusal::HostNotEmpty`] if etcd has no quorum: the missing host may be the one that the quorum needs.
fn in_progress(
    spec: &Spec,
    seen: &Observation,
    node: &NodeName,
    bootstrap: &Bootstrap,
) -> Result<Option<Bootstrap>, Refusal> {
    let named = |node: &NodeName| spec.control_plane.contains_key(node);
    if bootstrap.nodes.iter().all(named) {
        return Ok(Some(bootstrap.clone()));
    }
    if matches!(Quorum::of(seen), Ok(Some(_))) {
        return Ok(None);
    }
    let names: Vec<&str> = bootstrap.nodes.iter().map(NodeName::as_str).collect();
    Err(Refusal::HostNotEmpty {
        node: node.clone(),
        found: format!("an unfinished bootstrap on {}", names.join(", ")),
    })
}

/// Control-plane nodes that vote.
///
/// # Errors
/// [`Refusal::WrongClusterFile`] if no control-plane node in the file votes, [`Refusal::HostNotEmpty`] if a host has data but no etcd runs, [`Missing`] if the
/// members are unknown.
pub(super) fn voters(
    spec: &Spec,
    seen: &Observation,
    bootstrap: Option<&Bootstrap>,
) -> Result<BTreeSet<NodeName>, Refusal> {
    let quorum = match (bootstrap, Quorum::of(seen)) {
        (_, Ok(Some(quorum))) => quorum,
        // During a bootstrap etcd may not respond yet.
        (Some(_), Ok(None) | Err(_)) => return Ok(BTreeSet::new()),
        (None, Ok(None)) => return Err(not_empty(spec, seen)?),
        (None, Err(missing)) => return Err(with_cause(missing, seen).into()),
    };
    let mut voters = BTreeSet::new();
    let mut unnamed = BTreeSet::new();
    let peers = spec.peers();
    for (id, member) in &quorum.members {
        match peers
            .iter()
            .find(|peer| member.peer_urls.contains(&peer.peer_url()))
        {
            Some(peer) if !member.learner => {
                voters.insert(peer.name.clone());
            }
            Some(_) => {}
            None => {
                unnamed.insert(if member.started() {
                    member.name.clone()
                } else {
                    id.to_string()
                });
            }
        }
    }
    // Members that the file does not name are removed. But if the file names none of the voters, it belongs to another cluster.
    if unnamed.is_empty() || (bootstrap.is_none() && !voters.is_empty()) {
        Ok(voters)
    } else {
        Err(Refusal::WrongClusterFile { names: unnamed })
    }
}

/// Says so if a missing quorum cannot return.
fn with_cause(missing: Missing, seen: &Observation) -> Missing {
    let Some(emptied) = health::emptied_majority(seen) else {
        return missing;
    };
    let names = Vec::from_iter(emptied.iter().map(NodeName::as_str)).join(", ");
    let why = format!(
        "etcd's data is gone on {names}, and the other members are too few: `quorate recover` rebuilds the cluster from their data"
    );
    Missing::no_answer(missing.what, why)
}

/// Whether the host has an etcd disk from an earlier installation that was not reused yet: it may contain the last copy of a cluster.
fn earlier_volume(facts: &HostFacts) -> Result<bool, Missing> {
    let volume = facts.etcd_volume.get()?.as_ref();
    Ok(volume.is_some_and(|volume| volume.content == VolumeContent::Earlier))
}

/// No etcd runs, but not every host is empty. Names the host and the data on it.
fn not_empty(spec: &Spec, seen: &Observation) -> Result<Refusal, Missing> {
    for node in spec.control_plane.keys() {
        let facts = seen.host(node)?;
        let data = facts.etcd_data.get()?;
        let found = match (&data.marker, data.wal) {
            (Some(marker), _) => format!("the marker of etcd member {}", marker.member),
            (None, true) => "etcd data".into(),
            (None, false) if facts.bootstrap.get()?.is_some() => "a finished bootstrap".into(),
            (None, false) if earlier_volume(facts)? => EARLIER_VOLUME.into(),
            (None, false) => continue,
        };
        return Ok(Refusal::HostNotEmpty {
            node: node.clone(),
            found,
        });
    }
    Ok(Missing::not_looked("etcd").into())
}

/// The voters that execute all other steps. A node that is joining must not change this choice, or the rest of the plan would change too. These are
/// the initial members. If none of them is left, these are the voters that joined before all others. If two voters each found the other one when they
/// joined, because one was reinstalled, the older certificate decides. A voter whose control plane was stopped for its removal is not among them: it
/// has to join again like a new node.
///
/// # Errors
/// [`Missing`] if the host of a voter was not observed.
pub(super) fn established(
    seen: &Observation,
    voters: &BTreeSet<NodeName>,
) -> Result<BTreeSet<NodeName>, Missing> {
    let mut initial_members = BTreeSet::new();
    let mut joined: BTreeMap<NodeName, BTreeSet<String>> = BTreeMap::new();
    for node in voters {
        let manifests = seen.host(node)?.manifests.get()?;
        let etcd = manifests.get("etcd");
        if etcd.is_some() && !manifests.contains_key(API_SERVER) {
            continue;
        }
        match etcd.filter(|etcd| etcd.flag("initial-cluster-state") == Some("existing")) {
            Some(etcd) => {
                // The members that existed when it joined.
                let members = etcd.flag("initial-cluster").unwrap_or_default();
                let names = members
                    .split(',')
                    .filter_map(|entry| entry.split_once('='))
                    .map(|(name, _)| name.to_owned());
                joined.insert(node.clone(), names.collect());
            }
            None => {
                initial_members.insert(node.clone());
            }
        }
    }
    if !initial_members.is_empty() {
        return Ok(initial_members);
    }
    let found = |node: &NodeName, other: &NodeName| {
        joined
            .get(node)
            .is_some_and(|names| names.contains(other.as_str()))
    };
    let issued = |node: &NodeName| {
        let pki = seen.host(node).ok()?.pki.get().ok()?;
        Some(pki.certificates.get("pki/etcd/peer.crt")?.not_after)
    };
    let later = |node: &NodeName, other: &NodeName| {
        found(node, other) && (!found(other, node) || issued(node) > issued(other))
    };
    let oldest = joined.keys().filter(|node| {
        !joined
            .keys()
            .any(|other| other != *node && later(node, other))
    });
    let oldest: BTreeSet<NodeName> = oldest.cloned().collect();
    Ok(if oldest.is_empty() {
        voters.clone()
    } else {
        oldest
    })
}

/// Checks that all hosts have the same certificate authority as the first control-plane node, or none yet. For control-plane nodes this is the CA set
/// that they issue certificates from, for workers the CA that they joined with.
///
/// # Errors
/// [`Refusal::ForeignAuthority`]; [`Missing`] if a host was not observed.
pub(super) fn one_authority<'a>(
    seen: &Observation,
    first: &NodeName,
    control_plane_nodes: impl IntoIterator<Item = &'a NodeName>,
    workers: impl IntoIterator<Item = &'a NodeName>,
) -> Result<(), Refusal> {
    let authority = &seen.host(first)?.pki.get()?.authority;
    for node in control_plane_nodes {
        let own = &seen.host(node)?.pki.get()?.authority;
        if authority.is_some() && own.is_some() && own != authority {
            let files = seen
                .host(node)?
                .pki
                .get()?
                .differs_from(seen.host(first)?.pki.get()?);
            return Err(Refusal::ForeignAuthority {
                node: node.clone(),
                other: first.clone(),
                files: files.into_iter().map(Into::into).collect(),
            });
        }
    }
    // A worker of another kubeadm cluster has no ownership marker of Quorate, but it has the CA that it joined with.
    let authority = &seen.host(first)?.pki.get()?.cluster_ca;
    for node in workers {
        let own = &seen.host(node)?.pki.get()?.cluster_ca;
        if own.is_some() && own != authority {
            return Err(Refusal::ForeignAuthority {
                node: node.clone(),
                other: first.clone(),
                files: Vec::new(),
            });
        }
    }
    Ok(())
}

/// Checks that the running cluster has the settings in the file. A plan with other ones would change only half of the cluster.
///
/// # Errors
/// [`Refusal::Unchangeable`].
pub(super) fn unchanged(spec: &Spec, seen: &Observation) -> Result<(), Refusal> {
    // A failed node must be replaceable in the middle of an upgrade.
    if let Ok(Some(api)) = seen.api()
        && let Ok(Some(config)) = api.kubeadm.get()
        && config.kubernetes != spec.kubernetes
        && seen.upgrading_to(spec) != Some(&spec.kubernetes)
    {
        return Err(Refusal::Unchangeable {
            what: "kubernetesVersion".into(),
            is: config.kubernetes.clone(),
            wanted: spec.kubernetes.clone(),
        });
    }
    unchanged_but_version(spec, seen)
}

pub(super) fn unchanged_but_version(spec: &Spec, seen: &Observation) -> Result<(), Refusal> {
    // Without a ready API server there is nothing to compare with. Steps that need one report that themselves.
    let Ok(Some(api)) = seen.api() else {
        return Ok(());
    };
    let Ok(Some(config)) = api.kubeadm.get() else {
        return Ok(());
    };
    if !config.has_endpoint(&spec.endpoint, spec.only_address()) {
        return Err(Refusal::Unchangeable {
            what: "controlPlaneEndpoint".into(),
            is: config.endpoint.clone(),
            wanted: spec.endpoint.to_string(),
        });
    }
    // The file of another tool's cluster does not describe its networks.
    if config.adopted.is_none() && !spec.control_plane.keys().any(|node| foreign(seen, node)) {
        super::networks::unchanged(spec, seen)?;
    }
    same_balancers(spec, seen)
}

/// Refuses to change the shared address of the control-plane nodes, or to begin or stop sharing one: all clients would have to be switched.
fn same_balancers(spec: &Spec, seen: &Observation) -> Result<(), Refusal> {
    const WHAT: &str = "the place of the load balancer";
    let text = |address: Option<IpAddr>| match address {
        Some(address) => format!("on the control-plane nodes, behind {address}"),
        None => "not on the control-plane nodes".to_owned(),
    };
    let wanted = spec.shared_address();
    let mut balances = None;
    for facts in spec
        .control_plane
        .keys()
        .filter_map(|node| seen.host(node).ok())
    {
        if let Some(share) = &facts.sharing.get()?.share
            && Some(share.address) != wanted
        {
            return Err(Refusal::Unchangeable {
                what: WHAT.into(),
                is: text(Some(share.address)),
                wanted: text(wanted),
            });
        }
        balances = Some(balances == Some(true) || facts.balancer.get()?.is_some());
    }
    // Load balancers on control-plane nodes are installed before the cluster exists. So if there are none, the cluster has no shared address.
    if balances == Some(false) && wanted.is_some() {
        return Err(Refusal::Unchangeable {
            what: WHAT.into(),
            is: text(None),
            wanted: text(wanted),
        });
    }
    Ok(())
}
