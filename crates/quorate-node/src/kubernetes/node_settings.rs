//! The labels and taints of the cluster file on a Node object. Start at [`patch`].
//!
//! An annotation records which of them Quorate has set. It changes in the same write as they do, and is restored and deleted with them.

use std::collections::BTreeMap;

use quorate_plan::control_plane::settings::node::{EXCLUDED, NodeSettings, Taint, ZONE};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const ANNOTATION: &str = "quorate/settings";

/// The value of [`ANNOTATION`].
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// What the cluster file had, without the zone.
    wanted: NodeSettings,
    /// The part that the node did not have before. Only this is undone later.
    own: NodeSettings,
}

impl Record {
    fn of(node: &Value) -> Self {
        let text = node["metadata"]["annotations"][ANNOTATION].as_str();
        text.and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    fn annotations(&self) -> Value {
        json!({ ANNOTATION: (*self != Self::default()).then(|| json!(self).to_string()) })
    }
}

fn taints(node: &Value) -> Vec<Value> {
    let all = node["spec"]["taints"].as_array();
    all.cloned().unwrap_or_default()
}

/// Whether a taint of the API satisfies a condition.
fn is(taint: &Value, condition: impl Fn(&Taint) -> bool) -> bool {
    Taint::deserialize(taint).is_ok_and(|taint| condition(&taint))
}

/// The recorded settings that the node still has, and whether something else has set its zone.
pub(crate) fn observed(node: &Value) -> (NodeSettings, bool) {
    let Record { mut wanted, own } = Record::of(node);
    let (labels, taints) = (&node["metadata"]["labels"], taints(node));
    let has = |taint: &Taint| taints.iter().any(|one| is(one, |one| one == taint));
    wanted.labels.retain(|key, value| labels[key] == *value);
    wanted.taints.retain(has);
    wanted.is_schedulable &= !has(&Taint::of_control_plane());
    wanted.zone = own.zone.filter(|zone| labels[ZONE] == *zone);
    let has_other_zone = wanted.zone.is_none() && !labels[ZONE].is_null();
    (wanted, has_other_zone)
}

/// The merge patch that undoes Quorate's earlier settings, and makes these. It fails if the node has changed since it was read.
pub(crate) fn patch(node: &Value, wanted: &NodeSettings) -> Value {
    let before = BTreeMap::<String, String>::deserialize(&node["metadata"]["labels"]);
    let before = before.unwrap_or_default();
    let (mut labels, mut taints) = (before.clone(), taints(node));
    let control_plane = Taint::of_control_plane();
    let is_control_plane = |taint: &Value| is(taint, |taint| *taint == control_plane);

    let mut old = Record::of(node).own;
    old.labels
        .extend(old.zone.take().map(|zone| (ZONE.to_owned(), zone)));
    labels.retain(|key, value| old.labels.get(key) != Some(value));
    taints.retain(|taint| !is(taint, |taint| old.taints.contains(taint)));
    if old.is_schedulable && !taints.iter().any(is_control_plane) {
        taints.push(json!(control_plane));
        labels.entry(EXCLUDED.to_owned()).or_default();
    }

    let mut own = NodeSettings::default();
    if wanted.is_schedulable && taints.iter().any(is_control_plane) {
        taints.retain(|taint| !is_control_plane(taint));
        labels.remove(EXCLUDED);
        own.is_schedulable = true;
    }
    for (key, value) in &wanted.labels {
        if labels.insert(key.clone(), value.clone()).as_ref() != Some(value) {
            own.labels.insert(key.clone(), value.clone());
        }
    }
    own.zone = wanted.zone.clone().filter(|_| !labels.contains_key(ZONE));
    labels.extend(own.zone.clone().map(|zone| (ZONE.to_owned(), zone)));
    for taint in &wanted.taints {
        if !taints.iter().any(|one| is(one, |one| one == taint)) {
            taints.retain(|one| !is(one, |one| taint.replaces(one)));
            taints.push(json!(taint));
            own.taints.insert(taint.clone());
        }
    }

    let keys = before.keys().chain(labels.keys());
    let changed = keys.filter(|key| before.get(*key) != labels.get(*key));
    let labels = Map::from_iter(changed.map(|key| (key.clone(), json!(labels.get(key)))));
    let wanted = NodeSettings {
        zone: None,
        ..wanted.clone()
    };
    json!({
        "metadata": {
            "resourceVersion": node["metadata"]["resourceVersion"],
            "labels": labels,
            "annotations": Record { wanted, own }.annotations(),
        },
        "spec": { "taints": taints },
    })
}

/// The merge patch which records that a new node has registered with these settings. Its kubelet may send it.
pub(crate) fn registered_with(own: NodeSettings) -> Value {
    let wanted = own.clone();
    json!({ "metadata": { "annotations": Record { wanted, own }.annotations() } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(object: &mut Value, patch: &Value) {
        let Some(fields) = patch.as_object() else {
            return object.clone_from(patch);
        };
        for (key, value) in fields {
            match (value, object.as_object_mut()) {
                (Value::Null, Some(all)) => drop(all.shift_remove(key)),
                _ => merge(&mut object[key], value),
            }
        }
    }

    /// Returns the node's labels and taints afterwards.
    fn set(node: &mut Value, settings: &Value) -> Value {
        let wanted = NodeSettings::deserialize(settings).unwrap();
        merge(node, &patch(&node.clone(), &wanted));
        let (seen, has_other_zone) = observed(node);
        let zone = wanted.zone.clone().filter(|_| !has_other_zone);
        assert_eq!(seen, NodeSettings { zone, ..wanted });
        json!([node["metadata"]["labels"], node["spec"]["taints"]])
    }

    fn node(labels: &Value, taints: &Value) -> Value {
        json!({ "metadata": { "labels": labels, "annotations": {} }, "spec": { "taints": taints } })
    }

    #[test]
    fn only_what_quorate_has_set_is_removed() {
        let (old, new) = (
            json!({ "key": "old", "effect": "NoSchedule" }),
            json!({ "key": "new", "value": "v", "effect": "NoExecute" }),
        );
        let original = json!([{ "same": "1", "other": "1" }, [old]]);
        let mut node = node(&original[0], &original[1]);
        let settings =
            json!({ "labels": { "same": "1", "own": "1" }, "taints": [old, new], "zone": "a" });
        for _ in 0..2 {
            assert_eq!(
                set(&mut node, &settings),
                json!([{ "same": "1", "other": "1", "own": "1", ZONE: "a" }, [old, new]])
            );
        }
        assert_eq!(set(&mut node, &json!({})), original);
        assert_eq!(node["metadata"]["annotations"], json!({}));

        set(&mut node, &settings);
        node["metadata"]["labels"]["own"] = "changed".into();
        assert!(!observed(&node).0.labels.contains_key("own"));
        assert_eq!(set(&mut node, &json!({}))[0]["own"], "changed");
    }

    #[test]
    fn only_quorates_own_zone_changes() {
        let mut node = node(&json!({}), &json!([]));
        set(&mut node, &json!({ "zone": "a" }));
        assert_eq!(set(&mut node, &json!({ "zone": "b" }))[0][ZONE], "b");
        node["metadata"]["labels"][ZONE] = "cloud".into();
        for settings in [json!({ "zone": "c" }), json!({})] {
            assert_eq!(set(&mut node, &settings)[0][ZONE], "cloud");
        }
    }

    #[test]
    fn the_control_planes_taint_only_returns_if_quorate_has_removed_it() {
        let schedulable = json!({ "isSchedulable": true });
        let tainted = json!([{ EXCLUDED: "" }, [Taint::of_control_plane()]]);
        let by_hand = json!([{ EXCLUDED: "" }, []]);
        for (original, expected) in [(tainted, json!([{}, []])), (by_hand.clone(), by_hand)] {
            let mut node = node(&original[0], &original[1]);
            for _ in 0..2 {
                assert_eq!(set(&mut node, &schedulable), expected);
            }
            assert_eq!(set(&mut node, &json!({})), original);
        }
    }
}
