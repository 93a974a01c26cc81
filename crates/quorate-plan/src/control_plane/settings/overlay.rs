//! Writes Quorate's arguments and volumes into a ClusterConfiguration, for `tune` and for new nodes. Start at [`Component::overlay`].

use serde_json::{Map, Value, json};

use super::{Component, NOTHING, Settings, VOLUME_PREFIX};
use crate::control_plane::manifest::COMPONENTS;

impl Settings {
    /// The fields of a stored ClusterConfiguration with these settings. It may be older or newer than the running nodes, after a restore or during a
    /// change.
    pub(crate) fn overlay(&self, fields: Map<String, Value>) -> Map<String, Value> {
        let mut config = Value::Object(fields);
        for (path, pod) in COMPONENTS {
            if *self.of(pod) != NOTHING {
                // kubeadm rejects a section that is no mapping.
                self.of(pod).overlay(&NOTHING, &mut config, path);
            }
        }
        config
            .as_object_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }
}

impl Component {
    /// Puts it in the place of `old` in the section at `path` of a ClusterConfiguration. `None`: that section is no mapping.
    pub fn overlay(&self, old: &Self, config: &mut Value, path: &str) -> Option<()> {
        let section = section(config, path)?;
        let is_set =
            |name: &str| old.arguments.contains_key(name) || self.arguments.contains_key(name);
        replace(section, "extraArgs", is_set, self.extra_args());
        let volumes = not_mounted(self, &section["extraVolumes"]);
        replace(section, "extraVolumes", is_quorates, volumes);
        Some(())
    }
}

/// The mapping at a path of keys below a mapping. It is created if it is missing. `None`: something else is there.
pub fn section<'a>(config: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    path.split('.').try_fold(config, |above, key| {
        let below = &mut above[key];
        if below.is_null() {
            *below = json!({});
        }
        below.is_object().then_some(below)
    })
}

/// Whether this is the name of one of Quorate's volumes.
pub fn is_quorates(name: &str) -> bool {
    name.starts_with(VOLUME_PREFIX)
}

/// The volumes of a component, except where the owner of the cluster has mounted something.
pub fn not_mounted(component: &Component, mounts: &Value) -> Vec<Value> {
    let mut volumes = component.extra_volumes();
    for mount in mounts.as_array().into_iter().flatten() {
        let path = mount["mountPath"].as_str().unwrap_or_default();
        if !mount["name"].as_str().is_some_and(is_quorates) {
            volumes.retain(|volume| volume["mountPath"] != path.trim_end_matches('/'));
        }
    }
    volumes
}

/// Replaces the items of a list that have certain names. A list that has the new ones already stays as it is.
pub fn replace(parent: &mut Value, key: &str, is_replaced: impl Fn(&str) -> bool, new: Vec<Value>) {
    let items = parent.get(key).and_then(Value::as_array);
    let items = items.cloned().unwrap_or_default();
    let (old, mut kept): (Vec<Value>, Vec<Value>) = items
        .into_iter()
        .partition(|item| item["name"].as_str().is_some_and(&is_replaced));
    // kubeadm leaves out `readOnly: false` and `pathType: ""`.
    let is_same = |(old, new): (&Value, &Value)| {
        let mut fields = new.as_object().into_iter().flatten();
        fields.all(|(key, value)| {
            old[key] == *value || (old[key].is_null() && (*value == false || *value == ""))
        })
    };
    if old.len() != new.len() || !old.iter().zip(&new).all(is_same) {
        kept.extend(new);
        parent[key] = kept.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::settings::FOLDER;

    #[test]
    fn the_settings_of_running_nodes_replace_stored_ones() {
        let own = Component {
            arguments: [("v".to_owned(), vec!["2".to_owned()])].into(),
            files: [("a.yaml".to_owned(), "{}".to_owned())].into(),
            ..Component::default()
        };
        let mut stored = json!({ "apiServer": {
            "extraArgs": [{ "name": "v", "value": "1" }, { "name": "other", "value": "x" }],
            "extraVolumes": [{ "name": "quorate-settings", "hostPath": "/old", "mountPath": FOLDER }],
        }});
        own.overlay(&NOTHING, &mut stored, "apiServer").unwrap();
        let expected = json!({
            "extraArgs": [{ "name": "other", "value": "x" }, { "name": "v", "value": "2" }],
            "extraVolumes": own.extra_volumes(),
        });
        assert_eq!(stored["apiServer"], expected);
    }

    #[test]
    fn an_empty_section_gets_arguments_and_no_list_of_volumes() {
        let own = Component {
            arguments: [("v".to_owned(), vec!["2".to_owned()])].into(),
            ..Component::default()
        };
        let settings = Settings([("kube-scheduler".to_owned(), own.clone())].into());
        let stored = Map::from_iter([("scheduler".to_owned(), Value::Null)]);
        assert_eq!(
            Value::Object(settings.overlay(stored)),
            json!({ "scheduler": { "extraArgs": own.extra_args() } })
        );
    }
}
