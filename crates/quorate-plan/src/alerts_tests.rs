//! Three monitors that run in turn, and exchange their records.

use super::*;
use Verdict::{Healthy, NoRedundancy, QuorumLost};

const ALL: &[&str] = &["a", "b", "c"];

#[derive(Default)]
struct Cluster {
    now_s: u64,
    memories: BTreeMap<NodeName, Memory>,
    leases: BTreeMap<NodeName, Record>,
    is_in_operation: bool,
    has_recent_backup: Option<bool>,
    /// Nodes whose messages fail.
    cut_off: Vec<&'static str>,
}

impl Cluster {
    fn healthy() -> Self {
        let mut cluster = Self::default();
        assert_eq!(cluster.run(3, Healthy, ALL), (Vec::new(), 3));
        cluster
    }

    /// Returns the senders of the messages that have arrived, and the number of minutes with a heartbeat.
    fn run(
        &mut self,
        minutes: u32,
        verdict: Verdict,
        up: &[&'static str],
    ) -> (Vec<&'static str>, u32) {
        let (mut senders, mut beats) = (Vec::new(), 0);
        for _ in 0..minutes {
            self.now_s += 60;
            let all = Vec::from_iter(up.iter().map(|name| (*name, self.once(name, verdict, up))));
            beats += u32::from(all.iter().any(|(_, due)| due.heartbeat));
            senders.extend(
                all.iter()
                    .filter(|(name, due)| due.message && !self.cut_off.contains(name))
                    .map(|(name, _)| name),
            );
        }
        (senders, beats)
    }

    fn once(&mut self, name: &str, verdict: Verdict, up: &[&str]) -> Due {
        let node: NodeName = name.parse().unwrap();
        let (summary, memory) = (
            Summary::with(verdict),
            self.memories.entry(node.clone()).or_default(),
        );
        let mut own = Record {
            at_s: self.now_s,
            is_in_operation: self.is_in_operation,
            failed_at_s: memory.failed_at_s,
            ..Record::default()
        };
        own.findings.has_recent_backup = self.has_recent_backup;
        let leases = if verdict == QuorumLost {
            BTreeMap::new()
        } else {
            self.leases.clone()
        };
        let mut recent = leases.clone();
        recent.retain(|other, one| {
            up.contains(&other.as_str()) && self.now_s - one.at_s <= RECENT_MAX_S
        });
        recent.insert(node.clone(), own.clone());
        let due = memory.advance(
            &node,
            &summary,
            &recent,
            leases.values().filter_map(|one| one.delivered),
            self.now_s,
        );
        if due.message {
            memory.sent(&summary, !self.cut_off.contains(&name));
        }
        if verdict != QuorumLost {
            self.leases.insert(
                node,
                Record {
                    delivered: memory.delivered,
                    failed_at_s: memory.failed_at_s,
                    ..own
                },
            );
        }
        due
    }
}

#[test]
fn one_node_sends_each_change_also_if_the_usual_sender_is_lost() {
    let mut cluster = Cluster::healthy();
    assert_eq!(cluster.run(1, NoRedundancy, &["b", "c"]), (vec![], 0));
    assert_eq!(cluster.run(9, NoRedundancy, &["b", "c"]), (vec!["b"], 0));
    assert_eq!(cluster.run(1, Healthy, ALL), (vec![], 1));
    assert_eq!(cluster.run(9, Healthy, ALL), (vec!["a"], 9));
}

#[test]
fn a_single_bad_run_is_no_news() {
    let mut cluster = Cluster::healthy();
    cluster.run(1, NoRedundancy, ALL);
    assert_eq!(cluster.run(5, Healthy, ALL), (vec![], 5));
}

#[test]
fn without_a_quorum_every_survivor_sends_once() {
    let mut cluster = Cluster::healthy();
    assert_eq!(cluster.run(9, QuorumLost, &["b", "c"]), (vec!["b", "c"], 0));
    assert_eq!(cluster.run(9, Healthy, ALL).0, ["a"]);
}

#[test]
fn a_failed_message_is_tried_by_the_others_and_again() {
    let mut cluster = Cluster::healthy();
    cluster.cut_off = ALL.to_vec();
    assert_eq!(cluster.run(9, NoRedundancy, ALL).0, [""; 0]);
    cluster.cut_off = vec!["a", "b"];
    assert_eq!(cluster.run(9, NoRedundancy, ALL).0, ["c"]);
}

#[test]
fn an_operation_delays_the_alert_for_a_limited_time() {
    for (verdict, minutes) in [(NoRedundancy, 30), (QuorumLost, 5)] {
        let mut cluster = Cluster::healthy();
        cluster.is_in_operation = true;
        assert_eq!(cluster.run(minutes, verdict, &["b"]), (vec![], minutes));
        assert_eq!(cluster.run(2, verdict, &["b"]), (vec!["b"], 0));
    }
}

#[test]
fn an_abandoned_operation_delays_nothing_and_a_later_one_revives_no_heartbeat() {
    let mut cluster = Cluster::healthy();
    cluster.is_in_operation = true;
    cluster.run(3, NoRedundancy, &["b"]);
    cluster.is_in_operation = false;
    assert_eq!(cluster.run(2, NoRedundancy, &["b"]), (vec!["b"], 0));
    cluster.is_in_operation = true;
    assert_eq!(cluster.run(3, Verdict::Unknown, &["b"]), (vec![], 0));
    assert!(!cluster.once("b", NoRedundancy, &["b"]).is_delayed);
}

#[test]
fn the_heartbeat_needs_a_recent_backup() {
    let mut cluster = Cluster::healthy();
    for (is_recent, beats) in [(true, 2), (false, 0)] {
        cluster.has_recent_backup = Some(is_recent);
        cluster.run(1, Healthy, ALL);
        assert_eq!(cluster.run(2, Healthy, ALL).1, beats);
    }
}

#[test]
fn survivors_use_the_same_key_and_a_cause_stays_text() {
    let (cluster, mut summary) = ("demo".parse().unwrap(), Summary::with(QuorumLost));
    summary.unknown.push("<!channel> @all".to_owned());
    let body = |node: &str, format| {
        Message {
            cluster: &cluster,
            node: &node.parse().unwrap(),
            summary: &summary,
            is_test: false,
            at_s: 0,
        }
        .body(format)
    };
    for node in ALL {
        assert_eq!(
            body(node, MessageFormat::Json)["key"],
            "quorate/demo/quorum-lost"
        );
    }
    let text = "[firing] The control plane of demo has lost its quorum\nCause: &lt;!channel&gt; @\u{200b}all\nNext: run `quorate status`\nFrom a, key quorate/demo/quorum-lost";
    assert_eq!(body("a", MessageFormat::Slack), json!({ "text": text }));
}
