//! `quorate backup verify --restore`: restores a backup into a temporary etcd on this machine.

use std::path::{Path, PathBuf};

use quorate_backup::SecretsCheck;
use quorate_base::escape;
use quorate_plan::backup::BackupDescription;

use super::{Encrypted, unopened};
use crate::{console::Console, exit::Exit, failure::Failure, state::Directories};

pub(super) async fn run(
    encrypted: &Encrypted,
    backup: &BackupDescription,
    etcd_dir: Option<&Path>,
    directories: &Directories,
    console: &mut Console,
) -> Result<SecretsCheck, Failure> {
    let (file, bundle) = (
        &encrypted.path,
        directories.bundle(&backup.kubeadm.kubernetes),
    );
    let programs = etcd_programs(etcd_dir, &bundle, &backup.etcd_version)?;
    let (work, voice, interrupts) = (
        directories.private()?,
        console.voice(),
        console.interrupts()?,
    );
    let plain = encrypted.decrypt();
    let plain = plain.map_err(|error| unopened(Exit::Unexpected, file, &error))?;
    let (bytes, say) = (backup.summary.snapshot_bytes, |line: &str| voice.say(line));
    let trial = quorate_node::try_restore(plain, bytes, Some(&programs), work.path(), &say);
    let secrets = interrupts.interruptible(Box::pin(trial)).await?;
    secrets.map_err(|error| {
        let doing = format!("the test restore of `{}` failed", file.display());
        Failure::doing(Exit::Unexpected, doing, &error)
    })
}

/// The directory with `etcd` and `etcdutl`: the named one, or else that of a bundle, or one of PATH.
fn etcd_programs(named: Option<&Path>, bundle: &Path, version: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = match named {
        Some(named) => vec![named.to_owned()],
        None => std::iter::once(bundle.join("bin"))
            .chain(std::env::split_paths(&path))
            .collect(),
    };
    let has_both = |folder: &PathBuf| {
        ["etcd", "etcdutl"]
            .iter()
            .all(|name| folder.join(name).is_file())
    };
    let found = folders.into_iter().find(has_both);
    found
        .and_then(|folder| folder.canonicalize().ok())
        .ok_or_else(|| {
            Failure::usage("`etcd` and `etcdutl` were not found").hint(format!(
            "name their directory with --etcd-dir: `bin` of a bundle, or the release of etcd {}",
            escape::line(version)
        ))
        })
}
