//! The health of the cluster, which `status` prints, and `apply` at its end. Start at [`text`].

use std::{collections::BTreeSet, path::Path};

use quorate_base::escape;
use quorate_plan::{
    Intent, Missing, NodeName, Observation, Quorum, Spec,
    assessment::{Assessment, Health, Notice, ProblemKind, Support, pending},
    control_plane::timers::EtcdTimers,
    observation::EtcdView,
    primitives::{address, version::Version},
    spec::{BalancerSpec, Role},
};
use serde::Serialize;

use super::{counted, size, table::Table};
use crate::{
    console::{Paint, Style},
    exit::Exit,
};

/// `status` suggests a renewal when a certificate expires within this many days. It is the default of `certs renew`.
const RENEW_BEFORE_DAYS: i64 = 90;

/// The exit code for this health.
pub fn exit(health: Health) -> Exit {
    match health {
        Health::Healthy => Exit::Done,
        Health::Degraded => Exit::Degraded,
        Health::QuorumLost => Exit::QuorumLost,
        Health::Absent => Exit::Absent,
        Health::Unknown => Exit::Unknown,
    }
}

/// The JSON output.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status<'a> {
    /// The cluster's name.
    pub cluster: String,
    /// `HOST:PORT`.
    pub endpoint: String,
    /// The assessment.
    pub assessment: &'a Assessment,
    /// Who can open the scheduled backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<serde_json::Value>,
    /// How long its version gets fixes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub support: Option<Support>,
    /// The complete observation.
    pub observation: &'a Observation,
}

