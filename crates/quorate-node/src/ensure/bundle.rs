//! Ensures that the bundle is on this host, and that every file has the correct hash.
//!
//! The operator's machine copies it to `bundles/<id>.partial`. This module checks every file against the manifest before it renames the folder.

use quorate_plan::{Permit, state};
use std::fs::File;

use nix::unistd::syncfs;

use super::{Act, Work};
use crate::{
    error::ActionError,
    programs::bundle::{self, Manifest},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

impl Act for state::Bundle {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let id = &self.id;
        let (paths, id) = (work.paths.clone(), id.to_owned());
        tokio::task::spawn_blocking(move || place(&paths, &id))
            .await
            .expect("checking files does not panic")
    }
}

fn place(paths: &Paths, id: &str) -> Result<(), ActionError> {
    if !bundle::is_id(id) {
        return Err(ActionError::because(
            "the bundle's ID is not 64 hexadecimal digits",
            id,
            "use the ID that `quorate bundle` prints",
        ));
    }
    let place = paths.bundle(id);
    if place.join("manifest.json").exists() {
        return Ok(());
    }
    let partial = paths.bundle(&format!("{id}.partial"));
    let manifest = Manifest::read(&partial, id)?;
    for file in &manifest.files {
        file.check(&partial, &mut std::io::sink())?;
    }
    // The final name guarantees complete files, so sync the copied data to the disk before the rename.
    File::open(&partial)
        .and_then(|folder| syncfs(folder).map_err(Into::into))
        .map_err(FileError::new("sync", &partial))?;
    Ok(durable::rename(&partial, &place)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{programs::bundle::tests::write, testing};

    #[test]
    fn a_whole_bundle_gets_its_name() {
        let machine = testing::machine();
        let id = write(&machine, ".partial", &[("bin/a", "binary", "a")]);
        place(&machine.paths, &id).unwrap();
        assert!(machine.paths.bundle(&id).join("bin/a").exists());
        place(&machine.paths, &id).unwrap();
    }

    #[test]
    fn a_damaged_or_absent_one_does_not() {
        let machine = testing::machine();
        let id = write(&machine, ".partial", &[("bin/a", "binary", "a")]);
        machine.write(&format!("/var/lib/quorate/bundles/{id}.partial/bin/a"), "b");
        assert!(place(&machine.paths, &id).is_err());
        assert!(!machine.paths.bundle(&id).exists());
        let err = place(&machine.paths, &"0".repeat(64)).unwrap_err();
        assert!(err.to_string().contains("no manifest.json"), "{err}");
        assert!(place(&machine.paths, "../../etc").is_err());
    }
}
