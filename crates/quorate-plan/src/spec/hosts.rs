//! Hosts in the cluster file: names, addresses, SSH access, and what has to be unique.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::Range,
    str::FromStr,
};

use super::{
    EtcdDevice, Machine, Ssh, access, device,
    findings::Findings,
    network::{Net, unusable},
    raw::{self, At, Host, ProviderKind},
};
use crate::{
    NodeName,
    primitives::{
        diagnostic::{Also, Code, Diagnostic},
        name::NameError,
        votes,
    },
};

/// A group of hosts: its key, and the rules for names and addresses of local hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    /// Its key in the file, for messages.
    key: &'static str,
    /// The prefix of generated names: cp-1, cp-2, …
    prefix: &'static str,
    /// Last byte of the first host's address.
    first: u32,
    /// Minimum number of hosts.
    least: u64,
    /// Maximum number of local hosts.
    most: u64,
    /// Maximum number of existing hosts.
    most_given: u64,
}

/// Maximum length of a host name in Linux.
const HOST_NAME_LENGTH_MAX: usize = 64;

/// When connections between local hosts are cut, this word stands for everything that is no local host.
const OUTSIDE: &str = "outside";

impl Group {
    pub(super) const CONTROL_PLANE: Self = Self {
        key: "controlPlane",
        prefix: "cp",
        first: 11,
        // The number of control-plane nodes has its own message.
        least: 0,
        most: 89,
        most_given: 89,
    };
    pub(super) const WORKERS: Self = Self {
        key: "workers",
        prefix: "w",
        first: 101,
        least: 0,
        most: 99,
        // The maximum number of nodes that Kubernetes supports.
        most_given: 5000,
    };
    pub(super) const BALANCERS: Self = Self {
        key: "endpoint.balancer",
        prefix: "lb",
        first: 201,
        least: 1,
        most: 9,
        most_given: 9,
    };
}

impl Group {
    /// The position, from 0, for which `count` generates that name. `None`: it is no generated name.
    fn number_of(self, name: &NodeName) -> Option<u32> {
        let number = name.as_str().strip_prefix(self.prefix)?.strip_prefix('-')?;
        let number: u32 = number.parse().ok()?;
        (u64::from(number) <= self.most).then(|| number.checked_sub(1))?
    }
}

/// A host whose name and address are known.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) name: NodeName,
    pub(super) name_span: Range<usize>,
    pub(super) address: Ipv4Addr,
    pub(super) address_span: Range<usize>,
    pub(super) group: Group,
    pub(super) machine: Machine,
}

/// How hosts are created or reached.
pub(super) struct Ways<'p> {
    pub(super) kind: Option<ProviderKind>,
    /// The network of local hosts.
    pub(super) subnet: Option<Net>,
    pub(super) provider: &'p raw::Provider,
}

