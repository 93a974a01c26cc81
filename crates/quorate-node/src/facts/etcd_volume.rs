//! The block device that only etcd uses: its content, and whether it is mounted. Start at [`look`].
//!
//! ```text
//! DEVICE, ext4, label quorate-etcd   mounted on   /var/lib/quorate/etcd
//! /var/lib/quorate/etcd/data         mounted on   /var/lib/etcd
//! /var/lib/quorate/etcd/quorate.json              owner of the volume
//! /var/lib/quorate/etcd-volume.json               file system that this installation of the host created or took over
//! ```
//!
//! etcd gets a subfolder, because kubeadm refuses a data directory that contains `lost+found`.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::Path,
    time::Duration,
};

use quorate_plan::{
    Missing, Seen,
    observation::{EtcdVolume, OwnVolume, VolumeContent, VolumeMark},
    spec::EtcdDevice,
};
use serde::{Deserialize, Serialize};

use super::{ETCD_DATA, in_time, patience};
use crate::{
    error::ActionError,
    runtime::{edited::HEAD, own_files},
    system::{
        command::{Command, Tools},
        durable::{self, FileError},
        mounts::Mounts,
        paths::Paths,
        shown,
    },
};

/// The label of a file system that Quorate created. ext4 limits labels to 16 bytes.
pub(crate) const LABEL: &str = "quorate-etcd";

/// The only type of file system that Quorate creates. Every Debian and Ubuntu has the tools for it, and no other type is better for a log that is
/// appended and synced.
pub(crate) const KIND: &str = "ext4";

/// The mount point of the volume.
pub(crate) const TOP: &str = "/var/lib/quorate/etcd";

/// The volume's folder for etcd's data.
pub(crate) const DATA: &str = "/var/lib/quorate/etcd/data";

/// The ownership marker on the volume itself.
pub(crate) const MARK: &str = "/var/lib/quorate/etcd/quorate.json";

/// The file in Quorate's state folder that names the file system of this installation of the host.
pub(crate) const NOTE: &str = "etcd-volume.json";

/// The systemd units that mount both, in this order. systemd derives their names from the mount points.
pub(crate) const UNITS: [&str; 2] = ["var-lib-quorate-etcd.mount", "var-lib-etcd.mount"];

/// Makes the kubelet wait for the mount of etcd's folder. Once a member exists, its guard also checks for the data.
pub(crate) const DROP_IN: &str = "kubelet.service.d/15-quorate-etcd-volume.conf";

/// The number of bytes at the start of a device that have to be zero, besides the absence of known signatures. Raw data starts there, and an
/// interrupted `mkfs` has not written there yet.
const ZEROS_BYTES: usize = 4096;

/// The file system that this installation of the host uses.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// Its UUID.
    pub(crate) uuid: String,
}

