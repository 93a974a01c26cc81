//! Creates `docs/reference/cluster-file.md` from the JSON Schema.

use std::fmt::Write as _;

use quorate_plan::spec;
use serde_json::Value;

/// The text of the page.
pub fn reference() -> String {
    let schema = spec::schema();
    let mut out = String::from(
        "# The cluster file\n\nOne YAML document. Unknown keys, wrong types and impossible combinations are reported with line and column, all at once. \
         `quorate schema` prints a JSON Schema of it; `quorate init` writes a file to start from, and `quorate validate` checks one.\n\n\
         Values may have their usual spellings: `v1.36.8`, `yes` and `no`, words in any letter case, numbers in quotes, a time with its unit (`12h`, \
         `500ms`), and `8Gi` for etcd's `quota-backend-bytes`. A list may be one item, or one text with commas. The schema has only the forms below.\n\n\
         ```yaml\napiVersion: quorate/v1\nname: demo\nkubernetes: 1.35.4\nendpoint: { host: api.demo.internal, port: 6443, balancer: { kind: quorate, on: hosts, count: 1 } }\n\
         controlPlane: { count: 3 }\nworkers: { count: 1 }\nnetwork: { cni: flannel, pods: 10.244.0.0/16, services: 10.96.0.0/12 }\nprovider: { kind: local }\n```\n\n\
         With `count`, hosts are named cp-1, cp-2, … (control-plane nodes), w-1, … (workers) and lb-1, … (load balancers). Their addresses in the \
         subnet start at .11, .101 and .201 respectively. The bridge has .1.\n",
    );
    let root = &schema;
    table(&mut out, root, root, "Top level");
    let properties = root["properties"].as_object();
    for (name, property) in properties.into_iter().flatten() {
        section(&mut out, root, property, name);
    }
    out
}

/// Adds a table with the keys of a group, followed by those of its nested groups.
fn section(out: &mut String, root: &Value, property: &Value, path: &str) {
    let group = resolve(root, property);
    if !group["properties"].is_object() {
        return;
    }
    table(out, root, group, &format!("`{path}`"));
    for (name, property) in group["properties"].as_object().into_iter().flatten() {
        section(out, root, property, &format!("{path}.{name}"));
        // All hosts have the same keys, and so do all volumes. They are listed only once.
        match (path, name.as_str()) {
            ("controlPlane", "hosts") => section(out, root, &property["items"], "a host"),
            ("apiServer", "extraVolumes") => section(out, root, &property["items"], "a volume"),
            _ => {}
        }
    }
}

fn table(out: &mut String, root: &Value, group: &Value, title: &str) {
    write!(out, "\n## {title}\n\n| key | value | |\n|---|---|---|\n")
        .expect("a String takes everything");
    let required: Vec<&str> = group["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    for (name, property) in group["properties"].as_object().into_iter().flatten() {
        let mut text = property["description"]
            .as_str()
            .unwrap_or_default()
            .replace('\n', " ");
        if required.contains(&name.as_str()) {
            text = format!("**Required.** {text}");
        }
        for (word, meaning) in words(resolve(root, property)) {
            write!(text, "<br>`{word}`: {meaning}").expect("a String takes everything");
        }
        let kind = kind(root, property);
        writeln!(out, "| `{name}` | {kind} | {text} |").expect("a String takes everything");
    }
}

fn resolve<'a>(root: &'a Value, property: &'a Value) -> &'a Value {
    match property["$ref"]
        .as_str()
        .and_then(|path| path.strip_prefix('#'))
    {
        Some(path) => root.pointer(path).unwrap_or(property),
        None => property,
    }
}

/// The type of a value.
fn kind(root: &Value, property: &Value) -> &'static str {
    let resolved = resolve(root, property);
    match resolved["type"].as_str() {
        Some("integer") => "number",
        Some("boolean") => "`true` or `false`",
        Some("array") if resolved["items"]["type"] == "string" => "list of texts",
        Some("array") if resolved["items"]["$ref"] == "#/$defs/Host" => "list of hosts",
        Some("array") => "list",
        Some("object") => "group",
        Some("string") => "text",
        None if resolved["items"]["type"] == "string" => "text, or list of texts",
        None if resolved["properties"].is_object() => "group, `true` or `false`",
        Some(_) | None => "one of these",
    }
}

/// The possible values of an enum, with their meanings.
fn words(resolved: &Value) -> Vec<(String, String)> {
    resolved["oneOf"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|word| {
            let meaning = word["description"].as_str().unwrap_or_default();
            let name = match word["const"].as_str() {
                Some(name) => name.to_owned(),
                None => {
                    let keys = word["properties"].as_object()?.keys();
                    let keys: Vec<String> = keys.map(|key| format!("{key}: …")).collect();
                    format!("{{ {} }}", keys.join(", "))
                }
            };
            Some((name, meaning.replace('\n', " ")))
        })
        .collect()
}
