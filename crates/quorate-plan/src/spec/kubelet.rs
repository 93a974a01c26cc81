//! Reads and checks the KubeletConfiguration in a cluster file. Start at [`check`].

use quorate_base::duration;
use schemars::JsonSchema;
use serde_json::Value as Json;

use super::{
    findings::{Findings, nearest},
    kubelet_fields::{FIELDS, RESERVED, SINCE, Type, entry},
    raw::At,
    read::{Read, entries, present, shown, word},
    yaml::{Entry, Node, Value},
};
use crate::{
    control_plane::settings::{Component, kubelet::Fields},
    primitives::diagnostic::Code,
};

/// The fields, with the positions of their names.
#[derive(Debug, JsonSchema)]
#[schemars(inline)]
pub(super) struct Config(
    #[schemars(with = "serde_json::Map<String, Json>")] Vec<(At<String>, Json)>,
);

/// The lines with which a pasted KubeletConfiguration begins.
const HEADER: [(&str, &str); 2] = [
    ("apiVersion", "kubelet.config.k8s.io/v1beta1"),
    ("kind", "KubeletConfiguration"),
];

impl Read for Config {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let mut read = Vec::new();
        for field in entries(findings, node, "the KubeletConfiguration")? {
            let (name, span) = (field.key.clone(), field.span.clone());
            if let Some(only) = entry(&HEADER, &name) {
                word(findings, &field.node, &[(only, ())]);
            } else if let Some(why) = entry(RESERVED, &name) {
                let message = format!("the kubelet cannot get the field `{name}`");
                findings.report(Code::BadArgument, span, message).label = why.into();
            } else if let Some(value) = member(findings, field, "the KubeletConfiguration", FIELDS)
            {
                read.push((At { value: name, span }, value));
            }
        }
        Some(Self(read))
    }
}

/// The fields of one key. `minor` is that of the cluster's version, and `kubelet` has the arguments.
pub(super) fn check(
    findings: &mut Findings<'_>,
    config: Option<Config>,
    minor: Option<u32>,
    kubelet: &Component,
) -> Fields {
    let mut fields = Fields::new();
    for (At { value: name, span }, value) in config.into_iter().flat_map(|all| all.0) {
        let is_same = |argument: &&String| argument.replace('-', "").eq_ignore_ascii_case(&name);
        let why = match (entry(SINCE, &name), kubelet.arguments.keys().find(is_same)) {
            (Some(since), _) if minor.is_some_and(|minor| minor < since) => {
                format!("it needs Kubernetes 1.{since} or later")
            }
            (_, Some(argument)) => format!("`{argument}` in `extraArgs` overrides it: remove that"),
            (_, None) => {
                fields.insert(name, value);
                continue;
            }
        };
        let message = format!("the kubelet would ignore the field `{name}`");
        findings.report(Code::BadArgument, span, message).label = why;
    }
    fields
}

/// The value of a key of `group`, whose keys are in `table`.
fn member(
    findings: &mut Findings<'_>,
    field: &Entry,
    group: &str,
    table: &[(&str, Type)],
) -> Option<Json> {
    if let Some(of) = entry(table, &field.key) {
        return present(findings, field).then(|| value(findings, &field.node, &field.key, of))?;
    }
    let names = Vec::from_iter(table.iter().flat_map(|(names, _)| names.split(' ')));
    let message = format!("{group} has no field `{}`", shown(&field.key));
    findings
        .report(Code::UnknownKey, field.span.clone(), message)
        .label = match nearest(&field.key, &names) {
        Some(near) => format!("did you mean `{near}`?"),
        None if names.len() < 10 => format!("expected {}", names.join(", ")),
        None => "unknown".to_owned(),
    };
    None
}

