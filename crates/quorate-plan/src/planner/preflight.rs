//! Requirements that a host must meet before the cluster is changed. They are checked for all hosts before the first step, so that missing memory on
//! the third control-plane node is known before the second one is changed.

use quorate_base::releases::NEEDS_CONTAINERD_2_SINCE;

use super::{draft::Draft, networks, proxy_mode, situation, system};
use crate::{
    Goal, Intent, NodeName, Observation, Planning, Refusal,
    observation::{Cgroup, HostFacts, Machine, Power, Unit, VolumeContent},
    plan::Waiting,
    primitives::{
        seen::{Missing, Seen},
        version::Version,
    },
    spec::{Role, ports},
    state::InfraState,
    step::{Ensure, Place, Reason, Step},
};

/// Number of processors that kubeadm requires for a control-plane node.
const CPUS_MIN: u32 = 2;
/// Memory that kubeadm requires for a control-plane node: 1700 MB, in bytes.
const MEMORY_BYTES_MIN: u64 = 1_700_000_000;
/// Disk space for components, images, and some days of logs and etcd data, in bytes.
const DISK_BYTES_MIN: u64 = 4 << 30;
/// Disk space for Quorate's program and the backup of a node's settings, in bytes. That is all that a node gets if another tool installed it. The
/// conversion checks the space for its etcd snapshot, and the guard that for etcd.
const EXISTING_DISK_BYTES_MIN: u64 = 256 << 20;
/// Maximum difference between two clocks, in milliseconds. Another host issues certificates that are valid immediately, and kubeadm dates them back
/// by five minutes. Time synchronisation easily stays within one second, and five allow for the time that the observation itself takes.
const CLOCK_MS_MAX: i64 = 5_000;

/// The power state of a machine that Quorate created, if the provider reports it.
fn power(seen: &Observation, node: &NodeName) -> Option<Power> {
    let view = seen.infra.get(node)?.get().ok()?;
    Some(view.power)
}

/// Refusals for frozen machines.
pub(super) fn held(intent: &Intent, seen: &Observation) -> Vec<Refusal> {
    let machines = intent.spec.machines();
    machines
        .filter(|(node, ..)| power(seen, node) == Some(Power::Frozen))
        .map(|(node, ..)| Refusal::MachineHeld {
            node: node.clone(),
            state: "frozen".into(),
        })
        .collect()
}

/// The oldest kernel that kubeadm's own check accepts, as major and minor version.
const KERNEL_MIN: (u32, u32) = (5, 4);

/// Refusals about the hosts in the file. No plan can fix any of these.
pub(super) fn refusals(intent: &Intent, seen: &Observation) -> Vec<Refusal> {
    refusals_of(intent, seen, |_| true)
}

/// Like [`refusals`], for some of the hosts.
pub(super) fn refusals_of(
    intent: &Intent,
    seen: &Observation,
    meant: impl Fn(&NodeName) -> bool,
) -> Vec<Refusal> {
    let mut found = Vec::new();
    for (node, _, role) in intent.spec.machines().filter(|(node, ..)| meant(node)) {
        match power(seen, node) {
            // The plan's first stage creates or starts the machine, which is checked after that. A frozen machine was refused already.
            Some(Power::Absent | Power::Off | Power::Frozen) => continue,
            Some(Power::Running) | None => {}
        }
        match host_refusals(intent, seen, node, role, &mut found) {
            Ok(()) => {}
            Err(missing) => found.push(missing.into()),
        }
    }
    clocks(intent, seen, &mut found);
    found.retain(|refusal| match refusal {
        Refusal::ClockDiffers { node, .. } => meant(node),
        _ => true,
    });
    found.retain(|refusal| !refusal.accepted(&intent.accepted));
    found
}

