//! When a node's monitor calls the heartbeat, and when it sends which message. Start at [`Memory::advance`].
//!
//! The nodes share no state but their Leases. Each has the last message that its node knows of, so any node can take over from the sender.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    ClusterName, NodeName,
    assessment::{Findings, Next, RECENT_MAX_S, Summary, Verdict},
    spec::monitoring::MessageFormat,
};

/// Number of runs in a row that have to find another verdict. A component that restarts is no news.
const CONFIRMING_RUNS: u32 = 2;

/// Number of runs, one in a minute, for which an operation delays an alert.
const DELAYED_RUNS_MAX: u32 = 30;

/// The same without a quorum. A drill cuts its victim off for a minute.
const DELAYED_RUNS_WITHOUT_QUORUM_MAX: u32 = 5;

/// The part of a summary whose change is worth a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level {
    verdict: Verdict,
    /// Only for [`Verdict::Degraded`]: a cluster of five that loses a node besides.
    losses: Option<usize>,
}

impl Level {
    const HEALTHY: Self = Self {
        verdict: Verdict::Healthy,
        losses: None,
    };

    fn of(summary: &Summary) -> Self {
        Self {
            verdict: summary.verdict,
            losses: summary
                .losses
                .filter(|_| summary.verdict == Verdict::Degraded),
        }
    }
}

/// A message that was delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Delivered {
    level: Level,
    at_s: u64,
}

/// What a node publishes in its Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// The time of its run.
    pub at_s: u64,
    /// What it knows about itself.
    pub findings: Findings,
    /// An operator works on the cluster.
    pub is_in_operation: bool,
    /// The last message of any node.
    pub delivered: Option<Delivered>,
    /// When its own last message failed.
    pub failed_at_s: Option<u64>,
}

/// What a node keeps from one run to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Memory {
    /// The time of the last run.
    pub at_s: u64,
    /// The last level that was confirmed.
    settled: Option<Level>,
    /// The runs in a row that have found another one.
    differing_runs: u32,
    /// The last of them that no operation explains.
    unexplained_runs: u32,
    /// The last message of any node.
    pub delivered: Option<Delivered>,
    /// When the last message of this node failed.
    pub failed_at_s: Option<u64>,
}

/// What a run has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// It calls the heartbeat.
    pub heartbeat: bool,
    /// It sends a message.
    pub message: bool,
    /// An operation explains the verdict, and alerts wait.
    pub is_delayed: bool,
}

impl Memory {
    /// Takes in a run of `node`. `recent` has the records of itself and the other nodes that run, `delivered` the messages in all Leases.
    pub fn advance(
        &mut self,
        node: &NodeName,
        summary: &Summary,
        recent: &BTreeMap<NodeName, Record>,
        delivered: impl Iterator<Item = Delivered>,
        now_s: u64,
    ) -> Due {
        if now_s.abs_diff(self.at_s) > RECENT_MAX_S {
            (self.settled, self.unexplained_runs) = (None, 0);
        }
        self.at_s = now_s;
        self.delivered = delivered.chain(self.delivered).max_by_key(|one| one.at_s);
        let level = Level::of(summary);
        let is_explained = self.settle(level, recent.values().any(|one| one.is_in_operation));
        let survived = self.settled.map(|settled| settled.verdict.survives());
        let backups = Vec::from_iter(
            recent
                .values()
                .filter_map(|one| one.findings.has_recent_backup),
        );
        // After a failure, the next node tries.
        let sender = recent
            .iter()
            .min_by_key(|(name, one)| (one.failed_at_s, *name));
        let sends =
            level.verdict == Verdict::QuorumLost || sender.is_none_or(|(name, _)| name == node);
        let is_news = self.delivered.map_or(Level::HEALTHY, |last| last.level) != level;
        Due {
            heartbeat: (level.verdict.survives() || is_explained && survived == Some(true))
                && (backups.is_empty() || backups.contains(&true)),
            message: sends && is_news && self.settled == Some(level),
            is_delayed: is_explained && survived != Some(false),
        }
    }

    /// Returns whether the level differs from the settled one, and an operation explains that.
    fn settle(&mut self, level: Level, is_in_operation: bool) -> bool {
        let limit = match level.verdict {
            Verdict::Healthy => 0,
            Verdict::QuorumLost => DELAYED_RUNS_WITHOUT_QUORUM_MAX,
            Verdict::Degraded | Verdict::NoRedundancy | Verdict::Unknown => DELAYED_RUNS_MAX,
        };
        let differs = self.settled != Some(level);
        let is_explained = differs && is_in_operation && self.differing_runs < limit;
        self.differing_runs += 1;
        self.unexplained_runs = if is_explained {
            0
        } else {
            self.unexplained_runs + 1
        };
        if !differs || self.unexplained_runs >= CONFIRMING_RUNS {
            (self.settled, self.differing_runs, self.unexplained_runs) = (Some(level), 0, 0);
        }
        is_explained
    }

