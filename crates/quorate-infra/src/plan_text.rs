//! Finds the Terraform plan in a file, however the file was saved. Start at [`read`].
//!
//! CI systems add lines before and after the JSON or wrap it in an object of their own, and PowerShell saves UTF-16. If the file is something that
//! users often mistake for a plan, the error names it.

use std::borrow::Cow;

use serde_json::Value;

/// The maximum nesting depth of a plan in the JSON of other programs.
const WRAPPED_MAX: usize = 4;

/// Returns the plan in a file: an object with a `format_version`. The error describes what the file contains instead.
pub(crate) fn read(bytes: &[u8]) -> Result<Value, String> {
    match bytes {
        [b'P', b'K', ..] => return Err("found a saved plan".to_owned()),
        [0x1f, 0x8b, ..] => return Err("found a compressed file".to_owned()),
        _ => {}
    }
    let (text, _) =
        quorate_plan::primitives::text::decode(bytes).map_err(|what| format!("found {what}"))?;
    if text.trim().is_empty() {
        return Err("found an empty file".to_owned());
    }
    let values = values(&text)?;
    let mut found = Vec::new();
    for value in &values {
        versioned(value, WRAPPED_MAX, &mut found);
    }
    let is_plan = |value: &Value| value.get("resource_changes").is_some();
    let plans = found.iter().filter(|value| is_plan(value)).count();
    if plans > 1 {
        return Err(format!(
            "found {plans} plans in one file: judge each by itself"
        ));
    }
    let first = found.iter().position(|value| is_plan(value)).unwrap_or(0);
    if first < found.len() {
        return Ok(found.swap_remove(first).into_owned());
    }
    Err(values.first().map_or("found no JSON", mistaken).to_owned())
}

/// Describes JSON without a `format_version`.
fn mistaken(value: &Value) -> &'static str {
    let has = |key: &str| value.get(key).is_some();
    if has("@level") || has("@message") {
        "found the log of `terraform plan -json`, which has no attributes"
    } else if has("lineage") || has("serial") {
        "found a state file, which describes existing resources instead of planned changes"
    } else if has("encrypted_data") {
        "found a file that OpenTofu encrypted"
    } else {
        "found JSON without `format_version`"
    }
}

/// The JSON values in a file: the whole file, or the objects that start at the beginning of a line, between lines of other programs.
fn values(text: &str) -> Result<Vec<Value>, String> {
    let whole = match serde_json::from_str(text) {
        Ok(value) => return Ok(vec![value]),
        Err(error) => error,
    };
    let mut values = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        if !rest.trim_start_matches([' ', '\t']).starts_with('{') {
            rest = rest.split_once('\n').map_or("", |(_, rest)| rest);
            continue;
        }
        let mut stream = serde_json::Deserializer::from_str(rest).into_iter();
        match stream.next() {
            Some(Ok(value)) => values.push(value),
            Some(Err(error)) if !error.is_eof() => {
                return Err(format!("found something else: {whole}"));
            }
            Some(Err(_)) | None => {
                return Err("found JSON that ends in the middle: the file is cut off".to_owned());
            }
        }
        // Skip the rest of the object's last line: objects only count at the beginning of a line.
        let after = &rest[stream.byte_offset()..];
        rest = after.split_once('\n').map_or("", |(_, rest)| rest);
    }
    if values.is_empty() {
        let shown = ["Terraform will perform", "OpenTofu will perform"];
        return Err(match shown.iter().any(|words| text.contains(words)) {
            true => "found a plan as `terraform plan` shows it to people".to_owned(),
            false => format!("found something else: {whole}"),
        });
    }
    Ok(values)
}

/// Collects the objects with a `format_version`, but not those inside of one. Some programs store the JSON as a string, so strings are searched, too.
fn versioned<'a>(value: &'a Value, depth: usize, found: &mut Vec<Cow<'a, Value>>) {
    match value {
        Value::Object(map) if map.get("format_version").is_some_and(Value::is_string) => {
            found.push(Cow::Borrowed(value));
        }
        Value::Object(map) if depth > 0 && !map.contains_key("lineage") => {
            for value in map.values() {
                versioned(value, depth - 1, found);
            }
        }
        Value::Array(list) if depth > 0 => {
            for value in list {
                versioned(value, depth - 1, found);
            }
        }
        Value::String(text) if depth > 0 && text.contains("\"format_version\"") => {
            let inner = values(text).unwrap_or_default();
            let mut of_text = Vec::new();
            for value in &inner {
                versioned(value, depth - 1, &mut of_text);
            }
            found.extend(
                of_text
                    .into_iter()
                    .map(|value| Cow::Owned(value.into_owned())),
            );
        }
        Value::Object(_)
        | Value::Array(_)
        | Value::String(_)
        | Value::Null
        | Value::Bool(_)
        | Value::Number(_) => {}
    }
}
