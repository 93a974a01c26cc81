//! What happens *to* machines: power, disks, the network, and manual changes.

use std::collections::BTreeSet;

use quorate_plan::{
    NodeName,
    observation::{Power, UpgradePart},
};

use super::{
    World,
    machine::{Boot, Disk, Memory},
};

impl World {
    /// Cuts the power: memory is lost, the disk is not.
    pub fn power_off(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        if machine.power != Power::Absent {
            machine.power = Power::Off;
            machine.memory = Memory::default();
        }
    }

    /// Restores the power: enabled units start, except a kubelet that the empty-data guard blocks.
    pub fn power_on(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        if machine.power != Power::Off {
            return;
        }
        machine.power = Power::Running;
        machine.boots += 1;
        machine.memory.active = machine.disk.enabled.clone();
        if machine.guard_holds() {
            machine.memory.active.remove("kubelet");
        }
    }

    /// Like [`World::power_on`], but it takes time: the machine does not respond for `silent` ticks, and its units run `starting` ticks later.
    pub fn boot(&mut self, node: &NodeName, silent: u32, starting: u32) {
        self.power_on(node);
        self.machine_mut(node).memory.boot = Some(Boot { silent, starting });
    }

    /// Freezes a machine: every process stops where it is.
    pub fn freeze(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        if machine.power == Power::Running {
            machine.power = Power::Frozen;
        }
    }

    /// Resumes a frozen machine.
    pub fn thaw(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        if machine.power == Power::Frozen {
            machine.power = Power::Running;
        }
    }

    /// Empties etcd's data directory during a power cycle, as when its volume was not mounted.
    pub fn lose_etcd_data(&mut self, node: &NodeName) {
        self.power_off(node);
        self.machine_mut(node).disk.etcd = None;
        self.power_on(node);
    }

    /// Leaves a staged host as an upgrade does that has failed, and after whose rollback etcd does not start.
    pub fn fail_rollback(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        machine.disk.unreadable = machine.disk.etcd.as_ref().map(|etcd| etcd.member);
        machine.memory.pods.clear();
        if let Some(record) = &mut machine.disk.maintenance.upgrade {
            record.unverified = Some(UpgradePart::ControlPlane);
            record.has_lost_etcd = true;
        }
    }

    /// Replaces the machine with an empty one that has the same name and address. A provider's machine is gone until the provider re-creates it.
    pub fn lose_disk(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        super::volume::left(machine);
        machine.disk = Disk::default();
        machine.memory = Memory::default();
        machine.boots += 1;
        machine.power = if machine.provided {
            Power::Absent
        } else {
            Power::Running
        };
    }

    /// Deletes the clusters whose data is on no machine any more. A later bootstrap creates a different cluster, even if its ID is the same.
    pub fn forget_what_nobody_has(&mut self) {
        let on_disk: BTreeSet<_> = self
            .machines
            .values()
            .filter_map(|machine| Some(machine.disk.etcd.as_ref()?.cluster))
            .collect();
        self.clusters.retain(|id, _| on_disk.contains(id));
    }

    /// Cuts the network around a machine: neither its peers nor the operator reach it, and it keeps running.
    pub fn cut(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        machine.isolated = true;
        machine.unreachable = true;
    }

    /// Restores the network around a machine.
    pub fn heal(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        machine.isolated = false;
        machine.unreachable = false;
    }

    /// Stops a unit, as a manual change.
    pub fn stop_unit(&mut self, node: &NodeName, unit: &str) {
        self.machine_mut(node).memory.active.remove(unit);
    }

    /// Makes the member on that host the leader of etcd if it may lead, as after an election or a manual `move-leader`.
    pub fn elect_on(&mut self, node: &NodeName) {
        let Some((id, member)) = self.participant(node) else {
            return;
        };
        let cluster = &self.clusters[&id];
        let may = !cluster.members[&member].learner && self.quorum_at(id, node);
        if may && cluster.leader != Some(member) {
            let cluster = self.clusters.get_mut(&id).expect("found above");
            cluster.led_by(member);
        }
    }

    /// Raises an alarm of the etcd member on that host.
    pub fn raise_alarm(&mut self, node: &NodeName, kind: &str) {
        if let Some((cluster, member)) = self.participant(node)
            && let Some(cluster) = self.clusters.get_mut(&cluster)
        {
            cluster.alarms.insert((kind.to_owned(), member));
        }
    }
}