/// The refusals that a node would get after the reset of its host, as far as they are known before it.
pub(super) fn refusals_after_reset(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
) -> Vec<Refusal> {
    // A dead member has to go in any case. Its host is checked when it responds.
    let runs = matches!(power(seen, node), Some(Power::Running) | None);
    let (true, Ok(facts)) = (runs, seen.host(node)) else {
        return Vec::new();
    };
    let mut found = refusals_of(intent, seen, |host| host == node);
    // The reset archives the node's files and data, readable or not, and stops its programs.
    found.retain(|refusal| match refusal {
        Refusal::DataLost { .. } | Refusal::EtcdVolume { .. } | Refusal::Missing { .. } => false,
        Refusal::PortInUse { process, .. } => process != "etcd" && !process.starts_with("kube"),
        _ => true,
    });
    let mut as_new = Vec::new();
    let role = match intent.spec.workers.contains_key(node) {
        true => Role::Worker,
        false => Role::ControlPlane,
    };
    if let Err(missing) = requirements(intent, seen, node, role, false, &mut as_new) {
        as_new.push(missing.into());
    }
    if let Ok(Some(volume)) = facts.etcd_volume.get()
        && matches!(
            volume.content,
            VolumeContent::Absent | VolumeContent::Other { .. }
        )
    {
        as_new.extend(etcd_volume(node, facts).ok().flatten());
    }
    as_new.retain(|refusal| !refusal.accepted(&intent.accepted) && !found.contains(refusal));
    found.extend(as_new);
    found
}

fn host_refusals(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    role: Role,
    found: &mut Vec<Refusal>,
) -> Result<(), Missing> {
    let facts = seen.host(node)?;
    if let Some(mark) = facts.mark.get()?
        && (mark.cluster != intent.spec.name || mark.node != *node)
    {
        found.push(Refusal::ForeignHost {
            node: node.clone(),
            mark: format!("cluster {} as {}", mark.cluster, mark.node),
            expected: format!("cluster {} as {node}", intent.spec.name),
        });
        return Ok(());
    }
    fitness(node, role, facts.machine.get()?, found);
    let joined = facts.kubeconfigs.get()?.contains_key("kubelet.conf");
    requirements(intent, seen, node, role, joined, found)?;
    ports_in_use(intent, node, role, facts, found)?;
    // If another tool installed the node, etcd's data stays where it is.
    if !situation::foreign(seen, node) {
        found.extend(etcd_volume(node, facts)?);
    }
    if let (true, Some(marker)) = (role == Role::ControlPlane, &facts.etcd_data.get()?.marker)
        && !facts.etcd_data.get()?.wal
    {
        found.push(Refusal::DataLost {
            node: node.clone(),
            member: marker.member,
        });
    }
    if !intent.spec.hosts_file
        && let Some(view) = facts.endpoint.get()?
        && view.resolves.is_empty()
    {
        found.push(Refusal::EndpointUnresolved {
            node: node.clone(),
            name: intent.spec.endpoint.host.clone(),
        });
    }
    Ok(())
}

