//! Reads and checks the labels and taints in a cluster file. Start at [`check`].

use std::{borrow::Cow, collections::BTreeMap};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::{
    endpoint::dns_name,
    findings::Findings,
    hosts::{Found, no_meaning},
    raw::{At, Host, Span},
    read::{Read, entries, shown, word},
    yaml::{Node, Value},
};
use crate::{
    NodeName,
    control_plane::settings::node::{CONTROL_PLANE, NodeSettings, Taint, is_value},
    primitives::diagnostic::Code,
};

/// Valid labels.
#[derive(Debug, JsonSchema)]
#[schemars(inline)]
pub(super) struct Labels(BTreeMap<String, String>);

/// Valid taints.
#[derive(Debug)]
pub(super) struct Taints(Vec<Taint>);

impl JsonSchema for Taints {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> Cow<'static, str> {
        "Taints".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "array", "items": { "type": ["string", "object"] } })
    }
}

/// The labels that a kubelet sets again.
const OF_KUBELET: [&str; 5] = [
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
];

/// The prefixes of the taints that controllers add and remove.
const OF_CONTROLLERS: [&str; 2] = ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/"];

/// The keys of a group of hosts.
pub(super) struct Group<'a> {
    pub(super) nodes: &'a [Found],
    pub(super) hosts: Option<&'a At<Vec<Host>>>,
    pub(super) labels: Option<&'a Labels>,
    pub(super) taints: Option<&'a Taints>,
    pub(super) is_schedulable: bool,
}

/// The settings of the nodes that have any. Those of a host take precedence over those of its group.
pub(super) fn check(group: &Group<'_>) -> BTreeMap<NodeName, NodeSettings> {
    let hosts = group.hosts.iter().flat_map(|hosts| &hosts.value);
    let hosts: BTreeMap<NodeName, &Host> = hosts
        .filter_map(|host| Some((host.name.as_ref()?.value.parse().ok()?, host)))
        .collect();
    let of = |node: &Found| {
        let host = hosts.get(&node.name);
        let mut own = NodeSettings {
            is_schedulable: group.is_schedulable,
            ..NodeSettings::default()
        };
        let labels = [group.labels, host.and_then(|host| host.labels.as_ref())];
        own.labels
            .extend(labels.into_iter().flatten().flat_map(|all| all.0.clone()));
        let taints = [group.taints, host.and_then(|host| host.taints.as_ref())];
        for taint in taints.into_iter().flatten().flat_map(|all| &all.0) {
            own.taints.retain(|other| !taint.replaces(other));
            own.taints.insert(taint.clone());
        }
        (!own.is_empty()).then(|| (node.name.clone(), own))
    };
    group.nodes.iter().filter_map(of).collect()
}

/// Reports labels and taints of load balancer hosts.
pub(super) fn none_on(findings: &mut Findings<'_>, hosts: Option<&At<Vec<Host>>>) {
    for host in hosts.iter().flat_map(|hosts| &hosts.value) {
        for key in ["labels", "taints"] {
            if host.written.contains(key) {
                let why = "a load balancer host is no node";
                no_meaning(findings, host.span.clone(), key, why);
            }
        }
    }
}

/// Whether Kubernetes accepts this key and value, and leaves them alone. `what` is `label` or `taint`.
fn is_valid(
    findings: &mut Findings<'_>,
    what: &str,
    (key, value): (&str, &str),
    span: &Span,
) -> bool {
    let (prefix, name) = key.split_once('/').unwrap_or(("a", key));
    let is_taint = what == "taint";
    let why = if name.is_empty() || !is_value(name) || !dns_name(prefix) {
        "a key has up to 63 letters, digits, `-`, `_` and `.`, and may begin with a domain and `/`"
    } else if !is_value(value) {
        "a value has up to 63 letters, digits, `-`, `_` and `.`, and a letter or digit at both ends"
    } else if key == CONTROL_PLANE {
        "Quorate sets it on control-plane nodes: `controlPlane.schedulable` removes the taint"
    } else if !is_taint && OF_KUBELET.contains(&key) {
        "the kubelet sets it"
    } else if is_taint && OF_CONTROLLERS.iter().any(|own| key.starts_with(own)) {
        "Kubernetes adds and removes it"
    } else {
        return true;
    };
    let message = format!("a node cannot get the {what} `{}`", shown(key));
    findings.report(Code::BadLabel, span.clone(), message).label = why.into();
    false
}

