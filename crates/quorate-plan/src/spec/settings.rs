//! Reads and checks the arguments and files of components in a cluster file.

use quorate_base::releases::NFTABLES_SINCE;
use std::{collections::BTreeMap, net::Ipv4Addr};

use super::{
    endpoint::dns_name,
    findings::Findings,
    hardening,
    hosts::no_meaning,
    raw::{At, ExtraArgs, File, KEYS, Span},
    read::{Read, is_short, missing_key, shown, unknown_key},
    yaml::{Node, Value},
};
use crate::{
    control_plane::{
        inheritance::KUBELET,
        pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
        settings::{
            AUDIT_LOGS, SettingsSpec, Volume, kubelet::KubeletConfig, place, proxy::ProxyMode,
            reserved::objection,
        },
    },
    primitives::diagnostic::Code,
};

/// `minor` is that of the cluster's version. `None`: it is invalid.
pub(super) fn check(
    findings: &mut Findings<'_>,
    file: &mut File,
    minor: Option<u32>,
) -> SettingsSpec {
    let mut spec = SettingsSpec::default();
    let server = file.api_server.take().unwrap_or_default();
    let kubelet = file.kubelet.take().unwrap_or_default();
    spec.hardens = file.hardening.take().is_some_and(|key| key.value);
    spec.encrypts = hardening::implied(findings, spec.hardens, file.encryption.take());
    spec.signs_kubelets = hardening::implied(findings, spec.hardens, kubelet.serving_certificates);
    spec.proxy_mode = proxy_mode(findings, file, minor);
    let manager = file.controller_manager.take().unwrap_or_default();
    let scheduler = file.scheduler.take().unwrap_or_default();
    for (component, given) in [
        (API_SERVER, server.extra_volumes),
        (CONTROLLER_MANAGER, manager.extra_volumes),
        (SCHEDULER, scheduler.extra_volumes),
    ] {
        if let Some(given) = given {
            let own = spec.components.0.entry(component.into()).or_default();
            own.volumes = super::volumes::check(findings, given);
        }
    }
    let groups = [
        (API_SERVER, server.extra_args),
        (CONTROLLER_MANAGER, manager.extra_args),
        (SCHEDULER, scheduler.extra_args),
        (
            "etcd",
            file.etcd.as_mut().and_then(|group| group.extra_args.take()),
        ),
        (KUBELET, kubelet.extra_args),
    ];
    for (component, given) in groups {
        let Some(ExtraArgs(given)) = given else {
            continue;
        };
        let own = spec.components.0.entry(component.into()).or_default();
        for (At { value: name, span }, value) in given {
            if spec.signs_kubelets && hardening::REPLACED.contains(&(component, name.as_str())) {
                let message = format!("{component} cannot get the argument `{name}`");
                findings.report(Code::BadArgument, span, message).label =
                    "Quorate signs the kubelets' serving certificates in this cluster".into();
            } else if is_allowed(
                findings,
                component,
                (&name, &value),
                &own.volumes,
                span.clone(),
            ) && let Some(value) = as_number(findings, &name, value, span)
            {
                own.arguments.entry(name).or_default().push(value);
            }
        }
    }
    let configs = [
        kubelet.config,
        kubelet.control_plane_config,
        kubelet.worker_config,
    ];
    if configs.iter().any(Option::is_some) {
        let own = spec.components.0.entry(KUBELET.into()).or_default();
        let [common, control_plane, workers] =
            configs.map(|config| super::kubelet::check(findings, config, minor, own));
        own.config = KubeletConfig {
            common,
            control_plane,
            workers,
        };
    }
    if let Some(files) = server.extra_files {
        spec.components.0.entry(API_SERVER.into()).or_default();
        let files = files.value.into_iter();
        spec.sources.extend(files.map(|file| (file.value, None)));
    }
    let log = format!("{AUDIT_LOGS}/audit.log");
    let rotated_log = [
        ("audit-log-path", log.as_str()),
        ("audit-log-maxage", "30"),
        ("audit-log-maxbackup", "10"),
        ("audit-log-maxsize", "100"),
    ];
    for (path, kind, flag, defaults) in [
        (
            server.audit_policy,
            "Policy",
            "audit-policy-file",
            rotated_log.as_slice(),
        ),
        (
            server.authentication_config,
            "AuthenticationConfiguration",
            "authentication-config",
            &[],
        ),
        (
            server.admission_config,
            "AdmissionConfiguration",
            "admission-control-config-file",
            &[],
        ),
    ] {
        let Some(At { value: path, .. }) = path else {
            continue;
        };
        let own = spec.components.0.entry(API_SERVER.into()).or_default();
        own.arguments.insert(flag.into(), vec![place(&path)]);
        for (name, value) in defaults {
            let values = own.arguments.entry((*name).into());
            values.or_insert_with(|| vec![(*value).into()]);
        }
        spec.sources.insert(path, Some(kind.into()));
    }
    if spec.hardens {
        hardening::add(&mut spec.components, &rotated_log);
    }
    for At { value, span } in server.cert_sans.into_iter().flat_map(|sans| sans.value) {
        if value.parse::<Ipv4Addr>().is_ok() || dns_name(value.strip_prefix("*.").unwrap_or(&value))
        {
            spec.sans.insert(value);
        } else {
            let seen = format!("`{}`", shown(&value));
            findings.wrong_type(span, "a DNS name in lower case or an IPv4 address", &seen);
        }
    }
    spec
}