/// What the cluster's components need of the host's system. Most of it is only asked of a host that has not `joined`.
fn requirements(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    role: Role,
    joined: bool,
    found: &mut Vec<Refusal>,
) -> Result<(), Missing> {
    let facts = seen.host(node)?;
    let machine = facts.machine.get()?;
    let keeps_components = situation::foreign(seen, node)
        && matches!(intent.goal, Goal::Convert { .. } | Goal::Converge);
    let (needed, in_words) = match keeps_components {
        true => (EXISTING_DISK_BYTES_MIN, "256 MiB"),
        false => (DISK_BYTES_MIN, "4 GiB"),
    };
    if role != Role::Balancer && machine.disk_free_bytes < needed {
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected: format!("at least {in_words} free for /var/lib"),
            seen: format!("{} MiB", machine.disk_free_bytes >> 20),
        });
    }
    if role != Role::Balancer && !joined && made_here(intent, seen) && is_too_old(&machine.kernel) {
        let (major, minor) = KERNEL_MIN;
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected: format!("Linux {major}.{minor} or later, which Kubernetes supports"),
            seen: machine.kernel.clone(),
        });
    }
    if role != Role::Balancer && !joined {
        found.extend(proxy_mode::unfit(&intent.spec, node, machine));
        // The planner itself reports settings of the cluster that are unknown.
        found.extend(networks::lacks_ipv6(intent, seen, node, machine).unwrap_or_default());
    }
    // The distribution's containerd package installs `runc` too.
    let bundled = intent.spec.packages.is_none();
    if role != Role::Balancer && !joined && bundled && machine.lacks_runc {
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected: "the program `runc`".into(),
            seen: "none: install it there (`apt install runc`, or `dnf install runc`)".into(),
        });
    }
    if role != Role::Balancer && !joined && intent.spec.official().is_some() {
        let runs = situation::foreign(seen, node);
        for_official_components(node, &intent.spec.kubernetes, machine, runs, found);
    }
    if !joined {
        found.extend(system::refusals(&intent.spec, node, role, facts)?);
    }
    // A host keeps its cgroup driver. The settings for v1 also work with v2.
    let expects_v2 =
        matches!(facts.components.get(), Ok(Some(own)) if own.configured_for == Some(Cgroup::V2));
    if role != Role::Balancer
        && !joined
        && machine.cgroup == Cgroup::V1
        && Version::parse(&intent.spec.kubernetes).is_none_or(|version| {
            version.minor() >= quorate_base::releases::REFUSES_CGROUP_V1_SINCE
        })
        && expects_v2
    {
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected: "cgroup v2, which its components were installed for".into(),
            seen: "cgroup v1: boot it with `systemd.unified_cgroup_hierarchy=1`".into(),
        });
    }
    if !joined && machine.swap && matches!(refuses_swap(intent, seen, role, facts), Ok(true)) {
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected: "no swap, with which the cluster's kubelets refuse to start".into(),
            seen: "swap in use: run `swapoff -a` there, and remove it from /etc/fstab".into(),
        });
    }
    Ok(())
}

/// Official components need a package manager. A containerd that the host has is kept, so it has to be recent enough and have `ctr`.
/// `runs`: a node still needs it.
fn for_official_components(
    node: &NodeName,
    kubernetes: &str,
    machine: &Machine,
    runs: bool,
    found: &mut Vec<Refusal>,
) {
    let mut unfit = |expected: String, seen: String| {
        let node = node.clone();
        found.push(Refusal::UnfitHost {
            node,
            expected,
            seen,
        });
    };
    if machine.lacks_package_manager {
        unfit(
            "apt or dnf, for `components.source: official`".into(),
            format!("neither on {}: use `source: bundle`", machine.os),
        );
    }
    if machine.lacks_ctr {
        unfit(
            "containerd's client `ctr`, which imports and pins images".into(),
            "containerd without it: install the `ctr` of that containerd's release in /usr/local/bin there".into(),
        );
    }
    let needs_second = Version::parse(kubernetes)
        .is_some_and(|version| version.minor() >= NEEDS_CONTAINERD_2_SINCE);
    if let Some(version) = &machine.containerd
        && needs_second
        && Version::parse(version).is_none_or(|version| version < Version([2, 0, 0]))
    {
        let way = if runs {
            "upgrade it there first, for example with `quorate maintain`"
        } else {
            "remove its package there (`containerd` or `containerd.io`), and Quorate installs containerd 2"
        };
        unfit(
            format!("containerd 2 or none, for Kubernetes {kubernetes}"),
            format!("containerd {version}: {way}"),
        );
    }
}

