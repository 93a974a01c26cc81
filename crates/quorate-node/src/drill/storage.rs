//! The faults of etcd's storage on a local host.
//!
//! Local hosts share this machine's disk, which must not fill. So an overlay with a full upper layer covers etcd's folder: its files can be read,
//! every write fails with ENOSPC, and the data below stays as it is.

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use quorate_etcd::{Alarm, AlarmKind};

use super::{SHOWS_WITHIN, run, signals::Victim, verify};
use crate::{
    error::ActionError,
    kubernetes::clients,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

const LAYER: &str = "full-disk";
const LAYER_BYTES: usize = 64 << 10;

/// The file that fills the upper layer. It also shows that the folder is covered.
const FILLER: &str = "quorate-drill-filler";

pub(super) async fn fill(paths: &Paths, etcd: &Victim, folder: &Path) -> Result<(), ActionError> {
    let layer = paths.run(LAYER);
    let (upper, work) = (layer.join("upper"), layer.join("work"));
    let mounted = |kind: &str, at: &Path, options: String| {
        mount(
            Some(kind),
            at,
            Some(kind),
            MsFlags::empty(),
            Some(options.as_str()),
        )
        .map_err(io::Error::from)
        .map_err(FileError::new("mount", at))
    };
    durable::private_folder(&layer)?;
    mounted("tmpfs", &layer, format!("size={LAYER_BYTES},mode=700"))?;
    [&upper, &work]
        .into_iter()
        .try_for_each(|folder| durable::private_folder(folder))?;
    durable::write(&upper.join(FILLER), &vec![0; LAYER_BYTES], 0o600)?;
    mounted(
        "overlay",
        folder,
        format!(
            "lowerdir={},upperdir={},workdir={}",
            folder.display(),
            upper.display(),
            work.display()
        ),
    )?;
    verify("a full disk", || async {
        Ok(fs::write(folder.join("probe"), "-")
            .is_err_and(|error| error.kind() == io::ErrorKind::StorageFull))
    })
    .await?;
    // The running member has opened its files before.
    run("prlimit", &["--fsize=0", "--pid", &etcd.id.to_string()]).await?;
    etcd.ends().await
}

pub(super) async fn free(paths: &Paths, etcd: &Victim, folder: &Path) -> Result<(), ActionError> {
    let unmount = |at: &Path| {
        umount2(at, MntFlags::MNT_DETACH)
            .map_err(io::Error::from)
            .map_err(FileError::new("unmount", at))
    };
    if folder.join(FILLER).exists() {
        // If it still runs, it may have the limit.
        etcd.kill().await?;
        unmount(folder)?;
    }
    let device = |name| paths.run(name).metadata().map(|about| about.dev()).ok();
    if device(LAYER).is_some_and(|own| Some(own) != device("")) {
        unmount(&paths.run(LAYER))?;
    }
    Ok(())
}

/// Raises or disarms the local member's alarm NOSPACE.
pub(super) async fn set_alarm(paths: &Paths, is_raised: bool) -> Result<(), ActionError> {
    let (etcd, failed) = (clients::etcd(paths, clients::LOCAL_ETCD)?, || {
        ActionError::etcd("changing the alarm")
    });
    let alarm = Alarm {
        member: etcd.status(SHOWS_WITHIN).await.map_err(failed())?.member_id,
        kind: AlarmKind::NoSpace,
    };
    match is_raised {
        true => etcd.alarm_raise(alarm, SHOWS_WITHIN).await,
        false => etcd.alarm_disarm(alarm, SHOWS_WITHIN).await,
    }
    .map_err(failed())?;
    verify("the alarm to change", || async {
        Ok(etcd
            .alarms(SHOWS_WITHIN)
            .await
            .map_err(failed())?
            .contains(&alarm)
            == is_raised)
    })
    .await
}
