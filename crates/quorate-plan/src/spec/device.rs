//! The separate block device for etcd on a control-plane node. Start at [`EtcdDevice`].

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{findings::Findings, read::At};
use crate::primitives::diagnostic::Code;

/// Maximum length of a device's name, in bytes. Names from udev have fewer than 120.
const NAME_BYTES_MAX: usize = 255;

/// A block device, by the names that it may have on its host. The first name that exists counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EtcdDevice(Vec<String>);

impl EtcdDevice {
    /// A device with a single name.
    pub fn named(name: impl Into<String>) -> Self {
        Self(vec![name.into()])
    }

    /// A volume of AWS, such as `vol-0123456789abcdef0`, that is attached as `/dev/sdf`. On machine types with NVMe disks, which includes all recent
    /// ones, its name contains the volume's ID. On older types its name depends on where it is attached, and on how the kernel names that place.
    pub fn of_ebs(volume: &str) -> Self {
        let id = volume.replacen('-', "", 1);
        Self(vec![
            format!("/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_{id}"),
            "/dev/xvdf".into(),
            "/dev/sdf".into(),
        ])
    }

    /// Its names, the most likely one first. There is at least one.
    pub fn names(&self) -> &[String] {
        &self.0
    }
}

impl fmt::Display for EtcdDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.first().map_or("no device", String::as_str))
    }
}

/// Parses a device's name in the file.
pub(super) fn device(findings: &mut Findings<'_>, written: &At<String>) -> Option<EtcdDevice> {
    let name = &written.value;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:+@".contains(&byte);
    let fits = name.len() <= NAME_BYTES_MAX
        && name.bytes().all(plain)
        && name
            .strip_prefix("/dev/")
            .is_some_and(|rest| rest.split('/').all(|part| !matches!(part, "" | "." | "..")));
    if fits {
        return Some(EtcdDevice::named(name));
    }
    let short: String = name.chars().take(60).collect();
    let found = findings.report(
        Code::BadDevice,
        written.span.clone(),
        format!("`{short}` is not the name of a block device"),
    );
    found.label = "expected a path below /dev".into();
    found.help.push(
        "`ls -l /dev/disk/by-id` on the host shows names that are stable across reboots".into(),
    );
    None
}