/// The health with its first cause, and its consequences.
pub fn verdict(
    intent: &Intent,
    seen: &Observation,
    assessment: &Assessment,
    paint: Paint,
) -> String {
    let name = &intent.spec.name;
    let (style, word) = match assessment.health {
        Health::Healthy => (Style::Good, "healthy"),
        Health::Degraded => (Style::Warn, "degraded"),
        Health::QuorumLost => (Style::Bad, "quorum lost, all writes fail"),
        Health::Absent => (Style::Dim, "no cluster yet"),

        Health::Unknown => (Style::Bad, "unknown"),
    };
    let diagnosis = match assessment.problems.first() {
        Some(first) => format!(": {}: {}", first.on, escape::text(&first.what)),
        None => assessment
            .unknown
            .first()
            .map(|first| format!(": {}", escape::text(&first.to_string())))
            .unwrap_or_default(),
    };
    let mut out = format!(
        "{}: {}{diagnosis}\n",
        paint.paint(Style::Bold, name),
        paint.paint(style, word)
    );
    let spec = &intent.spec;
    out += &format!(
        "  endpoint: {}, Kubernetes {}\n",
        spec.endpoint,
        served_versions(seen).unwrap_or_else(|| spec.kubernetes.clone())
    );
    if let Some(version) = seen.upgrading_to(spec) {
        out += &format!(
            "  upgrade to {}: unfinished, `quorate upgrade` continues it\n",
            escape::text(version)
        );
    }
    let asks = |node: &&NodeName| {
        seen.host(node)
            .and_then(|facts| facts.maintenance.get())
            .is_ok_and(|state| state.reboot_required)
    };
    let to_reboot: Vec<&str> = seen
        .hosts
        .keys()
        .filter(asks)
        .map(NodeName::as_str)
        .collect();
    if !to_reboot.is_empty() {
        out += &format!("  reboot required: {}\n", to_reboot.join(", "));
    }
    if let (Some(voters), Some(healthy)) = (assessment.voters, assessment.healthy_voters) {
        out += &format!("  etcd: {}, {healthy} healthy\n", counted(voters, "voter"));
    }
    let is_noticed = |line: &pending::Pending| {
        assessment
            .notices
            .iter()
            .any(|one| one.what == line.to_string())
    };
    out += &timers(&intent.spec, seen, is_noticed);
    if let Some(line) = pending::settings(&intent.spec, seen).filter(|line| !is_noticed(line)) {
        out += &format!("  {line}\n");
    }
    let because = match assessment.weakest_role() {
        Some(role) => format!(": {role}"),
        None => String::new(),
    };
    match assessment.tolerance {
        Some(tolerance) => {
            let survives = survives(tolerance);
            out += &format!("  survives the loss of a control-plane node: {survives}{because}\n");
        }
        None if assessment.voters.is_some() => {
            out += "  survives the loss of a control-plane node: unknown, some components could not be checked\n";
        }
        None => {}
    }
    match (assessment.survives_balancer_loss, &spec.balancer) {
        (Some(false), BalancerSpec::Quorate { hosts }) if hosts.len() > 1 => {
            out += &format!(
                "  survives the loss of the load balancer: no, `{}` does not resolve to two working ones on every node\n",
                spec.endpoint.host
            );
        }
        (None, BalancerSpec::Quorate { .. }) => {
            out += &format!(
                "  survives the loss of the load balancer: unknown, only if you move the address of `{}` to another host\n",
                spec.endpoint.host
            );
        }
        (Some(survives), _) => {
            let word = if survives { "yes" } else { "no" };
            out += &format!("  survives the loss of the load balancer: {word}\n");
        }
        (None, BalancerSpec::External) => out += "  load balancer: external\n",
        (None, BalancerSpec::Dns) => {
            out += "  load balancer: none, the name has a DNS record for every control-plane node\n"
        }
        (None, BalancerSpec::Nlb { .. }) => {
            out += "  load balancer: AWS, Quorate manages its targets\n"
        }
        (None, BalancerSpec::Shared { .. }) => {}
    }
    if !assessment.undeclared_endpoint.is_empty() {
        out += &format!(
            "  not verified: the endpoint only survives a failure if these addresses of `{}` forward to Quorate's load balancer\n",
            spec.endpoint.host
        );
        for (node, to) in &assessment.undeclared_endpoint {
            out += &format!("    on {node}: {}\n", escape::text(to));
        }
    }
    if let Some(pod) = seen.kube_vip() {
        out += &format!("  kube-vip: {}\n", escape::line(&pod.address));
    }
    if let Some(shared) = &assessment.shared_address {
        let holders: Vec<&str> = shared.holders.iter().map(NodeName::as_str).collect();
        let held = match holders.as_slice() {
            [] => "held by no known control-plane node".to_owned(),
            some => format!("held by {}", some.join(" and ")),
        };
        out += &format!("  shared address: {}, {held}\n", shared.address);
    }
    if let Some(expiry) = &assessment.nearest_expiry {
        let when = expiry.time_left().unwrap_or_else(|| "expired".to_owned());
        let mut codes = assessment.problems.iter().map(|problem| problem.code);
        let has_valid_cas = codes.all(|code| code != ProblemKind::CaExpired);
        let renew = match expiry.remedy().filter(|_| has_valid_cas) {
            Some(remedy) if expiry.days_left < RENEW_BEFORE_DAYS => format!("; {remedy}"),
            Some(_) | None => String::new(),
        };
        out += &format!(
            "  first certificate to expire: {} on {}, {when}{renew}\n",
            escape::text(expiry.name()),
            expiry.node,
        );
    }
    for one in &assessment.notices {
        out += &format!("  {}\n", notice(one));
    }
    out
}

/// The line for a notice.
pub fn notice(notice: &Notice) -> String {
    format!("notice: {}: {}", notice.on, escape::line(&notice.what))
}

