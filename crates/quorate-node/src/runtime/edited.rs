//! Tells Quorate's own configuration files, programs and CNI plugins from those that someone else has changed, and leaves the latter alone. Start at [`write()`]
//! and [`all`].
//!
//! A file is Quorate's if its size and time are those in [`Installed`], which is all that earlier releases recorded, or if Quorate has written its
//! text before. A text is recorded before it is written, so that neither an interrupted action nor a rollback looks like an edit.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use super::installed::{Installed, InstalledFile};
use crate::system::{
    durable::{self, FileError},
    paths::Paths,
    shown,
};

/// The first line of these files.
pub(crate) const HEAD: &str =
    "# Written by Quorate, which stops updating this file if you edit it.\n";

/// How the paths of the configuration files begin.
const CONFIGURATION: [&str; 3] = [
    "/etc/containerd/",
    "/etc/systemd/system/containerd.service",
    "/etc/systemd/system/kubelet.service.d/10-kubeadm.conf",
];

const KUBELET_UNIT: &str = "/etc/systemd/system/kubelet.service";

/// The folder of the programs from a bundle.
const PROGRAMS: &str = "/usr/local/bin";

const RECORD: &str = "written.json";

/// Number of texts that are recorded for a file.
const TEXTS_MAX: usize = 4;

/// The texts that Quorate has written to each file, the newest last.
pub(super) type Written = BTreeMap<PathBuf, Vec<String>>;

pub(super) fn written(paths: &Paths) -> Result<Written, FileError> {
    Ok(durable::read_derived_json(&paths.state(RECORD))?.unwrap_or_default())
}

pub(super) fn record(paths: &Paths, path: &Path, text: &str) -> Result<(), FileError> {
    let mut all = written(paths)?;
    let texts = all.entry(path.to_owned()).or_default();
    if texts.last().is_some_and(|last| last == text) {
        return Ok(());
    }
    texts.retain(|earlier| earlier != text);
    texts.push(text.to_owned());
    texts.drain(..texts.len().saturating_sub(TEXTS_MAX));
    durable::write_json(&paths.state(RECORD), &all)
}

/// The text that Quorate has last written to a file.
pub(super) fn last_written(paths: &Paths, path: &Path) -> Result<Option<String>, FileError> {
    Ok(written(paths)?.remove(path).and_then(|mut all| all.pop()))
}

/// Whether this is a configuration file of containerd or the kubelet, as opposed to those in [`super::own_files`].
pub(super) fn is_configuration(path: &Path) -> bool {
    path == Path::new(KUBELET_UNIT)
        || CONFIGURATION
            .iter()
            .any(|begin| path.to_string_lossy().starts_with(begin))
}

/// Whether a program or plugin is that of one of this host's bundles. An interrupted upgrade or a rollback leaves such a file.
fn is_from_a_bundle(paths: &Paths, path: &Path) -> bool {
    let (file, name) = (paths.at(path), path.file_name().unwrap_or_default());
    let size = |file: &Path| file.metadata().ok().map(|about| about.len());
    let bundles = fs::read_dir(paths.state("bundles"))
        .into_iter()
        .flatten()
        .flatten();
    let mut originals = bundles
        .flat_map(|bundle| ["bin", "cni"].map(|folder| bundle.path().join(folder).join(name)));
    originals.any(|original| {
        size(&original) == size(&file) && fs::read(&original).ok() == fs::read(&file).ok()
    })
}