    /// Takes in the end of a message about this summary.
    pub fn sent(&mut self, summary: &Summary, has_arrived: bool) {
        self.failed_at_s = (!has_arrived).then_some(self.at_s);
        if has_arrived {
            // The clock of the previous sender may be ahead.
            let at_s = self
                .delivered
                .map_or(0, |last| last.at_s + 1)
                .max(self.at_s);
            self.delivered = Some(Delivered {
                level: Level::of(summary),
                at_s,
            });
        }
    }
}

/// A message to the webhook.
#[derive(Debug)]
pub struct Message<'a> {
    /// The cluster.
    pub cluster: &'a ClusterName,
    /// The sender.
    pub node: &'a NodeName,
    /// What it has found.
    pub summary: &'a Summary,
    /// An operator has asked for it.
    pub is_test: bool,
    /// Its time.
    pub at_s: u64,
}

impl Message<'_> {
    /// The body of the request.
    pub fn body(&self, format: MessageFormat) -> Value {
        let Self {
            cluster,
            node,
            summary,
            ..
        } = self;
        let (status, word) = match summary.verdict {
            _ if self.is_test => ("test", "test"),
            Verdict::Healthy => ("resolved", "healthy"),
            other => ("firing", other.code()),
        };
        let key = format!("quorate/{cluster}/{word}");
        let (headline, (cause, next)) = (self.headline(), self.cause().unzip());
        let lines = [
            Some(format!("[{status}] {headline}")),
            cause.as_ref().map(|it| format!("Cause: {it}")),
            next.as_ref().map(|it| format!("Next: {it}")),
            Some(format!("From {node}, key {key}")),
        ];
        let text = Vec::from_iter(lines.into_iter().flatten()).join("\n");
        match format {
            MessageFormat::Slack => json!({ "text": for_chat(&text) }),
            MessageFormat::Json => json!({
                "apiVersion": "quorate/v1",
                "kind": "Alert",
                "status": status,
                "key": key,
                "cluster": cluster,
                "node": node,
                "verdict": summary.verdict,
                "lossesSurvived": summary.losses,
                "summary": headline,
                "cause": cause,
                "next": next,
                "problems": Vec::from_iter(summary.problems.iter().map(|one| json!({ "code": one.code, "on": one.on, "what": one.what }))),
                "time": quorate_base::utc::rfc3339(self.at_s),
                "text": text,
            }),
        }
    }

    fn headline(&self) -> String {
        let cluster = self.cluster;
        match self.summary.verdict {
            Verdict::Healthy => {
                format!("The control plane of {cluster} is healthy, and survives a loss")
            }
            Verdict::Degraded => {
                format!("The control plane of {cluster} has a problem, and still survives a loss")
            }
            Verdict::NoRedundancy => {
                format!("The control plane of {cluster} does not survive another loss")
            }
            Verdict::QuorumLost => format!("The control plane of {cluster} has lost its quorum"),
            Verdict::Unknown => {
                format!("It is unknown whether the control plane of {cluster} survives a loss")
            }
        }
    }

    /// The first cause, and what to do. `None`: all is well.
    fn cause(&self) -> Option<(String, String)> {
        const STATUS: &str = "run `quorate status`";
        let summary = self.summary;
        match (summary.problems.first(), summary.unknown.first()) {
            (Some(first), _) => {
                let next = match &first.next {
                    Next::Command(command) => format!("run `{command}`"),
                    Next::Manual(step) => format!("{STATUS}; {step}"),
                };
                Some((format!("{}: {}", first.on, first.what), next))
            }
            (None, Some(unknown)) => Some((unknown.clone(), STATUS.to_owned())),
            (None, None) if summary.verdict == Verdict::Healthy => None,
            (None, None) => Some((
                "too few nodes have a role of the control plane".to_owned(),
                STATUS.to_owned(),
            )),
        }
    }
}

/// A cause may quote a log. It must not become a link, or mention anyone.
fn for_chat(text: &str) -> String {
    let escaped = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    escaped
        .replace('@', "@\u{200b}")
        .replace("](", "]\u{200b}(")
}

#[cfg(test)]
#[path = "alerts_tests.rs"]
mod tests;
