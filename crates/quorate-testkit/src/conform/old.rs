//! Reconstructs a cluster whose version Quorate cannot create: it grows with a supported one, and then ages. Start at [`running`].

use quorate_plan::{Goal, Intent, NodeName, Plan, primitives::version::Version};

use super::imagine::{grow, settings};
use crate::{World, fixture::bundle};

/// The version before the plan, if it is that old. A plan does not show the patch release that an upgrade begins with.
pub(super) fn running(intent: &Intent) -> Option<String> {
    let mut version = Version::parse(&intent.spec.kubernetes)?;
    let is_old = version < Version::OLDEST_SUPPORTED;
    if let Goal::Upgrade { .. } = intent.goal {
        version = Version([1, version.minor() - 1, 0]);
    }
    is_old.then(|| version.to_string())
}

/// Grows the cluster of `earlier`, and makes it one that kubeadm of this version has created.
pub(super) fn create(
    world: &mut World,
    earlier: &Intent,
    approved: &Plan,
    version: &str,
) -> Result<(), String> {
    let mut new = earlier.clone();
    new.spec.kubernetes = Version::OLDEST_SUPPORTED.to_string();
    new.bundle = bundle(&new.spec.kubernetes);
    let lacks_endpoint = new
        .spec
        .peers()
        .iter()
        .any(|peer| peer.address.to_string() == new.spec.endpoint.host);
    if lacks_endpoint {
        new.spec.endpoint.host = "api.invalid".into();
    }
    world.endpoint.clone_from(&new.spec.endpoint);
    world.know(&new.spec);
    grow(world, &new)?;
    let adopted = settings(approved).and_then(|settings| settings.adopted.as_deref());
    match lacks_endpoint {
        true => world.existing_cluster(),
        false => world.others_with_endpoint(adopted),
    }
    world.endpoint.clone_from(&earlier.spec.endpoint);
    world.age(version);
    world.settle();
    Ok(())
}

/// Gives the members the kube-vip that new nodes inherit in this plan.
pub(super) fn learn(world: &mut World, approved: &Plan) {
    if let Some(pod) = settings(approved).and_then(|settings| settings.kube_vip()) {
        let members = world
            .machines
            .iter()
            .filter(|(_, machine)| machine.disk.etcd.is_some());
        for node in members
            .map(|(node, _)| node.clone())
            .collect::<Vec<NodeName>>()
        {
            world.give_kube_vip(&node, Some(pod.clone()));
        }
    }
}
