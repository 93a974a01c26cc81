//! The results of a failure test: measurements, violated rules and a result. [`Report`] is the JSON, [`Report::text`] is for people.

use std::fmt::Write as _;

use quorate_plan::NodeName;
use serde::{Deserialize, Serialize};

use crate::{fault::Fault, history::Violation, timeline::Summary};

/// Upper limit of a gap that a test accepts, in milliseconds. It is generous: etcd elects a leader within two of its election timeouts, 2 s by
/// default, and the load balancer needs a fraction of a second. Anything above is a defect.
pub const GAP_MS_MAX: u64 = 5_000;

/// The results of a failure test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// `quorate/v1`.
    pub api_version: String,
    /// `DrillReport`.
    pub kind: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The fault.
    pub fault: Fault,
    /// The host that got it.
    pub node: NodeName,
    /// The host's member led etcd at that time.
    pub led_etcd: bool,
    /// New connections, from the fault until the restoration of the host started.
    pub new_connections: Summary,
    /// The kept connection, in the same period.
    pub kept_connection: Summary,
    /// Writes, in the same period.
    pub writes: Summary,
    /// Number of interruptions of the watch in that period.
    pub watch_cuts: usize,
    /// Milliseconds from the fault until every stream had succeeded again.
    pub recovered_ms: u64,
    /// Milliseconds from the restoration of the host until the cluster was healthy again.
    pub whole_ms: u64,
    /// Longest gaps while the host returned, in milliseconds: new connections, kept connection, writes.
    pub return_gaps_ms: [u64; 3],
    /// Number of requests that failed while the host returned, without retries.
    pub return_failed: usize,
    /// Number of writes that were acknowledged in the whole test.
    pub acknowledged_writes: usize,
    /// Number of writes without a response. They may exist or not.
    pub unknown_writes: usize,
    /// Violated rules of the history.
    pub violations: Vec<Violation>,
    /// Load average of the machine at the end of the test, as in `uptime`. On a busy machine the measured times are longer.
    pub load_average: String,
}

impl Report {
    /// Whether all rules hold: the history is complete, and no stream had a gap above [`GAP_MS_MAX`].
    pub fn passed(&self) -> bool {
        self.broken().is_empty()
    }

    /// The violated rules, as sentences.
    pub fn broken(&self) -> Vec<String> {
        let mut broken: Vec<String> = self
            .violations
            .iter()
            .map(|violation| format!("history: {violation:?}"))
            .collect();
        for (name, summary) in self.streams() {
            if summary.longest_gap_ms > GAP_MS_MAX {
                broken.push(format!(
                    "{name}: expected no gap above {GAP_MS_MAX} ms, found {} ms",
                    summary.longest_gap_ms
                ));
            }
        }
        broken
    }

    fn streams(&self) -> [(&'static str, &Summary); 3] {
        [
            ("new connections", &self.new_connections),
            ("kept connection", &self.kept_connection),
            ("writes", &self.writes),
        ]
    }

    /// The report for people, without colour and at most 100 columns wide.
    pub fn text(&self) -> String {
        let mut out = String::new();
        let led = if self.led_etcd {
            ", the etcd leader's host"
        } else {
            ""
        };
        let mut line = |text: String| writeln!(out, "{text}").expect("a String takes everything");
        line(format!("{} of {}{led}", self.fault, self.node));
        line(format!(
            "{:<18}{:>12}{:>10}{:>9}{:>16}",
            "", "LONGEST GAP", "REQUESTS", "FAILED", "FAILED TWICE"
        ));
        for (name, summary) in self.streams() {
            line(format!(
                "{name:<18}{:>9} ms{:>10}{:>9}{:>16}",
                summary.longest_gap_ms,
                summary.requests,
                summary.failed,
                summary.failed_after_retry
            ));
        }
        line(format!("watch              cut {} times", self.watch_cuts));
        line(format!(
            "every stream succeeded again after {} ms",
            self.recovered_ms
        ));
        line(format!(
            "healthy again {:.1} s after the host was {}; longest gap then {} ms, {} requests failed",
            self.whole_ms as f64 / 1000.0,
            match self.fault {
                Fault::PowerLoss => "powered on",
                Fault::Freeze => "thawed",
            },
            self.return_gaps_ms.iter().max().unwrap_or(&0),
            self.return_failed
        ));
        line(format!(
            "{} writes acknowledged, {} lost, {} never answered",
            self.acknowledged_writes,
            self.violations
                .iter()
                .filter(|violation| matches!(violation, Violation::Lost { .. }))
                .count(),
            self.unknown_writes
        ));
        line(format!(
            "load average of this machine: {}",
            self.load_average
        ));
        let broken = self.broken();
        if broken.is_empty() {
            line("verdict: every rule held".into());
        } else {
            line(format!("verdict: {} rules broken", broken.len()));
            for rule in broken {
                line(format!("  {rule}"));
            }
        }
        out
    }
}
