//! Reads the tree as a cluster file, with the values that [`raw`](super::raw) declares no reader for. Start at [`read`].

use super::{
    BringUp,
    findings::Findings,
    raw::{ApiVersion, At, CniKey, File, Host, KEYS, Switch},
    read::{Read, missing_key, present, shown, unknown_key, word},
    yaml::{Node, Value},
};
use crate::{control_plane::settings::proxy::ProxyMode, primitives::diagnostic::Code};

/// Reads the keys of a file. `None`: the file is no cluster file, and only that is reported.
pub(super) fn read(findings: &mut Findings<'_>, root: &Node) -> Option<File> {
    if let Value::Map(entries) = &root.value
        && let Some(version) = entries.iter().find(|entry| entry.key == "apiVersion")
        && matches!(&version.node.value, Value::Scalar { text, .. } if !text.is_empty() && !text.starts_with("quorate"))
    {
        At::<ApiVersion>::read(findings, &version.node);
        return None;
    }
    File::read(findings, root)
}

impl Read for At<Vec<Host>> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let items = match &node.value {
            Value::List(items) => items.as_slice(),
            Value::Map(entries) if entries.iter().any(|entry| entry.key == "name") => {
                std::slice::from_ref(node)
            }
            Value::Map(_) | Value::Scalar { .. } => {
                findings
                    .wrong_type(node.span.clone(), "a list of hosts", node.kind())
                    .help
                    .push("write each host as `- { name: cp-1, address: 10.0.1.11 }`".into());
                return None;
            }
        };
        Some(At {
            value: (items.iter())
                .filter_map(|item| Host::read(findings, item))
                .collect(),
            span: node.span.clone(),
        })
    }
}

/// Pod networks that Quorate does not install by name.
const OTHER_NETWORKS: [&str; 5] = ["antrea", "calico", "canal", "cilium", "kube-router"];

impl Read for At<CniKey> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        match &node.value {
            Value::Map(entries) => {
                if let Some(unknown) = entries.iter().find(|entry| entry.key != "manifest") {
                    unknown_key(findings, unknown, "network.cni", &["manifest"], KEYS);
                }
                let Some(entry) = entries.iter().find(|entry| entry.key == "manifest") else {
                    if entries.is_empty() {
                        missing_key(findings, &node.span, "manifest", "network.cni");
                    }
                    return None;
                };
                let file = present(findings, entry)
                    .then(|| At::<String>::read(findings, &entry.node))??;
                Some(At {
                    value: CniKey::Manifest(file.value),
                    span: file.span,
                })
            }
            _ => {
                let words = [("flannel", CniKey::Flannel), ("none", CniKey::None)];
                let read = word(findings, node, &words);
                let is_named = |name: &&str| {
                    node.text()
                        .is_some_and(|text| text.eq_ignore_ascii_case(name))
                };
                if let Some(name) = OTHER_NETWORKS.into_iter().find(is_named) {
                    findings.help(&format!(
                        "for a new cluster, save its manifest beside this file, and write `cni: {{ manifest: {name}.yaml }}`"
                    ));
                    findings.help("if it runs already, or you install it yourself, write `cni: none`; see docs/guide/pod-network.md");
                } else if read.is_none() {
                    findings.help("set a custom manifest with `cni: { manifest: FILE }`");
                }
                read
            }
        }
    }
}

impl<T: Read + Default> Read for Switch<T> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        Some(Self(match &node.value {
            Value::Scalar { .. } => At::<bool>::read(findings, node)?.value.then(T::default),
            Value::List(_) | Value::Map(_) => Some(T::read(findings, node)?),
        }))
    }
}

impl Read for At<BringUp> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let words = [
            ("together", BringUp::Together),
            ("oneByOne", BringUp::OneByOne),
        ];
        word(findings, node, &words)
    }
}

impl Read for At<ProxyMode> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let modes = [ProxyMode::Iptables, ProxyMode::Nftables];
        let read = word(findings, node, &modes.map(|mode| (mode.name(), mode)));
        if node
            .text()
            .is_some_and(|text| text.eq_ignore_ascii_case(ProxyMode::IPVS))
        {
            findings.help("IPVS is deprecated: without this key, a cluster that uses it keeps it");
        }
        read
    }
}

impl Read for At<ApiVersion> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let given = At::<String>::read(findings, node)?;
        if given.value == "quorate/v1" {
            return Some(At {
                value: ApiVersion::V1,
                span: given.span,
            });
        }
        findings
            .report(
                Code::WrongApiVersion,
                given.span,
                format!(
                    "this version of quorate reads `quorate/v1`, but the file has `{}`",
                    shown(&given.value)
                ),
            )
            .label = "expected `quorate/v1`".into();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parser reads exactly the keys that the schema has, for every group.
    #[test]
    fn the_schema_has_these_keys() {
        let schema = super::super::schema();
        for (group, keys) in KEYS {
            let object = match *group {
                "the cluster file" => &schema,
                "a host" => &schema["$defs"]["Host"],
                "a volume" => &schema["$defs"]["Volume"],
                "endpoint.balancer" => &schema["$defs"]["Balancer"],
                "etcd.timers" => &schema["$defs"]["EtcdTimers"]["oneOf"][2],
                // The schema generator writes required groups inline.
                name @ "provider" => &schema["properties"][name],
                name => {
                    let mut name = name.to_owned();
                    name[..1].make_ascii_uppercase();
                    &schema["$defs"][name]
                }
            };
            let properties: Vec<&String> = object["properties"]
                .as_object()
                .unwrap_or_else(|| panic!("{group} is in the schema"))
                .keys()
                .collect();
            assert_eq!(&properties, keys, "{group}");
            assert_eq!(object["additionalProperties"], false, "{group}");
        }
    }
}