/// The text of a value, which may be missing.
fn text<'n>(findings: &mut Findings<'_>, node: &'n Node) -> Option<&'n str> {
    if !matches!(node.value, Value::Scalar { .. }) {
        findings.wrong_type(node.span.clone(), "a text", node.kind());
        return None;
    }
    Some(node.text().unwrap_or_default())
}

/// A map, or a list of `KEY=VALUE` as for kubectl.
impl Read for Labels {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let mut pairs = Vec::new();
        if let Value::Map(_) = node.value {
            for entry in entries(findings, node, "labels")? {
                let value = text(findings, &entry.node);
                pairs.extend(
                    value.map(|value| (entry.key.clone(), value.to_owned(), entry.span.clone())),
                );
            }
        } else {
            for At { value, span } in At::<Vec<At<String>>>::read(findings, node)?.value {
                let (key, value) = value.split_once('=').unwrap_or((&value, ""));
                pairs.push((key.to_owned(), value.to_owned(), span));
            }
        }
        pairs.retain(|(key, value, span)| is_valid(findings, "label", (key, value), span));
        let pairs = pairs.into_iter().map(|(key, value, _)| (key, value));
        Some(Self(pairs.collect()))
    }
}

impl Read for Taints {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let items = match &node.value {
            Value::List(items) => items.as_slice(),
            Value::Map(_) | Value::Scalar { .. } => std::slice::from_ref(node),
        };
        let read = |item| taint(findings, item);
        Some(Self(items.iter().filter_map(read).collect()))
    }
}

/// `KEY=VALUE:EFFECT` as for kubectl, or the three keys as for kubeadm.
fn taint(findings: &mut Findings<'_>, node: &Node) -> Option<Taint> {
    const KEYS: [&str; 3] = ["key", "value", "effect"];
    const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
    let parts = match &node.value {
        Value::Scalar { text, .. } => text.rsplit_once(':').map(|(pair, effect)| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (key, value, effect)
        }),
        Value::Map(all) if all.iter().all(|one| KEYS.contains(&one.key.as_str())) => {
            let all = entries(findings, node, "a taint")?;
            let [key, value, effect] = KEYS.map(|key| {
                let entry = all.iter().copied().find(|one| one.key == key);
                entry.map_or(Some(""), |one| text(findings, &one.node))
            });
            Some((key?, value?, effect?))
        }
        Value::Map(_) | Value::List(_) => None,
    };
    let Some((key, value, effect)) = parts.filter(|(.., effect)| !effect.is_empty()) else {
        findings
            .report(Code::BadLabel, node.span.clone(), "this is not a taint")
            .label =
            "expected one such as `dedicated=gpu:NoSchedule`, or `key`, `value` and `effect`"
                .into();
        return None;
    };
    let effect = Node {
        span: node.span.clone(),
        value: Value::Scalar {
            text: effect.to_owned(),
            plain: false,
        },
    };
    let effect = word(findings, &effect, &EFFECTS.map(|name| (name, name)))?;
    is_valid(findings, "taint", (key, value), &node.span).then(|| Taint {
        key: key.to_owned(),
        value: value.to_owned(),
        effect: effect.value.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use crate::spec::settings::tests::settings;

    fn lines(workers: &str, node: &str) -> Vec<String> {
        let read = settings(&format!("workers: {workers}")).unwrap();
        read.nodes[&node.parse().unwrap()].lines().collect()
    }

    #[test]
    fn the_notations_of_kubectl_and_kubeadm_are_the_same() {
        for keys in [
            "labels: { tier: 1.10, example.org/ssd: }, taints: [{ key: a, value: b, effect: NoSchedule }]",
            "labels: [tier=1.10, example.org/ssd], taints: ['a=b:NoSchedule']",
            "labels: 'tier=1.10,example.org/ssd=', taints: 'a=b:noschedule'",
        ] {
            assert_eq!(
                lines(&format!("{{ count: 1, {keys} }}"), "w-1"),
                [
                    "label example.org/ssd=",
                    "label tier=1.10",
                    "taint a=b:NoSchedule"
                ]
            );
        }
    }

    #[test]
    fn a_host_takes_precedence_over_its_group() {
        let workers = "{ labels: { a: x, b: x }, taints: ['t=x:NoSchedule', 't:NoExecute'],
            hosts: [{ name: W-1, labels: { a: own }, taints: ['t=own:NoSchedule'] }, { name: w-2 }] }";
        assert_eq!(
            lines(workers, "w-1"),
            [
                "label a=own",
                "label b=x",
                "taint t:NoExecute",
                "taint t=own:NoSchedule"
            ]
        );
        assert_eq!(lines(workers, "w-2")[0], "label a=x");
    }
}
