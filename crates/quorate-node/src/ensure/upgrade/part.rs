//! Records how far the replacement of one part has come, for the planner.

use std::path::PathBuf;

use quorate_plan::observation::{UpgradePart, UpgradeRecord};

use super::not_staged;
use crate::{
    ensure::previous::{self, Previous},
    error::ActionError,
    facts::maintenance::{Cause, UPGRADE},
    system::{durable, paths::Paths},
};

/// Keeps these files. After an interruption the earlier copies stay, because the files may be new ones already.
pub(super) fn begin<'a>(
    paths: &'a Paths,
    part: UpgradePart,
    files: &[PathBuf],
) -> Result<Previous<'a>, ActionError> {
    let (cause, is_continued) = (Cause::Upgrade(part), read(paths)?.unverified == Some(part));
    let previous = match Previous::interrupted(paths)? {
        Some(previous) if is_continued && previous.cause == cause => previous,
        Some(_) | None => Previous::keep(paths, cause, files)?,
    };
    update(paths, |record| {
        (record.unverified, record.has_lost_etcd) = (Some(part), false);
    })?;
    Ok(previous)
}

/// Records that the part is healthy: with the new version, or after its rollback.
pub(super) fn settle(paths: &Paths, is_new: bool) -> Result<(), ActionError> {
    update(paths, |record| {
        record.has_upgraded |= is_new;
        record.unverified = None;
    })?;
    previous::discard(paths)
}

/// Records that etcd does not start after the rollback.
pub(super) fn lose_etcd(paths: &Paths) -> Result<(), ActionError> {
    update(paths, |record| record.has_lost_etcd = true)
}

fn read(paths: &Paths) -> Result<UpgradeRecord, ActionError> {
    durable::read_json(&paths.state(UPGRADE))?.ok_or_else(not_staged)
}

fn update(paths: &Paths, change: impl FnOnce(&mut UpgradeRecord)) -> Result<(), ActionError> {
    let mut record = read(paths)?;
    change(&mut record);
    Ok(durable::write_json(&paths.state(UPGRADE), &record)?)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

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
        Previous::keep(paths, Cause::Settings(Default::default()), &[]).unwrap();
        begin(paths, UpgradePart::Kubelet, &files).unwrap();
        durable::write(&paths.state(maintenance::RESTARTING), b"{}", 0o600).unwrap();
        let seen = maintenance::look(paths).unwrap();
        assert!(!seen.restarts_pods && seen.upgrade.unwrap().has_begun());
        fs::write(&files[0], "new").unwrap();

        let again = begin(paths, UpgradePart::Kubelet, &files).unwrap();
        again.put_back(&files[0]).unwrap();
        settle(paths, false).unwrap();
        assert_eq!(fs::read(&files[0]).unwrap(), b"old");
        let mode = fs::metadata(&files[0]).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o755);
        assert_eq!(maintenance::look(paths).unwrap().upgrade, Some(record));
    }
}
