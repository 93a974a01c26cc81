//! Edits static pod manifests. Changes are made in the parsed tree. Start at [`set_flag`] and [`text`].

use quorate_plan::derived::peer_manifests::Common;
use serde_json::{Value, json};

use super::yaml;

/// A manifest with these flags. `None`: it has no command.
pub(crate) fn with_flags<'a>(
    original: &str,
    flags: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Option<String> {
    let mut manifest = yaml::parse(original)?;
    for (name, value) in flags {
        set_flag(&mut manifest, name, &[value.to_owned()])?;
    }
    text(original, &manifest)
}

/// A rendered manifest with the flags and mounts that the other nodes have in common, and without the flags that none of them has.
pub(crate) fn like_peers(rendered: &str, common: &Common) -> Option<String> {
    let original = yaml::parse(rendered)?;
    let mut manifest = original.clone();
    let names = command(&original)
        .into_iter()
        .filter_map(|word| word.strip_prefix("--")?.split('=').next());
    for name in names.filter(|name| !common.knows(name)) {
        set_flag(&mut manifest, name, &[])?;
    }
    for (name, values) in &common.flags {
        set_flag(&mut manifest, name, values)?;
    }
    for (mount, number) in common.mounts.iter().zip(1..) {
        let mounts = manifest
            .pointer_mut("/spec/containers/0/volumeMounts")?
            .as_array_mut()?;
        if mounts
            .iter()
            .any(|one| one["mountPath"] == mount.mount_path)
        {
            continue;
        }
        let name = format!("added-{number}");
        let mut inside =
            json!({ "name": name, "mountPath": mount.mount_path, "readOnly": mount.read_only });
        if let Some(part) = &mount.sub_path {
            inside["subPath"] = part.as_str().into();
        }
        mounts.push(inside);
        let mut outside = json!({ "path": mount.host_path });
        if let Some(kind) = &mount.path_type {
            outside["type"] = kind.as_str().into();
        }
        let volumes = manifest.pointer_mut("/spec/volumes")?.as_array_mut()?;
        volumes.push(json!({ "name": name, "hostPath": outside }));
    }
    let container = manifest.pointer_mut("/spec/containers/0")?;
    for (name, value) in &common.container.resources {
        let (kind, resource) = name.split_once('.')?;
        container["resources"][kind][resource] = value.as_str().into();
    }
    for (name, value) in &common.container.variables {
        let mut variables = container["env"].as_array().cloned().unwrap_or_default();
        variables.retain(|one| one["name"] != name.as_str());
        variables.push(json!({ "name": name, "value": value }));
        container["env"] = variables.into();
    }
    text(rendered, &manifest)
}

/// The text of a changed manifest. It has the comments and the layout of the original if only flags were changed or added.
pub(crate) fn text(original: &str, changed: &Value) -> Option<String> {
    let before = yaml::parse(original)?;
    let old = command(&before);
    let new = command(changed)
        .into_iter()
        .filter(|word| !old.contains(word));
    let same_layout = new
        .filter_map(|word| word.strip_prefix("--")?.split_once('='))
        .fold(original.to_owned(), |text, (name, value)| {
            with_line(&text, name, value)
        });
    match yaml::parse(&same_layout).as_ref() == Some(changed) {
        true => Some(same_layout),
        false => yaml::write(changed),
    }
}

/// The command of the first container.
fn command(manifest: &Value) -> Vec<&str> {
    let words = manifest["spec"]["containers"][0]["command"].as_array();
    words
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}

/// Replaces all values of a flag, at the place of the first one. `None`: the manifest has no command.
pub(crate) fn set_flag(manifest: &mut Value, name: &str, values: &[String]) -> Option<()> {
    let flag = format!("--{name}");
    let is_it = |word: &Value| word.as_str().and_then(|word| word.split('=').next()) == Some(&flag);
    let container = manifest.pointer_mut("/spec/containers/0")?;
    if let Some(Value::Array(args)) = container.get_mut("args") {
        remove(args, &flag, is_it);
    }
    let command = container.get_mut("command")?.as_array_mut()?;
    let at = command.iter().position(is_it).unwrap_or(command.len());
    remove(command, &flag, is_it);
    let words = values.iter().map(|value| format!("{flag}={value}").into());
    command.splice(at..at, words);
    Some(())
}

