//! A bundle on this host: its manifest, and the check that its files match the manifest. Start at [`Manifest::read`].

use std::{
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use quorate_base::sha256::Sha256;
use serde::Deserialize;

use crate::{
    error::ActionError,
    system::durable::{self, FileError},
};

/// The supported format of manifests.
const FORMAT: u64 = 1;

/// Number of bytes to read at a time for the hash.
const CHUNK_BYTES: usize = 1 << 20;

/// The content of a bundle.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Manifest {
    format: u64,
    /// All files except the manifest itself.
    pub(crate) files: Vec<BundleFile>,
}

/// One file of a bundle.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct BundleFile {
    /// Its path in the bundle.
    pub(crate) path: String,
    /// Length in bytes.
    pub(crate) size: u64,
    /// SHA-256 of its content, as hex.
    pub(crate) sha256: String,
    /// Its purpose.
    pub(crate) role: Role,
    /// The image reference of an image archive.
    #[serde(default)]
    pub(crate) image: Option<String>,
}

/// The purpose of a file in a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// A program for the host.
    Binary,
    /// A CNI plugin.
    CniPlugin,
    /// An OCI image archive.
    Image,
    /// Kubernetes objects to apply.
    Addon,
}

/// Whether a name is the ID of a bundle: SHA-256 in hex.
pub(crate) fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

impl Manifest {
    /// Reads the manifest of the bundle in `folder`, which must have that ID.
    pub(crate) fn read(folder: &Path, id: &str) -> Result<Self, ActionError> {
        let path = folder.join("manifest.json");
        let bytes = durable::read(&path)?.ok_or_else(|| {
            ActionError::new(
                format!(
                    "`{}` is not a bundle: it has no manifest.json",
                    folder.display()
                ),
                "copy the bundle to the host first",
            )
        })?;
        let seen = format!("{:x}", Sha256::digest(&bytes));
        if seen != id {
            return Err(ActionError::new(
                format!(
                    "`{}` contains bundle {seen}, not bundle {id}",
                    folder.display()
                ),
                "copy the right bundle to the host",
            ));
        }
        let manifest: Self =
            serde_json::from_slice(&bytes).map_err(|err| FileError::senseless(&path, err))?;
        if manifest.format != FORMAT {
            return Err(ActionError::new(
                format!(
                    "the bundle has format {}, but this quorate reads format {FORMAT}",
                    manifest.format
                ),
                "use the quorate that made the bundle, or build it again",
            ));
        }
        for file in &manifest.files {
            if !stays_inside(&file.path) {
                return Err(
                    FileError::senseless(&path, "it names a file outside the bundle").into(),
                );
            }
        }
        Ok(manifest)
    }

    /// The files with one purpose.
    pub(crate) fn of(&self, role: Role) -> impl Iterator<Item = &BundleFile> {
        self.files.iter().filter(move |file| file.role == role)
    }
}

impl BundleFile {
    /// Its path on the host.
    pub(crate) fn under(&self, folder: &Path) -> PathBuf {
        folder.join(&self.path)
    }

    /// The file name without its folders.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(&self.path)
    }

    /// Reads the complete file, copies it to `to`, and checks that it matches the manifest.
    pub(crate) fn check(&self, folder: &Path, to: &mut dyn Write) -> Result<(), ActionError> {
        let path = self.under(folder);
        let (size, sha256) = copy(&path, to)?;
        if size == self.size && sha256 == self.sha256 {
            return Ok(());
        }
        Err(ActionError::because(
            format!("`{}` is damaged", path.display()),
            format!(
                "it has {size} bytes with hash {sha256}, not {} bytes with hash {}",
                self.size, self.sha256
            ),
            "copy the bundle to the host again",
        ))
    }
}

/// Whether a path consists of plain names with `/` between them, so that it cannot leave the bundle's folder.
fn stays_inside(path: &str) -> bool {
    !path.is_empty()
        && path
            .split('/')
            .all(|name| !name.is_empty() && !name.starts_with('.'))
}

fn copy(path: &Path, to: &mut dyn Write) -> Result<(u64, String), FileError> {
    let mut file = File::open(path).map_err(FileError::new("read", path))?;
    let mut digest = Sha256::new();
    let mut size = 0;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut chunk) {
            Ok(0) => return Ok((size, format!("{:x}", digest.finalize()))),
            Ok(n) => {
                digest.update(&chunk[..n]);
                size += n as u64;
                to.write_all(&chunk[..n])
                    .map_err(FileError::new("copy", path))?;
            }
            Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
            Err(err) => return Err(FileError::new("read", path)(err)),
        }
    }
}

/// SHA-256 of a file, as hex.
pub(crate) fn digest_of(path: &Path) -> Result<String, FileError> {
    copy(path, &mut io::sink()).map(|(_, sha256)| sha256)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::testing::Machine;

    /// Writes a bundle with these files (path, role, content) and returns its ID.
    pub(crate) fn write(machine: &Machine, suffix: &str, files: &[(&str, &str, &str)]) -> String {
        let entries: Vec<_> = files
            .iter()
            .map(|(path, role, content)| {
                serde_json::json!({
                    "path": path, "role": role, "size": content.len(),
                    "sha256": format!("{:x}", Sha256::digest(content)), "image": "quorate.local/x:1",
                })
            })
            .collect();
        let manifest = serde_json::json!({ "format": 1, "files": entries }).to_string();
        let id = format!("{:x}", Sha256::digest(&manifest));
        let folder = format!("/var/lib/quorate/bundles/{id}{suffix}");
        machine.write(&format!("{folder}/manifest.json"), &manifest);
        for (path, _, content) in files {
            machine.write(&format!("{folder}/{path}"), content);
        }
        id
    }

    #[test]
    fn files_are_held_to_the_manifest() {
        let machine = crate::testing::machine();
        let id = write(
            &machine,
            "",
            &[("bin/a", "binary", "aaa"), ("cni/b", "cni-plugin", "b")],
        );
        let folder = machine.paths.bundle(&id);
        let manifest = Manifest::read(&folder, &id).unwrap();
        let file = manifest.of(Role::Binary).next().unwrap();
        let mut copied = Vec::new();
        file.check(&folder, &mut copied).unwrap();
        assert_eq!((copied.as_slice(), file.name()), (&b"aaa"[..], "a"));
        for (content, why) in [("aab", "another hash"), ("aa", "another length")] {
            std::fs::write(file.under(&folder), content).unwrap();
            assert!(file.check(&folder, &mut io::sink()).is_err(), "{why}");
        }
        std::fs::remove_file(file.under(&folder)).unwrap();
        assert!(matches!(
            file.check(&folder, &mut io::sink()),
            Err(ActionError::File(_))
        ));
    }

    #[test]
    fn other_manifests_are_refused() {
        let machine = crate::testing::machine();
        let escape = write(&machine, "", &[("bin/../../x", "binary", "x")]);
        assert!(Manifest::read(&machine.paths.bundle(&escape), &escape).is_err());
        let id = write(&machine, "", &[]);
        let err = Manifest::read(&machine.paths.bundle(&id), &"0".repeat(64)).unwrap_err();
        assert!(err.to_string().contains("not bundle 0000"), "{err}");
        assert!(Manifest::read(&machine.paths.bundle(&"1".repeat(64)), &id).is_err());
        assert!(!is_id("../etc") && is_id(&id));
    }
}
