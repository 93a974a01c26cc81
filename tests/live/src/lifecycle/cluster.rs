//! A newcomer's cluster: the program from the Debian package, `quorate init`, three stock servers over SSH, and official components. No bundle is within
//! the program's reach. Package repositories and registry are on this machine, with the official names and layout. Start at [`Cluster::create`].

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};

use crate::{
    backup::{encrypted::all_decrypt, restore::populate_with},
    convert::conversion::pinned,
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::link,
        judge::{Api, members},
        load::Load,
        packages,
        stage::{Stage, said},
        stock,
    },
    security::{keys, secrets::are_stored_with},
    servers::{official_repository::OfficialRepositories, registry::Registry},
    upgrade::{minor::stops, patch::NEW},
};

pub const NAME: &str = "live-newcomer";
pub const NETWORK: &str = "172.31.88.";
pub const GATEWAY: [u8; 4] = [172, 31, 88, 1];
pub const SHARED: &str = "172.31.88.9";
const ENDPOINT: &str = "api.live-newcomer.example.org";
pub const HOSTS: [(&str, u8); 3] = [("cp-1", 11), ("cp-2", 12), ("cp-3", 13)];

/// How long `status` and the `kubernetes` service may take to show a change.
const SHOWS_MAX: Duration = Duration::from_secs(60);

/// Lets the Deployment of [`populate_with`] run without workers.
const TOLERATION: &str = r#"{"spec":{"template":{"spec":{"tolerations":[{"key":"node-role.kubernetes.io/control-plane","operator":"Exists"}]}}}}"#;

/// Between two scenarios it is healthy, with three control-plane nodes.
pub struct Cluster {
    pub hosts: Bare,
    pub file: String,
    pub api: Api,
    pub repositories: OfficialRepositories,
    pub registry: Registry,
    /// A service account's token from before all backups.
    pub token: String,
    /// The control-plane nodes in the cluster file.
    nodes: Vec<&'static str>,
    /// The hosts that do not exist yet, with the last octets of their addresses.
    spares: Vec<(&'static str, u8)>,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        install(stage)?;
        Self::with_this_program(stage)
    }

    pub(super) fn with_this_program(stage: &mut Stage) -> Result<Self> {
        let hosts = Bare::make(stage, NAME, &format!("{NETWORK}0/24"), &[])?;
        let repositories = OfficialRepositories::make(stage, GATEWAY.into())?;
        repositories.mirror(stage, &stock::PACKAGES)?;
        let registry = Registry::start_with(stage, GATEWAY.into(), NEW)?;
        for host in HOSTS {
            add_host(stage, &hosts, &repositories, host)?;
        }
        let nodes = HOSTS.map(|(host, _)| host).to_vec();
        let file = cluster_file(stage, &hosts, &repositories, &registry)?;
        pinned(stage, &hosts, &file, &nodes)?;
        open_firewalls(stage, &hosts, &file)?;
        let plan = said(&stage.succeed(&["plan", "-f", &file])?);
        stage.check(
            "the plan has no bundle, and no warning about the endpoint",
            !plan.contains("bundle") && !plan.contains("Q0502"),
        );
        refuses_a_fixed_address(stage, &hosts, &file)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        let api = reach_by_address(stage, &file)?;
        let token = populate_with(stage, &pause_image(stage)?)?;
        api.kubectl(stage, &["patch", "deployment", "app", "-p", TOLERATION])?;
        let cluster = Self {
            hosts,
            file,
            api,
            repositories,
            registry,
            token,
            nodes,
            spares: vec![("cp-6", 16), ("cp-5", 15), ("cp-4", 14)],
        };
        cluster.check(stage)?;
        Ok(cluster)
    }

    pub fn nodes(&self) -> &[&'static str] {
        &self.nodes
    }

