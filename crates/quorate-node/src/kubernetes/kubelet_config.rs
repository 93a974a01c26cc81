//! The fields of the cluster file in a KubeletConfiguration: on this host, or in the cluster's ConfigMap. Start at [`edited`].

use quorate_base::file;
use quorate_plan::control_plane::settings::kubelet::Fields;

use super::yaml;
use crate::system::{
    durable::{self, FileError},
    paths::Paths,
};

/// The kubelet's configuration file, which kubeadm writes.
pub(crate) const FILE: &str = "/var/lib/kubelet/config.yaml";

/// The text with the new fields instead of the old ones. A removed field gets its value in `defaults`, if it has one. `None`: it is no mapping.
pub(crate) fn edited(text: &str, old: &Fields, new: &Fields, defaults: &Fields) -> Option<String> {
    let before = yaml::parse(text)?;
    let mut after = before.as_object()?.clone();
    for name in old.keys().filter(|name| !new.contains_key(*name)) {
        match defaults.get(name) {
            Some(value) => after.insert(name.clone(), value.clone()),
            None => after.shift_remove(name),
        };
    }
    after.extend(new.clone());
    match before.as_object() == Some(&after) {
        true => Some(text.to_owned()),
        false => yaml::write(&after.into()),
    }
}

/// Like [`edited`], for this host's file.
pub(crate) fn of_host(
    paths: &Paths,
    old: &Fields,
    new: &Fields,
    defaults: &Fields,
) -> Result<String, FileError> {
    let path = paths.at(FILE);
    let text = durable::read_text(&path)?.and_then(|text| edited(&text, old, new, defaults));
    text.ok_or_else(|| FileError::senseless(&path, "it is missing, or no kubelet configuration"))
}

/// Replaces this host's file, which keeps its mode.
pub(crate) fn write(paths: &Paths, text: &str) -> Result<(), FileError> {
    let path = paths.at(FILE);
    file::replace_content(&path, text.as_bytes()).map_err(FileError::new("write", &path))
}

/// Corrects the file that kubeadm has rendered from the fields `given`, so that it has the text of `kept`. kubeadm writes `5m` as `5m0s`, and leaves
/// zeros out.
pub(crate) fn normalise(paths: &Paths, given: &Fields, kept: &Fields) -> Result<(), FileError> {
    match given.is_empty() {
        true => Ok(()),
        false => write(paths, &of_host(paths, given, kept, &Fields::new())?),
    }
}

/// Whether this host's file has another value for one of these fields. Other facts report a file that is missing or invalid.
pub(crate) fn lacks(paths: &Paths, fields: &Fields) -> bool {
    let config = || yaml::parse(&durable::read_text(&paths.at(FILE)).ok()??);
    !fields.is_empty()
        && config().is_some_and(|config| fields.iter().any(|(name, value)| config[name] != *value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing;

    fn fields(text: &str) -> Fields {
        serde_saphyr::from_str(text).unwrap()
    }

    #[test]
    fn removed_fields_get_the_machines_defaults_and_others_stay() {
        let text = "# ours\nmaxPods: 50\npodPidsLimit: 9\nevictionHard: { a: b }\n";
        let old = fields("{ maxPods: 50, evictionHard: { a: b } }");
        let defaults = fields("{ evictionHard: { c: d }, failSwapOn: false }");
        assert_eq!(edited(text, &old, &old, &defaults).unwrap(), text);
        let new = fields("{ systemReserved: { cpu: '1' } }");
        assert_eq!(
            yaml::parse(&edited(text, &old, &new, &defaults).unwrap()).unwrap(),
            json!({ "podPidsLimit": 9, "evictionHard": { "c": "d" }, "systemReserved": { "cpu": "1" } })
        );
    }

    #[test]
    fn only_a_later_edit_counts_as_a_lost_field() {
        let machine = testing::machine();
        let own = fields("{ syncFrequency: 5m, readOnlyPort: 0 }");
        assert!(!lacks(&machine.paths, &own));
        machine.write(FILE, "syncFrequency: 5m0s\n");
        assert!(lacks(&machine.paths, &own));
        normalise(&machine.paths, &own, &own).unwrap();
        assert!(!lacks(&machine.paths, &own));
    }
}
