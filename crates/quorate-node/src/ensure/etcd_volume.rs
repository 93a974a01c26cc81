//! Ensures that etcd's data is on a separate block device. If the device is empty, it is formatted. It is mounted by its UUID, now and at every boot,
//! and etcd's data directory is a folder on it.
//!
//! A file system is created only if the device is empty. Data that anyone might still need is refused, with a description of what was found. Data of
//! an earlier use of this host is archived on the volume, after the guard has checked that no etcd member depends on it. If systemd cannot mount the
//! volume, the kubelet does not start.

use std::{path::Path, time::Duration};

use quorate_plan::{
    Permit, Refusal,
    kubeadm::Peer,
    observation::{EtcdVolume, VolumeContent, VolumeMark},
    spec::EtcdDevice,
    state,
};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{
        self,
        etcd_volume::{DATA, KIND, LABEL, MARK, NOTE, Note, TOP, UNITS, lasting, signatures, view},
    },
    runtime::own_files,
    system::{
        archive_dir::ArchiveDir,
        command::Command,
        durable::{self, FileError},
        paths::Paths,
    },
};

/// Time to create a file system. The kernel writes its tables later, so it takes a second.
const FORMAT_WITHIN: Duration = Duration::from_secs(180);

impl Act for state::EtcdVolume {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        ensure(work, &self.node, &self.device).await
    }
}

async fn ensure(work: &Work<'_>, node: &Peer, device: &EtcdDevice) -> Result<(), ActionError> {
    let volume = view(work.paths, work.tools, device, TOOL_WITHIN).await?;
    if let Some(seen) = volume.obstacle() {
        return Err(refused(node, &volume, seen));
    }
    unchanged_since_admission(work, &volume)?;
    let own = facts::mark(work.paths)?.map(|mark| VolumeMark {
        cluster: mark.cluster,
        node: mark.node,
    });
    let own = own.ok_or_else(ActionError::no_marker)?;
    let path = work.paths.at(&volume.device);
    match &volume.content {
        VolumeContent::InPlace { own: None } => return Ok(()),
        VolumeContent::Blank => format(work, &path).await?,
        VolumeContent::InPlace { own: Some(_) } | VolumeContent::Made | VolumeContent::Earlier => {}
        VolumeContent::Absent | VolumeContent::Other { .. } => {
            unreachable!("these are obstacles")
        }
    }
    let uuid = uuid_of(work, &path).await?;
    let in_place = matches!(volume.content, VolumeContent::InPlace { .. });
    let [(top, top_text), (data, data_text), (drop_in, drop_in_text)] = lasting(&uuid);
    // A unit that names another file system must not be started.
    match in_place {
        true => write_unit(work.paths, top, &top_text)?,
        false => own_files::write_needed(
            work.paths,
            work.node,
            &own_files::unit(top),
            &top_text,
            "it has to mount etcd's disk",
        )?,
    }
    work.systemctl(&["daemon-reload"]).await?;
    if !in_place {
        work.systemctl(&["start", top]).await?;
    }
    // The volume may belong to another host: nothing has been written to it yet.
    if let Some(there) = facts::etcd_volume::mark(work.paths)?
        && there != own
    {
        if !in_place {
            work.systemctl(&["stop", top]).await?;
            own_files::remove(work.paths, own_files::unit(top))?;
            work.systemctl(&["daemon-reload"]).await?;
        }
        return Err(refused(node, &volume, format!("the disk of {there}")));
    }
    if volume.content == VolumeContent::Earlier
        && let Some(place) = ArchiveDir::new(work.paths).take(DATA)?
    {
        work.progress.say(format!(
            "data of an earlier machine on {} is archived in {}",
            volume.device,
            place.display()
        ));
    }
    durable::write_json(&work.paths.at(MARK), &own)?;
    durable::write_json(&work.paths.state(NOTE), &Note { uuid })?;
    if !in_place {
        durable::private_folder(&work.paths.at(DATA))?;
        durable::private_folder(&work.paths.at(facts::ETCD_DATA))?;
    }
    write_unit(work.paths, data, &data_text)?;
    write_unit(work.paths, drop_in, &drop_in_text)?;
    work.systemctl(&["daemon-reload"]).await?;
    work.systemctl(&["enable", top, data]).await?;
    if !in_place {
        work.systemctl(&["start", data]).await?;
    }
    check_mounted(work, device).await
}

