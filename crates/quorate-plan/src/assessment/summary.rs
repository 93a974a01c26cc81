//! The verdict and the figures that `status` and the nodes' monitors have in common, and their form for Prometheus. Start at [`Summary`].

use std::fmt::{Display, Write as _};

use serde::{Deserialize, Serialize};

use super::{Assessment, Health, Problem, ProblemKind, certificates};
use crate::{ClusterName, Intent, NodeName, Observation, guard::free_for_etcd};

/// What an operator has to know about the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// It survives a loss, and has no problem.
    Healthy,
    /// It survives a loss, and has a problem.
    Degraded,
    /// It would not survive the loss of another node.
    NoRedundancy,
    /// etcd accepts no writes.
    QuorumLost,
    /// It is unknown whether it survives a loss.
    Unknown,
}

impl Verdict {
    const ALL: [Self; 5] = [
        Self::Healthy,
        Self::Degraded,
        Self::NoRedundancy,
        Self::QuorumLost,
        Self::Unknown,
    ];

    pub(super) fn of(has_lost_quorum: bool, losses: Option<usize>, is_flawless: bool) -> Self {
        match losses {
            _ if has_lost_quorum => Self::QuorumLost,
            None => Self::Unknown,
            Some(0) => Self::NoRedundancy,
            Some(_) if is_flawless => Self::Healthy,
            Some(_) => Self::Degraded,
        }
    }

    /// Whether the control plane is known to survive a loss.
    pub fn survives(self) -> bool {
        matches!(self, Self::Healthy | Self::Degraded)
    }

    /// Its name in JSON and in metrics.
    pub fn code(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::NoRedundancy => "no-redundancy",
            Self::QuorumLost => "quorum-lost",
            Self::Unknown => "unknown",
        }
    }
}

/// The figures that only a host itself knows. `None`: unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Readings {
    certificate_expiry_s: Option<i64>,
    ca_expiry_s: Option<i64>,
    etcd_free_bytes: Option<u64>,
    /// Also `None` without a shared address.
    holds_address: Option<bool>,
}

impl Readings {
    pub(super) fn of(node: &NodeName, seen: &Observation) -> Option<Self> {
        let facts = seen.host(node).ok()?;
        let share = facts.sharing.get().ok().and_then(|own| own.share.as_ref());
        let pki = facts.pki.get().ok();
        Some(Self {
            certificate_expiry_s: certificates::on(node, seen).map(|first| first.not_after),
            ca_expiry_s: pki.and_then(|pki| pki.ca_not_after.values().copied().min()),
            etcd_free_bytes: free_for_etcd(facts),
            holds_address: share.map(|share| share.holds),
        })
    }
}

/// The state of a control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The verdict.
    pub verdict: Verdict,
    /// How many more nodes may fail. `None`: unknown.
    pub losses: Option<usize>,
    /// Problems, with causes before their consequences.
    pub problems: Vec<Problem>,
    /// What could not be observed, as sentences.
    pub unknown: Vec<String>,
    /// Those of each control-plane node. `None`: unknown.
    pub(super) readings: Vec<Option<Readings>>,
}

impl Summary {
    /// What `status` has found.
    pub fn of(intent: &Intent, seen: &Observation, assessment: &Assessment) -> Self {
        let has_lost_quorum = assessment.health == Health::QuorumLost;
        let losses = if has_lost_quorum {
            Some(0)
        } else {
            assessment.tolerance
        };
        let nodes = intent.spec.control_plane.keys();
        Self {
            verdict: Verdict::of(
                has_lost_quorum,
                losses,
                assessment.health == Health::Healthy,
            ),
            losses,
            problems: assessment.problems.clone(),
            unknown: assessment.unknown.iter().map(ToString::to_string).collect(),
            readings: nodes.map(|node| Readings::of(node, seen)).collect(),
        }
    }

    #[cfg(test)]
    pub(crate) fn with(verdict: Verdict) -> Self {
        Self {
            verdict,
            losses: None,
            problems: Vec::new(),
            unknown: Vec::new(),
            readings: Vec::new(),
        }
    }

