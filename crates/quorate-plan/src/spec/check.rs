//! Converts the parsed keys to a [`Spec`]: adds defaults, and checks everything that concerns several keys. Each subject has its own file:
//! [`hosts`](super::hosts), [`nets`](super::nets), [`endpoint`](super::endpoint).

use quorate_base::releases::{self, KNOWN, SUPPORTED};

use super::{
    BringUp, Cni, NetworkSpec, OperatorAccess, Provider, Spec, access, components,
    endpoint::{self, Balancers},
    findings::Findings,
    hosts::{self, Found, Group, machines},
    inventory::{self, Groups, Inventory},
    labels, nets,
    raw::{At, CniKey, File, Host, Key, ProviderKind},
};
use crate::{
    ClusterName,
    primitives::{diagnostic::Code, version::Version},
    spec::raw,
};

/// The Kubernetes version, if the file has none.
const KUBERNETES: &str = "1.35.4";

/// The directory of the Terraform configuration, if the file has none: the directory of the file.
const HERE: &str = ".";

/// The wanted cluster. `None`: something is missing, which was reported.
pub(super) fn check(
    findings: &mut Findings<'_>,
    mut file: File,
    inventory: impl FnOnce(&str) -> Option<Inventory>,
) -> Option<Spec> {
    let written = file.kubernetes.as_ref().map_or(KUBERNETES, |at| &at.value);
    let minor = Version::parse(written.trim_start_matches(['v', 'V'])).map(Version::minor);
    let mut settings = super::settings::check(findings, &mut file, minor);
    let provider_span = file
        .provider
        .as_ref()
        .map_or(file.span.clone(), |provider| provider.span.clone());
    let provider = file.provider.unwrap_or_default();
    let kind = provider.kind.as_ref().map(|kind| kind.value);
    keys_of_provider(findings, &provider, kind);
    let mut control_plane = file.control_plane.unwrap_or_default();
    let mut workers = file.workers;
    let mut endpoint = file.endpoint.unwrap_or_default();
    let directory = provider
        .directory
        .as_ref()
        .map_or(HERE, |at| at.value.as_str());
    let mut operator = OperatorAccess::default();
    match kind {
        Some(ProviderKind::Terraform) => {
            let place = provider
                .directory
                .as_ref()
                .map_or(provider_span.clone(), |at| at.span.clone());
            let groups = Groups {
                control_plane: &mut control_plane,
                workers: &mut workers,
                endpoint: &mut endpoint,
            };
            // Without the hosts, the rest of the file cannot be checked.
            let inventory = inventory(directory)?;
            operator.leaving = inventory.leaving_ssh_addresses();
            inventory::fill(findings, inventory, file.name.as_ref(), &place, groups);
        }
        Some(ProviderKind::Local | ProviderKind::Ssh) | None => {}
    }
    let name = file
        .name
        .as_ref()
        .and_then(|name| hosts::parsed::<ClusterName>(findings, name));
    // Only then can the file describe a cluster of another tool.
    let may_exist = kind != Some(ProviderKind::Local)
        && file
            .network
            .as_ref()
            .is_some_and(|network| cni(network.cni.clone()) == Cni::None);
    let kubernetes = kubernetes(findings, file.kubernetes.as_ref(), kind, may_exist);

    let subnet = match kind {
        Some(ProviderKind::Local) => {
            nets::subnet(findings, provider.subnet.as_ref(), provider_span)
        }
        Some(ProviderKind::Ssh | ProviderKind::Terraform) | None => None,
    };
    let ways = hosts::Ways {
        kind,
        subnet: subnet.as_ref().map(|subnet| subnet.net),
        provider: &provider,
    };

    let timers = super::timers::check(findings, file.etcd, control_plane.leader_lease_s);
    let backups = file
        .backups
        .and_then(|key| key.0)
        .map(|keys| super::backups::check(findings, keys));
    let monitoring = super::monitoring::check(findings, file.monitoring, &settings);
    let drill = super::drill::check(findings, file.drill.unwrap_or_default());
    let bring_up = bootstrap(findings, control_plane.bootstrap, control_plane.bring_up);
    let control_plane_nodes = ways.group(
        findings,
        Group::CONTROL_PLANE,
        control_plane.count.as_ref(),
        control_plane.hosts.as_ref(),
        &control_plane.span,
    );
    let workers_group = workers;
    let workers = workers_group.as_ref().map_or_else(Vec::new, |group| {
        ways.group(
            findings,
            Group::WORKERS,
            group.count.as_ref(),
            group.hosts.as_ref(),
            &group.span,
        )
    });
    settings.nodes = labels::check(&labels::Group {
        nodes: &control_plane_nodes,
        hosts: control_plane.hosts.as_ref(),
        labels: control_plane.labels.as_ref(),
        taints: control_plane.taints.as_ref(),
        is_schedulable: control_plane.schedulable.is_some_and(|key| key.value),
    });
    if let Some(group) = &workers_group {
        settings.nodes.extend(labels::check(&labels::Group {
            nodes: &workers,
            hosts: group.hosts.as_ref(),
            labels: group.labels.as_ref(),
            taints: group.taints.as_ref(),
            is_schedulable: false,
        }));
    }
    let balancer = endpoint.balancer.as_ref();
    labels::none_on(findings, balancer.and_then(|group| group.hosts.as_ref()));
    let voters = given(control_plane.count.as_ref(), control_plane.hosts.as_ref());
    if let Some(At {
        value: voters,
        span,
    }) = voters
    {
        voter_count(findings, voters, span);
    }

    let balancers = endpoint::balancers(findings, &ways, &endpoint, &file.span);
    let balancer_hosts = match &balancers {
        Some(Balancers::Quorate { hosts, .. }) => hosts.as_slice(),
        Some(Balancers::Shared(_) | Balancers::External | Balancers::Dns | Balancers::Nlb(_))
        | None => &[],
    };
    let everyone: Vec<&Found> = balancer_hosts
        .iter()
        .chain(&control_plane_nodes)
        .chain(&workers)
        .collect();
    hosts::unique(findings, &everyone);
    access::unique(findings, &everyone);
    hosts::zones(findings, &control_plane_nodes);

    let network = file.network.unwrap_or_default();
    let nets = nets::networks(findings, &network, subnet.as_ref(), &everyone, &file.span);
    let open_ports_for = nets::of_hosts(
        findings,
        network.open_ports_for.as_ref(),
        &everyone,
        nets.as_ref(),
    );
    endpoint::is_free(findings, balancers.as_ref(), &everyone, nets.as_ref());
    nets::room_for_nodes(
        findings,
        nets.as_ref(),
        network.cni.as_ref().map(|at| &at.value),
        control_plane_nodes.len() + workers.len(),
    );
    let resolved = endpoint::endpoint(
        findings,
        &endpoint,
        kind,
        name.as_ref(),
        balancers.as_ref(),
        // Before its conversion, a cluster may have no other address than that of its node.
        if may_exist
            && control_plane_nodes.len() == 1
            && matches!(balancers, Some(endpoint::Balancers::External))
        {
            &[]
        } else {
            &control_plane_nodes
        },
        &file.span,
    );
    operator.endpoint_host = endpoint
        .operator_host
        .as_ref()
        .and_then(|written| access::operator_host(findings, written))
        .filter(|host| resolved.as_ref().is_some_and(|own| own.name.host != *host));
    let cni = cni(network.cni);
    let without_kube_proxy = without_kube_proxy(findings, network.kube_proxy, &cni);
    let packages = components::packages(findings, file.components.as_ref(), kubernetes.as_deref());

    let (kind, nets, resolved, balancers) = (kind?, nets?, resolved?, balancers?);
    Some(components::with_exceptions(Spec {
        name: name?,
        kubernetes: kubernetes?,
        endpoint: resolved.name,
        balancer: balancers.spec(),
        hosts_file: resolved.hosts_file,
        control_plane: machines(control_plane_nodes),
        bring_up: bring_up.unwrap_or(match kind {
            ProviderKind::Local => BringUp::Together,
            ProviderKind::Ssh | ProviderKind::Terraform => BringUp::OneByOne,
        }),
        workers: machines(workers),
        network: NetworkSpec {
            cni,
            without_kube_proxy,
            open_ports_for,
            pods: nets.pods.text(),
            services: nets.services.text(),
        },
        provider: match kind {
            ProviderKind::Local => Provider::Local {
                subnet: subnet?.net.to_string(),
                system: provider.system.as_ref().map(|system| system.value).unwrap_or_default(),
            },
            ProviderKind::Ssh => Provider::Ssh,
            ProviderKind::Terraform => Provider::Terraform {
                directory: directory.to_owned(),
            },
        },
        timers,
        settings,
        backups,
        monitoring,
        drill,
        operator,
        installs_nothing: file.components.as_ref().is_some_and(|components| {
            matches!(&components.source, Some(source) if source.value == raw::Source::Hosts)
        }),
        bundle: file
            .components
            .and_then(|components| components.path)
            .map(|path| path.value),
        packages: packages?,
    }))
}

