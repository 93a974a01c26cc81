//! Observes all hosts, each with a time limit. Start at [`observe`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use futures_util::future::join;
use quorate_base::timeouts::scaled;
use quorate_plan::{
    Intent, Missing, NodeName, Observation, Seen,
    assessment::{Health, assess},
    kubeadm::dns_address,
    observation::{HostFacts, HostReport, InfraView, Look, Power, Sightings, Target},
    spec::EtcdDevice,
};
use tokio::time::{Instant, timeout};

use crate::{
    overload,
    seam::{Environment, Hosts, Infra},
    side_by_side::side_by_side,
    turns::Turns,
};

/// How long the observation of one host may take before it continues without that host. A responding host needs a fraction of a second. The first
/// observation of a new host also uploads the binary; if the time is too short, the upload continues in the background.
pub const LOOK_MAX: Duration = Duration::from_secs(60);

/// What hosts have to observe besides themselves, for this intent.
pub fn look_for(intent: &Intent) -> Look {
    Look {
        compatibility: intent.goal.profile().observing
            == quorate_plan::intent::Observing::Compatibility,
        proxy_mode: intent.spec.settings.proxy_mode.is_some(),
        cluster: intent.spec.name.clone(),
        endpoint: Some(intent.spec.endpoint.clone()),
        dns: dns_address(&intent.spec.network.services),
        etcd_device: None,
        conversion: intent.conversion_look(),
    }
}

/// The block devices for etcd of the machines that have one, see [`Look::etcd_device`].
pub fn etcd_devices(intent: &Intent) -> BTreeMap<NodeName, EtcdDevice> {
    let machines = intent.spec.machines();
    machines
        .filter_map(|(node, machine, _)| Some((node.clone(), machine.etcd_device.clone()?)))
        .collect()
}

/// Observes everything once: first the machines, then all hosts whose machine may respond, up to [`crate::HOSTS_AT_ONCE`] in parallel.
/// For an upgrade, a reboot or maintenance, control-plane nodes take turns.
///
/// A host whose machine does not exist yet is reported as blank, so that a plan can be made before there are machines. A host that is powered off or
/// frozen is not contacted, and its state says so.
pub async fn observe<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
) -> Observation {
    TimedObservation::look(world, intent).await.now().clone()
}

/// Like [`observe`], for a verdict. If a slow cluster does not look healthy, it is observed once more, with the hosts' longer time limits.
pub async fn observe_patiently<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
) -> Observation {
    let began = Instant::now();
    let seen = observe(world, intent).await;
    if overload::gets_longer_limits(&seen, began.elapsed())
        && assess(intent, &seen).health != Health::Healthy
    {
        return observe(world, intent).await;
    }
    seen
}

/// How often each host was observed, and how often it responded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Looks(Rc<RefCell<BTreeMap<NodeName, (Sightings, Instant)>>>);

impl Looks {
    fn note(&self, node: &NodeName, answered: bool, at: Instant) {
        let mut looks = self.0.borrow_mut();
        let (sightings, last) = looks
            .entry(node.clone())
            .or_insert_with(|| (Sightings::default(), at));
        sightings.look(answered, at.saturating_duration_since(*last));
        *last = at;
    }

    fn told(&self) -> BTreeMap<NodeName, Sightings> {
        let looks = self.0.borrow();
        looks
            .iter()
            .map(|(node, (sightings, _))| (node.clone(), *sightings))
            .collect()
    }
}

/// An observation with the time of each of its parts, so that its age is correct when it is used later.
#[derive(Clone, Debug)]
pub(crate) struct TimedObservation {
    /// The observation, with the ages that its parts had at `aged_at`.
    seen: Observation,
    hosts_at: BTreeMap<NodeName, Instant>,
    infra_at: Instant,
    targets_at: Instant,
    aged_at: BTreeMap<NodeName, Instant>,
    infra_aged_at: Instant,
    targets_aged_at: Instant,
    /// The time of the last observation of all hosts together.
    pub(crate) whole_at: Instant,
    /// All observations of this process, including this one.
    looks: Looks,
}

