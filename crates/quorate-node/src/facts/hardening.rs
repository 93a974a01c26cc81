//! The files whose modes and owners the CIS benchmark prescribes. Start at [`is_complete`].

use std::{os::unix::fs::MetadataExt as _, path::PathBuf};

use super::{ETCD_DATA, kubelet};
use crate::system::{
    durable::{self, FileError},
    paths::Paths,
};

/// The user and the group to which etcd's data directory belongs. etcd itself runs as root.
pub(crate) const ETCD_USER: &str = "etcd";

/// The files that only root may read: the kubelet's unit with its drop-ins, and its configuration.
pub(crate) fn private_files(paths: &Paths) -> Result<Vec<PathBuf>, FileError> {
    let mut files = kubelet::unit_files(paths, "kubelet.service")?;
    files.push(paths.at(kubelet::CONFIGURATION));
    Ok(files)
}

/// etcd's data directory. `None`: this host runs no etcd.
pub(crate) fn etcd_data(paths: &Paths) -> Result<Option<PathBuf>, FileError> {
    let path = paths.manifest("etcd");
    let Some(text) = durable::read_text(&path)? else {
        return Ok(None);
    };
    let manifest = super::parse_manifest(&path, &text)?;
    Ok(Some(
        paths.at(manifest.flag("data-dir").unwrap_or(ETCD_DATA)),
    ))
}

/// The ID of [`ETCD_USER`] in `/etc/passwd` or `/etc/group`.
pub(crate) fn id_in(paths: &Paths, file: &str) -> Option<u32> {
    let text = durable::read_text(&paths.at(file)).ok()??;
    text.lines()
        .find_map(|line| match Vec::from_iter(line.split(':'))[..] {
            [ETCD_USER, _, id, ..] => id.parse().ok(),
            _ => None,
        })
}

/// Whether all these files are known to be as prescribed.
pub(super) fn is_complete(paths: &Paths) -> bool {
    let is_private = |file: &PathBuf| file.metadata().is_ok_and(|about| about.mode() & 0o177 == 0);
    let is_etcds = |data: PathBuf| {
        let wanted = id_in(paths, "/etc/passwd").zip(id_in(paths, "/etc/group"));
        data.metadata()
            .is_ok_and(|about| Some((about.uid(), about.gid())) == wanted)
    };
    private_files(paths).is_ok_and(|files| files.iter().all(is_private))
        && etcd_data(paths).is_ok_and(|data| data.is_none_or(is_etcds))
}