/// etcd's timers, unless they were left at their defaults, and whether `tune` has anything to do.
fn timers(
    spec: &Spec,
    seen: &Observation,
    is_noticed: impl Fn(&pending::Pending) -> bool,
) -> String {
    let manifests = || {
        spec.control_plane
            .keys()
            .filter_map(|node| seen.host(node).ok()?.manifests.get().ok())
    };
    let current: BTreeSet<EtcdTimers> = manifests()
        .filter_map(|of_node| of_node.get("etcd"))
        .map(EtcdTimers::of)
        .collect();
    if current.is_empty() || (spec.timers.is_empty() && current.iter().eq([&EtcdTimers::DEFAULT])) {
        return String::new();
    }
    let current: Vec<String> = current.iter().map(EtcdTimers::to_string).collect();
    let advice = match pending::timers(spec, seen) {
        Ok(Some(line)) if !is_noticed(&line) => format!("\n  {line}"),
        Ok(_) => String::new(),
        Err(_) => "; `auto` has no measurement of all members yet".to_owned(),
    };
    format!("  etcd timers: {}{advice}\n", current.join(" and "))
}

/// The versions of the API servers that respond.
fn served_versions(seen: &Observation) -> Option<String> {
    let views = seen
        .api
        .values()
        .filter_map(|view| view.get().ok()?.as_ref());
    let versions: BTreeSet<Version> = views
        .filter_map(|view| Version::parse(&view.version))
        .collect();
    versions
        .iter()
        .map(Version::to_string)
        .reduce(|older, newer| format!("{older} and {newer}"))
}

/// The version of a node's kubelet, and that of its API server if it differs.
fn version(seen: &Observation, node: &NodeName) -> Option<String> {
    let kubelet = &seen.api().ok()??.nodes.get().ok()?.get(node)?.kubelet;
    Some(escape::text(&match seen.api_at(node) {
        Ok(Some(view)) if view.readyz.ready && view.version != *kubelet => {
            format!("{kubelet}, API {}", view.version)
        }
        _ => kubelet.clone(),
    }))
}

fn survives(tolerance: usize) -> String {
    match tolerance {
        0 => "no".to_owned(),
        n => format!("yes, {n} at a time"),
    }
}

/// The complete output of `status`.
pub fn text(
    intent: &Intent,
    seen: &Observation,
    assessment: &Assessment,
    file: &Path,
    paint: Paint,
    columns: Option<usize>,
) -> String {
    let mut out = verdict(intent, seen, assessment, paint);
    if let Some(warning) = Support::of(&intent.spec, seen).and_then(|support| support.warning()) {
        out += &format!("  {warning}\n");
    }
    match &seen.checked {
        Some(checked) => out += &super::check::lines(&intent.spec, checked),
        None if assessment.health == Health::Healthy => {
            out += "  not tried: new pods, their network and logs; `quorate check` does\n"
        }
        None => {}
    }
    out.push('\n');
    out += &hosts(intent, seen).text(columns);
    if let Some(members) = members(seen) {
        out.push('\n');
        out += &members.text(columns);
    }
    out += &super::problems::text(assessment, file, paint);
    out
}

fn hosts(intent: &Intent, seen: &Observation) -> Table {
    let quorum = Quorum::of(seen);
    let mut table = Table::new([
        "HOST", "ROLE", "ADDRESS", "ETCD", "SERVES", "NODE", "VERSION",
    ]);
    for (node, machine, role) in intent.spec.machines() {
        let peer_url = address::peer_url(machine.address);
        let (etcd, serves) = match role {
            Role::ControlPlane => (
                etcd(&quorum, &peer_url, seen.host(node).is_ok()),
                apiserver(seen, node),
            ),
            Role::Balancer => (dash(), balancer(seen, node)),
            Role::Worker => (dash(), dash()),
        };
        let object = match role {
            Role::ControlPlane | Role::Worker => object(seen, node),
            Role::Balancer => dash(),
        };
        table.row([
            node.to_string(),
            match role {
                Role::ControlPlane => "control plane".to_owned(),
                Role::Worker => "worker".to_owned(),
                Role::Balancer => "load balancer".to_owned(),
            },
            machine.address.to_string(),
            etcd,
            serves,
            object,
            version(seen, node).unwrap_or_else(dash),
        ]);
    }
    table
}

