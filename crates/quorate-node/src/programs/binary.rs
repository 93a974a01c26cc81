//! Identifies the running binary, and puts it where units can start it.

use std::path::Path;

use crate::{
    programs::bundle::{digest_of, is_id},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// SHA-256 of the running program, as hex.
///
/// # Errors
/// If the program cannot be read.
pub(crate) fn own_hash(paths: &Paths) -> Result<String, FileError> {
    let own = Path::new("/proc/self/exe");
    if let Ok(program) = std::fs::read_link(own)
        && let Some(hash) = named(&program, &paths.binaries())
    {
        return Ok(hash.to_owned());
    }
    digest_of(own)
}

/// The hash in the file name of a program that is stored in the folder for binaries. It was verified when the file was stored. Reading the file again
/// would take half the time of observing a host.
fn named<'a>(program: &'a Path, folder: &Path) -> Option<&'a str> {
    if program.parent() != Some(folder) {
        return None;
    }
    let hash = program.file_name()?.to_str()?.strip_prefix("quorate-")?;
    is_id(hash).then_some(hash)
}

/// SELinux lets systemd start the programs in this folder. With RHEL's policy, it cannot start those below `/var/lib`. A new file inherits its label.
const LABELLED: &str = "/usr/local/sbin";

/// The path at which units start the binary with this hash.
pub(crate) fn of_units(paths: &Paths, hash: &str) -> String {
    match paths.has_selinux() {
        true => format!("{LABELLED}/quorate-{hash}"),
        false => format!("/var/lib/quorate/bin/quorate-{hash}"),
    }
}

/// Whether a unit's text starts the binary with this hash at [`of_units`], and it is there.
pub(crate) fn is_startable(paths: &Paths, unit: &str, hash: &str) -> bool {
    let program = of_units(paths, hash);
    unit.contains(&program)
        && paths
            .at(program)
            .metadata()
            .is_ok_and(|about| about.len() > 0)
}

/// Copies the stored binary to [`of_units`], and returns that path. Deletes copies that no unit names.
pub(crate) fn install(paths: &Paths, hash: &str) -> Result<String, FileError> {
    let program = of_units(paths, hash);
    let (stored, copy) = (
        paths.binaries().join(format!("quorate-{hash}")),
        paths.at(&program),
    );
    if copy == stored || digest_of(&copy).is_ok_and(|own| own == hash) {
        return Ok(program);
    }
    let mut units = String::new();
    for unit in [
        "quorate-lb.service",
        "quorate-backup.service",
        "quorate-monitor.service",
        "quorate-metrics@.service",
    ] {
        units.extend(durable::read_text(&paths.unit(unit))?);
    }
    let folder = paths.at(LABELLED);
    for old in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
        if named(&old.path(), &folder).is_some_and(|old| !units.contains(old)) {
            durable::remove(&old.path())?;
        }
    }
    durable::write(
        &copy,
        &std::fs::read(&stored).map_err(FileError::new("read", &stored))?,
        0o755,
    )?;
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_count_only_where_they_are_kept() {
        let hash = "ab".repeat(32);
        let folder = Path::new("/var/lib/quorate/bin");
        let program = folder.join(format!("quorate-{hash}"));
        assert_eq!(named(&program, folder), Some(hash.as_str()));
        assert_eq!(named(&program, Path::new("/usr/bin")), None);
        assert_eq!(named(&folder.join("quorate-1.0"), folder), None);
    }

    #[test]
    fn otherwise_it_is_read() {
        let own = std::env::current_exe().unwrap();
        let hash = own_hash(&Paths::host()).unwrap();
        assert_eq!(hash, digest_of(&own).unwrap());
    }
}