/// Whether the kubelet that a new worker inherits from another tool would refuse to start with swap. `exchange.rs` checks new control-plane nodes.
fn refuses_swap(
    intent: &Intent,
    seen: &Observation,
    role: Role,
    facts: &HostFacts,
) -> Result<bool, Missing> {
    let adopted = situation::adopted(&intent.spec, seen)?;
    let checked = role == Role::Worker && adopted.is_some();
    let kind = situation::machine_kind(&intent.spec, seen)?;
    let mut kubelet = situation::settings(intent, seen, kind, adopted).kubelet();
    if let Some(installed) = facts.kubelet.get()? {
        kubelet.own = installed.own.clone();
    }
    Ok(checked && kubelet.refuses_swap())
}

/// Whether Quorate created the cluster, or will create it.
fn made_here(intent: &Intent, seen: &Observation) -> bool {
    match &intent.goal {
        Goal::Convert { .. } | Goal::Unconvert => false,
        Goal::Restore { backup, .. } => backup.kubeadm.adopted.is_none(),
        _ => matches!(situation::adopted(&intent.spec, seen), Ok(None)),
    }
}

/// Whether the kernel is too old, as `4.18.0-553.el8.x86_64` is. A release that does not begin with numbers is accepted.
pub(super) fn is_too_old(release: &str) -> bool {
    is_before(release, KERNEL_MIN)
}

/// Whether a release of the kernel is known to be before this version.
pub(super) fn is_before(release: &str, version: (u32, u32)) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next()?.parse::<u32>().ok();
    matches!((next(), next()), (Some(major), Some(minor)) if (major, minor) < version)
}

/// Why the block device for etcd on that host cannot be used. `None`: it can, or there is none.
pub(super) fn etcd_volume(node: &NodeName, facts: &HostFacts) -> Result<Option<Refusal>, Missing> {
    let Some(volume) = facts.etcd_volume.get()? else {
        return Ok(None);
    };
    Ok(volume.obstacle().map(|seen| Refusal::EtcdVolume {
        node: node.clone(),
        device: volume.device.clone(),
        seen,
    }))
}

fn fitness(node: &NodeName, role: Role, machine: &Machine, found: &mut Vec<Refusal>) {
    let mut unfit = |expected: String, seen: String| {
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected,
            seen,
        });
    };
    // A host whose processor differs from that of Quorate's binary is refused when SSH connects.
    if !["x86_64", "aarch64"].contains(&machine.arch.as_str()) {
        unfit(
            "architecture x86_64 or aarch64".into(),
            machine.arch.clone(),
        );
    }
    if machine.systemd.is_none() {
        unfit("systemd as the first process".into(), "another init".into());
    }
    match role {
        Role::ControlPlane => {
            if machine.cpus < CPUS_MIN {
                unfit(
                    format!("at least {CPUS_MIN} processors"),
                    machine.cpus.to_string(),
                );
            }
            if machine.memory_bytes < MEMORY_BYTES_MIN {
                unfit(
                    "at least 1700 MB of memory".into(),
                    format!("{} MB", machine.memory_bytes / 1_000_000),
                );
            }
        }
        Role::Worker | Role::Balancer => {}
    }
}

fn ports_in_use(
    intent: &Intent,
    node: &NodeName,
    role: Role,
    facts: &HostFacts,
    found: &mut Vec<Refusal>,
) -> Result<(), Missing> {
    let listening = facts.listening.get()?;
    if role == Role::ControlPlane
        && intent.spec.shared_address().is_some()
        && facts.balancer.get()?.is_none()
        && let Some(process) = listening.get(&ports::BALANCER_ON_CONTROL_PLANE)
    {
        found.push(Refusal::PortInUse {
            node: node.clone(),
            port: ports::BALANCER_ON_CONTROL_PLANE,
            process: process.clone(),
        });
    }
    // If our own components run on the host, they are the ones that listen.
    let ours = match role {
        Role::Balancer => facts.balancer.get()?.is_some(),
        Role::ControlPlane | Role::Worker => {
            !facts.manifests.get()?.is_empty()
                || facts.kubeconfigs.get()?.contains_key("kubelet.conf")
        }
    };
    if ours {
        return Ok(());
    }
    let needed = match role {
        Role::ControlPlane | Role::Worker => ports::needed(role),
        Role::Balancer => vec![(intent.spec.endpoint.port, "quorate")],
    };
    // After an interrupted join, the kubelet runs although it has no kubelet.conf yet.
    let own_kubelet = facts
        .units
        .get()?
        .get("kubelet")
        .is_some_and(Unit::kept_running);
    for (port, listener) in needed {
        if let Some(process) = listening.get(&port)
            && !(own_kubelet && listener == "kubelet" && process == "kubelet")
        {
            found.push(Refusal::PortInUse {
                node: node.clone(),
                port,
                process: process.clone(),
            });
        }
    }
    Ok(())
}

