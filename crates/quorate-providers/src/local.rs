//! Local hosts on this machine, as the machines of a cluster. Start at [`LocalMachines`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::Duration,
};

use quorate_base::escape::{self, chain};
use quorate_exec::{Infra, InfraError};
use quorate_local::{Bind, Cluster, ClusterSpec, HostSpec, Local, Opening, System, Transport};
use quorate_plan::{
    InfraState, Intent, Missing, NodeName, Seen,
    observation::{Cgroup, InfraView, MachineKind, Power, Target},
    spec::{
        Cni, LocalSystem, Provider, Role,
        ports::{self, Feature, Party, Protocol},
    },
};
use tokio::sync::OnceCell;

use crate::ssh::{AccessLookup, SshAccess};

/// How long a local host may take to boot. On an idle machine it takes one or two seconds.
const BOOT_MAX: Duration = Duration::from_secs(300);

/// The local hosts of a cluster.
#[derive(Debug)]
pub struct LocalMachines {
    local: Local,
    system: System,
    cluster: ClusterSpec,
    wanted: BTreeMap<NodeName, (IpAddr, Role)>,
    endpoint_port: u16,
    shared_address: Option<IpAddr>,
    /// What the pod network needs of the port matrix.
    pod_network: &'static [Feature],
    is_dual_stack: bool,
    kind: MachineKind,
    bundle: Option<Bind>,
    /// The local cluster. A run opens or creates it once, even if several hosts wait for it.
    made: OnceCell<Cluster>,
}

impl LocalMachines {
    /// Describes the local hosts of `intent`, below the state directory `local`. `bundle` is an absolute path: the hosts see the bundle there as if
    /// it had been copied to them. Creates nothing yet.
    ///
    /// # Errors
    /// If the provider in the cluster file is not `local`, or this machine's properties cannot be read.
    pub fn new(local: Local, intent: &Intent, bundle: Option<&Path>) -> Result<Self, InfraError> {
        let bad = |detail: String| InfraError {
            what: "local hosts".into(),
            detail,
        };
        let Provider::Local { subnet, system } = &intent.spec.provider else {
            return Err(bad("this needs the provider `local`".into()));
        };
        let name = intent.spec.name.as_str();
        let mut cluster = ClusterSpec::new(name.parse().map_err(|error| bad(chain(&error)))?);
        cluster.subnet = Some(subnet.parse().map_err(|error| bad(chain(&error)))?);
        let system = match system {
            LocalSystem::Debian12 => System::Debian12,
            LocalSystem::Debian13 => System::Debian13,
            LocalSystem::Debian14 => System::Debian14,
            LocalSystem::LikeUbuntu24 => System::LikeUbuntu24,
            LocalSystem::LikeRocky9 => System::LikeRocky9,
        };
        let mut kind = kind_of_this_machine().map_err(|error| bad(chain(&error)))?;
        kind.swap |= system.reports_swap();
        if system.needs_cgroup_v2() {
            kind.cgroup = Cgroup::V2;
        }
        let inside = format!("/var/lib/quorate/bundles/{}", intent.bundle.id);
        Ok(Self {
            local: local.with_system(system),
            system,
            cluster,
            wanted: intent
                .machines()
                .map(|(node, machine, role)| {
                    let role = role.unwrap_or(Role::ControlPlane);
                    (node.clone(), (machine.address, role))
                })
                .collect(),
            endpoint_port: intent.spec.endpoint.port,
            shared_address: intent.spec.shared_address(),
            pod_network: features_of(&intent.spec.network.cni),
            is_dual_stack: quorate_plan::primitives::families::ipv6(&intent.spec.network.pods)
                .is_some(),
            kind,
            bundle: bundle.map(|dir| Bind::read_only(dir, inside)),
            made: OnceCell::new(),
        })
    }

    /// Checks that hosts which exist have the system of the cluster file.
    ///
    /// # Errors
    /// If they have another one.
    pub fn expect_system(&self) -> Result<(), quorate_local::Error> {
        // Why a cluster cannot be opened is reported when it is observed.
        let existing = self.local.open(&self.cluster.name);
        existing.map_or(Ok(()), |cluster| cluster.expect_system(self.system))
    }

