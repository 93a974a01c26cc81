//! The one record for rollbacks: copies of the files that a change replaces. They are complete before the first file changes, and stay until the new
//! or the previous files are healthy. Start at [`Previous::keep`].

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use quorate_plan::{
    control_plane::{
        inheritance::{KUBELET, KUBELET_CONFIGURATION},
        settings::Settings,
    },
    observation::UpgradeRecord,
};
use serde::Deserialize;

use crate::{
    error::ActionError,
    facts::{
        broken_files::KUBELET_FLAGS,
        maintenance::{Cause, EARLIER_SETTINGS, PREVIOUS, PREVIOUS_CAUSE, RESTARTING, UPGRADE},
    },
    kubernetes::kubelet_config,
    system::{
        durable::{self, FileError},
        paths::Paths,
        removal,
    },
};

/// The folder in which earlier releases keep the copies of an upgrade.
const EARLIER_UPGRADE: &str = "upgrade/previous";

/// The record of earlier releases for a change of settings.
#[derive(Deserialize)]
struct EarlierSettings {
    /// By component: its manifest, or the file with the kubelet's arguments.
    texts: BTreeMap<String, String>,
    applied: Settings,
}

/// The files from before a change.
pub(super) struct Previous<'a> {
    paths: &'a Paths,
    pub(super) cause: Cause,
}

impl<'a> Previous<'a> {
    /// Copies those files that exist. This supersedes an interrupted change, whose files must not come back later.
    pub(super) fn keep(
        paths: &'a Paths,
        cause: Cause,
        files: &[PathBuf],
    ) -> Result<Self, ActionError> {
        discard(paths)?;
        let previous = Self { paths, cause };
        durable::private_folder(&paths.state(PREVIOUS))?;
        for file in files.iter().filter(|file| file.exists()) {
            copy(file, &previous.copy_of(file))?;
        }
        durable::write_json(&paths.state(PREVIOUS_CAUSE), &previous.cause)?;
        Ok(previous)
    }

    /// The record of an interrupted change, also of one that an earlier release has begun.
    pub(super) fn interrupted(paths: &'a Paths) -> Result<Option<Self>, ActionError> {
        migrate(paths)?;
        let cause = durable::read_json(&paths.state(PREVIOUS_CAUSE))?;
        Ok(cause.map(|cause| Self { paths, cause }))
    }

    pub(super) fn copy_of(&self, file: &Path) -> PathBuf {
        let name = file.file_name().unwrap_or_default();
        self.paths.state(PREVIOUS).join(name)
    }

    /// The previous text of a file. `None`: it was not kept.
    pub(super) fn text(&self, file: &Path) -> Result<Option<String>, FileError> {
        durable::read_text(&self.copy_of(file))
    }

    /// A file that has not changed stays as it is, because it may be a link.
    pub(super) fn put_back(&self, file: &Path) -> Result<(), FileError> {
        let kept = self.copy_of(file);
        match kept.exists() && fs::read(&kept).ok() != fs::read(file).ok() {
            true => copy(&kept, file),
            false => Ok(()),
        }
    }
}

/// The file that has the arguments of a component, or the kubelet's configuration.
pub(super) fn file_of(paths: &Paths, component: &str) -> PathBuf {
    match component {
        KUBELET => paths.at(KUBELET_FLAGS),
        KUBELET_CONFIGURATION => paths.at(kubelet_config::FILE),
        pod => paths.manifest(pod),
    }
}

/// Removes the record.
pub(super) fn discard(paths: &Paths) -> Result<(), ActionError> {
    for name in [EARLIER_SETTINGS, PREVIOUS_CAUSE, RESTARTING] {
        durable::remove(&paths.state(name))?;
    }
    for name in [EARLIER_UPGRADE, PREVIOUS] {
        removal::remove_folder(&paths.state(name))?;
    }
    Ok(())
}

/// Converts the two records of earlier releases. Each is removed after its successor is complete.
fn migrate(paths: &Paths) -> Result<(), ActionError> {
    let upgrade: Option<UpgradeRecord> = durable::read_json(&paths.state(UPGRADE))?;
    let (folder, old_folder) = (paths.state(PREVIOUS), paths.state(EARLIER_UPGRADE));
    if let Some(part) = upgrade.and_then(|record| record.unverified)
        && old_folder.exists()
    {
        durable::private_folder(&folder)?;
        for entry in fs::read_dir(&old_folder).map_err(FileError::new("read", &old_folder))? {
            let entry = entry.map_err(FileError::new("read", &old_folder))?;
            copy(&entry.path(), &folder.join(entry.file_name()))?;
        }
        durable::write_json(&paths.state(PREVIOUS_CAUSE), &Cause::Upgrade(part))?;
        removal::remove_folder(&old_folder)?;
    } else if let Some(EarlierSettings { texts, applied }) =
        durable::read_json(&paths.state(EARLIER_SETTINGS))?
    {
        let cause = Cause::Settings(applied);
        let previous = Previous { paths, cause };
        durable::private_folder(&folder)?;
        for (component, text) in texts {
            let kept = previous.copy_of(&file_of(paths, &component));
            durable::write(&kept, text.as_bytes(), 0o600)?;
        }
        durable::write_json(&paths.state(PREVIOUS_CAUSE), &previous.cause)?;
    }
    Ok(durable::remove(&paths.state(EARLIER_SETTINGS))?)
}

fn copy(from: &Path, to: &Path) -> Result<(), FileError> {
    let mode = fs::metadata(from)
        .map_err(FileError::new("look at", from))?
        .permissions()
        .mode();
    // A program is larger than the files that `durable::read` accepts.
    let bytes = fs::read(from).map_err(FileError::new("read", from))?;
    durable::write(to, &bytes, mode & 0o777)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{facts::maintenance, released_tests::later_host, testing};

    fn with_released(machine: &testing::Machine, name: &str) -> Vec<u8> {
        let bytes = fs::read(later_host().state(name)).unwrap();
        durable::write(&machine.paths.state(name), &bytes, 0o600).unwrap();
        bytes
    }

    #[test]
    fn settings_that_an_earlier_release_has_kept_are_read() {
        let machine = testing::machine();
        let paths = &machine.paths;
        let stored: EarlierSettings =
            serde_json::from_slice(&with_released(&machine, EARLIER_SETTINGS)).unwrap();
        assert!(!stored.texts.is_empty());
        for _ in 0..2 {
            assert!(maintenance::look(paths).unwrap().restarts_pods);
            let previous = Previous::interrupted(paths).unwrap().unwrap();
            assert_eq!(previous.cause, Cause::Settings(stored.applied.clone()));
            for (component, text) in &stored.texts {
                let kept = previous.text(&file_of(paths, component)).unwrap();
                assert_eq!(kept.as_ref(), Some(text));
            }
        }
        discard(paths).unwrap();
        assert!(!maintenance::look(paths).unwrap().restarts_pods);
    }

    #[test]
    fn files_that_an_upgrade_of_an_earlier_release_has_kept_are_put_back() {
        let machine = testing::machine();
        with_released(&machine, UPGRADE);
        machine.write("/var/lib/quorate/upgrade/previous/etcd.yaml", "old");
        let file = machine.paths.manifest("etcd");
        durable::write(&file, b"new", 0o600).unwrap();
        let previous = Previous::interrupted(&machine.paths).unwrap().unwrap();
        assert!(matches!(previous.cause, Cause::Upgrade(_)));
        previous.put_back(&file).unwrap();
        assert_eq!(fs::read(file).unwrap(), b"old");
    }
}
