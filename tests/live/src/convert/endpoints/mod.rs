//! Endpoints that Quorate does not manage: the owner's load balancer, and DNS records. Other chains with such an endpoint use the functions here.
//! Start at [`CHAIN`].

mod dns;
mod rolled_back;

use std::{fs, net::SocketAddr};

use anyhow::Result;

use super::conversion::{CONTROL_PLANE, endpoint, pinned};
use crate::{
    catalogue::{Chain, DEFAULT, Scenario, Tier},
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
        stage::Stage,
    },
};

pub const CHAIN: Chain = Chain {
    name: "convert-endpoints",
    tier: Tier::Full,
    kubernetes: DEFAULT,
    needs: &[],
    scenarios: &[
        Scenario {
            name: "convert-ways",
            about: "under load: one control-plane node behind its owner's load balancer and behind DNS records, up to the client check and back",
            run: |stage| stage.shared(Cluster::create, rolled_back::run),
        },
        Scenario {
            name: "convert-dns",
            about: "under load: a full conversion with DNS records alone, then the first control-plane node loses power",
            run: |stage| stage.shared(Cluster::create, dns::run),
        },
    ],
};

const NAME: &str = "live-endpoints";
const SUBNET: &str = "172.31.78.0/24";

/// The host of the owner's load balancer.
pub const LB: &str = "lb-1";

/// The shared cluster. Each scenario writes its own cluster file and DNS records.
struct Cluster {
    foreign: Foreign,
}

impl Cluster {
    fn create(stage: &mut Stage) -> Result<Self> {
        let foreign = Foreign::make(stage, NAME, SUBNET, &Shape::default())?;
        let file = cluster_file(stage, &foreign.hosts, NAME, "dns")?;
        trusted(stage, &foreign.hosts, &file)?;
        Ok(Self { foreign })
    }
}

/// Sets the endpoint's DNS records on every host that needs them.
pub fn points_to(hosts: &Bare, cluster: &str, to: &[&str]) -> Result<()> {
    let name = endpoint(cluster);
    let mut lines = String::new();
    for host in to {
        lines += &format!("{} {name}\n", hosts.address(host)?);
    }
    for host in CONTROL_PLANE.iter().chain(&WORKERS) {
        let script = format!(
            "grep -v ' {name}$' /etc/hosts >/etc/hosts.new || true\ncat >>/etc/hosts.new <<'END'\n{lines}END\nmv /etc/hosts.new /etc/hosts"
        );
        hosts.run(host, &script)?;
    }
    Ok(())
}

pub fn server(hosts: &Bare, host: &str) -> Result<SocketAddr> {
    Ok(SocketAddr::new(hosts.address(host)?.into(), 6443))
}

pub fn trusted(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    pinned(
        stage,
        hosts,
        file,
        &[&CONTROL_PLANE[..], &WORKERS[..]].concat(),
    )
}

/// Writes the file of the converted cluster: three control-plane nodes and an endpoint of this kind.
pub fn cluster_file(stage: &Stage, hosts: &Bare, name: &str, kind: &str) -> Result<String> {
    let list = |names: &[&str]| -> Result<String> {
        let mut text = String::from("  hosts:\n");
        for name in names {
            text += &format!(
                "  - {{ name: {name}, address: {} }}\n",
                hosts.address(name)?
            );
        }
        Ok(text)
    };
    let text = format!(
        "apiVersion: quorate/v1\nname: {name}\nkubernetes: {}\nnetwork: {{ cni: none }}\n\
         components: {{ source: bundle, path: {} }}\n",
        stage.kubernetes(),
        stage.bundle.display()
    ) + &format!(
        "endpoint: {{ host: {}, balancer: {{ kind: {kind} }} }}\nprovider: {{ kind: ssh, user: root, identity: {} }}\n",
        endpoint(name),
        hosts.identity(FIRST_NODE)?.display()
    ) + "controlPlane:\n"
        + &list(&CONTROL_PLANE)?
        + "workers:\n"
        + &list(&WORKERS)?;
    let file = stage.directory.join(format!("{kind}.yaml"));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}
