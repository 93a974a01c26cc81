//! An old cluster with its certificates in `/etc/kubernetes/ssl`, a registry, and the file that `adopt` writes. Start at [`Cluster::create`].

use std::{fs, net::Ipv4Addr, process::Output, time::Duration};

use anyhow::Result;

use super::images;
use crate::{
    convert::conversion::pinned,
    harness::{
        foreign::{FIRST_NODE, Foreign, Names, Shape},
        judge::ETCDCTL,
        stage::{Stage, said},
    },
    servers::registry::{Registry, WITH_MIRRORS},
    upgrade::minor::KUBECTL,
};

pub(super) const NAME: &str = "live-old";
const SUBNET: &str = "172.31.161.0/24";
const GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 31, 161, 1);

pub(super) const WITHIN: Duration = Duration::from_secs(180);

/// No package of Kubernetes installs etcd's programs.
const WITHOUT_ETCD: &str =
    "mkdir /opt/judge; mv /usr/local/bin/etcdctl /opt/judge; rm /usr/local/bin/etcd*";

pub(super) struct Cluster {
    pub foreign: Foreign,
    pub file: String,
    _registry: Registry,
}

impl Cluster {
    /// `versions` begins with the cluster's own.
    pub fn create(
        stage: &mut Stage,
        versions: &[&str],
        names: Names,
        shape: Shape,
    ) -> Result<Self> {
        let archives = images::archives(stage)?;
        let shape = Shape {
            everywhere: shape.everywhere + WITH_MIRRORS + WITHOUT_ETCD,
            cluster: shape.cluster + "certificatesDir: /etc/kubernetes/ssl\n",
            ..shape
        };
        let foreign = Foreign::make_of(stage, NAME, SUBNET, names, &shape)?;
        let registry = Registry::start_old(stage, GATEWAY, &versions[1..], &archives)?;
        for host in foreign.hosts.running()? {
            foreign.hosts.run(&host, &registry.as_mirror())?;
        }
        Ok(Self {
            foreign,
            file: stage.directory.join("old.yaml").display().to_string(),
            _registry: registry,
        })
    }

    /// Lets `adopt` write the file from these options with a host, and from `more`. Returns its report.
    pub fn adopt(
        &self,
        stage: &mut Stage,
        named: &[(&str, &str)],
        more: &[&str],
    ) -> Result<Output> {
        let hosts = &self.foreign.hosts;
        let options = named
            .iter()
            .map(|(option, host)| Ok(format!("{option}={host}={}", hosts.address(host)?)))
            .collect::<Result<Vec<_>>>()?;
        let mut command = [
            &[
                "adopt",
                &self.file,
                "--name",
                NAME,
                "--kubernetes",
                stage.kubernetes(),
            ],
            more,
        ]
        .concat();
        command.extend(options.iter().map(String::as_str));
        // It cannot log in yet.
        stage.say(&said(&stage.quorate(&command)?));
        self.edit(
            "user: root",
            &format!(
                "user: root, identity: {}",
                hosts.identity(FIRST_NODE)?.display()
            ),
        )?;
        let text = fs::read_to_string(&self.file)?;
        if !text.contains("components:") {
            fs::write(
                &self.file,
                format!(
                    "{text}components: {{ source: bundle, path: {} }}\n",
                    stage.bundle.display()
                ),
            )?;
        }
        pinned(
            stage,
            hosts,
            &self.file,
            &Vec::from_iter(named.iter().map(|(_, host)| *host)),
        )?;
        let report = stage.quorate(&["adopt", &self.file])?;
        stage.say(&said(&report));
        Ok(report)
    }

    pub fn edit(&self, old: &str, new: &str) -> Result<()> {
        Ok(fs::write(
            &self.file,
            fs::read_to_string(&self.file)?.replace(old, new),
        )?)
    }

    /// Runs a command that changes the cluster, and returns what it printed.
    pub fn change(&self, stage: &mut Stage, command: &[&str]) -> Result<String> {
        Ok(said(&stage.succeed(
            &[command, &["--yes", "-f", &self.file]].concat(),
        )?))
    }

    pub fn kubectl(&self, node: &str, words: &str) -> Result<String> {
        self.foreign.hosts.run(node, &format!("{KUBECTL} {words}"))
    }

    /// Checks that etcd has `count` voters, whose versions begin like this.
    pub fn check_etcd(
        &self,
        stage: &mut Stage,
        node: &str,
        count: usize,
        version: &str,
    ) -> Result<()> {
        let status = self.foreign.hosts.run(
            node,
            &format!(
                "{} endpoint status --cluster -w fields",
                ETCDCTL.replace("/pki/", "/ssl/")
            ),
        )?;
        let counts = [
            &format!("\"Version\" : \"{version}"),
            "\"IsLearner\" : false",
            "\"Endpoint\"",
        ]
        .map(|field| status.matches(field).count());
        stage.check_eq(
            &format!("all members of etcd vote, and run {version}"),
            &counts,
            &[count; 3],
        );
        Ok(())
    }
}
