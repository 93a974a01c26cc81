//! The host has ownership marker, kernel settings and host names.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, Spec,
    derived::next_boot,
    observation::{FileKind, HostMark},
};

/// The host has the cluster's ownership marker, the kernel settings and the managed lines of `/etc/hosts`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Prepared {
    /// The ownership marker.
    pub mark: HostMark,
    /// Kernel settings by name. If a value is a number, the host may have a higher one.
    pub sysctls: BTreeMap<String, String>,
    /// Managed lines of `/etc/hosts`. Empty if users manage name resolution themselves.
    pub hosts_file: BTreeMap<String, IpAddr>,
}

impl Prepared {
    /// The kernel setting with which a host forwards IPv6.
    pub const IPV6_FORWARDING: &str = "net.ipv6.conf.all.forwarding";

    /// Without kernel settings: those of the host stay.
    pub(crate) fn marked(spec: &Spec, node: &NodeName) -> Self {
        Self {
            mark: HostMark {
                cluster: spec.name.clone(),
                node: node.clone(),
                disposable: spec.local(),
            },
            sysctls: BTreeMap::new(),
            hosts_file: Self::hosts_file(spec),
        }
    }

    /// The managed lines of `/etc/hosts` on all hosts of a cluster.
    pub(crate) fn hosts_file(spec: &Spec) -> BTreeMap<String, IpAddr> {
        match (spec.hosts_file, spec.endpoint_address()) {
            (true, Some(address)) if spec.endpoint.host.parse::<IpAddr>().is_err() => {
                [(spec.endpoint.host.clone(), address)].into()
            }
            _ => BTreeMap::new(),
        }
    }
}

impl EndState for Prepared {
    fn sentence(&self) -> String {
        "ownership marker, kernel settings and host names are in place".to_owned()
    }

    fn details(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "ownership marker: cluster {}, node {}",
            self.mark.cluster, self.mark.node
        )];
        lines.extend(
            self.sysctls
                .iter()
                .map(|(name, value)| format!("{name} = {value}")),
        );
        lines.extend(
            self.hosts_file
                .iter()
                .map(|(name, address)| format!("/etc/hosts: {address} {name}")),
        );
        lines
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 60,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        let mark = &self.mark;
        let sysctls = &self.sysctls;
        let hosts_file = &self.hosts_file;
        match facts.mark.get()? {
            Some(seen) if seen == mark => {}
            Some(seen) => found.note(
                "mark",
                format_args!("{} as {}", mark.cluster, mark.node),
                format_args!("{} as {}", seen.cluster, seen.node),
            ),
            None => found.note(
                "mark",
                format_args!("{} as {}", mark.cluster, mark.node),
                "none",
            ),
        }
        let seen = facts.sysctls.get()?;
        for (name, wanted) in sysctls {
            match seen.get(name) {
                Some(value) if at_least(value, wanted) => {}
                Some(value) => found.note(name, wanted, value),
                None => found.note(name, wanted, "nothing"),
            }
        }
        if !sysctls.is_empty() && next_boot::lacks(facts, FileKind::KernelSettings) {
            found.note("kernel settings", "kept for the next boot", "not kept");
        }
        let seen = facts.hosts_file.get()?;
        for (name, wanted) in hosts_file {
            match seen.get(name) {
                Some(address) if address == wanted => {}
                Some(address) => found.note(format_args!("/etc/hosts: {name}"), wanted, address),
                None => found.note(format_args!("/etc/hosts: {name}"), wanted, "nothing"),
            }
        }
        Ok(())
    }
}

/// Whether a value is equal to the wanted one, or a higher number. Quorate never lowers a limit.
fn at_least(seen: &str, wanted: &str) -> bool {
    match (seen.parse::<u64>(), wanted.parse::<u64>()) {
        (Ok(seen), Ok(wanted)) => seen >= wanted,
        _ => seen == wanted,
    }
}