/// The value of the field `name`, in the JSON type that the kubelet expects.
fn value(findings: &mut Findings<'_>, node: &Node, name: &str, of: Type) -> Option<Json> {
    let group = format!("`{name}`");
    let members = |findings: &mut Findings<'_>, table: &[(&str, Type)]| {
        let all = entries(findings, node, &group)?.into_iter();
        let read = |one: &Entry| Some((one.key.clone(), member(findings, one, &group, table)?));
        Some(Json::Object(all.filter_map(read).collect()))
    };
    let (expected, parse): (&str, fn(&str) -> Option<Json>) = match of {
        Type::Bool => return At::<bool>::read(findings, node).map(|at| at.value.into()),
        Type::Struct(table) => return members(findings, table),
        Type::Keyed(keys, of) => return members(findings, &[(keys, *of)]),
        Type::Map(of) => {
            let all = entries(findings, node, &group)?.into_iter();
            let read =
                |one: &Entry| Some((one.key.clone(), value(findings, &one.node, name, *of)?));
            return Some(Json::Object(all.filter_map(read).collect()));
        }
        Type::List(of) => {
            let Value::List(items) = &node.value else {
                findings.wrong_type(node.span.clone(), "a list", node.kind());
                return None;
            };
            let read = |item| value(findings, item, name, *of);
            return Some(items.iter().filter_map(read).collect());
        }
        Type::Text => ("a text", |text| Some(text.into())),
        Type::Integer => ("a whole number", |text| {
            Some(text.replace('_', "").parse::<i64>().ok()?.into())
        }),
        Type::Number => ("a number", |text| {
            serde_json::Number::from_f64(text.parse().ok()?).map(Json::Number)
        }),
        Type::Duration => ("a time such as 30s or 5m", go_duration),
        Type::Quantity => ("a quantity such as 100m, 512Mi or 10%", |text| {
            is_quantity(text).then(|| text.into())
        }),
    };
    let read = node.text().and_then(parse);
    if read.is_none() {
        let seen = node.text().map(|text| format!("`{}`", shown(text)));
        let seen = seen.unwrap_or_else(|| node.kind().to_owned());
        findings.wrong_type(node.span.clone(), expected, &seen);
    }
    read
}

/// A time in Go's notation, which has no days and no spaces.
fn go_duration(text: &str) -> Option<Json> {
    let text = if text == "0" { "0s" } else { text };
    let time = duration::parse(text).filter(|_| !text.trim().is_empty())?;
    let is_go = text.chars().all(|c| "0123456789.hms".contains(c));
    Some(match is_go {
        true => text.into(),
        false => format!("{}s", time.as_secs_f64()).into(),
    })
}

fn is_quantity(text: &str) -> bool {
    const UNITS: &str = "% m k M G T P E Ki Mi Gi Ti Pi Ei";
    let number = UNITS.split(' ').find_map(|unit| text.strip_suffix(unit));
    let number = number.unwrap_or(text);
    number.starts_with(|c: char| c.is_ascii_digit() || c == '.') && number.parse::<f64>().is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::spec::settings::tests::settings;

    #[test]
    fn values_get_the_types_of_the_kubelet() {
        let lines = "
kubelet:
  config:
    apiVersion: kubelet.config.k8s.io/v1beta1
    kind: KubeletConfiguration
    maxPods: '250'
    serializeImagePulls: no
    imageMaximumGCAge: 7d
    shutdownGracePeriod: 1m30s
    reservedSystemCPUs: 0
    systemReserved: { cpu: 1, memory: 512Mi }
    evictionHard: { nodefs.available: 10% }
    featureGates: { NodeSwap: True }
    shutdownGracePeriodByPodPriority: [{ priority: 0, shutdownGracePeriodSeconds: 20 }]
";
        let read = settings(lines).unwrap();
        assert_eq!(
            json!(read.components.of("kubelet").config.common),
            json!({
                "maxPods": 250,
                "serializeImagePulls": false,
                "imageMaximumGCAge": "604800s",
                "shutdownGracePeriod": "1m30s",
                "reservedSystemCPUs": "0",
                "systemReserved": { "cpu": "1", "memory": "512Mi" },
                "evictionHard": { "nodefs.available": "10%" },
                "featureGates": { "NodeSwap": true },
                "shutdownGracePeriodByPodPriority": [{ "priority": 0, "shutdownGracePeriodSeconds": 20 }],
            })
        );
    }

    #[test]
    fn an_empty_config_counts_as_an_entry() {
        let read = settings("kubelet: { config: {} }").unwrap();
        assert!(read.components.0.contains_key("kubelet"));
    }
}