/// The files that make the mounts persistent: path below the folder of the units, and text.
pub(crate) fn lasting(uuid: &str) -> [(&'static str, String); 3] {
    let [top, data] = UNITS;
    // systemd escapes a dash that is no separator like this.
    let checked = format!(
        "systemd-fsck@dev-disk-by\\x2duuid-{}.service",
        uuid.replace('-', "\\x2d")
    );
    let head = format!("{HEAD}[Unit]\n");
    let installed = "\n[Install]\nWantedBy=multi-user.target\n";
    [
        (
            top,
            format!(
                "{head}Description=etcd's own disk\nRequires={checked}\nAfter={checked}\n\n\
                 [Mount]\nWhat=/dev/disk/by-uuid/{uuid}\nWhere={TOP}\nType={KIND}\nOptions=noatime,nosuid,nodev\n{installed}"
            ),
        ),
        (
            data,
            format!(
                "{head}Description=etcd's folder of its own disk\nRequiresMountsFor={TOP}\n\n\
                 [Mount]\nWhat={DATA}\nWhere={ETCD_DATA}\nType=none\nOptions=bind\n{installed}"
            ),
        ),
        (
            DROP_IN,
            format!(
                "{head}# Without its disk etcd's folder is an empty one of the root file system.\nRequiresMountsFor={ETCD_DATA}\n"
            ),
        ),
    ]
}

/// Whether a unit mounts, or waits for, what Quorate's does. Its owner may have changed the rest, such as the options.
fn serves(now: &str, own: &str) -> bool {
    let places = |text| {
        let names_place = |line: &&str| {
            ["What=", "Where=", "RequiresMountsFor="]
                .iter()
                .any(|key| line.starts_with(key))
        };
        Vec::from_iter(own_files::effective(text).filter(names_place))
    };
    let known = places(now);
    places(own).iter().all(|line| known.contains(line))
}

/// The link that makes systemd start a unit at boot.
fn at_boot(paths: &Paths, unit: &str) -> bool {
    let link = paths.unit("multi-user.target.wants").join(unit);
    fs::symlink_metadata(link).is_ok()
}

/// The state of the requested device.
pub(super) async fn look(
    paths: &Paths,
    tools: &Tools,
    device: Option<&EtcdDevice>,
) -> Seen<Option<EtcdVolume>> {
    const WHAT: &str = "etcd's disk";
    let Some(device) = device else {
        return Seen::now(None);
    };
    in_time(WHAT, async {
        match view(paths, tools, device, patience()).await {
            Ok(volume) => Seen::now(Some(volume)),
            Err(err) => {
                let why = shown::line(&shown::chain(&err));
                Seen::Unknown(Missing::no_answer(WHAT, why))
            }
        }
    })
    .await
}

/// Like [`look`], but with the time limit `within`.
pub(crate) async fn view(
    paths: &Paths,
    tools: &Tools,
    device: &EtcdDevice,
    within: Duration,
) -> Result<EtcdVolume, ActionError> {
    let mounts = Mounts::read()?;
    let data = paths.at(ETCD_DATA);
    let mut names = device.names().iter();
    let there = names.find_map(|name| Some((name, fs::metadata(paths.at(name)).ok()?)));
    let Some((name, meta)) = there else {
        return Ok(EtcdVolume {
            device: device.to_string(),
            content: VolumeContent::Absent,
            hides: false,
        });
    };
    let number = meta.rdev();
    let is_in_place = meta.file_type().is_block_device() && mounts.at(&data) == Some(number);
    let content = if !meta.file_type().is_block_device() {
        let what = "something that is not a block device".to_owned();
        VolumeContent::Other { what }
    } else if is_in_place {
        let own = mounts.at(&paths.at(TOP)) == Some(number);
        let own = own.then(|| own_volume(paths)).transpose()?;
        VolumeContent::InPlace { own }
    } else if let Some(elsewhere) = mounts.elsewhere(number, &paths.at(TOP)) {
        let what = format!(
            "a file system that is mounted on {}",
            shown::line(&elsewhere.to_string_lossy())
        );
        VolumeContent::Other { what }
    } else {
        content(paths, tools, name, within).await?
    };
    Ok(EtcdVolume {
        device: name.clone(),
        content,
        hides: !is_in_place && (mounts.at(&data).is_some() || !is_empty(&data)?),
    })
}

fn own_volume(paths: &Paths) -> Result<OwnVolume, FileError> {
    let note: Option<Note> = durable::read_json(&paths.state(NOTE))?;
    let lasts = match note {
        None => false,
        Some(note) => {
            let mut all = UNITS.into_iter().all(|unit| at_boot(paths, unit));
            for (path, text) in lasting(&note.uuid) {
                all &= serves(
                    &durable::read_text(&paths.unit(path))?.unwrap_or_default(),
                    &text,
                );
            }
            all
        }
    };
    Ok(OwnVolume {
        mark: mark(paths)?,
        lasts,
    })
}

/// The owner of the mounted volume.
pub(crate) fn mark(paths: &Paths) -> Result<Option<VolumeMark>, FileError> {
    durable::read_json(&paths.at(MARK))
}

fn is_empty(folder: &Path) -> Result<bool, FileError> {
    match fs::read_dir(folder) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(true),
        result => Ok(result
            .map_err(FileError::new("read", folder))?
            .next()
            .is_none()),
    }
}

async fn content(
    paths: &Paths,
    tools: &Tools,
    name: &str,
    within: Duration,
) -> Result<VolumeContent, ActionError> {
    let device = paths.at(name);
    let signatures = signatures(tools, &device, within).await?;
    let [only] = signatures.as_slice() else {
        if !signatures.is_empty() {
            let all: Vec<String> = signatures.iter().map(Signature::for_people).collect();
            let what = all.join(", ");
            return Ok(VolumeContent::Other { what });
        }
        let begins_empty = tokio::task::spawn_blocking(move || begins_with_zeros(&device))
            .await
            .expect("reading a device does not panic")?;
        let what = "unrecognized data, but no file system".into();
        return Ok(if begins_empty {
            VolumeContent::Blank
        } else {
            VolumeContent::Other { what }
        });
    };
    let Some(uuid) = only.own() else {
        let what = only.for_people();
        return Ok(VolumeContent::Other { what });
    };
    let note: Option<Note> = durable::read_json(&paths.state(NOTE))?;
    Ok(match note {
        Some(note) if note.uuid == uuid => VolumeContent::Made,
        Some(_) | None => VolumeContent::Earlier,
    })
}

/// A signature that libblkid recognises on a device: a file system, a partition table, or a part of a RAID or a volume group.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Signature {
    #[serde(rename = "type")]
    kind: Option<String>,
    uuid: Option<String>,
    label: Option<String>,
}

impl Signature {
    /// The UUID, if Quorate created the file system.
    pub(crate) fn own(&self) -> Option<&str> {
        let ours = self.kind.as_deref() == Some(KIND) && self.label.as_deref() == Some(LABEL);
        self.uuid.as_deref().filter(|_| ours)
    }

    fn for_people(&self) -> String {
        let kind = self.kind.as_deref().unwrap_or("something");
        shown::line(
            &match self.label.as_deref().filter(|label| !label.is_empty()) {
                Some(label) => format!("{kind} with the label `{label}`"),
                None => kind.to_owned(),
            },
        )
    }
}

