//! The network of a cluster: its bridge, the cuts between its hosts, and the connections that are open.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quorate_base::lock::FileLock;

use super::{Home, Record};
use crate::cuts::{self, Cut, Side};
use crate::error::Result;
use crate::machine::network::{self, Owner};
use crate::machine::registry::{Claim, Registry};
use crate::openings::{self, Opening};
use crate::store;

impl Home {
    fn claim(&self) -> Claim {
        let Record {
            key,
            subnet,
            bridge,
            ..
        } = &self.record;
        Claim {
            key: key.clone(),
            bridge: bridge.clone(),
            subnet: *subnet,
            root: self.root.clone(),
        }
    }

    /// Whether the bridge exists and belongs to this cluster. After a reboot of the machine another cluster may use its
    /// name.
    pub(crate) fn owns_bridge(&self) -> Result<bool> {
        Ok(network::owner(&self.record.bridge)? == Owner::Cluster(self.record.key.clone()))
    }

    /// Creates or repairs the cluster's resources on the machine: its registry entry, the machine's settings, its
    /// bridge and its packet filter rules. Does nothing if all of them exist, which is the case from the creation of
    /// the cluster until the next reboot.
    pub(crate) fn ensure_network(&self) -> Result<()> {
        let Record {
            name,
            key,
            subnet,
            bridge,
            uplink,
            ..
        } = &self.record;
        let mut registry = Registry::open()?;
        if registry.claim_of(name) == Some(&self.claim()) && network::is_up(bridge) {
            return Ok(());
        }
        registry.claim_again(name, &self.claim())?;
        registry.make_changes(*uplink)?;
        // Bring the bridge up last: as long as it is down, the next call repeats all steps.
        cuts::set_uplink(bridge, *subnet, *uplink)?;
        for other in registry.bridges_beside(name) {
            openings::limit(other)?;
        }
        if let Some(known) = store::read_json::<Vec<Opening>>(&self.openings_file())? {
            openings::set(bridge, &known)?;
        }
        network::ensure_bridge(key, bridge, *subnet)
    }

    fn lock_cuts(&self) -> Result<FileLock> {
        store::lock(
            &self
                .root
                .join("locks")
                .join(format!("{}.cuts", self.record.name)),
            FileLock::exclusive,
        )
    }

    /// The cuts in effect.
    pub(crate) fn cuts(&self) -> Result<BTreeSet<Cut>> {
        match self.owns_bridge()? {
            true => cuts::seen(&self.record.bridge),
            false => Ok(BTreeSet::new()),
        }
    }

    /// Adds cuts to those in effect.
    pub(crate) fn cut(&self, more: &BTreeSet<Cut>) -> Result<()> {
        for side in more.iter().flat_map(|cut| [&cut.from, &cut.to]) {
            if let Side::Host(host) = side {
                self.spec(host)?;
            }
        }
        if !self.owns_bridge()? {
            self.ensure_network()?;
        }
        self.change_cuts(|cuts| cuts.extend(more.iter().cloned()))
    }

    /// Replaces the cuts in effect with the result of `change`.
    pub(crate) fn change_cuts(&self, change: impl FnOnce(&mut BTreeSet<Cut>)) -> Result<()> {
        let _lock = self.lock_cuts()?;
        let before = self.cuts()?;
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(());
        }
        let hosts = self.hosts()?;
        let ports: BTreeMap<_, _> = hosts
            .into_iter()
            .map(|h| (h.name, self.record.bridge.port(h.address)))
            .collect();
        cuts::set(&self.record.bridge, &ports, &after)
    }

    fn openings_file(&self) -> PathBuf {
        self.dir().join("openings.json")
    }

    /// Allows only these new connections between hosts. The list is also stored, because the kernel loses its rules
    /// when the machine reboots; the next command that powers a host on then applies it again.
    pub(crate) fn open_only(&self, openings: &[Opening]) -> Result<()> {
        let _lock = self.lock_cuts()?;
        store::write_json(&self.openings_file(), &openings)?;
        match self.owns_bridge()? {
            true => openings::set(&self.record.bridge, openings),
            false => Ok(()),
        }
    }
}
