//! Copies programs out of the container of the running etcd, whatever its container runtime. Start at [`copy_programs`].

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
};

use crate::system::{beneath, durable::FileError, paths::Paths, process::Process};

/// Copies those of these programs that the container has into a folder. `false`: no etcd runs on this database.
pub(super) fn copy_programs(
    paths: &Paths,
    database: &Path,
    names: &[&str],
    folder: &Path,
) -> Result<bool, FileError> {
    let Some(process) = member(paths, database)? else {
        return Ok(false);
    };
    for name in names {
        let (from, to) = (Path::new("/usr/local/bin").join(name), folder.join(name));
        let mut program = match beneath::open(&process.entry("root"), &from) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
            opened => opened.map_err(FileError::new("read in etcd's container", &from))?,
        };
        let mut copy = OpenOptions::new();
        copy.write(true).create(true).truncate(true).mode(0o700);
        copy.open(&to)
            .and_then(|mut copy| io::copy(&mut program, &mut copy))
            .map_err(FileError::new("write", &to))?;
    }
    Ok(true)
}

/// The etcd process that has this database open. Its name alone is no proof: any pod can use it, and the programs will run as root.
fn member(paths: &Paths, database: &Path) -> Result<Option<Process>, FileError> {
    let identity = |path: &Path| fs::metadata(path).map(|about| (about.dev(), about.ino()));
    let wanted = identity(database).map_err(FileError::new("look at", database))?;
    let has_database = |process: &Process| {
        let open = fs::read_dir(process.entry("fd")).into_iter().flatten();
        open.flatten()
            .any(|file| identity(&file.path()).is_ok_and(|found| found == wanted))
    };
    let mut all = Process::all(paths)?.into_iter();
    Ok(all.find(|process| process.name() == "etcd" && has_database(process)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn only_the_process_with_the_database_is_the_member() {
        let machine = testing::machine();
        let (paths, folder) = (&machine.paths, tempfile::tempdir().unwrap());
        let start = |number: u32, open: &str, program: &str| {
            machine.write(open, "");
            machine.write(&format!("/proc/{number}/comm"), "etcd\n");
            machine.write(&format!("/proc/{number}/root/usr/local/bin/etcd"), program);
            let files = paths.at(format!("/proc/{number}/fd"));
            fs::create_dir(&files).unwrap();
            std::os::unix::fs::symlink(paths.at(open), files.join("7")).unwrap();
        };
        let database = "/var/lib/etcd/member/snap/db";
        machine.write(database, "");
        let names = ["etcd", "etcdutl"];
        let copy = || copy_programs(paths, &paths.at(database), &names, folder.path()).unwrap();

        start(20, "/volume/member/snap/db", "of a pod");
        assert!(!copy());
        start(30, database, "of the member");
        assert!(copy());
        let copied = fs::read_to_string(folder.path().join("etcd")).unwrap();
        assert_eq!(copied, "of the member");
        assert!(!folder.path().join("etcdutl").exists());
    }
}