/// The number of hosts that a group names, including invalid ones.
fn given(count: Option<&At<u64>>, hosts: Option<&At<Vec<Host>>>) -> Key<u64> {
    match (count, hosts) {
        (Some(count), None) => Some(count.clone()),
        (None, Some(hosts)) => Some(At {
            value: hosts.value.len() as u64,
            span: hosts.span.clone(),
        }),
        // This was reported when the group was read.
        (None, None) | (Some(_), Some(_)) => None,
    }
}

fn kubernetes(
    findings: &mut Findings<'_>,
    key: Option<&At<String>>,
    provider: Option<ProviderKind>,
    may_exist: bool,
) -> Option<String> {
    let Some(At { value, span }) = key else {
        return Some(KUBERNETES.to_owned());
    };
    let value = value.strip_prefix(['v', 'V']).unwrap_or(value);
    let parts: Vec<&str> = value.split('.').collect();
    let number = |raw: &&str| {
        (raw.bytes().all(|b| b.is_ascii_digit()) && (raw.len() == 1 || !raw.starts_with('0')))
            .then(|| raw.parse::<u32>().ok())
            .flatten()
    };
    let numbers: Option<Vec<u32>> = parts.iter().map(number).collect();
    let minors = if may_exist { KNOWN } else { SUPPORTED };
    let supported = releases::listed(minors.clone());
    match numbers.as_deref() {
        Some([1, minor, _]) if minors.contains(minor) => Some(value.to_owned()),
        // Its owner may have upgraded the cluster by other means.
        Some([1, minor, _]) if minor > KNOWN.end() && provider != Some(ProviderKind::Local) => {
            findings.report(Code::UnknownVersion, span.clone(), releases::unknown(value));
            Some(value.to_owned())
        }
        Some([1, minor] | [1, minor, _])
            if !may_exist && (*KNOWN.start()..*SUPPORTED.start()).contains(minor) =>
        {
            let message = format!("Kubernetes {value} is only supported in an existing cluster");
            findings
                .report(Code::UnsupportedVersion, span.clone(), message)
                .label = format!("a new cluster needs {supported}");
            findings.help("the file of an existing cluster has `network: { cni: none }`, whichever pod network runs, and its hosts' addresses");
            findings.help("`quorate adopt` writes that file");
            None
        }
        Some([1, minor]) if minors.contains(minor) => {
            let found = findings.report(
                Code::InexactVersion,
                span.clone(),
                format!("`{value}` is not an exact version"),
            );
            found.label = "expected three numbers, as in 1.35.4".into();
            None
        }
        Some([_, _, _] | [_, _]) => {
            findings
                .report(
                    Code::UnsupportedVersion,
                    span.clone(),
                    format!("Kubernetes {value} is not supported"),
                )
                .label = format!("expected {supported}");
            None
        }
        _ => {
            let short: String = key?.value.chars().take(60).collect();
            let found = findings.report(
                Code::InexactVersion,
                span.clone(),
                format!("`{short}` is not an exact version"),
            );
            found.label = "expected three numbers, as in 1.35.4".into();
            None
        }
    }
}