fn clocks(intent: &Intent, seen: &Observation, found: &mut Vec<Refusal>) {
    let mut clocks: Vec<(i64, &NodeName)> = Vec::new();
    for (node, ..) in intent.spec.machines() {
        if let Some(crate::Seen::Known { value, age }) = seen.hosts.get(node)
            && let Ok(machine) = value.machine.get()
        {
            clocks.push((machine.clock_ms as i64 + age.as_millis() as i64, node));
        }
    }
    clocks.sort_unstable();
    let Some((median, _)) = clocks.get(clocks.len() / 2).copied() else {
        return;
    };
    for (clock, node) in clocks {
        let by_ms = clock - median;
        if by_ms.abs() > CLOCK_MS_MAX {
            found.push(Refusal::ClockDiffers {
                node: node.clone(),
                by_ms,
                allowed_ms: CLOCK_MS_MAX,
            });
        }
    }
}

/// The bundle must have the version of the file.
///
/// # Errors
/// [`Refusal::BundleVersion`].
pub(super) fn fitting_bundle(intent: &Intent) -> Result<(), Refusal> {
    if intent.bundle.kubernetes == intent.spec.kubernetes {
        return Ok(());
    }
    Err(Refusal::BundleVersion {
        bundle: intent.bundle.kubernetes.clone(),
        wanted: intent.spec.kubernetes.clone(),
    })
}

/// Starts the machines that exist and do not run. This comes before the other checks, because the data on such machines cannot be observed.
pub(super) fn stopped_machines(intent: &Intent, seen: &Observation) -> Option<Planning> {
    let off = |node: &NodeName| match seen.infra.get(node) {
        Some(Seen::Known { value, .. }) => value.power == Power::Off,
        Some(Seen::Unknown(_)) | None => false,
    };
    let stopped: Vec<_> = intent
        .spec
        .machines()
        .filter(|(node, ..)| off(node))
        .collect();
    if stopped.is_empty() {
        return None;
    }
    let mut draft = Draft::default();
    let mut waiting = Vec::new();
    let mut steps = Vec::new();
    for (node, machine, _) in stopped {
        steps.push(Step {
            on: Place::Operator,
            ensure: Ensure::Infra(InfraState::Machine {
                node: node.clone(),
                address: machine.address,
            }),
            secret_transfer: None,
            because: Reason::Wanted,
        });
        let what = format!("{node} to run; Quorate plans the rest after that");
        waiting.push(Waiting {
            on: Place::Host(node.clone()),
            what,
        });
    }
    draft.stage(seen, "Start the machines", None, steps);
    let mut planning = draft.finish();
    planning.waiting = waiting;
    Some(planning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_of_distributions() {
        for old in [
            "4.18.0-553.el8_10.x86_64",
            "5.3.18-150300.59.93-default",
            "3.10.0-1160.el7.x86_64",
        ] {
            assert!(is_too_old(old), "{old}");
        }
        for fit in [
            "5.4.0-200-generic",
            "5.10.0-32-amd64",
            "5.14.0-503.el9.x86_64",
            "6.1.0-18-amd64",
            "10.0",
            "",
            "x",
        ] {
            assert!(!is_too_old(fit), "{fit}");
        }
    }
}
