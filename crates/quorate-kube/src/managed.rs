//! Reads who owns the fields of an object. Whoever changes a field becomes its only owner. Start at [`leave_out_changed`].

use serde_json::Value;

/// Removes the fields from `wanted` that only other managers own in `stored`. Nothing is removed if `manager` has never applied the object.
pub(crate) fn leave_out_changed(wanted: &mut Value, stored: &Value, manager: &str) {
    let entries = stored["metadata"]["managedFields"].as_array();
    let (own, others): (Vec<&Value>, Vec<&Value>) = entries
        .into_iter()
        .flatten()
        .partition(|entry| entry["manager"] == manager);
    if own.iter().any(|entry| entry["operation"] == "Apply") {
        let own = Vec::from_iter(own.iter().map(|entry| &entry["fieldsV1"]));
        for entry in others {
            leave_out(wanted, &entry["fieldsV1"], &own);
        }
    }
}

/// A set of fields has `f:NAME` for a field, and `k:{"NAME":VALUE}` for an item of a list. An empty set stands for the whole value.
fn leave_out(wanted: &mut Value, theirs: &Value, own: &[&Value]) {
    for (key, inner) in theirs.as_object().into_iter().flatten() {
        let own = Vec::from_iter(own.iter().filter_map(|set| set.get(key)));
        if let Some(name) = key.strip_prefix("f:")
            && let Some(fields) = wanted.as_object_mut()
        {
            if own.is_empty() && inner.as_object().is_some_and(|set| set.is_empty()) {
                fields.retain(|other, _| other != name);
            } else if let Some(field) = fields.get_mut(name) {
                leave_out(field, inner, &own);
            }
        } else if let Some(Ok(Value::Object(keys))) =
            key.strip_prefix("k:").map(serde_json::from_str)
            && let Some(items) = wanted.as_array_mut()
            && let Some(item) = items
                .iter_mut()
                .find(|item| keys.iter().all(|(name, value)| item[name] == *value))
        {
            leave_out(item, inner, &own);
            // An item is found by these fields, whoever owns them.
            for (name, value) in keys {
                item[name] = value;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_fields_that_another_manager_has_taken_are_left_out() {
        let item = r#"k:{"name":"c"}"#;
        let stored = |operation: &str| {
            json!({ "metadata": { "managedFields": [
            { "manager": "quorate", "operation": operation, "fieldsV1": { "f:data": { "f:a": {} }, "f:list": { item: { "f:image": {} } } } },
            { "manager": "kubectl-edit", "fieldsV1": { "f:data": { "f:a": {}, "f:b": {} }, "f:list": { item: { "f:name": {}, "f:args": {} } } } },
        ] } })
        };
        let all = json!({ "data": { "a": 1, "b": 2, "c": 3 }, "list": [{ "name": "c", "image": "new", "args": [] }] });
        let left = |operation| {
            let mut wanted = all.clone();
            leave_out_changed(&mut wanted, &stored(operation), "quorate");
            wanted
        };
        assert_eq!(
            left("Apply"),
            json!({ "data": { "a": 1, "c": 3 }, "list": [{ "name": "c", "image": "new" }] })
        );
        assert_eq!(left("Update"), all);
    }
}