impl Ways<'_> {
    /// The hosts of a group. Invalid hosts were reported, and are left out.
    pub(super) fn group(
        &self,
        findings: &mut Findings<'_>,
        group: Group,
        count: Option<&At<u64>>,
        hosts: Option<&At<Vec<Host>>>,
        span: &Range<usize>,
    ) -> Vec<Found> {
        match (count, hosts) {
            (Some(count), Some(hosts)) => {
                let found = findings.report(
                    Code::CountOrHosts,
                    hosts.span.clone(),
                    format!("{} has both `count` and `hosts`", group.key),
                );
                found.label = "the list".into();
                found.also.push(Also {
                    span: count.span.clone(),
                    label: "the count".into(),
                });
                Vec::new()
            }
            // A group that is missing completely has no position in the text, and was reported as missing.
            (None, None) if span.is_empty() => Vec::new(),
            (None, None) => {
                findings
                    .report(
                        Code::CountOrHosts,
                        span.clone(),
                        format!("{} has neither `count` nor `hosts`", group.key),
                    )
                    .label = "expected `count` or `hosts`".into();
                Vec::new()
            }
            (Some(count), None) => self.counted(findings, group, count),
            (None, Some(hosts)) => {
                let most = match self.kind {
                    Some(ProviderKind::Local) => group.most,
                    Some(ProviderKind::Ssh | ProviderKind::Terraform) | None => group.most_given,
                };
                let seen = hosts.value.len() as u64;
                if !(group.least..=most).contains(&seen) {
                    out_of_range(findings, group, most, seen, &hosts.span);
                }
                hosts
                    .value
                    .iter()
                    .zip(0..)
                    .filter_map(|(host, i)| self.listed(findings, group, host, i))
                    .collect()
            }
        }
    }

    fn counted(&self, findings: &mut Findings<'_>, group: Group, count: &At<u64>) -> Vec<Found> {
        if let Some(ProviderKind::Ssh | ProviderKind::Terraform) = self.kind {
            let found = findings.report(
                Code::CountNeedsLocal,
                count.span.clone(),
                "`count` creates hosts, which requires provider `local`",
            );
            found.label = "which ones?".into();
            found
                .help
                .push("list them: `hosts: [{ name: …, address: … }, …]`".into());
            return Vec::new();
        }
        if !(group.least..=group.most).contains(&count.value) {
            out_of_range(findings, group, group.most, count.value, &count.span);
            return Vec::new();
        }
        let Some(subnet) = self.subnet else {
            return Vec::new();
        };
        (0..)
            .zip(0..count.value)
            .map(|(i, _)| {
                let address = subnet.nth(group.first + i);
                Found {
                    name: format!("{}-{}", group.prefix, i + 1)
                        .parse()
                        .expect("a prefix and a number is a name"),
                    name_span: count.span.clone(),
                    address,
                    address_span: count.span.clone(),
                    group,
                    machine: Machine {
                        address: address.into(),
                        zone: None,
                        etcd_device: None,
                        ssh: local_ssh(),
                    },
                }
            })
            .collect()
    }

    fn listed(
        &self,
        findings: &mut Findings<'_>,
        group: Group,
        host: &Host,
        i: u32,
    ) -> Option<Found> {
        let name = host
            .name
            .as_ref()
            .and_then(|name| Some((self.name(findings, name)?, name.span.clone())));
        let address = match &host.address {
            Some(written) => self
                .address(findings, written)
                .map(|address| (address, written.span.clone())),
            None => match (self.kind, self.subnet) {
                (Some(ProviderKind::Ssh | ProviderKind::Terraform), _) => {
                    let span = host.name.as_ref().map_or(&host.span, |name| &name.span);
                    findings
                        .report(
                            Code::MissingAddress,
                            span.clone(),
                            "an existing host needs an address",
                        )
                        .label = "no `address` here".into();
                    None
                }
                // A host with a generated name gets the address that belongs to this name by `count`. So a name keeps its address when other hosts
                // are added or removed.
                (Some(ProviderKind::Local), Some(subnet)) => Some((
                    subnet.nth(
                        group.first
                            + name
                                .as_ref()
                                .and_then(|(name, _)| group.number_of(name))
                                .unwrap_or(i),
                    ),
                    name.as_ref()
                        .map_or(host.span.clone(), |(_, span)| span.clone()),
                )),
                (Some(ProviderKind::Local) | None, _) => None,
            },
        };
        let mut ssh = match self.kind? {
            ProviderKind::Local => {
                let keys = [
                    ("sshAddress", host.ssh_address.as_ref().map(|at| &at.span)),
                    ("user", host.user.as_ref().map(|at| &at.span)),
                    ("port", host.port.as_ref().map(|at| &at.span)),
                    ("identity", host.identity.as_ref().map(|at| &at.span)),
                    ("sudo", host.sudo.as_ref().map(|at| &at.span)),
                ];
                for (key, span) in keys {
                    if let Some(span) = span {
                        no_meaning(
                            findings,
                            span.clone(),
                            key,
                            "quorate logs in to local hosts as root with a generated key",
                        );
                    }
                }
                local_ssh()
            }
            ProviderKind::Ssh | ProviderKind::Terraform => self.ssh(findings, host),
        };
        let etcd_device = self.etcd_device(findings, group, host);
        let ((name, name_span), (address, address_span)) = (name?, address?);
        ssh.address.take_if(|own| *own == IpAddr::V4(address));
        Some(Found {
            name,
            name_span,
            address,
            address_span,
            group,
            machine: Machine {
                address: address.into(),
                zone: host.zone.as_ref().map(|at| at.value.clone()),
                etcd_device,
                ssh,
            },
        })
    }

    /// Parses a host's name. Kubernetes' rules for node names apply, and a local host's machine has the same name.
    fn name(&self, findings: &mut Findings<'_>, written: &At<String>) -> Option<NodeName> {
        let name: NodeName = parsed(findings, written)?;
        let why = match self.kind {
            Some(ProviderKind::Local) if name.as_str() == OUTSIDE => {
                "`outside` is reserved for everything except the local hosts".to_owned()
            }
            Some(ProviderKind::Local) if name.as_str().len() > HOST_NAME_LENGTH_MAX => format!(
                "a local host's name is also its machine name: expected at most {HOST_NAME_LENGTH_MAX} characters, found {}",
                name.as_str().len()
            ),
            Some(_) | None => return Some(name),
        };
        bad_name(findings, written, why);
        None
    }

    fn etcd_device(
        &self,
        findings: &mut Findings<'_>,
        group: Group,
        host: &Host,
    ) -> Option<EtcdDevice> {
        let Some(written) = &host.etcd_device else {
            return host.etcd_volume.clone();
        };
        let why = match self.kind {
            Some(ProviderKind::Local) => "local hosts have one disk",
            Some(ProviderKind::Ssh | ProviderKind::Terraform) | None
                if group != Group::CONTROL_PLANE =>
            {
                "etcd runs only on control-plane nodes"
            }
            Some(ProviderKind::Ssh | ProviderKind::Terraform) | None => {
                return device::device(findings, written);
            }
        };
        no_meaning(findings, written.span.clone(), "etcdDevice", why);
        None
    }

    fn address(&self, findings: &mut Findings<'_>, written: &At<String>) -> Option<Ipv4Addr> {
        let address = ipv4(findings, written)?;
        let Some(subnet) = self.subnet else {
            return Some(address);
        };
        if !subnet.contains(address) {
            findings
                .report(
                    Code::OutsideSubnet,
                    written.span.clone(),
                    format!("{address} is outside the local hosts' network"),
                )
                .label = format!("expected an address of {subnet}");
            return None;
        }
        let why = match subnet.offset(address) {
            0 => "the network's own",
            1 => "this machine's address on the bridge",
            255 => "the broadcast address",
            _ => return Some(address),
        };
        findings
            .report(
                Code::UnusableAddress,
                written.span.clone(),
                format!("no host can have {address}"),
            )
            .label = format!("it is {why}");
        None
    }

    fn ssh(&self, findings: &mut Findings<'_>, host: &Host) -> Ssh {
        let user = host
            .user
            .as_ref()
            .or(self.provider.user.as_ref())
            .map_or("root", |at| at.value.as_str());
        let either = |a: Option<&At<bool>>, b: Option<&At<bool>>| a.or(b).map(|at| at.value);
        Ssh {
            address: host
                .ssh_address
                .as_ref()
                .and_then(|written| access::ssh_address(findings, written)),
            user: user.to_owned(),
            port: host
                .port
                .as_ref()
                .or(self.provider.port.as_ref())
                .map_or(22, |at| at.value),
            identity: host
                .identity
                .as_ref()
                .or(self.provider.identity.as_ref())
                .map(|at| at.value.clone()),
            sudo: either(host.sudo.as_ref(), self.provider.sudo.as_ref()).unwrap_or(user != "root"),
        }
    }
}