/// Removes the marks of this host's member. A reset host has none, and a later member takes over the volume like that of any earlier machine.
pub(super) fn forget(paths: &Paths) -> Result<(), FileError> {
    durable::remove(&paths.at(MARK))?;
    durable::remove(&paths.state(NOTE))
}

fn refused(node: &Peer, volume: &EtcdVolume, seen: String) -> ActionError {
    Refusal::EtcdVolume {
        node: node.name.clone(),
        device: volume.device.clone(),
        seen,
    }
    .into()
}

/// Checks that the disk has not changed since the guard judged it.
fn unchanged_since_admission(work: &Work<'_>, now: &EtcdVolume) -> Result<(), ActionError> {
    let then = work.seen.host(work.node)?.etcd_volume.get()?;
    if then.as_ref() == Some(now) {
        return Ok(());
    }
    Err(ActionError::because(
        format!("{} has just changed", now.device),
        format!("it was {then:?}, and is {now:?}"),
        "run the command again, and find out which program changes that disk",
    ))
}

async fn format(work: &Work<'_>, device: &Path) -> Result<(), ActionError> {
    let path = Path::new("/proc/sys/kernel/random/uuid");
    let uuid = durable::read_text(path)?.unwrap_or_default();
    let uuid = uuid.trim().to_owned();
    // Write the record before the file system exists: if the action is interrupted afterwards, the UUID shows that the file system was created by
    // this host.
    let note = Note { uuid: uuid.clone() };
    durable::write_json(&work.paths.state(NOTE), &note)?;
    // The disk was empty a moment ago. mkfs opens the device exclusively, so no other program can have mounted it since.
    let make = Command::new(format!("mkfs.{KIND}"), FORMAT_WITHIN)
        .args(["-q", "-L", LABEL, "-U", &uuid])
        .arg(device);
    work.tools.run(make).await?;
    Ok(())
}

async fn uuid_of(work: &Work<'_>, device: &Path) -> Result<String, ActionError> {
    let found = signatures(work.tools, device, TOOL_WITHIN).await?;
    match found.as_slice() {
        [only] => only.own().map(str::to_owned),
        _ => None,
    }
    .ok_or_else(|| {
        ActionError::because(
            format!(
                "{} does not have exactly one file system with the label {LABEL}",
                device.display()
            ),
            format!("{found:?}"),
            "look at it with `wipefs` and `blkid`",
        )
    })
}

fn write_unit(paths: &Paths, name: &str, text: &str) -> Result<(), FileError> {
    own_files::write(paths, own_files::unit(name), text, 0o644).map(drop)
}

/// Writes the units of the file system that this host uses, if it has one.
pub(super) fn write_units(paths: &Paths) -> Result<(), FileError> {
    let note = durable::read_json::<Note>(&paths.state(NOTE))?;
    let mut units = note.into_iter().flat_map(|note| lasting(&note.uuid));
    units.try_for_each(|(name, text)| write_unit(paths, name, &text))
}

/// Checks that the correct volume is mounted. systemd only reports that a mount exists.
async fn check_mounted(work: &Work<'_>, device: &EtcdDevice) -> Result<(), ActionError> {
    let volume = view(work.paths, work.tools, device, TOOL_WITHIN).await?;
    if let VolumeContent::InPlace { own: Some(own) } = &volume.content
        && own.lasts
    {
        return Ok(());
    }
    Err(ActionError::because(
        format!(
            "{} is not mounted on both {TOP} and {}",
            volume.device,
            facts::ETCD_DATA
        ),
        format!("{:?}", volume.content),
        format!("look at `systemctl status {}`", UNITS.join(" ")),
    ))
}

#[cfg(test)]
#[path = "etcd_volume_tests.rs"]
mod tests;
