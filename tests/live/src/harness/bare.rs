//! Local hosts with an unconfigured Debian, like hosts that a user provides. Commands enter them through their namespaces, so that checks do not
//! depend on a host's sshd, its network or Quorate. Start at [`Bare::make`].

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use quorate_local::{Cluster, ClusterSpec, HostName, HostSpec, Local, Opening, Power, Transport};
use tokio::runtime::{self, Runtime};

use super::{node_setup::EVICTION, stage::Stage, stock::AT_BOOT};

/// How long a host may take to boot while this machine is busy.
const BOOT_MAX: Duration = Duration::from_secs(120);

/// Hosts of one cluster.
pub struct Bare {
    runtime: Runtime,
    cluster: Cluster,
    routed: BTreeMap<String, Routed>,
    /// Whether hosts that are yet to be created get an IPv6 address too.
    pub has_ipv6: bool,
}

/// The place of a host in a network behind a router on the bridge. This machine does not reach such a host.
#[derive(Clone, Copy)]
pub struct Routed {
    pub address: Ipv4Addr,
    /// The next hop of all its packets, and its resolver.
    pub router: Ipv4Addr,
}

impl Bare {
    /// Creates hosts with these names and last octets of their addresses, and waits until they respond. They are destroyed at the end of the chain.
    pub fn make(stage: &mut Stage, name: &str, subnet: &str, hosts: &[(&str, u8)]) -> Result<Self> {
        stage.bare(name);
        let runtime = runtime()?;
        let cluster = runtime.block_on(async {
            let local = Local::from_env(None)?.with_system(stage.system);
            let base = local.base(|_| {}).await?;
            let mut spec = ClusterSpec::new(name.parse()?);
            spec.subnet = Some(subnet.parse()?);
            anyhow::Ok(local.create(&base, &spec).await?)
        })?;
        let bare = Self {
            runtime,
            cluster,
            routed: BTreeMap::new(),
            has_ipv6: false,
        };
        for (host, number) in hosts {
            bare.add(host, *number)?;
        }
        for (host, _) in hosts {
            bare.blank(host)?;
        }
        stage.say(&format!("{} bare hosts in {subnet}", hosts.len()));
        Ok(bare)
    }

    /// Opens the hosts of a cluster that Quorate created.
    pub fn open(name: &str) -> Result<Self> {
        let cluster = Local::from_env(None)?.open(&name.parse()?)?;
        Ok(Self {
            runtime: runtime()?,
            cluster,
            routed: BTreeMap::new(),
            has_ipv6: false,
        })
    }

    /// The IPv6 address of a host that has one.
    pub fn ipv6(&self, host: &str) -> Result<Ipv6Addr> {
        let mut spec = HostSpec::new(name(host)?, self.address(host)?);
        spec.has_ipv6 = true;
        spec.ipv6().context("it has no IPv6 address")
    }

    /// The name of the hosts' bridge.
    pub fn bridge(&self) -> &str {
        self.cluster.bridge().as_str()
    }

    /// Gives a host that is yet to be created this place, instead of its address in the bridge's subnet.
    pub fn route(&mut self, host: &str, place: Routed) {
        self.routed.insert(host.to_owned(), place);
    }

    /// Creates another host and waits until it responds.
    pub fn grow(&self, host: &str, number: u8) -> Result<()> {
        self.add(host, number)?;
        self.blank(host)
    }

    /// Like [`Self::ready`], for a new host. A new server forwards no packets, but a local host inherits that setting from this machine.
    pub fn blank(&self, host: &str) -> Result<()> {
        self.ready(host)?;
        self.run(host, "echo 0 >/proc/sys/net/ipv4/ip_forward")
            .map(drop)
    }

    /// Waits until a host responds, and sets the kubelet's eviction thresholds as an owner would.
    pub fn ready(&self, host: &str) -> Result<()> {
        self.booted(host)?;
        let script = format!("echo 'KUBELET_EXTRA_ARGS={EVICTION}' >/etc/default/kubelet");
        self.run(host, &script).map(drop)
    }

