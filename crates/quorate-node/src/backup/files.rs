//! The files of a node in a backup: which are saved, and which of them a restore puts back.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use quorate_backup::{archive, authority};
use quorate_plan::{
    control_plane::{adopted::CERTIFICATES, encryption::Encryption, pods::API_SERVER},
    observation::Manifest,
};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::{
    error::ActionError,
    facts::{self, KUBECONFIGS, LEAVES},
    seal::CA_FILES,
    system::{
        durable::{self, FILE_BYTES_MAX, FileError},
        paths::Paths,
    },
};

/// Saved besides the files that flags of the control plane name.
const SAVED: [&str; 3] = [
    "/etc/kubernetes",
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
];

/// `kubeadm upgrade` leaves copies of etcd's data here.
const KUBEADM_COPIES: &str = "/etc/kubernetes/tmp";

/// The files to save, by their names in the archive.
pub(super) fn to_back_up(
    paths: &Paths,
    manifests: &BTreeMap<String, Manifest>,
    say: &dyn Fn(&str),
) -> Result<BTreeMap<String, PathBuf>, FileError> {
    let named = manifests
        .values()
        .flat_map(|manifest| manifest.files.keys());
    let mut found = BTreeMap::new();
    for root in named
        .map(String::as_str)
        .chain(SAVED)
        .chain([paths.pki_folder().as_str()])
    {
        walk(paths, Path::new(root), &mut Vec::new(), &mut found)?;
    }
    let mut files = BTreeMap::new();
    for (path, about) in found {
        let name = format!("{}{}", archive::FILES, path.display());
        if about.len() > FILE_BYTES_MAX || !archive::is_valid_name(&name) {
            say(&format!(
                "left out {}: its size or name is not that of a configuration file",
                path.display()
            ));
        } else {
            files.insert(name, paths.at(path));
        }
    }
    Ok(files)
}

/// Copies Quorate's encryption configuration into `folder`, and returns the name of the copy in the archive and its path. Call it after the snapshot:
/// a rotation may drop a key while the archive is written.
///
/// # Errors
/// If the keys are no longer those in `manifests`, which are from before the snapshot.
pub(super) fn pin_keys(
    paths: &Paths,
    manifests: &BTreeMap<String, Manifest>,
    folder: &Path,
) -> Result<Option<(String, PathBuf)>, ActionError> {
    let of = |manifests: &BTreeMap<String, Manifest>| {
        let own = manifests.get(API_SERVER)?.encryption_at_rest();
        own.filter(Encryption::is_managed)
    };
    let before = of(manifests);
    let mut pinned = None;
    if let Some(Encryption { file, .. }) = &before {
        let (text, copy) = (durable::read(&paths.at(file))?, folder.join("keys"));
        durable::write(&copy, &Zeroizing::new(text.unwrap_or_default()), 0o600)?;
        pinned = Some((format!("{}{file}", archive::FILES), copy));
    }
    if of(&facts::manifests(paths)?) != before {
        return Err(ActionError::new(
            "the encryption keys have changed during the snapshot",
            "take the backup again",
        ));
    }
    Ok(pinned)
}

/// Collects the regular files below a path. It follows links, except those to the folders `above`.
fn walk(
    paths: &Paths,
    path: &Path,
    above: &mut Vec<(u64, u64)>,
    found: &mut BTreeMap<PathBuf, fs::Metadata>,
) -> Result<(), FileError> {
    let place = paths.at(path);
    let about = match fs::metadata(&place) {
        Err(error) if error.kind() == io::ErrorKind::NotFound || place.is_symlink() => {
            return Ok(());
        }
        about => about.map_err(FileError::new("look at", &place))?,
    };
    let id = (about.dev(), about.ino());
    if about.is_file() {
        found.insert(path.components().collect(), about);
    } else if about.is_dir() && !above.contains(&id) && path != Path::new(KUBEADM_COPIES) {
        above.push(id);
        for entry in fs::read_dir(&place).map_err(FileError::new("read", &place))? {
            let name = entry.map_err(FileError::new("read", &place))?.file_name();
            // Staging folders and archives of Quorate.
            if !name.to_string_lossy().starts_with(".quorate-") {
                walk(paths, &path.join(name), above, found)?;
            }
        }
        above.pop();
    }
    Ok(())
}

