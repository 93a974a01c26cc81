//! Checks the `extraVolumes` of a component in a cluster file. Start at [`check`].

use std::collections::BTreeMap;

use super::{
    findings::Findings,
    raw::{self, At, PathType},
    read::{Read, shown},
    yaml::{Node, Value},
};
use crate::{
    control_plane::{
        manifest::SYSTEM_MOUNTS,
        settings::{AUDIT_LOGS, FOLDER, Volume},
    },
    primitives::diagnostic::Code,
};

/// What kubeadm or Quorate mounts, besides [`SYSTEM_MOUNTS`].
const MOUNTED: [&str; 7] = [
    "/",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/pki",
    "/etc/kubernetes/scheduler.conf",
    "/etc/ssl/certs",
    AUDIT_LOGS,
    FOLDER,
];

/// A volume's name has at most 63 characters, including Quorate's prefix.
const NAME_LENGTH_MAX: usize = 49;

impl Read for Vec<raw::Volume> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let items = match &node.value {
            Value::List(items) => items.as_slice(),
            Value::Map(_) | Value::Scalar { .. } => std::slice::from_ref(node),
        };
        let read = |item| raw::Volume::read(findings, item);
        Some(items.iter().filter_map(read).collect())
    }
}

/// The valid volumes, by name.
pub(super) fn check(
    findings: &mut Findings<'_>,
    given: Vec<raw::Volume>,
) -> BTreeMap<String, Volume> {
    let mut all = BTreeMap::<String, Volume>::new();
    for volume in given {
        let host_path = volume.host_path.and_then(|at| path(findings, at));
        let mount_path = volume.mount_path.and_then(|at| path(findings, at));
        let (Some(name), Some(host_path), Some(mount)) = (volume.name, host_path, mount_path)
        else {
            continue;
        };
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_name = name.value.len() <= NAME_LENGTH_MAX
            && name.value.chars().all(is_plain)
            && !name.value.ends_with('-');
        let mut taken = MOUNTED.into_iter().chain(SYSTEM_MOUNTS);
        let (span, why) = if !is_name {
            let why = format!("a name has up to {NAME_LENGTH_MAX} of a-z, 0-9 and `-`");
            (name.span, why)
        } else if all.contains_key(&name.value) {
            (name.span, "another volume has this name".to_owned())
        } else if taken.any(|path| path == mount.value) {
            (mount.span, "kubeadm or Quorate mounts this path".to_owned())
        } else if all.values().any(|other| other.mount_path == mount.value) {
            (mount.span, "another volume has this path".to_owned())
        } else {
            let checked = Volume {
                host_path: host_path.value,
                mount_path: mount.value,
                read_only: volume.read_only.is_some_and(|at| at.value),
                path_type: volume
                    .path_type
                    .map_or("", |at| of_kubernetes(at.value))
                    .to_owned(),
            };
            all.insert(name.value, checked);
            continue;
        };
        let message = format!("the volume `{}` cannot be mounted", shown(&name.value));
        findings.report(Code::BadArgument, span, message).label = why;
    }
    all
}

/// An absolute path, without a slash at its end.
fn path(findings: &mut Findings<'_>, At { value, span }: At<String>) -> Option<At<String>> {
    let parts = Vec::from_iter(value.split('/').filter(|part| !["", "."].contains(part)));
    if !value.starts_with('/') || parts.contains(&"..") || value.contains(char::is_control) {
        let seen = format!("`{}`", shown(&value));
        findings.wrong_type(span, "an absolute path without `..`", &seen);
        return None;
    }
    let value = format!("/{}", parts.join("/"));
    Some(At { value, span })
}

fn of_kubernetes(path_type: PathType) -> &'static str {
    match path_type {
        PathType::Directory => "Directory",
        PathType::DirectoryOrCreate => "DirectoryOrCreate",
        PathType::File => "File",
        PathType::FileOrCreate => "FileOrCreate",
        PathType::Socket => "Socket",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::spec::settings::tests::settings;

    #[test]
    fn a_writable_volume_may_hold_the_audit_log() {
        let lines = |read_only| {
            format!(
                "apiServer:
  extraArgs: {{ audit-log-path: /logs/audit.log }}
  extraVolumes: [{{ name: logs, hostPath: /srv//logs/, mountPath: /logs, readOnly: {read_only}, pathType: directoryorcreate }}]"
            )
        };
        let read = settings(&lines(false)).unwrap();
        assert_eq!(
            read.components.of("kube-apiserver").extra_volumes(),
            [json!({
                "name": "quorate-extra-logs",
                "hostPath": "/srv/logs",
                "mountPath": "/logs",
                "readOnly": false,
                "pathType": "DirectoryOrCreate",
            })]
        );
        assert_eq!(settings(&lines(true)), None);
    }
}
