//! Copies of the files that an upgrade replaces. They are complete before the first file changes, and stay until the new version is healthy.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use quorate_plan::observation::{UpgradePart, UpgradeRecord};

use super::{folder, not_staged};
use crate::{
    error::ActionError,
    facts::maintenance::{PREVIOUS, RESTARTING, UPGRADE},
    system::{
        durable::{self, FileError},
        paths::Paths,
        removal,
    },
};

/// The files from before the replacement of one part.
pub(super) struct Previous<'a> {
    paths: &'a Paths,
    record: UpgradeRecord,
}

impl<'a> Previous<'a> {
    /// Copies those files that exist. After an interruption the earlier copies stay, because the files may be new ones already.
    pub(super) fn keep(
        paths: &'a Paths,
        part: UpgradePart,
        files: &[PathBuf],
    ) -> Result<Self, ActionError> {
        let record = durable::read_json(&paths.state(UPGRADE))?.ok_or_else(not_staged)?;
        // An interrupted `tune` must not bring the files of the old version back later.
        for file in [PREVIOUS, RESTARTING] {
            durable::remove(&paths.state(file))?;
        }
        let mut previous = Self { paths, record };
        if previous.record.unverified != Some(part) {
            removal::remove_folder(&previous.folder())?;
            durable::private_folder(&previous.folder())?;
            for file in files.iter().filter(|file| file.exists()) {
                copy(file, &previous.copy_of(file))?;
            }
        }
        previous.record.unverified = Some(part);
        previous.record.has_lost_etcd = false;
        durable::write_json(&paths.state(UPGRADE), &previous.record)?;
        Ok(previous)
    }

    pub(super) fn folder(&self) -> PathBuf {
        folder(self.paths).join("previous")
    }

    pub(super) fn copy_of(&self, file: &Path) -> PathBuf {
        self.folder().join(file.file_name().unwrap_or_default())
    }

    pub(super) fn put_back(&self, file: &Path) -> Result<(), FileError> {
        let kept = self.copy_of(file);
        if kept.exists() {
            copy(&kept, file)
        } else {
            Ok(())
        }
    }

    /// Records that the part is healthy: with the new version, or after its rollback.
    pub(super) fn settle(mut self, is_new: bool) -> Result<(), FileError> {
        self.record.has_upgraded |= is_new;
        self.record.unverified = None;
        durable::write_json(&self.paths.state(UPGRADE), &self.record)
    }

    /// Records that etcd does not start after the rollback.
    pub(super) fn lose_etcd(mut self) -> Result<(), FileError> {
        self.record.has_lost_etcd = true;
        durable::write_json(&self.paths.state(UPGRADE), &self.record)
    }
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
    use crate::{facts::maintenance, testing};

    #[test]
    fn an_interrupted_replacement_rolls_back_to_the_original() {
        let machine = testing::machine();
        let paths = &machine.paths;
        let record = UpgradeRecord {
            version: "1.36.3".into(),
            bundle: "b".into(),
            has_upgraded: false,
            unverified: None,
            has_lost_etcd: false,
        };
        durable::write_json(&paths.state(UPGRADE), &record).unwrap();
        let files = [paths.at("/usr/bin/kubelet")];
        durable::write(&files[0], b"old", 0o755).unwrap();
        durable::write(&paths.state(PREVIOUS), b"{}", 0o600).unwrap();
        Previous::keep(paths, UpgradePart::Kubelet, &files).unwrap();
        assert!(!maintenance::look(paths).unwrap().restarts_pods);
        fs::write(&files[0], "new").unwrap();
        assert!(
            maintenance::look(paths)
                .unwrap()
                .upgrade
                .unwrap()
                .has_begun()
        );

        let again = Previous::keep(paths, UpgradePart::Kubelet, &files).unwrap();
        again.put_back(&files[0]).unwrap();
        again.settle(false).unwrap();
        assert_eq!(fs::read(&files[0]).unwrap(), b"old");
        assert_eq!(
            fs::metadata(&files[0]).unwrap().permissions().mode() & 0o777,
            0o755
        );
        assert_eq!(maintenance::look(paths).unwrap().upgrade, Some(record));
    }
}