/// Whether each node has its own version of a file.
fn is_per_node(path: &Path, pki_folder: &str) -> bool {
    let is_leaf = |folder: &str| {
        LEAVES
            .iter()
            .any(|leaf| path.with_extension("") == Path::new(folder).join(leaf))
    };
    path.starts_with("/var/lib/kubelet")
        || path.starts_with("/etc/kubernetes/manifests")
        || KUBECONFIGS
            .iter()
            .any(|name| path == Path::new("/etc/kubernetes").join(name))
        || is_leaf(CERTIFICATES)
        || is_leaf(pki_folder)
}

/// Gives the host those files of an extracted backup that all nodes share and that it lacks. No file is replaced. `has_keys`: the host is known to
/// have the encryption keys of the backup.
///
/// # Errors
/// Before any change, if the host has another CA, or lacks a key for the Secrets in the backup.
pub(crate) fn put_back(paths: &Paths, extracted: &Path, has_keys: bool) -> Result<(), ActionError> {
    let saved = Paths::below(extracted.join(archive::FILES));
    let mut found = BTreeMap::new();
    walk(&saved, Path::new("/"), &mut Vec::new(), &mut found)?;
    let mut missing = Vec::new();
    for (path, about) in found
        .iter()
        .filter(|(path, _)| !is_per_node(path, &saved.pki_folder()))
    {
        let content = Zeroizing::new(durable::read(&saved.at(path))?.unwrap_or_default());
        let place = paths.at(path);
        if fs::symlink_metadata(&place).is_err() {
            missing.push((place, content, about.mode() & 0o777));
            continue;
        }
        let is_ca = CA_FILES.iter().any(|name| place == paths.pki(name));
        let keys = encryption_keys(&content);
        if !is_ca && (has_keys || keys.is_empty()) {
            continue;
        }
        let own = Zeroizing::new(durable::read(&place)?.unwrap_or_default());
        if is_ca && !authority::are_the_same(&own, &content) {
            return Err(ActionError::new(
                format!("{} differs from the file in the backup", path.display()),
                "restore onto hosts of the backup's cluster, or onto empty ones",
            ));
        }
        let own_keys = encryption_keys(&own);
        if !keys.iter().all(|key| own_keys.contains(key)) {
            return Err(ActionError::new(
                format!(
                    "{} lacks an encryption key of the backup, so restored Secrets would be unreadable",
                    path.display()
                ),
                "`quorate backup unpack` extracts the old file: add its keys on all control-plane nodes",
            ));
        }
    }
    for (place, content, mode) in missing {
        durable::write(&place, &content, mode)?;
    }
    Ok(())
}