/// Reports keys that belong to another provider.
fn keys_of_provider(
    findings: &mut Findings<'_>,
    provider: &raw::Provider,
    kind: Option<ProviderKind>,
) {
    let ssh_keys = [
        ("user", provider.user.as_ref().map(|at| &at.span)),
        ("port", provider.port.as_ref().map(|at| &at.span)),
        ("identity", provider.identity.as_ref().map(|at| &at.span)),
        ("sudo", provider.sudo.as_ref().map(|at| &at.span)),
    ];
    match kind {
        Some(ProviderKind::Local) => {
            for (key, span) in ssh_keys {
                if let Some(span) = span {
                    hosts::no_meaning(
                        findings,
                        span.clone(),
                        key,
                        "quorate logs in to local hosts as root with a generated key",
                    );
                }
            }
        }
        Some(ProviderKind::Ssh | ProviderKind::Terraform) => {
            if let Some(subnet) = &provider.subnet {
                hosts::no_meaning(
                    findings,
                    subnet.span.clone(),
                    "subnet",
                    "only local hosts get a network from quorate",
                );
            }
            if let Some(system) = &provider.system {
                hosts::no_meaning(
                    findings,
                    system.span.clone(),
                    "system",
                    "only local hosts get their operating system from quorate",
                );
            }
        }
        None => {}
    }
    match (kind, &provider.directory) {
        (Some(ProviderKind::Local | ProviderKind::Ssh), Some(directory)) => hosts::no_meaning(
            findings,
            directory.span.clone(),
            "directory",
            "only provider `terraform` reads hosts from a configuration",
        ),
        (Some(ProviderKind::Terraform) | None, _) | (_, None) => {}
    }
}

