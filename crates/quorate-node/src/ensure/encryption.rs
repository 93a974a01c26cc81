//! Changes the encryption configuration that Quorate manages on this host.

use std::path::Path;

use quorate_backup::archive;
use quorate_plan::{
    Permit,
    backup::BackupDescription,
    control_plane::{
        encryption::{FIRST_KEY, FLAG, Pass},
        pods::API_SERVER,
    },
    derived::encryption::merges,
    observation::{KeyChange, Manifest},
    state,
};
use serde_json::{Value, json};

use super::{
    Act, Work, config_map, objects_rewritten, own_api, required, static_pods, unloaded,
    upgrade::configuration,
};
use crate::{
    error::ActionError,
    facts::maintenance::{COMPLETED, KEY_CHANGE},
    kubernetes::{
        encryption::{Configuration, managed_path},
        manifest, yaml,
    },
    seal::EncryptionKeys,
    system::{
        archive_dir::ArchiveDir,
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

/// The configuration that an API server's manifest names. `paths` are those of its host, or of an extracted backup.
fn of_manifest(paths: &Paths, manifest: &Manifest) -> Result<Configuration, ActionError> {
    let Some(known) = manifest.encryption_at_rest() else {
        return Err(ActionError::new(
            "the API server's encryption configuration is missing or invalid",
            "`quorate status` names the remedy",
        ));
    };
    Ok(Configuration::read(paths, known.file)?)
}

fn own_manifest<'a>(work: &Work<'a>) -> Result<Option<&'a Manifest>, ActionError> {
    Ok(work.seen.host(work.node)?.manifests.get()?.get(API_SERVER))
}

/// The configuration that this host's API server names.
pub(super) fn own(work: &Work<'_>) -> Result<Configuration, ActionError> {
    of_manifest(
        work.paths,
        own_manifest(work)?.ok_or_else(ActionError::no_api_server)?,
    )
}

fn received(work: &Work<'_>) -> Result<Configuration, ActionError> {
    let EncryptionKeys(text) = work.open()?;
    let parsed = Configuration::parse(&String::from_utf8_lossy(&text), String::new());
    parsed.ok_or_else(|| {
        ActionError::new(
            "the sending host has no valid encryption configuration",
            "`quorate status` names the remedy",
        )
    })
}

fn generate(configuration: &mut Configuration, name: &str) -> Result<String, FileError> {
    let generated = configuration.generate(name);
    generated.map_err(FileError::new("read", Path::new("/dev/urandom")))
}

/// Records this host's part in the change to a key.
pub(super) fn record(paths: &Paths, key: &str, is_rewritten: bool) -> Result<(), FileError> {
    let key = key.to_owned();
    durable::write_json(&paths.state(KEY_CHANGE), &KeyChange { key, is_rewritten })
}

fn set_unloaded(paths: &Paths, is_unloaded: bool) -> Result<(), FileError> {
    unloaded::edit(paths, |record| {
        record.readers.remove(API_SERVER);
        record
            .readers
            .extend(is_unloaded.then(|| API_SERVER.to_owned()));
    })
}