/// `quorate` reaches local hosts as root, with a key that it creates for them.
fn local_ssh() -> Ssh {
    Ssh {
        address: None,
        user: "root".into(),
        port: 22,
        identity: None,
        sudo: false,
    }
}

fn out_of_range(
    findings: &mut Findings<'_>,
    group: Group,
    most: u64,
    seen: u64,
    span: &Range<usize>,
) {
    findings
        .report(
            Code::CountRange,
            span.clone(),
            format!("{} cannot have {seen} hosts", group.key),
        )
        .label = format!("expected {} to {most}", group.least);
}

/// Parses a name. `None`: it is invalid, which is reported together with the nearest valid one.
pub(super) fn parsed<N: FromStr<Err = NameError>>(
    findings: &mut Findings<'_>,
    written: &At<String>,
) -> Option<N> {
    let error = match written.value.parse() {
        Ok(name) => return Some(name),
        Err(error) => error,
    };
    let found = bad_name(findings, written, error.expected);
    let dashed = written.value.to_ascii_lowercase().replace(['_', ' '], "-");
    let near = [dashed.clone(), dashed.replace('.', "-")];
    if let Some(near) = near.iter().find(|near| near.parse::<N>().is_ok()) {
        found.help.push(format!("`{near}` is a valid name"));
    }
    None
}

fn bad_name<'f>(
    findings: &'f mut Findings<'_>,
    written: &At<String>,
    label: String,
) -> &'f mut Diagnostic {
    let short: String = written.value.chars().take(60).collect();
    let found = findings.report(
        Code::BadName,
        written.span.clone(),
        format!("`{short}` is not a name"),
    );
    found.label = label;
    found
}

pub(super) fn no_meaning(findings: &mut Findings<'_>, span: Range<usize>, key: &str, why: &str) {
    findings
        .report(
            Code::NoMeaning,
            span,
            format!("`{key}` has no meaning here"),
        )
        .label = why.to_owned();
}

