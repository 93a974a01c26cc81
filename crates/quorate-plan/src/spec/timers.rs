//! Reads and checks the timers in a cluster file.

use std::{borrow::Cow, ops::RangeInclusive};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::{
    findings::Findings,
    raw::{At, Etcd, Key, Timers},
    read::{Read, word},
    yaml::{Node, Value},
};
use crate::{
    control_plane::timers::{EtcdTimers, EtcdTimersSpec, TimersSpec},
    primitives::diagnostic::Code,
};

pub(super) fn check(
    findings: &mut Findings<'_>,
    etcd: Option<Etcd>,
    lease_s: Key<u64>,
) -> TimersSpec {
    TimersSpec {
        etcd: etcd.and_then(|etcd| etcd.timers).map(|timers| timers.value),
        lease_s: within(findings, lease_s, 5..=300, "the leader lease"),
    }
}

fn within(
    findings: &mut Findings<'_>,
    key: Key<u64>,
    range: RangeInclusive<u64>,
    what: &str,
) -> Option<u64> {
    let At { value, span } = key?;
    if !range.contains(&value) {
        findings
            .report(Code::BadTimer, span, format!("{what} is out of range"))
            .label = format!("expected {} to {}", range.start(), range.end());
        return None;
    }
    Some(value)
}

impl Read for At<EtcdTimersSpec> {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        if !matches!(node.value, Value::Map(_)) {
            let words = [
                ("auto", EtcdTimersSpec::Auto),
                ("default", EtcdTimersSpec::Fixed(EtcdTimers::DEFAULT)),
            ];
            let read = word(findings, node, &words);
            if read.is_none() {
                findings.help(
                    "write your own timers as `timers: { heartbeatMs: 50, electionMs: 500 }`",
                );
            }
            return read;
        }
        let timers = Timers::read(findings, node)?;
        let heartbeat_ms = within(findings, timers.heartbeat_ms, 10..=1000, "the heartbeat")?;
        let range = (5 * heartbeat_ms).max(200)..=10_000;
        let election_ms = within(findings, timers.election_ms, range, "the election timeout")?;
        Some(At {
            value: EtcdTimersSpec::Fixed(EtcdTimers {
                heartbeat_ms,
                election_ms,
            }),
            span: timers.span,
        })
    }
}

impl JsonSchema for EtcdTimersSpec {
    fn schema_name() -> Cow<'static, str> {
        "EtcdTimers".into()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "oneOf": [
                { "const": "auto", "description": "Derived from the round trips and the disk latency that the members have measured." },
                { "const": "default", "description": "etcd's own: a heartbeat of 100 ms and an election timeout of 1000 ms." },
                Timers::json_schema(generator),
            ],
        })
    }
}