impl Act for state::EncryptionPass {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        if self.votes {
            required(self, permit)?;
        }
        let (paths, mut own) = (work.paths, own(work)?);
        let lacks_key = || {
            ActionError::new(
                format!("the key {} has not arrived", self.key),
                "run the command again",
            )
        };
        let key = match (own.encryption.key(&self.key), &self.of) {
            (Some(key), _) => key.to_owned(),
            (None, _) if self.pass != Pass::Reads => return Err(lacks_key()),
            (None, None) => generate(&mut own, &self.key)?,
            (None, Some(_)) => {
                let other = received(work)?;
                let key = other
                    .encryption
                    .key(&self.key)
                    .ok_or_else(lacks_key)?
                    .to_owned();
                own.take_keys(other);
                key
            }
        };
        if self.pass == Pass::Only {
            // No record stands in for etcd: a restore may have brought older values back.
            Box::pin(objects_rewritten::rewrite(work, &own, &self.key)).await?;
        }
        record(paths, &self.key, self.pass == Pass::Only)?;
        set_unloaded(paths, true)?;
        let previous = static_pods::read(work, API_SERVER)?;
        own.write(paths, &own.encryption.after(self.pass, &key).rules)?;
        let path = managed_path(paths);
        let restarted = unloaded::restart(work, &[API_SERVER], |pod| in_manifest(pod, &path));
        let Err(error) = restarted.await else {
            return Ok(set_unloaded(paths, false)?);
        };
        // No other API server has gone on to the next pass, so the previous configuration is still safe.
        work.progress
            .say("the API server is not healthy with the new keys: rolling back");
        if own.encryption.is_managed() {
            own.write(paths, &own.encryption.rules)?;
        }
        let texts = [(API_SERVER.to_owned(), previous)].into();
        let outcome = match Box::pin(static_pods::switch(work, &texts)).await {
            Ok(()) => "it runs with its previous keys: fix the cause, and run the command again"
                .to_owned(),
            Err(again) => format!(
                "the rollback failed too ({}): run the command again",
                shown::chain(&again)
            ),
        };
        let cause = shown::chain(&error);
        Err(ActionError::NotUpgraded { cause, outcome })
    }
}

impl Act for state::EncryptionCopied {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let paths = work.paths;
        let has_keys = work.seen.host(work.node)?.pki.get()?.encryption.is_some();
        let has_api_server = own_manifest(work)?.is_some();
        if self.of.is_none() && has_keys {
            return Ok(());
        }
        if has_api_server && (has_keys || self.of.is_none()) {
            return Err(ActionError::new(
                "this host has an API server, whose keys only change in passes",
                "`quorate encryption status` shows the keys of each node",
            ));
        }
        let new = match self.of {
            Some(_) => received(work)?,
            None => {
                let mut new = Configuration::default();
                let key = generate(&mut new, FIRST_KEY)?;
                new.encryption = new.encryption.after(Pass::Only, &key);
                new
            }
        };
        // During a change, an API server that has lost its file may run with the keys of the pass before.
        if has_api_server && new.encryption.rules.iter().any(|rule| rule.keys.len() > 1) {
            set_unloaded(paths, true)?;
        }
        ArchiveDir::new(paths).take(&managed_path(paths))?;
        Ok(new.write(paths, &new.encryption.rules)?)
    }
}

impl Act for state::KeyChangeFinished {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        Ok(durable::remove(&work.paths.state(KEY_CHANGE))?)
    }
}

/// Adds the keys of an extracted backup to those of this host's API server, as readers. Returns whether Quorate manages the result.
pub(super) fn add_keys_of(
    work: &Work<'_>,
    backup: &BackupDescription,
    extracted: &Path,
) -> Result<bool, ActionError> {
    let paths = work.paths;
    let Some(manifest) = own_manifest(work)? else {
        // It is left from an earlier attempt. This host gets the file of the backup, or that of another host.
        ArchiveDir::new(paths).take(&managed_path(paths))?;
        return Ok(false);
    };
    let saved = backup.manifests.get(API_SERVER);
    let both = manifest
        .encryption_at_rest()
        .zip(saved.and_then(Manifest::encryption_at_rest));
    let Some(saved) = saved.filter(|_| both.is_some_and(|(own, saved)| merges(&own, &saved)))
    else {
        return Ok(false);
    };
    let saved = of_manifest(&Paths::below(extracted.join(archive::FILES)), saved)?;
    let mut own = of_manifest(paths, manifest)?;
    let merged = own.encryption.reading(&saved.encryption);
    let begun = work
        .seen
        .host(work.node)?
        .maintenance
        .get()?
        .key_change
        .as_ref();
    let differs = merged
        .own_writer()
        .filter(|_| merged.rules != saved.encryption.rules || merged != own.encryption);
    if let Some(key) = begun.map(|change| change.key.as_str()).or(differs) {
        record(paths, key, false)?;
        // The restored database has not been defragmented for this key.
        durable::remove(&paths.state(COMPLETED))?;
    }
    if merged != own.encryption || !own.encryption.is_managed() {
        set_unloaded(paths, true)?;
        own.take_keys(saved);
        own.write(paths, &merged.rules)?;
    }
    Ok(true)
}