    /// How to connect to the hosts. A host's key is created with the host, so the data is looked up when it is first needed.
    pub fn lookups(&self) -> BTreeMap<NodeName, AccessLookup> {
        self.wanted
            .keys()
            .map(|node| {
                let (local, cluster, node) =
                    (self.local.clone(), self.cluster.name.clone(), node.clone());
                let look = {
                    let node = node.clone();
                    move || {
                        let host = node.as_str().parse().map_err(|error| chain(&error))?;
                        let access = local
                            .open(&cluster)
                            .and_then(|cluster| cluster.ssh(&host))
                            .map_err(|error| chain(&error))?;
                        Ok(SshAccess {
                            address: access.address.into(),
                            port: access.port,
                            user: access.user,
                            identity: Some(access.identity_file),
                            sudo: false,
                            known_hosts: vec![access.known_hosts],
                            own_configuration: false,
                            alias: None,
                            host_key_alias: None,
                        })
                    }
                };
                (node, AccessLookup::when_needed(look))
            })
            .collect()
    }

    fn seen(&self, power: Power) -> Seen<InfraView> {
        Seen::now(InfraView {
            power,
            kind: self.kind,
            // Every local host has its own network namespace.
            fixed_conntrack_limit: true,
        })
    }

    async fn powers(&self) -> Result<BTreeMap<String, Power>, quorate_local::Error> {
        let cluster = match self.local.open(&self.cluster.name) {
            Ok(cluster) => cluster,
            Err(quorate_local::Error::NoSuchCluster { .. }) => return Ok(BTreeMap::new()),
            Err(error) => return Err(error),
        };
        Ok(cluster
            .powers()
            .await?
            .into_iter()
            .map(|(host, power)| {
                let power = match power {
                    quorate_local::Power::Running => Power::Running,
                    quorate_local::Power::Frozen => Power::Frozen,
                    quorate_local::Power::Off => Power::Off,
                };
                (host.name.to_string(), power)
            })
            .collect())
    }

    /// Opens or creates the local cluster and the base image of its hosts, once.
    async fn cluster(
        &self,
        progress: &mut dyn FnMut(String),
    ) -> Result<&Cluster, quorate_local::Error> {
        self.made
            .get_or_try_init(async || {
                let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
                let base = self.local.base(move |at| {
                    // If the run was stopped, the receiver is gone. The image is created nevertheless.
                    let _ = tell.send(at);
                });
                tokio::pin!(base);
                let base = loop {
                    tokio::select! {
                        base = &mut base => break base?,
                        Some(at) = told.recv() => progress(escape::line(&format!(
                            "base image: {} % {:?} {}",
                            at.percent, at.phase, at.item
                        ))),
                    }
                };
                self.local.create(&base, &self.cluster).await
            })
            .await
    }

    async fn make(
        &self,
        node: &NodeName,
        address: IpAddr,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), quorate_local::Error> {
        let IpAddr::V4(address) = address else {
            unreachable!("a cluster file gives local hosts addresses of their IPv4 subnet")
        };
        let host: quorate_local::HostName = node.as_str().parse()?;
        progress("waiting for the base image and the network".into());
        let cluster = self.cluster(progress).await?;
        match cluster.spec(&host) {
            // The host keeps its settings, even if a new host would get a newer bundle.
            Ok(_) => {}
            Err(quorate_local::Error::NoSuchHost { .. }) => {
                progress("making the host".into());
                cluster
                    .create_host(&self.host_spec(node, host.clone(), address))
                    .await?;
            }
            Err(error) => return Err(error),
        }
        cluster.open_only(&self.openings(cluster).await?).await?;
        progress("booting".into());
        cluster.power_on(&host).await?;
        cluster.booted(&host, BOOT_MAX).await?;
        Ok(())
    }

    /// The port matrix for these hosts. Hosts that this run does not know may still be cluster members, so they count as control-plane nodes.
    async fn openings(&self, cluster: &Cluster) -> Result<Vec<Opening>, quorate_local::Error> {
        let mut roles: BTreeMap<Ipv4Addr, Role> = BTreeMap::new();
        for host in cluster.hosts().await? {
            roles.insert(host.address, Role::ControlPlane);
        }
        for (address, role) in self.wanted.values() {
            if let IpAddr::V4(address) = address {
                roles.insert(*address, *role);
            }
        }
        let shared = match self.shared_address {
            Some(IpAddr::V4(address)) => Some(address),
            Some(IpAddr::V6(_)) | None => None,
        };
        let port = self.endpoint_port;
        Ok(openings(&roles, port, shared, self.pod_network))
    }

