//! The canonical form of a world: worlds that no decision and no rule can distinguish have the same one. Start at [`canonical`].
//!
//! The form omits how long ago something happened (boots, recipients, clocks) and how much was written. It keeps the order of events: the
//! length of a log becomes the number of membership changes in it, and the lag of a member becomes its rank. So a member list that was
//! observed earlier still has the shorter log, and the longest log still wins an election.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    World,
    world::{CLOCK_MS, EtcdCluster, etcd::HEALTH_TICKS},
};

/// The initial length of a log. It is long: what is written while a member is away is less than the tenth by which etcd judges whether a
/// learner is in sync.
const INDEX: u64 = 1000;

/// Log length for each membership change. It is more than the number of members that can lag behind each other.
const INDEX_STEP: u64 = 16;

/// A lease that has not been renewed for that long is old. How old does not matter.
const LEASE_MS: u64 = 30_000;

/// Number of membership changes and alarms so far. It only grows.
pub(super) fn version(cluster: &EtcdCluster) -> u64 {
    let present: u64 = cluster
        .members
        .values()
        .map(|member| 1 + u64::from(member.client_url.is_some()) + u64::from(!member.learner))
        .sum();
    // A removed member counts for more than everything that can happen to a present one, and for even more once its alarm has ended.
    let (there, left): (Vec<_>, Vec<_>) = cluster
        .alarms
        .iter()
        .partition(|(_, of)| !cluster.removed.contains(of));
    present + there.len() as u64 + 6 * cluster.removed.len() as u64 - left.len() as u64
}

/// Converts a world to its canonical form.
pub(super) fn canonical(world: &mut World) {
    let now = std::mem::replace(&mut world.now_ms, CLOCK_MS);
    let clusters: Vec<_> = world.clusters.keys().copied().collect();
    for id in clusters {
        let lengths = lengths(world, &world.clusters[&id], id);
        let cluster = world.clusters.get_mut(&id).expect("listed above");
        let index = INDEX + INDEX_STEP * version(cluster);
        let shorter = |length: u64| match lengths.iter().rev().position(|known| *known == length) {
            _ if length == 0 => 0,
            Some(place) => index - (place as u64).min(INDEX_STEP - 1),
            None => index,
        };
        for member in cluster.members.values_mut() {
            member.confirmed = shorter(member.confirmed);
            if member.connected < HEALTH_TICKS {
                member.connected = 0;
            }
        }
        cluster.index = index;
        tokens(cluster);
        for since in cluster.kube.silent_since.values_mut() {
            let old = now.saturating_sub(*since) >= LEASE_MS;
            *since = if old {
                CLOCK_MS - 2 * LEASE_MS
            } else {
                CLOCK_MS
            };
        }
        for machine in world.machines.values_mut() {
            let Some(disk) = machine.disk.etcd.as_ref() else {
                continue;
            };
            let place = shorter(disk.index);
            if disk.cluster == id
                && disk.index != place
                && let Some(disk) = &mut Arc::make_mut(machine).disk.etcd
            {
                disk.index = place;
            }
        }
    }
    for machine in world.machines.values_mut() {
        let archived = machine.disk.archived.iter().any(|disk| disk.index != 0);
        if machine.boots != 1 || machine.memory.recipients != 0 || archived {
            let machine = Arc::make_mut(machine);
            machine.boots = 1;
            machine.memory.recipients = 0;
            for disk in &mut machine.disk.archived {
                disk.index = 0;
            }
        }
    }
}

/// All lengths of the cluster's log, on any host. The cluster's own length is the last.
fn lengths(world: &World, cluster: &EtcdCluster, id: crate::world::ClusterId) -> BTreeSet<u64> {
    let disks = world.machines.values().filter_map(|machine| {
        let disk = machine.disk.etcd.as_ref()?;
        (disk.cluster == id).then_some(disk.index)
    });
    let confirmed = cluster.members.values().map(|member| member.confirmed);
    let mut lengths: BTreeSet<u64> = disks.chain(confirmed).collect();
    lengths.insert(cluster.index);
    lengths
}

/// Renumbers the tokens: only their number distinguishes them.
fn tokens(cluster: &mut EtcdCluster) {
    let count = u32::try_from(cluster.kube.tokens.len()).unwrap_or(u32::MAX);
    if cluster.kube.tokens_made != count {
        cluster.kube.tokens_made = count;
        cluster.kube.tokens = (1..=count).map(|number| format!("t{number:05}")).collect();
    }
}
