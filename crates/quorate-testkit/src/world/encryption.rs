//! Encryption at rest. An API server keeps the keys with which it has started, and stores a Secret in every tick.

use std::collections::BTreeMap;

use quorate_plan::{
    NodeName,
    control_plane::{
        adopted::CERTIFICATES,
        encryption::{Encryption, FILE, FIRST_KEY, FLAG, Pass},
        pods::API_SERVER,
    },
    derived::encryption::merges,
    observation::{KeyChange, Manifest},
    state,
};

use super::{
    Disk, World,
    act::{Applied, Effect, failed, not_yet},
    gate::Contents,
};

const SECRETS: &str = "secrets";

fn managed(rules: Encryption) -> Option<Box<Encryption>> {
    let file = format!("{CERTIFICATES}/{FILE}");
    Some(Box::new(Encryption { file, ..rules }))
}

impl Disk {
    /// Quorate's configuration, if the API server's manifest names it.
    pub fn managed_encryption(&self) -> Option<&Encryption> {
        self.manifests.get(API_SERVER)?.managed_encryption()?;
        self.pki.encryption.as_deref()
    }

    /// The manifests, with the content of Quorate's configuration.
    pub(super) fn observed_manifests(&self) -> BTreeMap<String, Manifest> {
        let mut manifests = self.manifests.clone();
        if let Some(own) = manifests
            .get_mut(API_SERVER)
            .filter(|own| own.managed_encryption().is_some())
        {
            own.encryption.clone_from(&self.pki.encryption);
        }
        manifests
    }

    fn configured(&self) -> Option<Encryption> {
        self.observed_manifests()
            .get(API_SERVER)?
            .encryption_at_rest()
    }

    fn name_managed_file(&mut self) {
        if let Some(manifest) = self.manifests.get_mut(API_SERVER) {
            manifest
                .flags
                .retain(|flag| !flag.starts_with(&format!("--{FLAG}=")));
            manifest
                .flags
                .push(format!("--{FLAG}={CERTIFICATES}/{FILE}"));
            manifest.encryption = None;
        }
    }

    fn record_change(&mut self, key: &str, is_rewritten: bool) {
        let key = key.to_owned();
        self.maintenance.key_change = Some(KeyChange { key, is_rewritten });
    }

    /// A restore is staged, of a backup with this API server and this file of Quorate.
    pub(super) fn add_keys_of(&mut self, server: Option<&Manifest>, file: Option<Box<Encryption>>) {
        let Some(own) = self.configured() else {
            self.pki.encryption = file;
            return;
        };
        let saved = server.and_then(Manifest::encryption_at_rest);
        let Some(saved) = saved.filter(|saved| merges(&own, saved)) else {
            return;
        };
        let merged = own.reading(&saved);
        let begun = self.maintenance.key_change.take().map(|change| change.key);
        let differs = merged
            .own_writer()
            .filter(|_| merged.rules != saved.rules || merged != own);
        if let Some(key) = begun.as_deref().or(differs) {
            self.record_change(key, false);
            self.maintenance.completed = None;
        }
        if merged != own || !own.is_managed() {
            self.maintenance.unloaded.readers.insert(API_SERVER.into());
            self.pki.encryption = managed(merged);
        }
    }

    /// A restore has stopped the API server.
    pub(super) fn use_added_keys(&mut self) {
        if self.maintenance.unloaded.readers.remove(API_SERVER) && self.pki.encryption.is_some() {
            self.name_managed_file();
        }
    }
}

impl World {
    /// The configuration with which the API server of a node runs.
    fn loaded_keys(&self, node: &NodeName) -> Encryption {
        let machine = self.machine(node);
        let of_owner = || machine.disk.configured().filter(|own| !own.is_managed());
        let loaded = machine.memory.encryption.as_deref().cloned();
        loaded.or_else(of_owner).unwrap_or_default()
    }

