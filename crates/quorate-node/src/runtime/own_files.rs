//! The files of Quorate's own units and of package repositories. Like [those of the components](super::edited), one stays as it is after someone else
//! has changed it. Start at [`write()`] and [`all_edited`].

use std::path::{Path, PathBuf};

use quorate_base::sha256::Sha256;
use quorate_plan::{NodeName, Refusal, derived::edited::Edited};

use super::{
    edited::{differences, is_configuration, last_written, record, text, written},
    installed::{Installed, InstalledFile},
};
use crate::{
    error::ActionError,
    system::{
        archive_dir::ArchiveDir,
        durable::{self, FileError},
        paths::Paths,
    },
};

/// The units that releases up to 0.2.0 wrote without a record, each with its [`fingerprint`].
const EARLIER: [(&str, &str); 9] = [
    ("var-lib-quorate-etcd.mount", "3841ce8ebd6e1daf"),
    ("var-lib-etcd.mount", "b88223fa610bab45"),
    (
        "kubelet.service.d/15-quorate-etcd-volume.conf",
        "f569cfd2a988a435",
    ),
    ("quorate-hosts.service", "0c7f2c5142e6ef86"),
    ("quorate-old-address.service", "68b2f281fbd06509"),
    ("quorate-lb.service", "0f004d5e7ade3a90"),
    ("quorate-backup.service", "ad181ae891cfafb8"),
    ("quorate-backup.timer", "307f6e99f2fae09e"),
    (
        "kubelet.service.d/20-quorate-guard.conf",
        "f6f5921be810d7cb",
    ),
];

/// Words of the lines in them that differ among hosts or releases.
const VARYING: [&str; 10] = [
    "/by-uuid/",
    "systemd-fsck@",
    "StandardInputData=",
    "old-address.nft",
    "/quorate-",
    "etcd-member.json",
    "OOMScoreAdjust=-900",
    "WatchdogSec=",
    "OnCalendar=",
    "RequiresMountsFor=",
];

/// The path of a unit.
pub(crate) fn unit(name: &str) -> PathBuf {
    Path::new("/etc/systemd/system").join(name)
}

/// The lines of a text that have an effect.
pub(crate) fn effective(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// A digest of the lines that are the same on all hosts.
fn fingerprint(text: &str) -> String {
    let fixed = effective(text).filter(|line| !VARYING.iter().any(|word| line.contains(word)));
    format!("{:.16x}", Sha256::digest(Vec::from_iter(fixed).join("\n")))
}

fn names_repository(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end == "list" || end == "repo" || end == "asc")
}

/// Whether this is the file or key of a package repository, and not lost.
pub(crate) fn is_repository(paths: &Paths, path: &str) -> bool {
    names_repository(Path::new(path))
        && InstalledFile::of(&paths.at(path)).is_some_and(|file| file.size > 0)
}

/// Whether Quorate has recorded a text for this file.
pub(crate) fn is_recorded(paths: &Paths, path: &Path) -> Result<bool, FileError> {
    Ok(last_written(paths, path)?.is_some())
}

/// Lets a text count as Quorate's own, such as that of an earlier release.
pub(crate) fn adopt(paths: &Paths, path: &Path, text: &str) -> Result<(), FileError> {
    record(paths, path, text)
}

/// Whether someone else has changed a file. A missing or empty one is lost instead.
pub(crate) fn is_edited(paths: &Paths, path: &Path) -> Result<bool, FileError> {
    let Some(now) = text(paths, path)?.filter(|now| !now.is_empty()) else {
        return Ok(false);
    };
    if let Some(own) = written(paths)?.get(path) {
        return Ok(!own.contains(&now));
    }
    if let Some((_, known)) = EARLIER.iter().find(|(name, _)| unit(name) == path) {
        return Ok(fingerprint(&now) != *known);
    }
    let installed = Installed::read(paths)?.filter(|_| names_repository(path));
    let then = installed.and_then(|mut all| all.files.remove(path));
    Ok(then.is_some() && then != InstalledFile::of(&paths.at(path)))
}

/// All edited files.
pub(crate) fn all_edited(paths: &Paths) -> Result<Edited, FileError> {
    let installed = Installed::read(paths)?
        .into_iter()
        .flat_map(|all| all.files.into_keys());
    // Another tool may have mounted etcd's folder with a unit of the same name.
    let is_ours = |path: &PathBuf| matches!(text(paths, path), Ok(Some(text)) if text.to_lowercase().contains("quorate"));
    let known = (written(paths)?
        .into_keys()
        .filter(|path| !is_configuration(path)))
    .chain(installed.filter(|path| names_repository(path)))
    .chain(EARLIER.iter().map(|(name, _)| unit(name)).filter(is_ours));
    let mut found = Edited::new();
    for path in known {
        if is_edited(paths, &path)? {
            found.insert(path.display().to_string(), differences(paths, &path)?);
        }
    }
    Ok(found)
}

