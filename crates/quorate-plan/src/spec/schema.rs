//! The JSON Schema of the cluster file, from the keys in [`raw`](super::raw).

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::raw::{At, CniKey, ExtraArgs, File, Switch};

/// The JSON Schema of the cluster file (draft 2020-12).
pub fn schema() -> serde_json::Value {
    let mut schema = schemars::schema_for!(File).to_value();
    without_null(&mut schema);
    schema
}

/// Removes `null` from the schema, because a key can be missing but never `null`. The types here are only optional because a mistake may leave them
/// empty.
fn without_null(value: &mut serde_json::Value) {
    use serde_json::Value;
    match value {
        Value::Object(map) => {
            if let Some(Value::Array(types)) = map.get_mut("type") {
                types.retain(|name| name != "null");
                if let [only] = types.as_slice() {
                    let only = only.clone();
                    map.insert("type".into(), only);
                }
            }
            if let Some(Value::Array(any)) = map.get_mut("anyOf") {
                any.retain(|schema| schema.get("type").is_none_or(|name| name != "null"));
                if let [Value::Object(only)] = any.as_slice() {
                    let only = only.clone();
                    map.shift_remove("anyOf");
                    for (key, value) in only {
                        map.entry(key).or_insert(value);
                    }
                }
            }
            map.values_mut().for_each(without_null);
        }
        Value::Array(items) => items.iter_mut().for_each(without_null),
        _ => {}
    }
}

impl<T: JsonSchema> JsonSchema for At<T> {
    fn inline_schema() -> bool {
        T::inline_schema()
    }
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }
    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

impl JsonSchema for ExtraArgs {
    fn schema_name() -> Cow<'static, str> {
        "ExtraArgs".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let value = json_schema!({ "type": ["string", "number", "boolean"] });
        json_schema!({
            "type": ["object", "array"],
            "additionalProperties": value,
            "items": {
                "type": "object",
                "properties": { "name": { "type": "string" }, "value": value },
                "required": ["name", "value"],
                "additionalProperties": false,
            },
        })
    }
}

impl JsonSchema for CniKey {
    fn schema_name() -> Cow<'static, str> {
        "Cni".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "The pod network's plugin.",
            "oneOf": [
                { "const": "flannel", "description": "Flannel with VXLAN, from the components." },
                { "const": "none", "description": "You install one. Nodes are not Ready before that." },
                {
                    "type": "object",
                    "description": "Your own manifest.",
                    "properties": { "manifest": {
                        "type": "string",
                        "minLength": 1,
                        "description": "The manifest's file, relative to the cluster file."
                    } },
                    "required": ["manifest"],
                    "additionalProperties": false,
                },
            ],
        })
    }
}

impl<T: JsonSchema> JsonSchema for Switch<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        schema.insert("type".into(), serde_json::json!(["object", "boolean"]));
        schema
    }
}