pub(super) fn text(paths: &Paths, path: &Path) -> Result<Option<String>, FileError> {
    let bytes = durable::read(&paths.at(path))?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Whether someone else has changed a configuration file or replaced a program or CNI plugin. A missing or empty one is lost instead.
pub(crate) fn is_edited(
    paths: &Paths,
    installed: &Installed,
    path: &Path,
) -> Result<bool, FileError> {
    let Some((then, now)) = installed
        .files
        .get(path)
        .zip(InstalledFile::of(&paths.at(path)))
    else {
        return Ok(false);
    };
    if now == *then || now.size == 0 {
        return Ok(false);
    }
    if path.starts_with(quorate_plan::observation::CNI_PLUGINS) || path.starts_with(PROGRAMS) {
        return Ok(!is_from_a_bundle(paths, path));
    }
    if !is_configuration(path) {
        return Ok(false);
    }
    let own = written(paths)?.remove(path).unwrap_or_default();
    Ok(text(paths, path)?.is_some_and(|text| !own.contains(&text)))
}

fn is_edited_now(paths: &Paths, path: &Path) -> Result<bool, FileError> {
    Installed::read(paths)?.map_or(Ok(false), |installed| is_edited(paths, &installed, path))
}

/// All edited files, with the names of the settings that differ from Quorate's. Their values may be secrets.
pub(crate) fn all(
    paths: &Paths,
    installed: &Installed,
) -> Result<BTreeMap<String, BTreeSet<String>>, FileError> {
    let mut found = BTreeMap::new();
    for path in installed.files.keys() {
        if !is_edited(paths, installed, path)? {
            continue;
        }
        found.insert(path.display().to_string(), differences(paths, path)?);
    }
    Ok(found)
}

/// The names of the settings in which a file differs from Quorate's last text.
pub(super) fn differences(paths: &Paths, path: &Path) -> Result<BTreeSet<String>, FileError> {
    match last_written(paths, path)? {
        Some(own) => Ok(differing(
            path,
            &own,
            &text(paths, path)?.unwrap_or_default(),
        )),
        None => Ok(BTreeSet::new()),
    }
}

/// The names of the settings in which two texts of a file differ.
pub(crate) fn differing(path: &Path, own: &str, now: &str) -> BTreeSet<String> {
    let (own, now) = settings(path, own)
        .zip(settings(path, now))
        .unwrap_or_default();
    own.symmetric_difference(&now)
        .map(|(name, _)| shown::line(name))
        .collect()
}

/// The names and values in a TOML file, or in one with a setting on each line. `None`: it is invalid.
fn settings(path: &Path, text: &str) -> Option<BTreeSet<(String, String)>> {
    fn add(found: &mut BTreeSet<(String, String)>, name: &str, value: &toml::Value) {
        let Some(table) = value.as_table() else {
            found.insert((name.to_owned(), value.to_string()));
            return;
        };
        for (key, inner) in table {
            // The names of plugins are long, and say little.
            let name = match name {
                "" if key == "plugins" => String::new(),
                "" if key.starts_with("io.containerd.") => String::new(),
                "" => key.clone(),
                _ => format!("{name}.{key}"),
            };
            add(found, &name, inner);
        }
    }
    let mut found = BTreeSet::new();
    if path.extension().is_some_and(|end| end == "toml") {
        add(&mut found, "", &toml::from_str(text).ok()?);
    } else if path.extension().is_none_or(|end| end != "asc") {
        let pairs = text
            .lines()
            .filter_map(|line| line.trim().split_once(['=', ' ']));
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
        let pairs = pairs.filter(|(name, _)| is_name(name));
        found.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    Some(found)
}

/// Writes a configuration file, unless it was edited.
pub(crate) fn write(paths: &Paths, path: impl AsRef<Path>, wanted: &str) -> Result<(), FileError> {
    let path = path.as_ref();
    if text(paths, path)?.as_deref() != Some(wanted) && is_edited_now(paths, path)? {
        return Ok(());
    }
    record(paths, path, wanted)?;
    durable::write_if_different(&paths.at(path), wanted.as_bytes(), 0o644).map(drop)
}

/// Whether a file has a text that Quorate wrote, in this release or an earlier one.
pub(crate) fn is_own(paths: &Paths, path: &Path) -> Result<bool, FileError> {
    let has_head = text(paths, path)?.is_some_and(|text| text.starts_with("# Written by Quorate"));
    Ok(has_head && !is_edited_now(paths, path)?)
}

/// Records the texts of the files that an earlier release has written. A copy of one is then still recognised.
pub(crate) fn record_unchanged(paths: &Paths) -> Result<(), FileError> {
    for (path, then) in Installed::read(paths)?.iter().flat_map(|all| &all.files) {
        if is_configuration(path)
            && InstalledFile::of(&paths.at(path)).as_ref() == Some(then)
            && let Some(text) = text(paths, path)?
        {
            record(paths, path, &text)?;
        }
    }
    Ok(())
}

/// Keeps the earlier attributes of edited configuration files in a new record, so that they still count as edited.
pub(crate) fn carry_over(
    paths: &Paths,
    before: &Installed,
    after: &mut Installed,
) -> Result<(), FileError> {
    for (path, then) in &before.files {
        if is_configuration(path) && is_edited(paths, before, path)? {
            after.files.insert(path.clone(), then.clone());
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{
        runtime::containerd::CONTAINERD_CONFIG as FILE,
        testing::{self, Machine},
    };

    /// Records these files as they are, as every release does after an installation.
    pub(crate) fn install(machine: &Machine, files: &[&str]) -> Installed {
        let mut installed = Installed {
            bundle: String::new(),
            configuration: String::new(),
            from_packages: false,
            rpms: BTreeMap::new(),
            files: BTreeMap::new(),
        };
        for file in files {
            InstalledFile::note(&machine.paths, &mut installed.files, file.into());
        }
        durable::write_json(&machine.paths.state("components.json"), &installed).unwrap();
        installed
    }

    #[test]
    fn an_edited_file_stays_and_names_its_settings_without_values() {
        let machine = testing::machine();
        let paths = &machine.paths;
        write(paths, FILE, "version = 3\n").unwrap();
        let before = install(&machine, &[FILE]);
        let edited = "version = 3\n[plugins.'io.containerd.x'.auth]\npassword = 'hunter2'\n";
        machine.write(FILE, edited);
        write(paths, FILE, "version = 4\n").unwrap();
        assert_eq!(machine.read(FILE), edited);
        let mut after = install(&machine, &[FILE]);
        carry_over(paths, &before, &mut after).unwrap();
        let names = ["auth.password".to_owned()].into();
        assert_eq!(
            all(paths, &after).unwrap(),
            [(FILE.to_owned(), names)].into()
        );
    }

    #[test]
    fn an_interrupted_action_a_rollback_and_a_loss_are_no_edits() {
        let machine = testing::machine();
        let paths = &machine.paths;
        let earlier = "# Written by Quorate; changes are overwritten.\n";
        machine.write(FILE, earlier);
        let before = install(&machine, &[FILE]);
        record_unchanged(paths).unwrap();
        write(paths, FILE, "new").unwrap();
        assert_eq!(machine.read(FILE), "new");
        assert_eq!(all(paths, &before).unwrap(), BTreeMap::new());
        let after = install(&machine, &[FILE]);
        for text in [earlier, ""] {
            machine.write(FILE, text);
            assert_eq!(all(paths, &after).unwrap(), BTreeMap::new());
        }
    }

    #[test]
    fn an_edit_of_a_file_of_an_earlier_release_stays() {
        let machine = testing::machine();
        machine.write(FILE, HEAD);
        install(&machine, &[FILE]);
        let edited = format!("{HEAD}root = '/data'\n");
        machine.write(FILE, &edited);
        record_unchanged(&machine.paths).unwrap();
        write(&machine.paths, FILE, "new").unwrap();
        assert_eq!(machine.read(FILE), edited);
        assert!(!is_own(&machine.paths, Path::new(FILE)).unwrap());
    }
}