fn proxy_mode(findings: &mut Findings<'_>, file: &File, minor: Option<u32>) -> Option<ProxyMode> {
    let network = file.network.as_ref()?;
    let At { value, span } = network.kube_proxy_mode.clone()?;
    if network.kube_proxy.as_ref().is_some_and(|key| !key.value) {
        no_meaning(findings, span, "kubeProxyMode", "`kubeProxy` is `false`");
    } else if value == ProxyMode::Nftables && minor.is_some_and(|minor| minor < NFTABLES_SINCE) {
        let message = "kube-proxy cannot get the mode nftables";
        findings.report(Code::BadArgument, span, message).label =
            format!("it needs Kubernetes 1.{NFTABLES_SINCE} or later");
    }
    Some(value)
}

fn is_allowed(
    findings: &mut Findings<'_>,
    component: &str,
    (name, value): (&str, &str),
    volumes: &BTreeMap<String, Volume>,
    span: Span,
) -> bool {
    // Kubernetes' components also accept `_` for `-`, which would get around the table.
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let why = if name.starts_with('-') {
        Some("write its name without the leading dashes")
    } else if name.is_empty() || !name.chars().all(is_plain) {
        Some("a name consists of a-z, 0-9 and `-`")
    } else {
        objection(component, (name, value), volumes)
    };
    if let Some(why) = why {
        let message = format!("{component} cannot get the argument `{}`", shown(name));
        findings.report(Code::BadArgument, span, message).label = why.into();
    }
    why.is_none()
}

/// Arguments with a size that their component only reads as a number of bytes.
const SIZES: [&str; 6] = [
    "quota-backend-bytes",
    "max-request-bytes",
    "audit-log-truncate-max-batch-size",
    "audit-log-truncate-max-event-size",
    "audit-webhook-truncate-max-batch-size",
    "audit-webhook-truncate-max-event-size",
];

/// Converts a size such as `8Gi` for one of [`SIZES`]. Other arguments keep their value.
fn as_number(findings: &mut Findings<'_>, name: &str, value: String, span: Span) -> Option<String> {
    let digits = value.replace('_', "");
    let is_hexadecimal = digits
        .strip_prefix("0x")
        .is_some_and(|hex| i64::from_str_radix(hex, 16).is_ok());
    if !SIZES.contains(&name) || digits.parse::<i64>().is_ok() || is_hexadecimal {
        return Some(value);
    }
    let bytes = bytes(&value);
    if bytes.is_none() {
        let message = format!("`{}` is not a size for `{name}`", shown(&value));
        findings.report(Code::BadArgument, span, message).label =
            "expected a number of bytes, or a size such as 8Gi or 500MB".into();
    }
    bytes.map(|bytes| bytes.to_string())
}

/// Parses a size with one of Kubernetes' units, and an optional `B`.
fn bytes(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let unit = unit.to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let (base, prefix) = unit
        .strip_suffix('i')
        .map_or((1000_i64, unit), |prefix| (1024, prefix));
    let power = (1..)
        .zip(["k", "m", "g", "t"])
        .find(|(_, known)| *known == prefix)?
        .0;
    let (whole, fraction) = number
        .trim_end()
        .split_once('.')
        .unwrap_or((number.trim_end(), ""));
    let digits: u32 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_i64.checked_pow(fraction.len().try_into().ok()?)?;
    Some(i64::from(digits).checked_mul(base.pow(power))? / scale)
}

/// The text of a value as it is written, which may be empty.
fn text(findings: &mut Findings<'_>, node: &Node, key: &Span) -> Option<String> {
    match &node.value {
        Value::Scalar { text, .. } if !node.is_null() => Some(text.clone()),
        Value::Scalar { .. } | Value::List(_) | Value::Map(_) => {
            findings.wrong_type(key.clone(), "a text, a number or a boolean", node.kind());
            findings.help("write a switch as `true`, no value as `\"\"`, and a list as `\"a,b\"`");
            None
        }
    }
}

