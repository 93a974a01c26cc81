//! Files for node_exporter's textfile collector.

use std::path::PathBuf;

use super::{
    durable::{self, FileError},
    paths::Paths,
};

/// The collector's directory in Debian's package, and the usual one elsewhere.
const FOLDERS: [&str; 2] = [
    "/var/lib/prometheus/node-exporter",
    "/var/lib/node_exporter/textfile_collector",
];

fn files(paths: &Paths, name: &str) -> impl Iterator<Item = PathBuf> {
    let folders = FOLDERS.map(|folder| paths.at(folder)).into_iter();
    folders
        .filter(|folder| folder.is_dir())
        .map(move |folder| folder.join(name))
}

/// Writes the file into each of those directories that exists.
pub(crate) fn write(paths: &Paths, name: &str, text: &str) -> Result<(), FileError> {
    files(paths, name).try_for_each(|file| durable::write(&file, text.as_bytes(), 0o644))
}

pub(crate) fn remove(paths: &Paths, name: &str) -> Result<(), FileError> {
    files(paths, name).try_for_each(|file| durable::remove(&file))
}