    /// Every API server that serves stores a Secret with its first key.
    pub(super) fn store_secrets(&mut self) {
        if self
            .machines
            .values()
            .all(|machine| machine.memory.encryption.is_none())
        {
            return;
        }
        for node in self.ready() {
            let key = self.loaded_keys(&node).keys(SECRETS)[0].to_owned();
            // The log does not grow, so that the world comes to rest.
            if let Some(cluster) = self
                .api_ready(&node)
                .and_then(|id| self.clusters.get_mut(&id))
            {
                cluster.kube.stored_keys.insert(key);
            }
        }
    }

    /// A sentence for each API server that serves and cannot read a stored Secret.
    pub fn unreadable_secrets(&self) -> Vec<String> {
        if self
            .clusters
            .values()
            .all(|cluster| cluster.kube.stored_keys.is_empty())
        {
            return Vec::new();
        }
        let of_node = |node: &NodeName| {
            let stored = &self.clusters[&self.api_ready(node)?].kube.stored_keys;
            let own = self.loaded_keys(node);
            let lacking = stored
                .iter()
                .find(|key| !own.keys(SECRETS).contains(&key.as_str()))?;
            Some(format!(
                "the API server of {node} cannot read Secrets with the key {lacking}"
            ))
        };
        self.machines.keys().filter_map(of_node).collect()
    }

    /// The API server of a node stores all Secrets again.
    fn rewrite(&mut self, node: &NodeName) -> Applied {
        let key = self.loaded_keys(node).keys(SECRETS)[0].to_owned();
        self.own_kube(node)?.stored_keys = [key].into();
        Ok(())
    }

    /// A key that no other call returns.
    fn new_key(&self, node: &NodeName, name: &str) -> String {
        format!("secretbox:{name}:{node}-{}", self.now_ms % 1_000_000)
    }
}

impl Effect for state::EncryptionPass {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let own = world.machine(node).disk.configured();
        let own = own.ok_or_else(|| failed("the encryption configuration is missing"))?;
        let key = match (own.key(&self.key), &given) {
            (Some(key), _) => Some(key.to_owned()),
            (None, Some(Contents::EncryptionKeys(other))) => {
                other.key(&self.key).map(str::to_owned)
            }
            (None, _) => (self.of.is_none() && self.pass == Pass::Reads)
                .then(|| world.new_key(node, &self.key)),
        };
        let key = key.ok_or_else(|| failed("the key has not arrived"))?;
        let wanted = managed(own.after(self.pass, &key));
        if wanted.as_deref() != Some(&own)
            || world.machine(node).memory.encryption != wanted && world.api_ready(node).is_some()
        {
            if self.pass == Pass::Only {
                world.rewrite(node)?;
            }
            let machine = world.machine_mut(node);
            machine
                .disk
                .record_change(&self.key, self.pass == Pass::Only);
            machine
                .disk
                .maintenance
                .unloaded
                .readers
                .insert(API_SERVER.into());
            machine.disk.pki.encryption = wanted;
            machine.disk.name_managed_file();
            machine.memory.pods.remove(API_SERVER);
        }
        world
            .api_ready(node)
            .ok_or_else(|| not_yet("the API server has not restarted"))?;
        world
            .machine_mut(node)
            .disk
            .maintenance
            .unloaded
            .readers
            .remove(API_SERVER);
        Ok(())
    }
}

impl Effect for state::EncryptionCopied {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        let first = Encryption::default().after(Pass::Only, &world.new_key(node, FIRST_KEY));
        let disk = &mut world.machine_mut(node).disk;
        if disk.managed_encryption().is_some() {
            return Err(failed("this host has an API server"));
        }
        disk.lost.remove(&format!("{CERTIFICATES}/{FILE}"));
        disk.pki.encryption = match (self.of, given) {
            (None, _) => managed(first),
            (Some(_), Some(Contents::EncryptionKeys(keys))) => managed(keys),
            (Some(of), _) => return Err(failed(format!("the keys of {of} were not handed over"))),
        };
        Ok(())
    }
}

impl Effect for state::ObjectsRewritten {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.rewrite(node)?;
        world.machine_mut(node).disk.record_change(&self.key, true);
        Ok(())
    }
}

impl Effect for state::KeyChangeFinished {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.maintenance.key_change = None;
        Ok(())
    }
}