/// An entry of kubeadm's list.
fn item(findings: &mut Findings<'_>, node: &Node) -> Option<(At<String>, String)> {
    const FIELDS: [&str; 2] = ["name", "value"];
    const GROUP: &str = "an argument";
    let Value::Map(entries) = &node.value else {
        findings.wrong_type(node.span.clone(), "`name` and `value`", node.kind());
        return None;
    };
    for (at, entry) in entries.iter().enumerate() {
        if let Some(first) = entries[..at].iter().find(|first| first.key == entry.key) {
            let what = format!("`{}` is written twice in {GROUP}", shown(&entry.key));
            findings.twice(what, first.span.clone(), entry.span.clone());
            return None;
        }
        if !FIELDS.contains(&entry.key.as_str()) {
            unknown_key(findings, entry, GROUP, &FIELDS, KEYS);
            return None;
        }
    }
    let [name, value] = FIELDS.map(|key| {
        let entry = entries.iter().find(|entry| entry.key == key);
        if entry.is_none() {
            missing_key(findings, &node.span, key, GROUP);
        }
        entry
    });
    let (name, value) = (At::<String>::read(findings, &name?.node)?, value?);
    Some((name, text(findings, &value.node, &value.span)?))
}

impl Read for ExtraArgs {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        if !is_short(findings, node, "arguments") {
            return None;
        }
        let mut read: Vec<(At<String>, String)> = Vec::new();
        match &node.value {
            Value::List(items) => read.extend(items.iter().filter_map(|one| item(findings, one))),
            Value::Map(entries) => {
                for entry in entries {
                    let (name, span) = (entry.key.clone(), entry.span.clone());
                    if let Some((first, _)) = read.iter().find(|(first, _)| first.value == name) {
                        let what = format!("`{}` is written twice in extraArgs", shown(&name));
                        findings.twice(what, first.span.clone(), span);
                        findings.help("to repeat an argument, write a list of `name` and `value`");
                    } else if let Some(value) = text(findings, &entry.node, &span) {
                        read.push((At { value: name, span }, value));
                    }
                }
            }
            Value::Scalar { .. } => {
                findings.wrong_type(node.span.clone(), "names with values", node.kind());
                return None;
            }
        }
        Some(Self(read))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use crate::{control_plane::settings::SettingsSpec, spec::parse};

    /// The settings of a file with these lines. `None`: it is invalid.
    pub(in crate::spec) fn settings(lines: &str) -> Option<SettingsSpec> {
        let text = format!(
            "apiVersion: quorate/v1\nname: a\nprovider: {{ kind: local }}\ncontrolPlane: {{ count: 3 }}\n{lines}"
        );
        parse(&text, "a.yaml").ok().map(|(spec, _)| spec.settings)
    }

    fn flags(lines: &str, component: &str) -> Vec<String> {
        settings(lines)
            .unwrap()
            .components
            .of(component)
            .flags()
            .collect()
    }

    #[test]
    fn values_are_read_as_written_from_a_map_or_a_list() {
        let map = "scheduler: { extraArgs: { a: 0.10, b: no, c: \"\" } }";
        assert_eq!(flags(map, "kube-scheduler"), ["--a=0.10", "--b=no", "--c="]);
        let list = "etcd: { extraArgs: [{ name: a, value: 2 }, { name: a, value: 1 }] }";
        assert_eq!(flags(list, "etcd"), ["--a=2", "--a=1"]);
    }

    #[test]
    fn sizes_become_bytes() {
        for (size, bytes) in [
            ("8Gi", "8589934592"),
            ("1.5GiB", "1610612736"),
            ("500MB", "500000000"),
            ("2g", "2000000000"),
            ("-1", "-1"),
        ] {
            let lines = format!("etcd: {{ extraArgs: {{ quota-backend-bytes: {size} }} }}");
            assert_eq!(
                flags(&lines, "etcd"),
                [format!("--quota-backend-bytes={bytes}")]
            );
        }
        for wrong in ["large", "8Xi", "-8Gi", "Gi", "99999999999Ti"] {
            assert_eq!(super::bytes(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn an_audit_policy_has_a_rotated_log() {
        let lines = "apiServer: { auditPolicy: k8s/p.yaml, extraArgs: { audit-log-maxage: 7 } }";
        assert_eq!(
            flags(lines, "kube-apiserver"),
            [
                "--audit-log-maxage=7",
                "--audit-log-maxbackup=10",
                "--audit-log-maxsize=100",
                "--audit-log-path=/var/log/kubernetes/audit/audit.log",
                "--audit-policy-file=/etc/kubernetes/settings/p.yaml",
            ]
        );
    }
}