/// All etcd members, including those that are not in the cluster file, with the state that each reports. `None`: there is no quorum, so that the
/// members are unknown.
pub fn members(seen: &Observation) -> Option<Table> {
    let quorum = Quorum::of(seen).ok()??;
    let mut table = Table::new([
        "MEMBER", "NAME", "ROLE", "RAFT", "DB", "IN USE", "VERSION", "ALARMS",
    ]);
    let views: Vec<&EtcdView> = seen
        .etcd
        .values()
        .filter_map(|view| view.get().ok()?.as_ref())
        .collect();
    for (id, member) in &quorum.members {
        let role = if member.learner {
            "learner"
        } else if quorum.leader == Some(*id) {
            "leader"
        } else {
            "voter"
        };
        let name = if member.started() {
            escape::text(&member.name)
        } else {
            "not started".to_owned()
        };
        let alarms: BTreeSet<&str> = quorum
            .alarms
            .iter()
            .filter(|(_, raised_by)| raised_by == id)
            .map(|(kind, _)| kind.as_str())
            .collect();
        let alarms = if alarms.is_empty() {
            "none".to_owned()
        } else {
            escape::text(&alarms.into_iter().collect::<Vec<_>>().join(" "))
        };
        let own = views.iter().find(|view| view.member == *id);
        let tells =
            |what: &dyn Fn(&EtcdView) -> String| own.map_or_else(unknown, |view| what(view));
        table.row([
            id.to_string(),
            name,
            role.to_owned(),
            tells(&|view| view.raft_index.to_string()),
            tells(&|view| size(view.db_bytes)),
            tells(&|view| size(view.db_in_use_bytes)),
            tells(&|view| escape::text(&view.version)),
            alarms,
        ]);
    }
    Some(table)
}

fn dash() -> String {
    "-".to_owned()
}

fn unknown() -> String {
    "?".to_owned()
}

fn etcd(quorum: &Result<Option<Quorum>, Missing>, peer_url: &str, responds: bool) -> String {
    let quorum = match quorum {
        Ok(Some(quorum)) => quorum,
        Ok(None) => return dash(),
        Err(_) => return unknown(),
    };
    match quorum.by_peer_url(peer_url) {
        None => dash(),
        Some((_, member)) if member.learner => "learner".to_owned(),
        Some(_) if !responds => unknown(),
        Some((id, _)) if !quorum.healthy.contains(&id) => "unhealthy".to_owned(),
        Some((id, _)) if quorum.leader == Some(id) => "leader".to_owned(),
        Some(_) => "voter".to_owned(),
    }
}

fn apiserver(seen: &Observation, node: &NodeName) -> String {
    match seen.api_at(node) {
        Ok(Some(view)) if view.readyz.ready => "ready".to_owned(),
        Ok(Some(view)) => format!("readyz {}", view.readyz.status),
        Ok(None) => dash(),
        Err(_) => unknown(),
    }
}

fn balancer(seen: &Observation, node: &NodeName) -> String {
    match seen.host(node).and_then(|facts| facts.balancer.get()) {
        Ok(Some(balancer)) if !balancer.active => "stopped".to_owned(),
        Ok(Some(balancer)) => format!("{} of {} up", balancer.up.len(), balancer.backends.len()),
        Ok(None) => dash(),
        Err(_) => unknown(),
    }
}

fn object(seen: &Observation, node: &NodeName) -> String {
    match seen.api() {
        Ok(Some(api)) => match api.nodes.get() {
            Ok(nodes) => match nodes.get(node) {
                Some(object) => {
                    let ready = if object.ready { "Ready" } else { "NotReady" };
                    let pressures = object.pressures.iter().map(String::as_str);
                    [ready]
                        .into_iter()
                        .chain(pressures)
                        .collect::<Vec<_>>()
                        .join(",")
                }
                None => dash(),
            },
            Err(_) => unknown(),
        },
        Ok(None) => dash(),
        Err(_) => unknown(),
    }
}