    /// Cuts the power of a host, without a shutdown. Afterwards no component runs on it.
    async fn stop(&self, node: &NodeName) -> Result<(), quorate_local::Error> {
        let host: quorate_local::HostName = node.as_str().parse()?;
        match self.local.open(&self.cluster.name)?.power_off(&host).await {
            Err(quorate_local::Error::NoSuchHost { .. }) => Ok(()),
            result => result,
        }
    }

    fn host_spec(
        &self,
        node: &NodeName,
        host: quorate_local::HostName,
        address: std::net::Ipv4Addr,
    ) -> HostSpec {
        let mut spec = HostSpec::new(host, address);
        spec.has_ipv6 = self.is_dual_stack;
        match self.wanted.get(node).map(|(_, role)| role) {
            Some(Role::ControlPlane | Role::Worker) | None => {
                spec.binds.extend(self.bundle.clone());
                // containerd's overlays cannot be on the host's own overlay.
                spec.data_dirs.push("/var/lib/containerd".into());
            }
            Some(Role::Balancer) => {}
        }
        spec
    }
}

impl Infra for LocalMachines {
    async fn observe(&self) -> BTreeMap<NodeName, Seen<InfraView>> {
        let powers = self.powers().await;
        self.wanted
            .keys()
            .map(|node| {
                let seen = match &powers {
                    Ok(powers) => {
                        self.seen(powers.get(node.as_str()).copied().unwrap_or(Power::Absent))
                    }
                    Err(error) => Seen::Unknown(Missing::no_answer(
                        format!("the machine of {node}"),
                        escape::line(&chain(error)),
                    )),
                };
                (node.clone(), seen)
            })
            .collect()
    }

    async fn targets(&self) -> BTreeMap<NodeName, Seen<Target>> {
        BTreeMap::new()
    }

    async fn ensure(
        &self,
        what: &InfraState,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), InfraError> {
        let (doing, done) = match what {
            InfraState::Machine { node, address } => {
                ("making", self.make(node, *address, progress).await)
            }
            InfraState::MachineOff { node } => ("stopping", self.stop(node).await),
            InfraState::Target { .. } | InfraState::TargetRemoved { .. } => {
                return Err(InfraError {
                    what: what.node().to_string(),
                    detail: "local hosts have no cloud load balancer".into(),
                });
            }
        };
        done.map_err(|error| InfraError {
            what: format!("{doing} local host {}", what.node()),
            detail: escape::text(&chain(&error)),
        })
    }
}

/// The row of the port matrix for the address that control-plane nodes share.
const SHARED_ADDRESS: &str = "shared-address";

/// The optional rows that a pod network may need. The TCP and UDP ports of all others are open between nodes anyway.
fn features_of(cni: &Cni) -> &'static [Feature] {
    match cni {
        Cni::Flannel => &[Feature::Vxlan],
        Cni::None | Cni::Manifest { .. } => &[Feature::Vxlan, Feature::IpInIp],
    }
}

/// The port matrix between hosts with these roles.
fn openings(
    roles: &BTreeMap<Ipv4Addr, Role>,
    endpoint_port: u16,
    shared: Option<Ipv4Addr>,
    pod_network: &[Feature],
) -> Vec<Opening> {
    const ROLES: [Role; 3] = [Role::ControlPlane, Role::Worker, Role::Balancer];
    let of = |role: Role| -> BTreeSet<Ipv4Addr> {
        let all = roles.iter().filter(|(_, other)| **other == role);
        all.map(|(address, _)| *address).collect()
    };
    let mut features = pod_network.to_vec();
    features.extend(shared.map(|_| Feature::SharedAddress));
    let mut all = Vec::new();
    for (from, to) in ROLES
        .iter()
        .flat_map(|a| ROLES.iter().map(move |b| (*a, *b)))
    {
        for row in ports::between(from, to, &features) {
            let is_shared = row.name == SHARED_ADDRESS;
            // The load balancer listens on the port of the cluster file.
            let (first, last) = if row.to == Party::Balancer || is_shared {
                (endpoint_port, endpoint_port)
            } else {
                (row.first, row.last)
            };
            all.push(Opening {
                from: of(from),
                to: if is_shared {
                    shared.into_iter().collect()
                } else {
                    of(to)
                },
                transport: match row.protocol {
                    Protocol::Tcp => Transport::Tcp,
                    Protocol::Udp => Transport::Udp,
                    Protocol::Vrrp => Transport::Vrrp,
                    Protocol::IpInIp => Transport::IpInIp,
                },
                first,
                last,
            });
        }
    }
    all
}

