//! Tests the ports between the hosts that a plan joins and the others, without changing a host. Start at [`check`].

use std::{cell::Cell, collections::BTreeMap};

use futures_util::future::join;
use quorate_plan::{
    Intent, Missing, NodeName, Observation, Plan, Refusal,
    planner::firewall::{self, Connection},
    protocol::wire::PortQuestion,
    spec::ports::{Probe, Protocol},
};

use crate::{HOSTS_AT_ONCE, HostError, Hosts, side_by_side};

/// The refusals for ports that are closed, or could not be tested.
pub(crate) async fn check<H: Hosts>(
    hosts: &H,
    intent: &Intent,
    seen: &Observation,
    plan: &Plan,
) -> Vec<Refusal> {
    match closed(hosts, &firewall::to_test(intent, seen, plan)).await {
        Ok(closed) => firewall::refusals(intent, seen, &closed),
        Err(error) => {
            vec![Missing::no_answer("the ports between the hosts", error.to_string()).into()]
        }
    }
}

async fn closed<'a, H: Hosts>(
    hosts: &H,
    all: &[Connection<'a>],
) -> Result<Vec<Connection<'a>>, HostError> {
    let (streams, packets): (Vec<_>, Vec<_>) = all
        .iter()
        .partition(|one| one.probe.protocol == Protocol::Tcp);
    let mut closed = ask(hosts, by(&streams, |one| one.from), PortQuestion::Send).await?;
    // A host answers one question at a time, so the senders take turns.
    for (sender, own) in by(&packets, |one| one.from) {
        for batch in own.chunks(HOSTS_AT_ONCE) {
            let is_over = Cell::new(false);
            let received = async {
                let lost = ask(hosts, by(batch, |one| one.to), PortQuestion::Receive).await;
                is_over.set(true);
                lost
            };
            let sent = async {
                while !is_over.get()
                    && hosts
                        .probe(sender, PortQuestion::Send(probes(batch)))
                        .await?
                        .len()
                        < batch.len()
                {}
                Ok::<_, HostError>(())
            };
            let (lost, sent) = join(received, sent).await;
            closed.extend(sent.and(lost)?);
        }
    }
    Ok(closed)
}

type ByHost<'a> = BTreeMap<&'a NodeName, Vec<Connection<'a>>>;

fn by<'a>(all: &[Connection<'a>], host: fn(&Connection<'a>) -> &'a NodeName) -> ByHost<'a> {
    let mut groups = ByHost::new();
    for one in all {
        groups.entry(host(one)).or_default().push(*one);
    }
    groups
}

fn probes(connections: &[Connection<'_>]) -> Vec<Probe> {
    connections.iter().map(|one| one.probe).collect()
}

/// The connections that their hosts report as failed.
async fn ask<'a, H: Hosts>(
    hosts: &H,
    groups: ByHost<'a>,
    question: fn(Vec<Probe>) -> PortQuestion,
) -> Result<Vec<Connection<'a>>, HostError> {
    // Each probe takes a file descriptor on its host.
    const PROBES_AT_ONCE: usize = 256;
    let answers = side_by_side(groups.into_iter().map(async |(node, mut own)| {
        let mut failed = Vec::new();
        for batch in own.chunks(PROBES_AT_ONCE) {
            failed.extend(hosts.probe(node, question(probes(batch))).await?);
        }
        own.retain(|one| failed.contains(&one.probe));
        Ok(own)
    }))
    .await;
    Ok(answers
        .into_iter()
        .collect::<Result<Vec<_>, HostError>>()?
        .concat())
}
