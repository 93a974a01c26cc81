//! Mounts below the kubelet's folder that would block a reset of this host. Start at [`look`].
//!
//! `kubeadm reset`, and Quorate before it, unmounts everything there: volumes of pods, service account tokens, and what a storage driver shares
//! between pods. Containers have their own mounts and do not block this. A mount is busy if a program of the host has a file open in it, for example
//! a running backup or a shell.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use crate::system::{
    durable::FileError,
    mounts::{Mounts, Uses},
    paths::Paths,
    shown,
};

/// The kubelet's folder.
pub(crate) const KUBELET: &str = "/var/lib/kubelet";

/// The busy mounts by path, each with the programs that use it.
pub(super) fn look(paths: &Paths) -> Result<BTreeMap<String, BTreeSet<String>>, FileError> {
    let folder = paths.at(KUBELET);
    let folder = match folder.canonicalize() {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        result => result.map_err(FileError::new("look at", &folder))?,
    };
    let mounts = Mounts::read()?;
    let below = mounts.below(&folder);
    if below.is_empty() {
        return Ok(BTreeMap::new());
    }
    let uses = Uses::read();
    Ok(below
        .into_iter()
        .map(|place| (shown::line(&place.to_string_lossy()), uses.of(place)))
        .filter(|(_, users)| !users.is_empty())
        .collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    use super::*;
    use crate::testing;

    #[test]
    fn only_what_a_program_of_the_host_works_in() {
        if !testing::in_namespace("facts::held::tests::only_what_a_program_of_the_host_works_in") {
            return;
        }
        let machine = testing::machine();
        assert!(look(&machine.paths).unwrap().is_empty());
        machine.write("/data/kubelet/pods/1/volume/x", "");
        machine.write("/var/lib/x", "");
        let link = machine.paths.at(KUBELET);
        std::os::unix::fs::symlink("../../data/kubelet", link).unwrap();
        let volume = machine.paths.at("/data/kubelet/pods/1/volume");
        let none: Option<&str> = None;
        mount(
            Some("tmpfs"),
            &volume,
            Some("tmpfs"),
            MsFlags::empty(),
            none,
        )
        .unwrap();
        assert!(look(&machine.paths).unwrap().is_empty(), "a pod's own");
        let open = fs::File::create(volume.join("orders.db")).unwrap();
        let held = look(&machine.paths).unwrap();
        let (place, users) = held.first_key_value().unwrap();
        assert!(
            place.ends_with("/pods/1/volume") && held.len() == 1,
            "{held:?}"
        );
        assert_eq!(users.len(), 1, "{held:?}");
        drop(open);
        umount2(&volume, MntFlags::empty()).unwrap();
    }
}