/// Lets the API server that a restore has stopped start with the result of [`add_keys_of`].
pub(super) fn use_added_keys(work: &Work<'_>) -> Result<(), ActionError> {
    let (paths, path) = (work.paths, managed_path(work.paths));
    if !unloaded::read(paths)?.readers.contains(API_SERVER) {
        return Ok(());
    }
    if own_manifest(work)?.is_some() && paths.at(&path).exists() {
        let (file, text) = (
            paths.manifest(API_SERVER),
            static_pods::read(work, API_SERVER)?,
        );
        let changed = yaml::parse(&text).and_then(|mut pod| {
            in_manifest(&mut pod, &path)?;
            manifest::text(&text, &pod)
        });
        let changed =
            changed.ok_or_else(|| FileError::senseless(&file, "it is no manifest of a pod"))?;
        durable::write_if_different(&file, changed.as_bytes(), 0o600)?;
    }
    Ok(set_unloaded(paths, false)?)
}

/// Removes the mounts that only had the file `replaced`, and returns their names. `values` are those of all arguments that remain.
fn remove_mounts(mounts: &mut Value, replaced: &str, values: &[&str]) -> Vec<Value> {
    let is_unused = |mount: &mut Value| {
        let folder = mount["mountPath"].as_str().unwrap_or_default();
        let is_inside = |path: &&str| Path::new(path).starts_with(folder);
        !folder.is_empty() && is_inside(&replaced) && !values.iter().any(is_inside)
    };
    let all = mounts.as_array_mut().into_iter();
    all.flat_map(|all| all.extract_if(.., is_unused))
        .map(|mount| mount["name"].clone())
        .collect()
}

/// Lets a manifest name the configuration at `path`. New nodes do not get the mount of the owner's file, so it goes.
fn in_manifest(pod: &mut Value, path: &str) -> Option<()> {
    let flags = |pod: &Value| {
        let text = serde_json::to_string(pod).ok()?;
        crate::facts::parse_manifest(Path::new(API_SERVER), &text).ok()
    };
    let before = flags(pod)?;
    manifest::set_flag(pod, FLAG, &[path.to_owned()])?;
    let after = flags(pod)?.flags;
    let values = Vec::from_iter(
        after
            .iter()
            .filter_map(|flag| Some(flag.split_once('=')?.1)),
    );
    if let Some(replaced) = before.flag(FLAG)
        && let Some(mounts) = pod.pointer_mut("/spec/containers/0/volumeMounts")
    {
        let removed = remove_mounts(mounts, replaced, &values);
        let volumes = pod.pointer_mut("/spec/volumes")?.as_array_mut()?;
        volumes.retain(|volume| !removed.contains(&volume["name"]));
    }
    Some(())
}