/// Parses an IPv4 address that a host can have.
pub(super) fn ipv4(findings: &mut Findings<'_>, written: &At<String>) -> Option<Ipv4Addr> {
    let raw = written.value.trim_start_matches('[').trim_end_matches(']');
    if raw.parse::<Ipv6Addr>().is_ok() {
        findings
            .report(
                Code::Ipv6,
                written.span.clone(),
                "IPv6 is not supported here",
            )
            .label = "expected an IPv4 address".into();
        return None;
    }
    let Ok(address) = written.value.parse::<Ipv4Addr>() else {
        let short: String = written.value.chars().take(60).collect();
        let found = findings.report(
            Code::NotAnAddress,
            written.span.clone(),
            format!("`{short}` is not an IP address"),
        );
        found.label = "expected an address such as 10.0.1.11".into();
        if written.value.contains('/') {
            found.help.push("write it without the prefix length".into());
        } else if written.value.contains(':') {
            found
                .help
                .push("the SSH port has a separate key: `port`".into());
        }
        return None;
    };
    if let Some(why) = unusable(address) {
        findings
            .report(
                Code::UnusableAddress,
                written.span.clone(),
                format!("no host can have {address}"),
            )
            .label = format!("it is {why}");
        return None;
    }
    Some(address)
}

/// Reports hosts that have the same name or the same address.
pub(super) fn unique(findings: &mut Findings<'_>, everyone: &[&Found]) {
    let mut names: BTreeMap<&NodeName, &Found> = BTreeMap::new();
    let mut addresses: BTreeMap<IpAddr, &Found> = BTreeMap::new();
    for host in everyone {
        if let Some(first) = names.insert(&host.name, host) {
            let found = findings.report(
                Code::DuplicateName,
                host.name_span.clone(),
                format!("two hosts are called `{}`", host.name),
            );
            found.label = format!("in {}", host.group.key);
            if first.name_span != host.name_span {
                found.also.push(Also {
                    span: first.name_span.clone(),
                    label: format!("and in {}", first.group.key),
                });
            }
        }
        if let Some(first) = addresses.insert(host.machine.address, host) {
            let balances = |found: &Found| found.group == Group::BALANCERS;
            let shared = balances(first) != balances(host);
            let (code, message) = if shared {
                (
                    Code::BalancerOnControlPlane,
                    format!(
                        "the load balancer `{}` and `{}` are the same host",
                        first.name, host.name
                    ),
                )
            } else {
                (
                    Code::DuplicateAddress,
                    format!(
                        "`{}` and `{}` have the same address, {}",
                        first.name, host.name, host.address
                    ),
                )
            };
            let found = findings.report(code, host.address_span.clone(), message);
            found.label = format!("`{}`", host.name);
            if shared {
                found
                    .notes
                    .push("kube-apiserver holds port 6443 on every address of its host".into());
            }
            if first.address_span != host.address_span {
                found.also.push(Also {
                    span: first.address_span.clone(),
                    label: format!("`{}`", first.name),
                });
            }
        }
    }
}

/// Reports control-plane nodes whose zones reduce the number of failures that they tolerate.
pub(super) fn zones(findings: &mut Findings<'_>, control_plane_nodes: &[Found]) {
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    for control_plane_node in control_plane_nodes {
        // Zones are only judged if every control-plane node has one.
        let Some(zone) = &control_plane_node.machine.zone else {
            return;
        };
        *zones.entry(zone).or_default() += 1;
    }
    let Some((zone, most)) = zones
        .iter()
        .map(|(zone, n)| (*zone, *n))
        .max_by_key(|(_, n)| *n)
    else {
        return;
    };
    let span = control_plane_nodes[0].name_span.clone();
    if control_plane_nodes.len() > 1 && zones.len() == 1 {
        findings
            .report(
                Code::OneZone,
                span,
                format!("all {most} control-plane nodes are in zone `{zone}`"),
            )
            .label = "spread them over three zones".into();
    } else if control_plane_nodes.len() > 1
        && control_plane_nodes.len() - most < votes::needed(control_plane_nodes.len())
    {
        findings
            .report(
                Code::TwoZones,
                span,
                format!(
                    "{most} of {} control-plane nodes are in zone `{zone}`: its loss stops the cluster",
                    control_plane_nodes.len()
                ),
            )
            .label = "spread them over three zones".into();
    }
}

/// The machines of these hosts, by name.
pub(super) fn machines(found: Vec<Found>) -> BTreeMap<NodeName, Machine> {
    found
        .into_iter()
        .map(|found| (found.name, found.machine))
        .collect()
}