    fn add(&self, host: &str, number: u8) -> Result<()> {
        self.create(host, number)?;
        Ok(self.runtime.block_on(self.cluster.power_on(&name(host)?))?)
    }

    /// Creates another host and leaves it powered off.
    pub fn create(&self, host: &str, number: u8) -> Result<()> {
        let mut spec = HostSpec::new(host.parse()?, self.cluster.subnet().host(number));
        spec.has_ipv6 = self.has_ipv6;
        // containerd's overlays cannot be on the host's own overlay.
        spec.data_dirs.push("/var/lib/containerd".into());
        self.runtime.block_on(self.cluster.create_host(&spec))?;
        let Some(Routed { address, router }) = self.routed.get(host) else {
            return Ok(());
        };
        let (own, gateway) = (spec.address, self.cluster.subnet().gateway());
        for (file, old, new) in [
            (AT_BOOT, format!("{own}/24"), format!("{address}/32")),
            (
                AT_BOOT,
                format!("via {gateway}"),
                format!("via {router} dev host0 onlink"),
            ),
            (AT_BOOT, format!("-q {gateway}"), format!("-q {router}")),
            ("/etc/hosts", own.to_string(), address.to_string()),
            (
                "/etc/resolv.conf",
                format!("{gateway}\noptions timeout:1 attempts:1"),
                router.to_string(),
            ),
        ] {
            let path = self.disk(host)?.join(&file[1..]);
            let text = fs::read_to_string(&path)?;
            ensure!(text.contains(&old), "{file} of {host} has no `{old}`");
            fs::write(path, text.replace(&old, &new))?;
        }
        Ok(())
    }

    /// Waits until a host responds over SSH, or for a routed one until it has booted.
    pub fn booted(&self, host: &str) -> Result<()> {
        if self.routed.contains_key(host) {
            return self.await_systemd(host);
        }
        let host = name(host)?;
        self.runtime
            .block_on(self.cluster.booted(&host, BOOT_MAX))?;
        Ok(())
    }

    /// The hosts that are neither off nor frozen.
    pub fn running(&self) -> Result<Vec<String>> {
        let all = self.runtime.block_on(self.cluster.powers())?.into_iter();
        let running = all.filter(|(_, power)| *power == Power::Running);
        Ok(running.map(|(host, _)| host.name.to_string()).collect())
    }

    /// A host's address.
    pub fn address(&self, host: &str) -> Result<Ipv4Addr> {
        match self.routed.get(host) {
            Some(place) => Ok(place.address),
            None => Ok(self.cluster.spec(&name(host)?)?.address),
        }
    }

    /// The private key for root's SSH login.
    pub fn identity(&self, host: &str) -> Result<PathBuf> {
        Ok(self.cluster.ssh(&name(host)?)?.identity_file)
    }

    /// Runs a shell script inside a host, as root, and returns what it printed.
    pub fn run(&self, host: &str, script: &str) -> Result<String> {
        let argv = ["sh", "-ec", script].map(str::to_owned);
        let entered = self
            .runtime
            .block_on(self.cluster.enter(&name(host)?, &argv))
            .with_context(|| format!("`{script}` on {host}"))?;
        if !entered.status.success() {
            bail!(
                "`{script}` on {host} failed ({}): {}{}",
                entered.status,
                String::from_utf8_lossy(&entered.stdout),
                String::from_utf8_lossy(&entered.stderr)
            );
        }
        Ok(String::from_utf8_lossy(&entered.stdout).into_owned())
    }

    /// Returns whether a shell condition holds inside a host. On a host that cannot be entered, no condition holds.
    pub fn holds(&self, host: &str, condition: &str) -> bool {
        self.run(host, condition).is_ok()
    }