/// Reports a number of voters that quorate does not support, or that tolerates no failure.
fn voter_count(findings: &mut Findings<'_>, voters: u64, span: raw::Span) {
    let (message, label) = match voters {
        1 => {
            findings
                .report(
                    Code::OneControlPlaneNode,
                    span,
                    "a single control-plane node has no fault tolerance",
                )
                .label = "3 survive the loss of one".into();
            return;
        }
        3 | 5 | 7 => return,
        0 => (
            "a cluster needs control-plane nodes".to_owned(),
            "expected 1, 3, 5 or 7".to_owned(),
        ),
        2 => (
            "2 control-plane nodes have no fault tolerance: etcd needs both for a quorum"
                .to_owned(),
            "expected 1 or 3".to_owned(),
        ),
        n if n > 7 => (
            format!("{n} control-plane nodes are more than 7"),
            "expected 1, 3, 5 or 7".to_owned(),
        ),
        n => {
            let survive = n.saturating_sub(n / 2 + 1);
            (
                format!(
                    "{n} control-plane nodes survive the loss of {survive}, as {} do",
                    n - 1
                ),
                format!("expected {} or {}", n - 1, n + 1),
            )
        }
    };
    findings.report(Code::VoterCount, span, message).label = label;
}

/// The pod network's plugin. The caller has to read the text of a manifest, because this crate reads no files.
fn cni(key: Key<CniKey>) -> Cni {
    match key.map(|at| at.value) {
        None | Some(CniKey::Flannel) => Cni::Flannel,
        Some(CniKey::None) => Cni::None,
        Some(CniKey::Manifest(file)) => Cni::Manifest {
            file,
            text: String::new(),
        },
    }
}

/// Whether `kubeProxy` is `false`.
fn without_kube_proxy(findings: &mut Findings<'_>, key: Key<bool>, cni: &Cni) -> bool {
    let Some(key) = key.filter(|key| !key.value) else {
        return false;
    };
    if *cni == Cni::Flannel {
        let why = "Flannel does not replace kube-proxy: set `cni` to a pod network that does";
        hosts::no_meaning(findings, key.span, "kubeProxy: false", why);
    }
    true
}

/// The value of `bootstrap`, or of its earlier form `bringUp`.
fn bootstrap(
    findings: &mut Findings<'_>,
    key: Key<raw::Bootstrap>,
    earlier: Key<BringUp>,
) -> Option<BringUp> {
    let Some(key) = key else {
        return earlier.map(|at| at.value);
    };
    if let Some(earlier) = earlier {
        let why = "it is the earlier form of `bootstrap`: keep only one of them";
        hosts::no_meaning(findings, earlier.span, "bringUp", why);
    }
    Some(match key.value {
        raw::Bootstrap::Parallel => BringUp::Together,
        raw::Bootstrap::Serial => BringUp::OneByOne,
    })
}
