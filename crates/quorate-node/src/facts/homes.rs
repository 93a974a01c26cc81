//! Users' kubeconfigs on this host, and the servers that they point to. Quorate never changes these files. Root reads files here that belong to other
//! users, so it follows no links below a home directory and opens only regular files. A file that cannot be parsed is reported as such.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read as _},
    path::Path,
};

use super::pki;
use crate::system::{
    durable::{self, FileError},
    links,
    paths::Paths,
    shown,
};

/// The parent folder of home directories.
const HOMES: &str = "/home";
/// kubectl's default path below a home directory.
const CONFIG: &str = ".kube/config";
/// Maximum size of a kubeconfig that is read, in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// Maximum number of home directories that are searched.
const HOMES_MAX: usize = 1000;

/// Kubeconfigs by path, with their servers. `None`: the file cannot be parsed.
pub(super) fn look(paths: &Paths) -> Result<BTreeMap<String, Option<BTreeSet<String>>>, FileError> {
    let homes = paths.at(HOMES);
    let entries = match fs::read_dir(&homes) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        result => result.map_err(FileError::new("read", &homes))?,
    };
    let mut found = BTreeMap::new();
    for entry in entries.take(HOMES_MAX) {
        let name = entry.map_err(FileError::new("read", &homes))?.file_name();
        let shown = shown::line(&format!("{HOMES}/{}/{CONFIG}", name.to_string_lossy()));
        match text(&homes.join(&name)) {
            Ok(text) => drop(found.insert(shown, pki::servers_of(&text))),
            Err(error) if is_absent(&error) => {}
            Err(_) => drop(found.insert(shown, None)),
        }
    }
    Ok(found)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

fn text(home: &Path) -> io::Result<String> {
    let mut handle = links::resolve(home)?;
    for name in Path::new(CONFIG) {
        handle = links::entry(&handle, name)?;
        if handle.metadata()?.is_symlink() {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    let file = durable::regular(&handle)?;
    let mut text = String::new();
    let read = file.take(BYTES_MAX + 1).read_to_string(&mut text)?;
    if read as u64 > BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::testing;

    #[test]
    fn peoples_kubeconfigs_are_told_and_traps_are_not_stepped_into() {
        let machine = testing::machine();
        assert_eq!(look(&machine.paths).unwrap(), BTreeMap::new());
        machine.write(
            "/home/ann/.kube/config",
            "clusters:\n- name: a\n  cluster: { server: \"https://10.0.0.11:6443\" }\nusers: []\n",
        );
        machine.write("/home/bob/notes", "no kubeconfig here");
        machine.write("/home/eve/.kube/config", "secret: [");
        machine.write("/root/secret", "clusters: []");
        for home in ["mal", "pip"] {
            fs::create_dir_all(machine.paths.at(format!("/home/{home}/.kube"))).unwrap();
        }
        let link = machine.paths.at("/home/mal/.kube/config");
        symlink(machine.paths.at("/root/secret"), link).unwrap();
        machine.write("/root/.kube/config", "clusters: []");
        machine.write("/home/max/notes", "");
        symlink(
            machine.paths.at("/root/.kube"),
            machine.paths.at("/home/max/.kube"),
        )
        .unwrap();
        let pipe = machine.paths.at("/home/pip/.kube/config");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        let found = look(&machine.paths).unwrap();
        let ann: BTreeSet<String> = ["https://10.0.0.11:6443".to_owned()].into();
        let of = |home: &str| format!("/home/{home}/.kube/config");
        let expected = [
            (of("ann"), Some(ann)),
            (of("eve"), None),
            (of("mal"), None),
            (of("max"), None),
            (of("pip"), None),
        ];
        assert_eq!(found, expected.into());
    }
}