/// Removes a flag, also if its value is the next word.
fn remove(words: &mut Vec<Value>, flag: &str, is_it: impl Fn(&Value) -> bool) {
    let mut follows = false;
    words.retain(|word| {
        let is_value = follows && word.as_str().is_some_and(|word| !word.starts_with('-'));
        follows = word == flag;
        !is_value && !is_it(word)
    });
}

/// Replaces the line of a flag, or adds one after the last flag. This is only right for kubeadm's layout.
fn with_line(manifest: &str, name: &str, value: &str) -> String {
    let flag = |line: &str| line.trim_start().strip_prefix("- --").map(str::to_owned);
    let is_it = |line: &str| flag(line).is_some_and(|f| f.split('=').next() == Some(name));
    let lines: Vec<&str> = manifest.lines().collect();
    let at = lines.iter().position(|line| is_it(line));
    let depth = |line: &str| line.len() - line.trim_start().len();
    // kubeadm folds a long value that has spaces.
    let last = lines
        .iter()
        .rposition(|line| flag(line).is_some())
        .map(|first| {
            let folded = lines[first + 1..]
                .iter()
                .take_while(|line| depth(line) > depth(lines[first]));
            (first + folded.count(), &lines[first][..depth(lines[first])])
        });
    let mut out = String::new();
    for (number, line) in lines.iter().enumerate() {
        let own = |indent: &str| format!("{indent}- --{name}={value}\n");
        if Some(number) == at {
            out.push_str(&own(&line[..depth(line)]));
            continue;
        }
        out.push_str(line);
        out.push('\n');
        if let Some((_, indent)) = last.filter(|(last, _)| at.is_none() && *last == number) {
            out.push_str(&own(indent));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "# ours\nspec:\n  containers:\n  - command:\n    - c\n";

    #[test]
    fn a_new_flag_follows_a_folded_one() {
        let command = format!("{HEAD}    - --claim=one\n      two\n");
        assert_eq!(
            with_flags(&format!("{command}    image: x\n"), [("a", "b")]),
            Some(format!("{command}    - --a=b\n    image: x\n"))
        );
    }

    #[test]
    fn a_restored_manifest_gets_what_its_peers_have_in_common() {
        let rendered = "spec: { containers: [{ command: [c, --own=1, --removed=1, --mode=a], volumeMounts: [] }], volumes: [] }";
        let common = json!({
            "flags": { "mode": ["b"], "issuer": ["x", "y"] },
            "differing": ["own", "on-one-node"],
            "mounts": [{ "hostPath": "/srv/enc", "mountPath": "/enc", "readOnly": true }],
        });
        let text = like_peers(rendered, &serde_json::from_value(common).unwrap()).unwrap();
        let expected = json!({ "spec": {
            "containers": [{
                "command": ["c", "--own=1", "--mode=b", "--issuer=x", "--issuer=y"],
                "volumeMounts": [{ "name": "added-1", "mountPath": "/enc", "readOnly": true }],
            }],
            "volumes": [{ "name": "added-1", "hostPath": { "path": "/srv/enc" } }],
        } });
        assert_eq!(yaml::parse(&text), Some(expected));
    }

    #[test]
    fn a_flag_is_set_in_any_layout() {
        for original in [
            "spec: { containers: [{ command: [c, --a=1] }] }".to_owned(),
            format!("{HEAD}    - \"--a=1\"\n"),
            format!("{HEAD}    - --a\n    - '1'\n"),
        ] {
            let text = with_flags(&original, [("a", "b: c")]).unwrap();
            assert_eq!(command(&yaml::parse(&text).unwrap()), ["c", "--a=b: c"]);
        }
        assert_eq!(with_flags("spec: {}", [("a", "b")]), None);
    }
}
