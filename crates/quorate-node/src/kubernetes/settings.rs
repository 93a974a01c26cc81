//! The files of the API server on this host, and the record of what Quorate has given to each component.

use std::{fs, path::PathBuf};

use quorate_plan::control_plane::{
    pods::API_SERVER,
    settings::{FOLDER, Settings},
};

use crate::system::{
    durable::{self, FileError},
    paths::Paths,
    removal,
};

/// The record. A reset archives it together with the manifests that it describes.
fn record_file(paths: &Paths) -> PathBuf {
    paths.at(FOLDER).join("applied.json")
}

/// What Quorate has given to the components of this host.
pub(crate) fn applied(paths: &Paths) -> Result<Settings, FileError> {
    Ok(durable::read_json(&record_file(paths))?.unwrap_or_default())
}

/// Records that these components have these settings.
pub(crate) fn record(paths: &Paths, settings: &Settings, names: &[&str]) -> Result<(), FileError> {
    let old = applied(paths)?;
    let mut new = old.clone();
    for name in names {
        new.copy(name, settings);
    }
    if new == old {
        return Ok(());
    }
    durable::private_folder(&paths.at(FOLDER))?;
    durable::write_json(&record_file(paths), &new)
}

/// Writes the files of these settings. No running pod is affected, because other files have another folder.
pub(crate) fn write_files(paths: &Paths, settings: &Settings) -> Result<(), FileError> {
    let server = settings.of(API_SERVER);
    let Some(folder) = server.folder().map(|folder| paths.at(folder)) else {
        return Ok(());
    };
    durable::private_folder(&paths.at(FOLDER))?;
    durable::private_folder(&folder)?;
    for (name, text) in &server.files {
        durable::write_if_different(&folder.join(name), text.as_bytes(), 0o600)?;
    }
    Ok(())
}

/// Removes the folders of earlier and of rejected files.
pub(crate) fn remove_unused_files(paths: &Paths) -> Result<(), FileError> {
    let used = applied(paths)?.of(API_SERVER).folder();
    let used = used.map(|folder| paths.at(folder));
    let is_digest = |name: &str| name.len() == 12 && name.chars().all(|c| c.is_ascii_hexdigit());
    let entries = fs::read_dir(paths.at(FOLDER)).into_iter().flatten();
    entries
        .flatten()
        .filter(|entry| is_digest(&entry.file_name().to_string_lossy()))
        .filter(|entry| Some(entry.path()) != used)
        .try_for_each(|entry| removal::remove_folder(&entry.path()))
}
