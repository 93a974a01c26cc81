//! The host's firewall admits the cluster's traffic.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation, Spec,
    kubeadm::Peer,
    observation::Firewall,
    primitives::{digest::digest, families},
    spec::{
        self,
        ports::{self, Protocol},
    },
};

/// An active firewalld or ufw has these rules, now and after a boot. No rule is removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PortsOpened {
    /// This host.
    pub node: Peer,
    /// TCP ports of the API, which are open for everyone.
    pub api: BTreeSet<u16>,
    /// The ports that are only open for `sources`.
    pub internal: BTreeSet<(Protocol, u16)>,
    /// The addresses or networks of the cluster's hosts.
    pub sources: Vec<String>,
    /// The networks of pods, whose packets are accepted and forwarded. `None`: the host runs no pods.
    pub pods: Option<String>,
    /// Networks, each with a TCP port at which it may read metrics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metrics: Vec<(String, u16)>,
}

impl PortsOpened {
    /// The rules for a host of the cluster file. Without `network.openPortsFor`, the sources are the hosts' own addresses.
    pub fn of(spec: &Spec, node: &NodeName) -> Option<Self> {
        let (_, machine, role) = spec.machines().find(|(name, ..)| *name == node)?;
        let mut internal: BTreeSet<_> =
            ports::essential(spec, spec::Role::ControlPlane, role).collect();
        let api: BTreeSet<u16> = match role {
            spec::Role::ControlPlane => {
                internal.insert((Protocol::Tcp, ports::BACKUP_COPY));
                let shared = spec
                    .shared_address()
                    .map(|_| ports::BALANCER_ON_CONTROL_PLANE);
                shared
                    .into_iter()
                    .chain([Spec::apiserver(machine).port()])
                    .collect()
            }
            spec::Role::Balancer => [spec.endpoint.port].into(),
            spec::Role::Worker => BTreeSet::new(),
        };
        internal.retain(|(_, port)| !api.contains(port));
        let mut sources = spec.network.open_ports_for.clone();
        if sources.is_empty() {
            sources.extend(
                spec.control_plane
                    .values()
                    .chain(spec.workers.values())
                    .map(|machine| machine.address.to_string()),
            );
        }
        let metrics = spec.monitoring.metrics_from().iter().flat_map(|network| {
            let ports = ports::of_metrics(spec, node).into_iter();
            ports.map(|port| (network.clone(), port))
        });
        Some(Self {
            metrics: metrics.collect(),
            node: Peer {
                name: node.clone(),
                address: machine.address,
            },
            api,
            internal,
            sources,
            pods: (role != spec::Role::Balancer).then(|| spec.network.pods.clone()),
        })
    }

    /// What a host records after it has added the rules.
    pub fn digest(&self, firewall: Firewall) -> String {
        digest(&(self, firewall))
    }

    /// One line for a shell, which adds the rules. Quorate prints it, or runs it.
    pub fn commands(&self, firewall: Firewall) -> String {
        // A saved plan could contain any text.
        let plain = |network: &str| {
            network.replace(|c: char| !(c.is_ascii_hexdigit() || ".:/".contains(c)), "")
        };
        let (ipv6_sources, sources): (Vec<String>, Vec<String>) = (self.sources.iter())
            .map(|source| plain(source))
            .partition(|source| families::is_ipv6(source));
        let mut for_all: Vec<String> = self
            .api
            .iter()
            .map(|port| match firewall {
                Firewall::Ufw => format!("ufw allow {port}/tcp"),
                Firewall::Firewalld => {
                    format!("firewall-cmd -q $p --zone=$z --add-port={port}/tcp")
                }
            })
            .collect();
        let pods = self.pods.iter().flat_map(|pods| families::ranges(pods));
        for_all.extend(pods.map(plain).map(|pods| match firewall {
            Firewall::Ufw => format!("ufw allow from {pods}; ufw route allow from {pods}"),
            Firewall::Firewalld => format!("firewall-cmd -q $p --zone=trusted --add-source={pods}"),
        }));
        let rules: Vec<String> = self
            .internal
            .iter()
            .map(|(protocol, port)| match (firewall, protocol) {
                (Firewall::Ufw, Protocol::Vrrp) => "'proto vrrp'".to_owned(),
                (Firewall::Ufw, _) => format!("'port {port} proto {}'", protocol.name()),
                (Firewall::Firewalld, Protocol::Vrrp) => "'protocol value=112'".to_owned(),
                (Firewall::Firewalld, _) => {
                    format!("'port port={port} protocol={}'", protocol.name())
                }
            })
            .collect();
        let add = match firewall {
            Firewall::Ufw => "ufw allow from $s to any $r",
            Firewall::Firewalld => {
                "firewall-cmd -q $p --zone=$z --add-rich-rule=\"rule family=ipv4 source address=$s $r accept\""
            }
        };
        if !rules.is_empty() {
            for_all.push(format!(
                "for s in {}; do for r in {}; do {add}; done; done",
                sources.join(" "),
                rules.join(" ")
            ));
        }
        // Only the pod network's tunnels use IPv6.
        let for_pods = Vec::from_iter(
            (self.internal.iter().zip(&rules))
                .filter(|((protocol, _), _)| *protocol == Protocol::Udp)
                .map(|(_, rule)| rule.as_str()),
        );
        if !for_pods.is_empty() && !ipv6_sources.is_empty() {
            for_all.push(format!(
                "for s in {}; do for r in {}; do {}; done; done",
                ipv6_sources.join(" "),
                for_pods.join(" "),
                add.replace("ipv4", "ipv6")
            ));
        }
        for_all.extend(self.metrics.iter().map(|(network, port)| {
            let rule = match firewall {
                Firewall::Ufw => format!("port {port} proto tcp"),
                Firewall::Firewalld => format!("port port={port} protocol=tcp"),
            };
            add.replace("$s", &plain(network)).replace("$r", &rule)
        }));
        let (all, address) = (for_all.join("; "), self.node.address);
        match firewall {
            Firewall::Ufw => all,
            // A reload would discard the rules that the owner has not saved.
            Firewall::Firewalld => format!(
                "z=$(firewall-cmd --get-zone-of-interface=$(ip -o address show to {address} | cut -d' ' -f2) 2>/dev/null) \
                 || z=$(firewall-cmd --get-default-zone); for p in '' --permanent; do {all}; done"
            ),
        }
    }
}

impl EndState for PortsOpened {
    fn sentence(&self) -> String {
        "the firewall admits the cluster's traffic".to_owned()
    }

    fn details(&self) -> Vec<String> {
        let api = self
            .api
            .iter()
            .map(|port| format!("TCP {port} for everyone"));
        let internal = self.internal.iter().map(|(protocol, port)| {
            let is_admitted = |one: &&str| *protocol == Protocol::Udp || !families::is_ipv6(one);
            let sources =
                Vec::from_iter(self.sources.iter().map(String::as_str).filter(is_admitted));
            format!("{} for {}", protocol.with(*port), sources.join(", "))
        });
        let metrics = self
            .metrics
            .iter()
            .map(|(network, port)| format!("TCP {port} for {network}"));
        api.chain(internal)
            .chain(metrics)
            .chain(
                self.pods
                    .iter()
                    .map(|pods| format!("everything for {pods}")),
            )
            .collect()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 300,
            change: Needed::None,
            host: Some(&self.node),
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        if let Some(system) = seen.host(on)?.system()?
            && let Some(firewall) = system.firewall
            && system.opened != Some(self.digest(firewall))
        {
            found.note(firewall.name(), "with the cluster's rules", "other rules");
        }
        Ok(())
    }
}