    /// The node that has the shared address.
    pub fn holder(&self) -> Result<&'static str> {
        let holds = format!("ip -o address | grep -qwF {SHARED}");
        let mut nodes = self.nodes.iter().copied();
        nodes
            .find(|node| self.hosts.holds(node, &holds))
            .context("no node holds the shared address")
    }

    /// Starts a steady load at the endpoint.
    pub fn load(&self, stage: &mut Stage, namespace: &'static str) -> Result<Load> {
        let load = Load::start_at(&self.api.kubeconfig, None, namespace)?;
        load.warm_up(stage);
        Ok(load)
    }

    /// Puts a new host in the place of a node in the cluster file, and returns its name.
    pub fn substitute(&mut self, stage: &mut Stage, old: &str) -> Result<&'static str> {
        let (new, number) = self.spares.pop().context("no spare host is left")?;
        add_host(stage, &self.hosts, &self.repositories, (new, number))?;
        let (from, to) = (self.hosts.address(old)?, self.hosts.address(new)?);
        let text = fs::read_to_string(&self.file)?.replace(old, new);
        fs::write(&self.file, text.replace(&from.to_string(), &to.to_string()))?;
        self.nodes.retain(|node| *node != old);
        self.nodes.push(new);
        Ok(new)
    }

    /// Checks that the cluster is healthy, has exactly the nodes of its file, and encrypts its Secrets.
    pub fn check(&self, stage: &mut Stage) -> Result<()> {
        healthy(stage, &self.file, SHOWS_MAX)?;
        stage.wait("the `kubernetes` service follows", SHOWS_MAX, |stage| {
            let serving = self.api.serving(stage);
            serving.is_ok_and(|serving| serving.len() == self.nodes.len())
        });
        self.api.whole(stage, &self.hosts, &self.nodes, &[])?;
        let members = members(&self.hosts, self.nodes[0])?.len();
        let nodes = self.api.kubectl(stage, &["get", "nodes", "-o", "name"])?;
        stage.check_eq(
            "there is no other etcd member (etcdctl) and no other node (kubectl)",
            &(members, nodes.lines().count()),
            &(self.nodes.len(), self.nodes.len()),
        );
        let (hosts, key) = (&self.hosts, keys::first(&self.hosts, self.nodes[0])?);
        are_stored_with(
            stage,
            hosts,
            self.nodes[0],
            "secrets",
            ("secretbox", &key.name),
        )?;
        all_decrypt(stage, hosts, &self.nodes);
        Ok(())
    }
}

/// The official name of an image that every node has.
pub fn pause_image(stage: &Stage) -> Result<String> {
    let tag = stage.image("pause")?.rsplit_once(':');
    let (_, tag) = tag.context("an image has a tag")?;
    Ok(format!("registry.k8s.io/pause:{tag}"))
}

/// Boots a cloud image with DHCP. The checks get an etcdctl where Quorate does not look for one.
pub fn boot(
    stage: &Stage,
    hosts: &Bare,
    repositories: &OfficialRepositories,
    (host, number): (&str, u8),
) -> Result<()> {
    hosts.create(host, number)?;
    let etcdctl = hosts.disk(host)?.join("opt/judge/etcdctl");
    link(&stage.bundle.join("bin/etcdctl"), &etcdctl)?;
    hosts.power_on(host)?;
    hosts.ready(host)?;
    hosts.run(host, &repositories.distribution)?;
    stock::like_cloud_image(hosts, host)?;
    stock::lease_address(hosts, host)
}

/// Some of the hosts have a firewall.
fn add_host(
    stage: &Stage,
    hosts: &Bare,
    repositories: &OfficialRepositories,
    (host, number): (&str, u8),
) -> Result<()> {
    boot(stage, hosts, repositories, (host, number))?;
    match host {
        "cp-2" => stock::start_firewall(hosts, host, "firewalld"),
        "cp-3" | "cp-4" => stock::start_firewall(hosts, host, "ufw"),
        _ => Ok(()),
    }
}

/// The plan is refused until the printed commands have run. For later hosts, the cluster file lets Quorate open the ports.
fn open_firewalls(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    for host in ["cp-2", "cp-3"] {
        let ports = "TCP 2379, TCP 2380, TCP 6443, TCP 10250, UDP 8472, VRRP";
        hosts.run(host, &stock::refused_ports(stage, file, host, ports)?)?;
    }
    stage.succeed(&["plan", "-f", file])?;
    let text = fs::read_to_string(file)?;
    let key = format!("\nnetwork:\n  openPortsFor: [{NETWORK}0/24]\n");
    Ok(fs::write(file, text.replace("\nnetwork:\n", &key))?)
}

