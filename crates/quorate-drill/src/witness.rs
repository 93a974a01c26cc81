//! What the other nodes see during a fault: elections, and whether cluster DNS answers. These functions run until they are cancelled.

use std::{cell::RefCell, net::IpAddr, time::Duration};

use quorate_base::escape;
use quorate_exec::DrillHosts;
use quorate_kube::Client;
use quorate_plan::{
    NodeName, Observation, Quorum,
    drill::{DrillCall, DrillReply},
};
use tokio::time::sleep;

use crate::{
    leaders::{self, Leader},
    probe::Probe,
    timeline::{Sample, Timeline},
};

const PERIOD: Duration = Duration::from_millis(200);

/// The records, by the probe's clock.
#[derive(Default)]
pub(crate) struct Witness {
    pub(crate) events: RefCell<Vec<(Duration, String)>>,
    pub(crate) dns: RefCell<Timeline>,
}

impl Witness {
    pub(crate) fn note(&self, at: Duration, what: impl Into<String>) {
        self.events.borrow_mut().push((at, what.into()));
    }

    pub(crate) async fn etcd(
        &self,
        probe: &Probe,
        hosts: &impl DrillHosts,
        on: Option<&NodeName>,
        seen: &Observation,
    ) {
        let (Some(on), Ok(Some(quorum))) = (on, Quorum::of(seen)) else {
            return;
        };
        let mut last = quorum.leader;
        loop {
            if let Ok(DrillReply::Leader(leader)) = hosts.drill(on, DrillCall::Leader).await
                && leader != last
            {
                last = leader;
                self.note(
                    probe.now(),
                    match leader.and_then(|id| quorum.members.get(&id)) {
                        Some(member) => format!("etcd has elected {}", escape::line(&member.name)),
                        None => "etcd has no leader".to_owned(),
                    },
                );
            }
            sleep(PERIOD).await;
        }
    }

    pub(crate) async fn leases(
        &self,
        probe: &Probe,
        client: &Client,
        before: &[Leader],
        seen: &Observation,
    ) {
        let mut holders: Vec<_> = before
            .iter()
            .map(|one| (one.component, one.identity.clone()))
            .collect();
        loop {
            for (component, last) in &mut holders {
                if let Ok(Some((node, identity))) = leaders::holder(client, component, seen).await
                    && identity != *last
                {
                    *last = identity;
                    self.note(
                        probe.now(),
                        format!("{component} on {node} has taken the Lease"),
                    );
                }
            }
            sleep(3 * PERIOD).await;
        }
    }

    pub(crate) async fn dns(
        &self,
        probe: &Probe,
        hosts: &impl DrillHosts,
        query: Option<(&NodeName, IpAddr)>,
    ) {
        let Some((on, server)) = query else { return };
        loop {
            let sent = probe.now();
            let error = match hosts.drill(on, DrillCall::Dns(server)).await {
                Ok(DrillReply::Dns(true)) => None,
                Ok(_) => Some(format!("{server} does not answer on {on}")),
                Err(error) => Some(error.to_string()),
            };
            self.dns.borrow_mut().0.push(Sample {
                sent,
                ended: probe.now(),
                error,
                retry: false,
            });
            sleep(PERIOD).await;
        }
    }
}
