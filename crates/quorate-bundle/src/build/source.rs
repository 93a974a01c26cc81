//! The source directory of a component, and the versions that it pins. Start at [`Source::find`].

use std::fs;
use std::path::{Path, PathBuf};

use super::{BuildError, BuildRequest};
use crate::component::{Component, ImageRecipe, StampValue};
use crate::folder::{FolderError, at};
use crate::go_mod;

/// A component's source directory, and the version that it pins.
pub(super) struct Source<'a> {
    pub(super) component: &'a Component,
    pub(super) dir: PathBuf,
    /// The version as in the module, with the `v` if it has one.
    pub(super) version: String,
    /// `module@version`, and the checksum of the module's content.
    pub(super) origin: String,
    /// Whether `dir` has the finished programs instead of a Go module.
    pub(super) is_prebuilt: bool,
}

impl<'a> Source<'a> {
    pub(super) fn find(
        request: &BuildRequest<'_>,
        component: &'a Component,
    ) -> Result<Self, BuildError> {
        let mut prebuilt = request.prebuilt.iter();
        if let Some(prebuilt) = prebuilt.find(|one| one.component == component.name) {
            return Ok(Self {
                component,
                dir: prebuilt.programs.to_owned(),
                version: prebuilt.version.to_owned(),
                origin: prebuilt.origin.to_owned(),
                is_prebuilt: true,
            });
        }
        let [major, minor, _] = request.kubernetes.0;
        // etcd stays the same for several minor versions of Kubernetes.
        let oldest = if component.name == "etcd" { 0 } else { minor };
        let lines = (oldest..=minor)
            .rev()
            .map(|minor| format!("{major}.{minor}"));
        let dir = std::iter::once(request.kubernetes.to_string())
            .chain(lines)
            .map(|version| {
                request
                    .sources
                    .join(format!("{}-{version}", component.name))
            })
            .find(|dir| dir.is_dir())
            .unwrap_or_else(|| request.sources.join(component.name));
        let path = dir.join("go.mod");
        let Ok(go_mod) = fs::read_to_string(&path) else {
            return Err(BuildError::NoSources {
                path,
                component: component.name,
            });
        };
        let Some(module) = component.module else {
            let version = component.version.clone().unwrap_or_default();
            return Ok(Self {
                component,
                dir,
                version,
                origin: format!("bundle/{}", component.name),
                is_prebuilt: false,
            });
        };
        let version = go_mod::required(&go_mod, module).ok_or(BuildError::NoVersion {
            path: path.clone(),
            module,
        })?;
        if component.constants.is_some() && version != request.kubernetes.tag() {
            let pinned = version.trim_start_matches('v').to_owned();
            return Err(BuildError::OtherVersion {
                asked: request.kubernetes,
                pinned,
                path,
            });
        }
        let sums = fs::read_to_string(dir.join("go.sum")).unwrap_or_default();
        let sum = go_mod::sum(&sums, module, &version)
            .map(|sum| format!(" {sum}"))
            .unwrap_or_default();
        Ok(Self {
            component,
            dir,
            origin: format!("{module}@{version}{sum}"),
            version,
            is_prebuilt: false,
        })
    }

    /// The files of its directory that the component is made from.
    pub(super) fn files(&self) -> Result<Vec<String>, FolderError> {
        if !self.is_prebuilt {
            return files_under(&self.dir);
        }
        let programs = self.component.programs.iter();
        Ok(programs.map(|program| program.name.to_owned()).collect())
    }

    pub(super) fn reference(&self, image: &ImageRecipe) -> String {
        image
            .role
            .reference(&self.component.tag(image, &self.version))
    }

    /// The linker flags: no symbol table, and the versions that the programs report.
    pub(super) fn linker_flags(&self) -> String {
        let mut flags = String::from("-s -w");
        for stamp in &self.component.stamps {
            let value = match &stamp.value {
                StampValue::Is(text) => text,
                StampValue::Version => &self.version,
            };
            flags.push_str(&format!(" -X {}={value}", stamp.variable));
        }
        flags
    }
}

/// Lists every file below a directory by its relative path, sorted.
pub(super) fn files_under(dir: &Path) -> Result<Vec<String>, FolderError> {
    let mut files = Vec::new();
    let mut todo = vec![String::new()];
    while let Some(below) = todo.pop() {
        let here = dir.join(&below);
        for entry in fs::read_dir(&here).map_err(at("list", &here))? {
            let entry = entry.map_err(at("list", &here))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = if below.is_empty() {
                name
            } else {
                format!("{below}/{name}")
            };
            let kind = entry.file_type().map_err(at("read", &entry.path()))?;
            if kind.is_dir() {
                todo.push(path)
            } else {
                files.push(path)
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Copies a directory of regular files. The copies get default permissions, because a module cache is read-only.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), FolderError> {
    for file in files_under(from)? {
        let (source, target) = (from.join(&file), to.join(&file));
        let folder = target.parent().expect("a file has a folder above it");
        fs::create_dir_all(folder).map_err(at("create", folder))?;
        let bytes = fs::read(&source).map_err(at("read", &source))?;
        fs::write(&target, bytes).map_err(at("write", &target))?;
    }
    Ok(())
}