/// Writes a file, unless it was edited. Returns whether it has changed.
pub(crate) fn write(
    paths: &Paths,
    path: impl AsRef<Path>,
    wanted: &str,
    mode: u32,
) -> Result<bool, FileError> {
    let path = path.as_ref();
    if text(paths, path)?.as_deref() != Some(wanted) && is_edited(paths, path)? {
        return Ok(false);
    }
    // After an interruption, the text of an earlier release must not count as an edit.
    if let Some(earlier) =
        text(paths, path)?.filter(|now| !now.is_empty() && now.starts_with("# Written by Quorate"))
    {
        record(paths, path, &earlier)?;
    }
    record(paths, path, wanted)?;
    durable::write_if_different(&paths.at(path), wanted.as_bytes(), mode)
}

/// Whether an edit keeps a file from getting lines that Quorate has not asked for before.
fn is_in_the_way(paths: &Paths, path: &Path, wanted: &str) -> Result<bool, FileError> {
    let known = [text(paths, path)?, last_written(paths, path)?]
        .map(Option::unwrap_or_default)
        .join("\n");
    let is_new = |line| effective(&known).all(|known| known != line);
    Ok(is_edited(paths, path)? && effective(wanted).any(is_new))
}

/// Writes a file that `node` needs for the reason `why`.
///
/// # Errors
/// A refusal if an edit [is in the way](is_in_the_way).
pub(crate) fn write_needed(
    paths: &Paths,
    node: &NodeName,
    path: &Path,
    wanted: &str,
    why: &str,
) -> Result<(), ActionError> {
    if is_in_the_way(paths, path, wanted)? {
        let (node, why, files) = (node.clone(), why.to_owned(), path.display().to_string());
        return Err(Refusal::FileEdited { node, why, files }.into());
    }
    write(paths, path, wanted, 0o644)?;
    Ok(())
}

/// Archives an edited file, and puts Quorate's last text there, if it has recorded one. Returns the place of the edited one.
pub(crate) fn replace(paths: &Paths, path: &str) -> Result<Option<PathBuf>, FileError> {
    use std::os::unix::fs::PermissionsExt as _;
    let file = paths.at(path);
    let about = file.metadata().map_err(FileError::new("look at", &file))?;
    let place = ArchiveDir::new(paths).take(path)?;
    match (
        last_written(paths, Path::new(path))?,
        Installed::read(paths)?,
    ) {
        (Some(text), _) => {
            durable::write(&file, text.as_bytes(), about.permissions().mode() & 0o755)?
        }
        // The caller writes the file of a repository again.
        (None, Some(mut installed)) if installed.files.contains_key(Path::new(path)) => {
            installed.files.remove(Path::new(path));
            durable::write_json(&paths.state("components.json"), &installed)?;
        }
        (None, _) => {}
    }
    Ok(place)
}

/// Removes a file, or archives it if it was edited.
pub(crate) fn remove(paths: &Paths, path: impl AsRef<Path>) -> Result<(), FileError> {
    let path = path.as_ref();
    match is_edited(paths, path)? {
        true => ArchiveDir::new(paths)
            .take(&path.to_string_lossy())
            .map(drop),
        false => durable::remove(&paths.at(path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    const TIMER: &str = "/etc/systemd/system/quorate-backup.timer";

    #[test]
    fn an_edit_stays_until_it_is_replaced_and_is_then_archived() {
        let machine = testing::machine();
        let (paths, own) = (&machine.paths, "[Timer]\nOnCalendar=daily\n");
        write(paths, TIMER, own, 0o644).unwrap();
        let edit = format!("{own}RandomizedDelaySec=5\n");
        machine.write(TIMER, &edit);
        assert!(!write(paths, TIMER, own, 0o644).unwrap());
        let names = ["RandomizedDelaySec".to_owned()].into();
        assert_eq!(
            all_edited(paths).unwrap(),
            [(TIMER.to_owned(), names)].into()
        );
        assert!(!is_in_the_way(paths, Path::new(TIMER), own).unwrap());
        assert!(is_in_the_way(paths, Path::new(TIMER), "OnCalendar=hourly").unwrap());
        let place = replace(paths, TIMER).unwrap().unwrap();
        assert_eq!(std::fs::read_to_string(place).unwrap(), edit);
        assert_eq!(machine.read(TIMER), own);
        assert!(all_edited(paths).unwrap().is_empty());
    }

    #[test]
    fn the_unit_of_an_earlier_release_is_told_from_an_edited_one() {
        let earlier = "# Written by Quorate; changes are overwritten.\n[Unit]\nDescription=Verified backup of the Kubernetes control plane\n\n\
            [Timer]\nOnCalendar=*-*-* 00/6:17:00 UTC\nAccuracySec=10ms\nPersistent=true\n\n[Install]\nWantedBy=timers.target\n";
        for (text, is_replaced) in [
            (earlier.to_owned(), true),
            (earlier.replace("=true", "=false"), false),
        ] {
            let machine = testing::machine();
            machine.write(TIMER, text);
            assert_eq!(all_edited(&machine.paths).unwrap().is_empty(), is_replaced);
            assert_eq!(
                write(&machine.paths, TIMER, "new", 0o644).unwrap(),
                is_replaced
            );
        }
    }
}