/// All known signatures on a device. wipefs without `--all` changes nothing.
pub(crate) async fn signatures(
    tools: &Tools,
    device: &Path,
    within: Duration,
) -> Result<Vec<Signature>, ActionError> {
    let list = Command::new("wipefs", within)
        .args(["--json", "--output", "TYPE,UUID,LABEL"])
        .arg(device);
    let told = tools.run(list).await?.text()?;
    Ok(parse_signatures(&told).map_err(|err| FileError::senseless(device, err))?)
}

fn parse_signatures(told: &str) -> Result<Vec<Signature>, serde_json::Error> {
    #[derive(Deserialize)]
    struct Told {
        signatures: Vec<Signature>,
    }
    // Some versions print nothing at all for a device without signatures.
    if told.trim().is_empty() {
        return Ok(Vec::new());
    }
    Ok(serde_json::from_str::<Told>(told)?.signatures)
}

fn begins_with_zeros(device: &Path) -> Result<bool, FileError> {
    let mut bytes = [0; ZEROS_BYTES];
    File::open(device)
        .and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(FileError::new("read", device))?;
    Ok(bytes.iter().all(|byte| *byte == 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn what_wipefs_tells() {
        assert_eq!(parse_signatures("").unwrap(), []);
        assert_eq!(parse_signatures("{\"signatures\":[]}").unwrap(), []);
        let told = "{\"signatures\": [\n {\"type\":\"ext4\",\"uuid\":\"u\",\"label\":\"quorate-etcd\"},\
                    {\"type\":\"gpt\",\"uuid\":null,\"label\":null}]}";
        let both = parse_signatures(told).unwrap();
        assert_eq!(both[0].own(), Some("u"));
        assert_eq!(
            (both[1].own(), both[1].for_people().as_str()),
            (None, "gpt")
        );
        let other = told.replace("ext4", "xfs");
        assert_eq!(parse_signatures(&other).unwrap()[0].own(), None);
        assert!(parse_signatures("{").is_err());
    }

    #[tokio::test]
    async fn what_is_no_device_is_told() {
        let machine = testing::machine();
        let device = EtcdDevice::of_ebs("vol-0123456789abcdef0");
        let tools = Tools::default();
        let seen = view(&machine.paths, &tools, &device, patience())
            .await
            .unwrap();
        assert_eq!(seen.content, VolumeContent::Absent);
        assert_eq!(
            seen.device,
            "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol0123456789abcdef0"
        );
        machine.write("/dev/xvdf", "a file");
        machine.write("/var/lib/etcd/member/wal/0.wal", "x");
        let seen = view(&machine.paths, &tools, &device, patience())
            .await
            .unwrap();
        assert_eq!(seen.device, "/dev/xvdf");
        assert!(seen.hides && seen.obstacle().unwrap().contains("not a block device"));
    }

    /// systemd itself parses the units without a warning.
    #[test]
    fn systemd_understands_the_units() {
        let machine = testing::machine();
        let uuid = "6ba7b810-9dad-11d1-80b4-00c04fd430c8";
        for (path, text) in lasting(uuid) {
            machine.write(&format!("/units/{path}"), text);
        }
        let kubelet = "[Service]\nExecStart=/bin/true\n";
        machine.write("/units/kubelet.service", kubelet);
        let folder = machine.paths.at("/units");
        let verify = || {
            std::process::Command::new("systemd-analyze")
                .args(["verify", "--man=no"])
                .args(UNITS.map(|unit| folder.join(unit)))
                .arg(folder.join("kubelet.service"))
                .env("SYSTEMD_UNIT_PATH", format!("{}:", folder.display()))
                .output()
        };
        let Ok(out) = verify() else {
            eprintln!("SKIPPED: systemd_understands_the_units: there is no systemd-analyze here");
            return;
        };
        let said = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success() && said.is_empty(), "{said}");
        // `verify` does report an error in a unit.
        machine.write(
            "/units/var-lib-etcd.mount",
            "[Mount]\nWhat=/a\nWhere=/b\nKind=x\n",
        );
        let out = verify().unwrap();
        let said = String::from_utf8_lossy(&out.stderr);
        assert!(said.contains("var-lib-etcd.mount"), "{said}");
    }

    #[test]
    fn units_are_called_by_their_places() {
        let of = |place: &str| format!("{}.mount", place.trim_start_matches('/').replace('/', "-"));
        assert_eq!(UNITS, [of(TOP), of(ETCD_DATA)]);
        let [(_, top), (_, data), (_, kubelet)] = lasting("12-34");
        assert!(
            top.contains("After=systemd-fsck@dev-disk-by\\x2duuid-12\\x2d34.service\n"),
            "{top}"
        );
        assert!(top.contains("What=/dev/disk/by-uuid/12-34\n"), "{top}");
        assert!(
            data.contains("RequiresMountsFor=/var/lib/quorate/etcd\n"),
            "{data}"
        );
        assert!(kubelet.contains("\n[Unit]\n"), "{kubelet}");
    }
}