impl TimedObservation {
    pub(crate) async fn look<H: Hosts, I: Infra>(
        world: &Environment<H, I>,
        intent: &Intent,
    ) -> Self {
        Self::look_within(world, intent, None).await
    }

    /// Like [`Self::look`]. The targets count as not observed if the cloud needs longer than `targets_within`.
    pub(crate) async fn look_within<H: Hosts, I: Infra>(
        world: &Environment<H, I>,
        intent: &Intent,
        targets_within: Option<Duration>,
    ) -> Self {
        let infra = world.infra.observe().await;
        let infra_at = Instant::now();
        let nodes: BTreeSet<&NodeName> = intent.machines().map(|(node, ..)| node).collect();
        let turns = Turns::of(intent);
        let reports = side_by_side(nodes.into_iter().map(async |node| {
            let report = report(&world.hosts, node, infra.get(node));
            let report = turns.take(node, report).await;
            (node, report, Instant::now())
        }));
        let targets = async {
            let query = world.infra.targets();
            let targets = match targets_within {
                Some(limit) => timeout(scaled(limit), query).await.unwrap_or_default(),
                None => query.await,
            };
            (targets, Instant::now())
        };
        let (reports, (targets, targets_at)) = join(reports, targets).await;
        let mut observed = Self {
            seen: Observation {
                infra,
                targets,
                ..Observation::default()
            },
            hosts_at: BTreeMap::new(),
            infra_at,
            targets_at,
            aged_at: BTreeMap::new(),
            infra_aged_at: infra_at,
            targets_aged_at: targets_at,
            whole_at: Instant::now(),
            looks: world.looks.clone(),
        };
        for (node, report, at) in reports {
            observed.record_at(node, report, at);
        }
        observed
    }

    /// Observes a single host again, and with `with_infra` also the machines.
    pub(crate) async fn look_at<H: Hosts, I: Infra>(
        world: &Environment<H, I>,
        node: &NodeName,
        with_infra: bool,
    ) -> HostProbe {
        let infra = if with_infra {
            Some(world.infra.observe().await)
        } else {
            None
        };
        let machine = infra.as_ref().and_then(|infra| infra.get(node));
        let report = report(&world.hosts, node, machine).await;
        HostProbe {
            node: node.clone(),
            report,
            infra,
            at: Instant::now(),
        }
    }

    /// Queries the state of the cloud load balancer's targets again.
    pub(crate) async fn look_at_targets<H: Hosts, I: Infra>(
        world: &Environment<H, I>,
    ) -> (BTreeMap<NodeName, Seen<Target>>, Instant) {
        (world.infra.targets().await, Instant::now())
    }

    pub(crate) fn take_in_targets(
        &mut self,
        (targets, at): (BTreeMap<NodeName, Seen<Target>>, Instant),
    ) {
        self.seen.targets = targets;
        self.targets_at = at;
        self.targets_aged_at = at;
    }

    pub(crate) fn take_in(&mut self, probe: HostProbe) {
        if let Some(infra) = probe.infra {
            self.seen.infra = infra;
            self.infra_at = probe.at;
            self.infra_aged_at = probe.at;
        }
        self.record_at(&probe.node, probe.report, probe.at);
    }

    /// Records a report that a host has just sent.
    pub(crate) fn record(&mut self, node: &NodeName, report: HostReport) {
        self.record_at(node, Seen::now(report), Instant::now());
    }

    fn record_at(&mut self, node: &NodeName, report: Seen<HostReport>, at: Instant) {
        let answered = match &report {
            Seen::Known { .. } => true,
            Seen::Unknown(_) => false,
        };
        self.looks.note(node, answered, at);
        self.seen.record(node, report);
        self.hosts_at.insert(node.clone(), at);
        self.aged_at.insert(node.clone(), at);
    }