/// Like a cloud's network, a rule drops what one host sends from the shared address.
fn refuses_a_fixed_address(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let rule = format!("OUTPUT -s {SHARED} -j DROP");
    hosts.run("cp-3", &format!("iptables -I {rule}"))?;
    stops(
        stage,
        &["apply", "--yes", "-f", file],
        &["cannot move to this host"],
    )?;
    let is_clean =
        format!("test ! -e /etc/kubernetes/pki -a -z \"$(ip address show to {SHARED})\"");
    stage.check(
        "no host has begun the bootstrap, or has kept the address",
        HOSTS.iter().all(|(host, _)| hosts.holds(host, &is_clean)),
    );
    hosts.run("cp-3", &format!("iptables -D {rule}")).map(drop)
}

/// Gets a kubeconfig, and points it to the shared address: this machine does not resolve the endpoint's name.
fn reach_by_address(stage: &mut Stage, file: &str) -> Result<Api> {
    let api = Api::of(stage, file, None)?;
    let name = ["config", "view", "-o", "jsonpath={.clusters[0].name}"];
    let name = api.kubectl(stage, &name)?;
    let server = format!("--server=https://{SHARED}:6443");
    let expected = format!("--tls-server-name={ENDPOINT}");
    api.kubectl(stage, &["config", "set-cluster", &name, &server, &expected])?;
    Ok(api)
}

/// Packages the program, and lets dpkg install it below another root. From then on the chain runs that copy, with an empty home directory.
fn install(stage: &mut Stage) -> Result<()> {
    let packages = packages::build(&["--binary".as_ref(), stage.quorate.as_os_str()])?;
    // With this machine's list of packages, dpkg checks the dependencies.
    let install =
        "mkdir -p home installed/var/lib/dpkg; cp /var/lib/dpkg/status installed/var/lib/dpkg
        dpkg --root=\"$PWD/installed\" --log=dpkg.log --install \"$0\"/*.deb";
    packages::shell(stage, install, &packages)?;
    stage.quorate = stage.directory.join("installed/usr/bin/quorate");
    let home = stage.directory.join("home");
    stage.set("HOME", home.as_os_str());
    packages::check_program(stage)
}

/// Runs `quorate init`, and edits what differs at this site: addresses, the SSH key, no DNS, and mirrors instead of the internet.
pub fn cluster_file(
    stage: &mut Stage,
    hosts: &Bare,
    repositories: &OfficialRepositories,
    registry: &Registry,
) -> Result<String> {
    let file = stage.directory.join("cluster.yaml").display().to_string();
    let kubernetes = stage.kubernetes().to_owned();
    let init = [
        "init",
        "--provider",
        "ssh",
        "--name",
        NAME,
        "--workers",
        "0",
    ];
    stage.succeed(&[&init[..], &["--kubernetes", &kubernetes, &file]].concat())?;
    let text = fs::read_to_string(&file)?.replace("192.0.2.", NETWORK);
    let text = text.replace("  port: 6443\n", "  port: 6443\n  hostsFile: managed\n");
    fs::write(&file, for_this_site(text, hosts, repositories, registry)?)?;
    Ok(file)
}

/// Puts the SSH key and the mirrors into a file that `quorate init` wrote.
pub fn for_this_site(
    mut text: String,
    hosts: &Bare,
    repositories: &OfficialRepositories,
    registry: &Registry,
) -> Result<String> {
    let (identity, mirror) = (hosts.identity("cp-1")?, registry.url());
    let components = format!(
        "source: official, {}, mirrors: {{ registry.k8s.io: \"{mirror}\", ghcr.io: \"{mirror}\" }}",
        repositories.components
    );
    for (old, new) in [
        ("port: 22", &format!("identity: {}", identity.display())),
        ("source: official", &components),
    ] {
        ensure!(text.contains(old), "`quorate init` writes `{old}`");
        text = text.replace(old, new);
    }
    Ok(text)
}
