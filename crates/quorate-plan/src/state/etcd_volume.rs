//! etcd has its own block device.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    kubeadm::Peer,
    observation::{EtcdVolume as Volume, VolumeContent, VolumeMark},
    primitives::seen::Missing,
    spec::EtcdDevice,
};

/// etcd's data is on its own block device, now and after every boot. The device has a file system that Quorate created, and one of its folders is
/// mounted on `/var/lib/etcd`. Data from an earlier installation of this host is archived.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EtcdVolume {
    /// This host.
    pub node: Peer,
    /// The device.
    pub device: EtcdDevice,
}

impl EndState for EtcdVolume {
    fn sentence(&self) -> String {
        format!("/var/lib/etcd is on its own disk, {}", self.device)
    }

    fn details(&self) -> Vec<String> {
        let mut lines = vec![
            "ext4 with the label quorate-etcd, only on an empty disk".to_owned(),
            "mounted on /var/lib/quorate/etcd, its folder `data` on /var/lib/etcd".to_owned(),
        ];
        let others = self.device.names().iter().skip(1);
        lines.extend(others.map(|name| format!("if this device does not exist: {name}")));
        lines
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // Formatting a large disk is quick too, because the kernel writes the inode tables later.
            limit_s: 300,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let node = &self.node;
        let device = &self.device;
        let volume = facts
            .etcd_volume
            .get()?
            .as_ref()
            .ok_or_else(|| Missing::not_looked(format!("{device} of {}", node.name)))?;
        let Volume {
            device, content, ..
        } = volume;
        let file_system = match content {
            VolumeContent::InPlace { own: None } => return Ok(()),
            VolumeContent::InPlace { own: Some(own) } => {
                match (&own.mark, facts.mark.get()?) {
                    (Some(there), Some(host))
                        if *there
                            == VolumeMark {
                                cluster: host.cluster.clone(),
                                node: host.node.clone(),
                            } => {}
                    (there, _) => {
                        let seen = there.as_ref().map_or("none".into(), ToString::to_string);
                        found.note(
                            format_args!("ownership marker on {device}"),
                            "this host's",
                            seen,
                        );
                    }
                }
                if !own.lasts {
                    found.note(
                        format_args!("mount of {device}"),
                        "at every boot, before the kubelet",
                        "no such mount unit",
                    );
                }
                return Ok(());
            }
            VolumeContent::Absent => Some("no such device"),
            VolumeContent::Blank => Some("nothing"),
            VolumeContent::Other { what } => Some(what.as_str()),
            VolumeContent::Made | VolumeContent::Earlier => None,
        };
        if let Some(seen) = file_system {
            found.note(device, "a file system of Quorate's", seen);
        }
        found.note("/var/lib/etcd", format_args!("on {device}"), "elsewhere");
        if *content == VolumeContent::Earlier {
            found.note(
                format_args!("data of an earlier machine on {device}"),
                "archived",
                "still in place",
            );
        }
        if let Some(obstacle) = volume.obstacle().filter(|_| volume.hides) {
            found.note("/var/lib/etcd", "empty before that", obstacle);
        }
        Ok(())
    }
}