/// The same in a ClusterConfiguration. Before v1beta4, its arguments are a mapping.
fn in_configuration(config: &mut Value, path: &str) -> Option<()> {
    let has_list = config["apiVersion"] == "kubeadm.k8s.io/v1beta4";
    let server = quorate_plan::control_plane::settings::overlay::section(config, "apiServer")?;
    let mut arguments: Vec<(Value, Value)> = match &server["extraArgs"] {
        Value::Array(all) => all
            .iter()
            .map(|one| (one["name"].clone(), one["value"].clone()))
            .collect(),
        Value::Object(all) => all
            .iter()
            .map(|(name, value)| (name.as_str().into(), value.clone()))
            .collect(),
        _ => Vec::new(),
    };
    let replaced = arguments.extract_if(.., |(name, _)| *name == FLAG).last();
    let replaced = replaced.as_ref().and_then(|(_, value)| value.as_str());
    if replaced == Some(path) {
        return Some(());
    }
    arguments.push((FLAG.into(), path.into()));
    if let Some((replaced, mounts)) = replaced.zip(server.get_mut("extraVolumes")) {
        let values = Vec::from_iter(arguments.iter().filter_map(|(_, value)| value.as_str()));
        remove_mounts(mounts, replaced, &values);
    }
    let arguments = arguments.into_iter();
    server["extraArgs"] = match has_list {
        true => arguments
            .map(|(name, value)| json!({ "name": name, "value": value }))
            .collect(),
        false => arguments
            .filter_map(|(name, value)| Some((name.as_str()?.to_owned(), value)))
            .collect(),
    };
    Some(())
}

/// Names Quorate's file in kubeadm's configuration, from which `kubeadm upgrade` and `kubeadm join` render manifests.
pub(super) async fn store(work: &Work<'_>) -> Result<(), ActionError> {
    let path = managed_path(work.paths);
    config_map::edit(work, &own_api(work)?, configuration::PLACE, |stored| {
        let changed = yaml::parse(stored)
            .filter(Value::is_object)
            .and_then(|old| {
                let mut new = old.clone();
                in_configuration(&mut new, &path)?;
                if new == old {
                    Some(stored.to_owned())
                } else {
                    yaml::write(&new)
                }
            });
        changed.ok_or_else(|| {
            ActionError::new(
                "the ConfigMap kube-system/kubeadm-config has no valid ClusterConfiguration",
                "correct it with `kubectl edit`, and run the command again",
            )
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "/pki/quorate-encryption.yaml";

    #[test]
    fn the_mount_of_an_owners_file_goes_unless_another_argument_needs_it() {
        let pod = |flags: &[&str], mounts: &[&str]| {
            json!({ "metadata": { "name": "a" }, "spec": {
                "containers": [{
                    "image": "i",
                    "command": ([&["c"], flags].concat()),
                    "volumeMounts": Value::from_iter(mounts.iter().map(|one| json!({ "name": one, "mountPath": one }))),
                }],
                "volumes": Value::from_iter(mounts.iter().map(|one| json!({ "name": one }))),
            } })
        };
        let (old, new) = (format!("--{FLAG}=/enc/a.yaml"), format!("--{FLAG}={OWN}"));
        for (other, kept) in [
            ("--v=/encore/b", &["/pki"][..]),
            ("--tokens=/enc/b", &["/pki", "/enc"]),
        ] {
            let mut changed = pod(&[&old, other], &["/pki", "/enc"]);
            for _ in 0..2 {
                in_manifest(&mut changed, OWN).unwrap();
                assert_eq!(changed, pod(&[&new, other], kept));
            }
        }
    }

    #[test]
    fn both_versions_of_kubeadms_configuration_get_the_argument() {
        let mut old = json!({ "apiVersion": "kubeadm.k8s.io/v1beta3", "apiServer": {
            "extraArgs": { FLAG: "/enc/a.yaml", "v": "2" },
            "extraVolumes": [{ "name": "enc", "mountPath": "/enc/" }],
        } });
        in_configuration(&mut old, OWN).unwrap();
        assert_eq!(
            old["apiServer"],
            json!({ "extraArgs": { FLAG: OWN, "v": "2" }, "extraVolumes": [] })
        );
        let mut new = json!({ "apiVersion": "kubeadm.k8s.io/v1beta4" });
        for _ in 0..2 {
            in_configuration(&mut new, OWN).unwrap();
            assert_eq!(
                new["apiServer"],
                json!({ "extraArgs": [{ "name": FLAG, "value": OWN }] })
            );
        }
    }
}
