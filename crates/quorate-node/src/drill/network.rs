//! Drops packets with an nftables table of its own. Start at [`Filter::new`].
//!
//! The rules only match the cluster's addresses and the API's ports. A login may also need a VPN, a directory or a network disk.

use std::{collections::BTreeSet, fmt::Display, net::IpAddr};

use quorate_plan::{
    Spec,
    drill::{Injection, Traffic},
    observation::HostFacts,
    spec::ports::BALANCER_ON_CONTROL_PLANE,
};
use serde::{Deserialize, Serialize};

use super::{run, units, verify};
use crate::{
    error::ActionError,
    network::{packets, shared_address},
    system::{command::Tools, paths::Paths, resolve},
};

const TABLE: &str = "quorate-drill";

#[derive(Serialize, Deserialize)]
pub(super) struct Filter {
    commands: String,
    /// The units of keepalived that are stopped meanwhile. Without a link it releases its address, and no rule would keep it from announcing that.
    units: Vec<String>,
}

impl Filter {
    pub(super) async fn new(
        paths: &Paths,
        traffic: Traffic,
        injection: &Injection,
        spec: &Spec,
        facts: &HostFacts,
    ) -> Result<Self, ActionError> {
        let (mut others, mut ssh, mut units) = (
            injection.others.clone(),
            injection.ssh_ports.clone(),
            Vec::new(),
        );
        // The operator's own configuration of SSH may name another port.
        ssh.extend(
            facts
                .listening
                .get()?
                .iter()
                .filter(|(_, program)| program.starts_with("sshd"))
                .map(|(port, _)| port),
        );
        let mut endpoint = BTreeSet::new();
        if traffic == Traffic::All {
            endpoint.extend(resolve::resolve(paths, &Tools::default(), &spec.endpoint.host).await?);
            endpoint.extend(spec.shared_address());
            endpoint.retain(IpAddr::is_ipv4);
            others.extend(&endpoint);
            for unit in [shared_address::UNIT, "keepalived.service"] {
                if !units::is_stopped(unit).await? {
                    units.push(unit.to_owned());
                }
            }
        }
        others.retain(IpAddr::is_ipv4);
        let (mut api, port) = (
            BTreeSet::from([6443, BALANCER_ON_CONTROL_PLANE]),
            spec.endpoint.port,
        );
        // At a node's own address, an ingress controller may have the endpoint's port.
        let endpoint = match facts.kubeconfigs.get()?.is_empty() {
            true => {
                api.insert(port);
                None
            }
            false => (!endpoint.is_empty()).then(|| (set(&endpoint), port)),
        };
        Ok(Self {
            commands: commands(traffic, &set(&others), &set(&ssh), &set(&api), endpoint),
            units,
        })
    }

    pub(super) async fn add(&self) -> Result<(), ActionError> {
        run("nft", &[&self.commands]).await?;
        for unit in &self.units {
            units::stop(unit).await?;
        }
        verify("a dropped packet", || async {
            let chain = run("nft", &["list", "chain", "ip", TABLE, "lost"]).await?;
            Ok(chain
                .split_once("packets ")
                .is_some_and(|(_, count)| !count.starts_with('0')))
        })
        .await
    }

    /// Returns whether the rules were still there. The reload of a firewall may flush all tables.
    pub(super) async fn remove(&self) -> Result<bool, ActionError> {
        let was_there = packets::has_table(TABLE)?;
        if was_there {
            run("nft", &["delete", "table", "ip", TABLE]).await?;
        }
        for unit in &self.units {
            units::start_if_stopped(unit).await?;
        }
        verify("the rules to be gone", || async {
            Ok(!packets::has_table(TABLE)?)
        })
        .await?;
        Ok(was_there)
    }
}

fn set(items: &BTreeSet<impl Display>) -> String {
    format!(
        "{{ {} }}",
        items
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    )
}

/// One transaction. Its chains see packets as they are on the wire: before any address is translated, and after all are.
fn commands(
    traffic: Traffic,
    others: &str,
    ssh: &str,
    api: &str,
    endpoint: Option<(String, u16)>,
) -> String {
    let (from, to) = (
        format!("incoming ip saddr {others}"),
        format!("outgoing ip daddr {others}"),
    );
    let mut lost = match traffic {
        Traffic::All => vec![
            from,
            to,
            format!("incoming fib daddr type local tcp dport {api}"),
            format!("outgoing tcp sport {api}"),
            "outgoing ip protocol 112".into(),
        ],
        Traffic::Incoming => vec![from],
        Traffic::Tenth => vec![format!("{from} numgen random mod 10 == 0")],
        Traffic::EtcdPeers => [from, to]
            .iter()
            .flat_map(|host| ["sport", "dport"].map(|port| format!("{host} tcp {port} 2380")))
            .collect(),
    };
    if let Some((addresses, port)) = endpoint {
        lost.push(format!("incoming ip daddr {addresses} tcp dport {port}"));
        lost.push(format!("outgoing ip saddr {addresses} tcp sport {port}"));
    }
    let mut all = vec![
        format!("add table ip {TABLE}"),
        format!("add chain ip {TABLE} lost"),
        format!("add rule ip {TABLE} lost counter drop"),
    ];
    for (chain, hook, interface) in [
        ("incoming", "prerouting priority -300", "iif"),
        ("outgoing", "postrouting priority 300", "oif"),
    ] {
        all.push(format!(
            "add chain ip {TABLE} {chain} {{ type filter hook {hook}; }}"
        ));
        let kept = [
            format!("{interface} lo"),
            format!("tcp sport {ssh}"),
            format!("tcp dport {ssh}"),
        ];
        all.extend(kept.map(|packets| format!("add rule ip {TABLE} {chain} {packets} accept")));
    }
    all.extend(
        lost.iter()
            .map(|packets| format!("add rule ip {TABLE} {packets} goto lost")),
    );
    all.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoints_port_is_only_dropped_at_the_endpoints_address() {
        let endpoint = Some(("{ 10.0.0.5 }".to_owned(), 443));
        let text = commands(Traffic::All, "{ 10.0.0.2 }", "{ 22 }", "{ 6443 }", endpoint);
        let rules = Vec::from_iter(text.split("; ").filter(|rule| rule.contains("port 443")));
        assert_eq!(rules.len(), 2, "{text}");
        assert!(
            rules.iter().all(|rule| rule.contains("addr { 10.0.0.5 }")),
            "{text}"
        );
    }
}