    /// Takes over all parts that `other` observed later.
    pub(crate) fn merge(&mut self, other: Self) {
        let newer: BTreeSet<NodeName> = self
            .hosts_at
            .iter()
            .filter(|(node, at)| other.hosts_at.get(*node).is_none_or(|other| other < at))
            .map(|(node, _)| node.clone())
            .collect();
        let before = std::mem::replace(self, other);
        for node in newer {
            let Observation {
                hosts, etcd, api, ..
            } = &before.seen;
            copy(&mut self.seen.hosts, hosts, &node);
            copy(&mut self.seen.etcd, etcd, &node);
            copy(&mut self.seen.api, api, &node);
            self.hosts_at.insert(node.clone(), before.hosts_at[&node]);
            self.aged_at.insert(node.clone(), before.aged_at[&node]);
        }
        if before.infra_at > self.infra_at {
            self.seen.infra = before.seen.infra;
            self.infra_at = before.infra_at;
            self.infra_aged_at = before.infra_aged_at;
        }
        if before.targets_at > self.targets_at {
            self.seen.targets = before.seen.targets;
            self.targets_at = before.targets_at;
            self.targets_aged_at = before.targets_aged_at;
        }
    }

    /// The observation, with the current ages of its parts.
    pub(crate) fn now(&mut self) -> &Observation {
        let now = Instant::now();
        let since = |node: &NodeName| {
            self.aged_at
                .get(node)
                .map_or(Duration::ZERO, |at| now.saturating_duration_since(*at))
        };
        let seen = &mut self.seen;
        seen.sightings = self.looks.told();
        age(&mut seen.hosts, since);
        age(&mut seen.etcd, since);
        age(&mut seen.api, since);
        age(&mut seen.infra, |_| {
            now.saturating_duration_since(self.infra_aged_at)
        });
        age(&mut seen.targets, |_| {
            now.saturating_duration_since(self.targets_aged_at)
        });
        self.aged_at.values_mut().for_each(|at| *at = now);
        self.infra_aged_at = now;
        self.targets_aged_at = now;
        &self.seen
    }
}

/// An observation of a single host.
pub(crate) struct HostProbe {
    node: NodeName,
    report: Seen<HostReport>,
    infra: Option<BTreeMap<NodeName, Seen<InfraView>>>,
    at: Instant,
}

fn copy<T: Clone>(to: &mut BTreeMap<NodeName, T>, from: &BTreeMap<NodeName, T>, node: &NodeName) {
    if let Some(value) = from.get(node) {
        to.insert(node.clone(), value.clone());
    }
}

fn age<T>(seen: &mut BTreeMap<NodeName, Seen<T>>, by: impl Fn(&NodeName) -> Duration) {
    for (node, seen) in seen {
        seen.grow_older(by(node));
    }
}

async fn report<H: Hosts>(
    hosts: &H,
    node: &NodeName,
    machine: Option<&Seen<InfraView>>,
) -> Seen<HostReport> {
    let power = match machine {
        Some(Seen::Known { value, .. }) => Some(value.power),
        // The provider does not know the power state. The host may respond nevertheless.
        Some(Seen::Unknown(_)) | None => None,
    };
    let held = |state: &str| {
        Seen::Unknown(Missing::not_looked(format!(
            "host {node}, whose machine is {state},"
        )))
    };
    match power {
        Some(Power::Absent) => Seen::now(HostReport {
            facts: HostFacts::empty(node),
            etcd: Seen::now(None),
            api: Seen::now(None),
        }),
        Some(Power::Off) => held("switched off"),
        Some(Power::Frozen) => held("frozen"),
        Some(Power::Running) | None => timeout(scaled(LOOK_MAX), hosts.report(node))
            .await
            .unwrap_or_else(|_| {
                Seen::Unknown(Missing::not_yet(
                    format!("host {node}"),
                    format!("no answer within {} s", scaled(LOOK_MAX).as_secs()),
                ))
            }),
    }
}