/// The keys of an EncryptionConfiguration, with their providers. Empty for any other file.
pub(super) fn encryption_keys(content: &[u8]) -> Vec<(String, Value)> {
    let text = String::from_utf8_lossy(content);
    // The API server also accepts the kind's earlier name.
    if !text.contains("EncryptionConfig") {
        return Vec::new();
    }
    let config: Value = serde_saphyr::from_str(&text).unwrap_or_default();
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let mut keys = Vec::new();
    for provider in items(&config["resources"])
        .iter()
        .flat_map(|resource| items(&resource["providers"]))
    {
        for (kind, settings) in provider.as_object().into_iter().flatten() {
            // A KMS provider has no keys here. Stored values name the provider.
            let own = items(&settings["keys"])
                .into_iter()
                .chain(settings.get("name").cloned());
            keys.extend(own.map(|key| (kind.clone(), key)));
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use std::os::unix::{fs::symlink, net::UnixListener};

    use super::*;

    fn write(paths: &Paths, path: &str, text: &str) {
        durable::write(&paths.kubernetes(path), text.as_bytes(), 0o600).unwrap();
    }

    fn encryption(secrets: &[&str]) -> String {
        let keys: Vec<String> = secrets
            .iter()
            .map(|secret| format!("{{ name: k, secret: {secret} }}"))
            .collect();
        format!(
            "kind: EncryptionConfiguration\nresources: [{{ providers: [{{ aescbc: {{ keys: [{}] }} }}, {{ identity: {{}} }}] }}]",
            keys.join(", ")
        )
    }

    #[test]
    fn both_kinds_of_an_encryption_configuration_have_keys() {
        let current = encryption(&["b2xk"]);
        let earlier = current.replace("EncryptionConfiguration", "EncryptionConfig");
        for text in [current, earlier] {
            assert_eq!(encryption_keys(text.as_bytes()).len(), 1);
        }
    }

    #[test]
    fn a_backup_has_the_keys_of_its_snapshot() {
        let machine = crate::testing::machine();
        let (paths, folder) = (&machine.paths, tempfile::tempdir().unwrap());
        let file = "/etc/kubernetes/pki/quorate-encryption.yaml";
        let pod = serde_json::json!({ "metadata": { "name": API_SERVER }, "spec": {
            "containers": [{
                "image": "i",
                "command": ["c", format!("--encryption-provider-config={file}")],
                "volumeMounts": [{ "name": "k8s-certs", "mountPath": CERTIFICATES }],
            }],
            "volumes": [{ "name": "k8s-certs", "hostPath": { "path": CERTIFICATES } }],
        } });
        let unencrypted = facts::manifests(paths).unwrap();
        assert_eq!(pin_keys(paths, &unencrypted, folder.path()).unwrap(), None);
        write(paths, "manifests/kube-apiserver.yaml", &pod.to_string());
        machine.write(file, encryption(&["b2xk"]));
        assert!(pin_keys(paths, &unencrypted, folder.path()).is_err());

        let old = facts::manifests(paths).unwrap();
        let (name, copy) = pin_keys(paths, &old, folder.path()).unwrap().unwrap();
        machine.write(file, encryption(&["bmV3"]));
        assert_eq!(name, format!("files{file}"));
        assert_eq!(fs::read_to_string(copy).unwrap(), encryption(&["b2xk"]));
        assert!(pin_keys(paths, &old, folder.path()).is_err());
    }

    #[test]
    fn links_are_followed_and_odd_files_are_left_out() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::below(root.path());
        write(&paths, "tmp/kubeadm-backup-etcd/db", "large");
        durable::write(&paths.at("/srv/pki/ca.key"), b"key", 0o600).unwrap();
        symlink(paths.at("/srv/pki"), paths.kubernetes("pki")).unwrap();
        symlink(".", paths.kubernetes("loop")).unwrap();
        symlink("nowhere", paths.kubernetes("dangling")).unwrap();
        let _socket = UnixListener::bind(paths.kubernetes("kms.sock")).unwrap();
        let files = to_back_up(&paths, &BTreeMap::new(), &|_| {}).unwrap();
        assert_eq!(
            Vec::from_iter(files.keys()),
            ["files/etc/kubernetes/pki/ca.key"]
        );
    }

    #[test]
    fn only_missing_shared_files_are_put_back_and_no_key_may_be_lost() {
        let (host, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (paths, saved) = (
            Paths::below(host.path()),
            Paths::below(backup.path().join(archive::FILES)),
        );
        let per_node = ["pki/etcd/peer.key", "kubelet.conf", "manifests/etcd.yaml"];
        for path in per_node.iter().chain(&["pki/ca.key", "audit.yaml"]) {
            write(&saved, path, "saved");
        }
        write(&saved, "enc.yaml", &encryption(&["b2xk"]));
        write(&paths, "enc.yaml", &encryption(&["bmV3"]));
        write(&paths, "audit.yaml", "newer");
        let error = put_back(&paths, backup.path(), false)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("lacks an encryption key") && !error.contains("b2xk"),
            "{error}"
        );
        assert!(!paths.pki("ca.key").exists());

        write(&paths, "enc.yaml", &encryption(&["bmV3", "b2xk"]));
        put_back(&paths, backup.path(), false).unwrap();
        let text = |path| durable::read_text(&paths.kubernetes(path)).unwrap();
        assert_eq!(text("pki/ca.key").unwrap(), "saved");
        assert_eq!(text("audit.yaml").unwrap(), "newer");
        assert_eq!(per_node.map(text), [None, None, None]);

        write(&paths, "pki/ca.key", "foreign");
        let error = put_back(&paths, backup.path(), false)
            .unwrap_err()
            .to_string();
        assert!(error.contains("ca.key differs from the file"), "{error}");
    }
}