    /// The fingerprint of a host's SSH key, read inside the host and not over the network.
    pub fn fingerprint(&self, host: &str) -> Result<String> {
        let said = self.run(host, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub")?;
        let word = said.split_whitespace().nth(1);
        Ok(word.context("ssh-keygen tells a fingerprint")?.to_owned())
    }

    /// Cuts the power, without a shutdown.
    pub fn power_off(&self, host: &str) -> Result<()> {
        Ok(self
            .runtime
            .block_on(self.cluster.power_off(&name(host)?))?)
    }

    /// Powers the host on and waits until systemd inside it has booted. The host may be cut off from the network.
    pub fn power_on(&self, host: &str) -> Result<()> {
        self.runtime.block_on(self.cluster.power_on(&name(host)?))?;
        self.await_systemd(host)
    }

    fn await_systemd(&self, host: &str) -> Result<()> {
        let until = std::time::Instant::now() + BOOT_MAX;
        while !self.holds(host, "systemctl is-active --quiet multi-user.target") {
            if std::time::Instant::now() > until {
                bail!("{host} has not booted within {} s", BOOT_MAX.as_secs());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Freezes all processes of the host.
    pub fn freeze(&self, host: &str) -> Result<()> {
        Ok(self.runtime.block_on(self.cluster.freeze(&name(host)?))?)
    }

    /// Lets frozen processes continue.
    pub fn thaw(&self, host: &str) -> Result<()> {
        Ok(self.runtime.block_on(self.cluster.thaw(&name(host)?))?)
    }

    /// Blocks all packets between this host and the others.
    pub fn isolate(&self, host: &str) -> Result<()> {
        let host = name(host)?;
        self.runtime.block_on(async {
            let cuts = self.cluster.isolation(&host, false).await?;
            Ok(self.cluster.cut(cuts).await?)
        })
    }

    /// Blocks all packets between this host and any other machine, including this one.
    pub fn cut_off(&self, host: &str) -> Result<()> {
        let host = name(host)?;
        self.runtime.block_on(async {
            let cuts = self.cluster.isolation(&host, true).await?;
            Ok(self.cluster.cut(cuts).await?)
        })
    }

    /// Blocks all packets between this machine and the hosts, which still reach each other.
    pub fn cut_operator_off(&self) -> Result<()> {
        self.runtime.block_on(async {
            let mut cuts = Vec::new();
            for (host, _) in self.cluster.powers().await? {
                cuts.extend(
                    &self.cluster.isolation(&host.name, true).await?
                        - &self.cluster.isolation(&host.name, false).await?,
                );
            }
            Ok(self.cluster.cut(cuts).await?)
        })
    }

    /// Lets all hosts and `more` addresses connect to each other, whatever their roles in the cluster file.
    pub fn open_all(&self, more: &[Ipv4Addr]) -> Result<()> {
        self.runtime.block_on(async {
            let hosts = self.cluster.hosts().await?;
            let all: std::collections::BTreeSet<Ipv4Addr> = hosts
                .iter()
                .map(|host| host.address)
                .chain(more.iter().copied())
                .collect();
            let openings =
                [Transport::Tcp, Transport::Udp, Transport::Vrrp].map(|transport| Opening {
                    from: all.clone(),
                    to: all.clone(),
                    transport,
                    first: 1,
                    last: u16::MAX,
                });
            Ok(self.cluster.open_only(&openings).await?)
        })
    }

    /// Removes all network cuts.
    pub fn heal(&self) -> Result<()> {
        Ok(self.runtime.block_on(self.cluster.heal_all())?)
    }

    /// The directory on this machine with the files that a host has written. Change it only while the host is off.
    pub fn disk(&self, host: &str) -> Result<PathBuf> {
        Ok(self.cluster.upper_dir(&name(host)?)?)
    }
}

fn name(host: &str) -> Result<HostName> {
    Ok(host.parse()?)
}

fn runtime() -> Result<Runtime> {
    runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("failed to start a runtime")
}