    /// The metrics. One whose value is unknown has no sample.
    pub fn metrics(&self, cluster: &ClusterName, seen: &Observation, now_s: u64) -> Metrics {
        let mut out = Metrics {
            cluster: cluster.clone(),
            text: String::new(),
        };
        let verdicts = Verdict::ALL.map(|one| (one.code(), usize::from(one == self.verdict)));
        out.labelled(
            "verdict",
            "The verdict about the control plane.",
            "verdict",
            verdicts,
        );
        out.gauge(
            "losses_survived",
            "How many more control-plane nodes may fail.",
            self.losses,
        );
        let count = |kind: &ProblemKind| {
            (
                kind.code(),
                self.problems.iter().filter(|one| one.code == *kind).count(),
            )
        };
        let problems = ProblemKind::ALL
            .iter()
            .map(count)
            .filter(|(_, count)| *count > 0);
        out.labelled(
            "problems",
            "The number of problems with this code.",
            "code",
            problems,
        );
        of_members(&mut out, seen);
        self.of_hosts(&mut out);
        out.gauge(
            "check_timestamp_seconds",
            "When these values were observed.",
            Some(now_s),
        );
        out
    }

    fn of_hosts(&self, out: &mut Metrics) {
        let known = || self.readings.iter().flatten();
        let first = |of: fn(&Readings) -> Option<i64>| known().filter_map(of).min();
        out.gauge(
            "certificate_expiry_timestamp_seconds",
            "When the first certificate of a control-plane node expires.",
            first(|own| own.certificate_expiry_s),
        );
        out.gauge(
            "ca_expiry_timestamp_seconds",
            "When the first CA expires.",
            first(|own| own.ca_expiry_s),
        );
        out.gauge(
            "etcd_disk_free_bytes",
            "The least free space on a disk with etcd's data.",
            known().filter_map(|own| own.etcd_free_bytes).min(),
        );
        let holds = Vec::from_iter(known().filter_map(|own| own.holds_address));
        let holders = holds.iter().filter(|holds| **holds).count();
        // A node that was not observed may hold it.
        let is_known = holders > 0 || holds.len() == self.readings.len();
        out.gauge(
            "shared_address_holders",
            "The nodes that hold the shared address.",
            is_known.then_some(holders),
        );
    }
}

fn of_members(out: &mut Metrics, seen: &Observation) {
    let quorum = crate::Quorum::of(seen).ok().flatten();
    out.gauge(
        "etcd_voters",
        "The voting members of etcd.",
        quorum.as_ref().map(|it| it.voter_count()),
    );
    out.gauge(
        "etcd_healthy_voters",
        "The voters that follow the leader and raise no alarm.",
        quorum.map(|it| it.healthy.len()),
    );
    let views = || {
        seen.etcd
            .values()
            .filter_map(|view| view.get().ok()?.as_ref())
    };
    out.gauge(
        "etcd_database_bytes",
        "The size of the largest database of a member.",
        views().map(|view| view.db_bytes).max(),
    );
    let quotas = views()
        .map(|view| view.db_quota_bytes)
        .filter(|bytes| *bytes > 0);
    out.gauge(
        "etcd_quota_bytes",
        "The least size at which a member rejects writes.",
        quotas.min(),
    );
    let ready = seen
        .api
        .values()
        .filter(|view| matches!(view.get(), Ok(Some(own)) if own.readyz.ready));
    let is_known = seen.hosts.values().any(|host| host.get().is_ok());
    out.gauge(
        "ready_api_servers",
        "The API servers that were seen to be ready.",
        is_known.then(|| ready.count()),
    );
}

/// Gauges in Prometheus' text format.
#[derive(Debug)]
pub struct Metrics {
    cluster: ClusterName,
    /// The lines so far.
    pub text: String,
}

impl Metrics {
    /// Adds `quorate_NAME`, if it has a value.
    pub fn gauge(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        self.add(
            name,
            help,
            Vec::from_iter(value.map(|value| (String::new(), value))),
        );
    }

    fn labelled<'a>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (&'a str, usize)>,
    ) {
        let samples = samples
            .into_iter()
            .map(|(word, value)| (format!(",{label}=\"{word}\""), value));
        self.add(name, help, samples.collect());
    }

    fn add(&mut self, name: &str, help: &str, samples: Vec<(String, impl Display)>) {
        if !samples.is_empty() {
            self.text += &format!("# HELP quorate_{name} {help}\n# TYPE quorate_{name} gauge\n");
        }
        for (labels, value) in samples {
            writeln!(
                self.text,
                "quorate_{name}{{cluster=\"{}\"{labels}}} {value}",
                self.cluster
            )
            .expect("a String takes everything");
        }
    }
}
