//! The address that control-plane nodes share: which nodes may hold it, and which one does. Here it moves without delay, and the first node
//! that may hold it always does: no decision depends on which one it is.

use std::{collections::BTreeMap, net::IpAddr};

use quorate_plan::{
    NodeName,
    observation::{Share, Sharing},
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed, not_yet},
    gate::Contents,
    machine::Machine,
};

const UNIT: &str = "quorate-keepalived";

impl Effect for state::Keepalived {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.sharing.keepalived = true;
        Ok(())
    }
}

impl Effect for state::SharedAddress {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            node: own,
            address,
            port,
            peers,
        } = &self;
        let machine = world.machine_mut(node);
        if !machine.disk.sharing.keepalived {
            return Err(failed("keepalived is not installed"));
        }
        let old = machine.disk.sharing.share.take();
        let mut known: BTreeMap<NodeName, IpAddr> =
            old.map(|share| share.peers).unwrap_or_default();
        let others = peers.iter().filter(|peer| *peer != own);
        known.extend(others.map(|peer| (peer.name.clone(), peer.address)));
        machine.disk.sharing.share = Some(Share {
            address: *address,
            port: *port,
            peers: known,
            intact: true,
            lacks_watchdog: false,
            active: false,
            redirects: true,
            holds: false,
        });
        machine.enable(UNIT);
        world
            .holder(node, *address)
            .ok_or_else(|| not_yet("no balancer that serves can hold the address"))?;
        Ok(())
    }
}

impl Effect for state::SharedAddressPeerRemoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self { peer } = &self;
        if let Some(share) = &mut world.machine_mut(node).disk.sharing.share {
            share.peers.remove(peer);
        }
        Ok(())
    }
}

impl Effect for state::SharedAddressRemoved {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.unshare(node);
        Ok(())
    }
}

impl Effect for state::SingleHolder {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).memory.leftover_address = false;
        Ok(())
    }
}

impl World {
    /// Removes a host's part in the shared address, and its load balancer.
    pub(super) fn unshare(&mut self, node: &NodeName) {
        let machine = self.machine_mut(node);
        machine.disk.sharing.share = None;
        machine.disk.balancer = None;
        for unit in [UNIT, "quorate-lb"] {
            machine.memory.active.remove(unit);
            machine.disk.enabled.remove(unit);
        }
    }

    /// The host that holds the address, as the host `asks` sees it: only hosts that it can reach count.
    pub(super) fn holder(&self, asks: &NodeName, address: IpAddr) -> Option<&NodeName> {
        let may = |node: &NodeName, machine: &Machine| {
            let share = machine.disk.sharing.share.as_ref();
            share.is_some_and(|share| share.address == address)
                && machine.active(UNIT)
                && machine.active("quorate-lb")
                && self.connected(asks, node)
        };
        self.machines
            .iter()
            .find(|(node, machine)| may(node, machine))
            .map(|(node, _)| node)
    }

    /// The state of the shared address, as that host reports it.
    pub(super) fn sharing(&self, node: &NodeName) -> Sharing {
        let machine = self.machine(node);
        let mut sharing = machine.disk.sharing.clone();
        if let Some(share) = &mut sharing.share {
            share.active = machine.active(UNIT);
            share.holds =
                machine.memory.leftover_address || self.holder(node, share.address) == Some(node);
        }
        sharing
    }
}