/// Properties of local hosts on this machine. They share its kernel, control groups and swap.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn kind_of_this_machine() -> std::io::Result<MachineKind> {
    Ok(kind(
        Path::new("/sys/fs/cgroup/cgroup.controllers").exists(),
        &fs::read_to_string("/proc/self/status")?,
        &fs::read_to_string("/proc/swaps")?,
    ))
}

fn kind(unified: bool, status: &str, swaps: &str) -> MachineKind {
    /// The number of the capability CAP_SYS_RESOURCE.
    const SYS_RESOURCE: u32 = 24;
    let effective = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok())
        .unwrap_or(0);
    MachineKind {
        cgroup: if unified { Cgroup::V2 } else { Cgroup::V1 },
        oom_score_adjustable: effective & (1 << SYS_RESOURCE) != 0,
        // The first line is a heading.
        swap: swaps.lines().count() > 1,
        shared_disk: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_hosts_have_the_port_matrix_between_them() {
        let address = |last| Ipv4Addr::new(172, 30, 7, last);
        let roles = BTreeMap::from([
            (address(10), Role::Balancer),
            (address(11), Role::ControlPlane),
            (address(12), Role::ControlPlane),
            (address(21), Role::Worker),
        ]);
        let flannel = features_of(&Cni::Flannel);
        let all = openings(&roles, 443, Some(address(9)), flannel);
        let open = |from, to, port: u16| {
            all.iter().any(|opening| {
                opening.transport == Transport::Tcp
                    && opening.from.contains(&address(from))
                    && opening.to.contains(&address(to))
                    && (opening.first..=opening.last).contains(&port)
            })
        };
        for (from, to, port) in [
            (21, 10, 443),
            (11, 10, 443),
            (10, 11, 6443),
            (21, 11, 6443),
            (11, 12, 2380),
            (11, 12, 2379),
            (11, 21, 10250),
            (21, 9, 443),
            (11, 12, 7443),
            (21, 11, 10250),
            (21, 11, 30080),
            (11, 21, 9100),
        ] {
            assert!(open(from, to, port), "{from} to {to} on {port}");
        }
        for (from, to, port) in [
            (21, 10, 6443),
            (21, 11, 2379),
            (21, 11, 2380),
            (10, 11, 2379),
            (10, 21, 30080),
            (21, 11, 22),
            (11, 21, 22),
            (11, 10, 22),
        ] {
            assert!(!open(from, to, port), "{from} to {to} on {port}");
        }
        let moves = |from, all: &[Opening]| {
            all.iter().any(|opening| {
                opening.transport == Transport::Vrrp && opening.from.contains(&address(from))
            })
        };
        assert!(moves(11, &all) && !moves(21, &all) && !moves(10, &all));
        assert!(!moves(11, &openings(&roles, 443, None, flannel)));

        let tunnels = |all: &[Opening]| -> BTreeSet<Ipv4Addr> {
            let rows = all.iter().filter(|row| row.transport == Transport::IpInIp);
            rows.flat_map(|row| &row.from | &row.to).collect()
        };
        assert_eq!(tunnels(&all), [].into());
        let own = openings(&roles, 443, None, features_of(&Cni::None));
        assert_eq!(tunnels(&own), [11, 12, 21].map(address).into());
    }

    #[test]
    fn kinds_of_machines() {
        let heading = "Filename\tType\tSize\tUsed\tPriority\n";
        assert_eq!(
            kind(false, "Name:\tx\nCapEff:\t000001fffeffffff\n", heading),
            MachineKind {
                cgroup: Cgroup::V1,
                oom_score_adjustable: false,
                swap: false,
                shared_disk: true
            }
        );
        assert_eq!(
            kind(
                true,
                "CapEff:\t000001ffffffffff\n",
                &format!("{heading}/dev/sda2 partition 1 0 -2\n")
            ),
            MachineKind {
                cgroup: Cgroup::V2,
                oom_score_adjustable: true,
                swap: true,
                shared_disk: true
            }
        );
        kind_of_this_machine().unwrap();
    }
}
