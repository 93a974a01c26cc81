//! One operator's session on a host. It observes, claims, seals, and executes one action at a time. Start at [`Session::answer`].

pub mod frame;
pub(crate) mod give;
pub(crate) mod serve;
pub(crate) mod ticket;

use std::{
    fs::{File, TryLockError},
    sync::{Mutex, OnceLock},
    time::Duration,
};

use quorate_base::timeouts::scaled;
use quorate_plan::{
    Claim, Fence, Goal, HostState, NodeName, Refusal, Request, Seen, Spec, admit,
    control_plane::certificates::Reply,
    drill::{DrillCall, DrillReply, Injection},
    kubeadm::Peer,
    observation::{Fencing, HostReport, Look},
    protocol::wire::{Answer, Call, Outcome, RelayedRequest},
    spec::EtcdDevice,
    state::{self, Difference},
};
use serde::{Deserialize, Serialize};

use crate::{
    drill,
    ensure::{Progress, Work, act, write_hold},
    error::ActionError,
    external_ca, facts,
    fence::{FenceError, Fences, SessionLock},
    kubernetes::{client_certificate, kubeadm::Private},
    programs::binary,
    seal::Identity,
    session::give::give,
    system::{
        command::Tools,
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

/// One operator's session.
pub(crate) struct Session {
    paths: Paths,
    binary: String,
    identity: OnceLock<Identity>,
    session_cache: facts::SessionCache,
    held: Mutex<Holding>,
    checks: crate::check::Checks,
}

/// Whether this session serves the current operator.
enum Holding {
    Not,
    SessionLock(SessionLock),
    /// The connection is closed: a running action has no operator any more.
    Over,
}

/// Describes the running action to other sessions, which find the host locked.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Running {
    action: String,
    /// Start time in milliseconds since boot.
    since_ms: u64,
    fence: Fence,
}

impl Session {
    /// Starts a session on the host at `paths`.
    ///
    /// # Errors
    /// If the running binary cannot be read.
    pub(crate) fn begin(paths: Paths) -> Result<Self, FileError> {
        Ok(Self {
            binary: binary::own_hash(&paths)?,
            paths,
            identity: OnceLock::new(),
            session_cache: facts::SessionCache::default(),
            held: Mutex::new(Holding::Not),
            checks: Default::default(),
        })
    }

    /// The hash of the running binary.
    pub(crate) fn binary(&self) -> &str {
        &self.binary
    }

    /// The operator has disconnected, so others may take over. A running action continues.
    pub(crate) fn disconnected(&self) {
        *self.held.lock().expect("the mutex is not poisoned") = Holding::Over;
    }

    /// Removes the pods of a check whose operator has gone. If that fails, a later check removes them.
    pub(crate) async fn end(&self) {
        let _ = Box::pin(self.checks.end(&self.paths, false)).await;
    }

    pub(crate) fn holds_lock(&self) -> bool {
        matches!(
            *self.held.lock().expect("the mutex is not poisoned"),
            Holding::SessionLock(_)
        )
    }

    /// Handles one call. `progress` gets a line from time to time.
    pub(crate) async fn answer(&self, call: Call, progress: &Progress) -> Answer {
        let result = match call {
            Call::Report(look) => {
                let looking = facts::report_for_planning(
                    &self.paths,
                    &look,
                    &self.binary,
                    &self.session_cache,
                );
                Ok(Answer::Report(Box::new(Box::pin(looking).await)))
            }
            Call::Logs => Ok(Answer::Logs(
                Box::pin(crate::system::logs::recent(&self.paths)).await,
            )),
            Call::Images(question) => {
                Box::pin(crate::images::registries::answer(&self.paths, *question))
                    .await
                    .map(Answer::Images)
            }
            Call::Ports(question) => Ok(Answer::Ports(
                Box::pin(crate::network::probes::answer(question)).await,
            )),
            Call::Check(call) => Box::pin(self.checks.answer(&self.paths, *call))
                .await
                .map(Answer::Check),
            Call::Drill(call) => Box::pin(self.drill(call)).await.map(Answer::Drill),
            Call::Claim(claim) => self.claim(*claim),
            Call::Release(fence) => self.release(fence),
            Call::Recipient => Ok(Answer::Recipient(self.identity().recipient())),
            Call::Ticket => ticket::issue(&self.paths).map(Answer::Recipient),
            Call::Seal { fence, what, to } => match self.in_force(fence) {
                Ok(_) => Box::pin(give(&self.paths, &what, &to))
                    .await
                    .map(Answer::Sealed),
                Err(err) => Err(err),
            },
            Call::Certificates(question) => match &question.client {
                Some(request) => Ok(Answer::Certificates(Reply {
                    client: client_certificate::sign(&self.paths, request),
                    ..Reply::default()
                })),
                None => external_ca::reply(&self.paths, &question).map(Answer::Certificates),
            },
            Call::HoldWrites { fence, leader } => match self.in_force(fence) {
                Ok(_) => Box::pin(write_hold::stand_by(&self.paths, leader))
                    .await
                    .map(|()| Answer::Done),
                Err(err) => Err(err),
            },
            Call::Ensure(request) => Box::pin(self.ensure(*request, progress)).await,
        };
        result.unwrap_or_else(|err| match err {
            ActionError::Refused(refusal) => Answer::Refused(refusal),
            err => Answer::Failed {
                error: shown::chain(&err),
            },
        })
    }

    /// Handles a request that another program relayed.
    pub(crate) async fn relayed(&self, relayed: RelayedRequest, progress: &Progress) -> Answer {
        let RelayedRequest {
            ticket,
            mut request,
            peer_observations,
        } = relayed;
        if let Some(peer_observations) = peer_observations {
            request.peer_observations = peer_observations;
        }
        let ticket = match ticket::take(&self.paths, &ticket) {
            Ok(ticket) => ticket,
            Err(err) => {
                return Answer::Failed {
                    error: shown::chain(&err),
                };
            }
        };
        request.peer_observations.grow_older(ticket.age);
        // A session for a single request has no identity yet, and uses that of the ticket. Otherwise, the session has already issued a recipient, and
        // keeps its identity.
        let _kept = self.identity.set(ticket.identity);
        self.answer(Call::Ensure(Box::new(request)), progress).await
    }

    async fn drill(&self, call: DrillCall) -> Result<DrillReply, ActionError> {
        let paths = &self.paths;
        Ok(match call {
            DrillCall::Inject(injection) => {
                DrillReply::Injected(Box::pin(self.inject(*injection)).await?)
            }
            // Also an operator who has lost the lock may end their own fault.
            DrillCall::Revert(fence) => {
                DrillReply::Reverted(drill::revert(paths, Some(fence)).await?)
            }
            DrillCall::Leader => DrillReply::Leader(drill::leader(paths).await?),
            DrillCall::Dns(server) => DrillReply::Dns(matches!(
                facts::dns(paths, Some(server)).await.get(),
                Ok(Some(_))
            )),
            DrillCall::Certificate => DrillReply::Certificate(drill::certificate(paths).await?),
        })
    }

    /// Checks the fencing token, the host and the guard, as for an action. A host of an adopted cluster has no marker, and a fault changes no file.
    async fn inject(&self, mut injection: Injection) -> Result<Duration, ActionError> {
        let spec = self.in_force(injection.fence)?.1.intent.spec;
        let look = Look {
            compatibility: false,
            proxy_mode: false,
            cluster: spec.name.clone(),
            endpoint: None,
            dns: None,
            etcd_device: None,
            conversion: None,
        };
        let report = self.own_report(&look).await;
        let node =
            facts::mark(&self.paths)?.map_or_else(|| injection.node.name.clone(), |mark| mark.node);
        check_host(Some(&injection.node), &node, &report)?;
        let mut seen = std::mem::take(&mut injection.peer_observations);
        seen.record(&node, Seen::now(report));
        quorate_plan::drill::permit(injection.fault, &node, &spec, &seen)?;
        drill::inject(&self.paths, &injection, &spec, seen.host(&node)?).await
    }

    async fn own_report(&self, look: &Look) -> HostReport {
        Box::pin(facts::report(
            &self.paths,
            look,
            &self.binary,
            &self.session_cache,
        ))
        .await
    }

    fn identity(&self) -> &Identity {
        self.identity.get_or_init(Identity::generate)
    }

    fn claim(&self, claim: Claim) -> Result<Answer, ActionError> {
        let mark = facts::mark(&self.paths)?;
        let mut held = self.held.lock().expect("the mutex is not poisoned");
        let own = match &*held {
            Holding::SessionLock(held) => Some(held),
            Holding::Not | Holding::Over => None,
        };
        let (fencing, taken) = Fences::new(&self.paths).claim(claim, own, mark.as_ref())?;
        if !matches!(*held, Holding::Over) {
            *held = Holding::SessionLock(taken);
        }
        Ok(Answer::Claimed(Box::new(fencing)))
    }

    fn release(&self, fence: Fence) -> Result<Answer, ActionError> {
        let fencing = Fences::new(&self.paths).release(fence)?;
        // Delete the tickets of the ended operation that were never used.
        ticket::forget(&self.paths)?;
        *self.held.lock().expect("the mutex is not poisoned") = Holding::Not;
        Ok(Answer::Claimed(Box::new(fencing)))
    }

    /// The operation with this token. The host only accepts a token that it has granted. A session that executes a request also serves the operator.
    fn in_force(&self, fence: Fence) -> Result<(Fencing, Claim), ActionError> {
        let fences = Fences::new(&self.paths);
        let fencing = fences.look()?;
        let holder = || match &fencing.claim {
            Some(claim) => claim.operator.to_string(),
            None => "an operation that has ended".to_owned(),
        };
        if fence < fencing.highest {
            return Err(Refusal::LockLost {
                token: fence,
                highest: fencing.highest,
                holder: holder(),
            }
            .into());
        }
        let Some(claim) = fencing.claim.clone().filter(|claim| claim.fence == fence) else {
            return Err(ActionError::new(
                format!(
                    "this host has not granted fencing token {fence}: the highest is {}, of {}",
                    fencing.highest,
                    holder()
                ),
                "take the lock first, as `quorate apply` does",
            ));
        };
        let mut held = self.held.lock().expect("the mutex is not poisoned");
        if matches!(*held, Holding::Not) {
            *held = Holding::SessionLock(fences.hold(fence)?);
        }
        Ok((fencing, claim))
    }

    /// Brings the host to an end state, while no other action runs on it.
    pub(crate) async fn ensure(
        &self,
        request: Request,
        progress: &Progress,
    ) -> Result<Answer, ActionError> {
        durable::private_folder(&self.paths.run(""))?;
        let path = self.paths.run("lock");
        let lock = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(FileError::new("open", &path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return self.busy(),
            Err(TryLockError::Error(err)) => return Err(FileError::new("lock", &path)(err).into()),
        }
        let running = Running {
            action: request.ensure.to_string(),
            since_ms: ticket::since_boot_ms(),
            fence: request.fence,
        };
        durable::write_json(&self.paths.run("action.json"), &running)?;
        Private::sweep(&self.paths)?;
        let tools = Tools::under(lock);
        let result = self.act(request, &tools, progress).await;
        durable::remove(&self.paths.run("action.json"))?;
        Ok(Answer::Outcome(Box::new(result?)))
    }

    fn busy(&self) -> Result<Answer, ActionError> {
        // There is a moment between taking the lock and writing the description.
        let running: Option<Running> = durable::read_json(&self.paths.run("action.json"))?;
        let running = running.unwrap_or_else(|| Running {
            action: "an action that has just begun".to_owned(),
            since_ms: ticket::since_boot_ms(),
            fence: Fence::default(),
        });
        Ok(Answer::Busy {
            action: running.action,
            since_ms: ticket::since_boot_ms().saturating_sub(running.since_ms),
            fence: running.fence,
        })
    }

    async fn act(
        &self,
        request: Request,
        tools: &Tools,
        progress: &Progress,
    ) -> Result<Outcome, ActionError> {
        let (fencing, claim) = self.in_force(request.fence)?;
        let own_name = self.own_name(&request.ensure)?;
        let node = match (&own_name, &request.ensure) {
            (Some(name), _) => name.clone(),
            // A reset ends by removing the marker. That of a killed run may have done so since the operator observed this host.
            (None, HostState::Reset(reset)) => reset.node.name.clone(),
            (None, _) => return Err(ActionError::no_marker()),
        };
        // The endpoint and DNS do not decide whether an end state is satisfied, and both may take long to fail. Only a conversion needs the endpoint.
        let conversion = claim.intent.conversion_look();
        let endpoint = claim.intent.spec.endpoint.clone();
        let look = Look {
            compatibility: false,
            proxy_mode: matches!(request.ensure, HostState::ProxySwitched(_)),
            cluster: claim.intent.spec.name.clone(),
            endpoint: conversion.is_some().then_some(endpoint),
            dns: None,
            etcd_device: etcd_device(&request.ensure, &claim.intent.spec, &node),
            conversion,
        };
        if matches!(&claim.intent.goal, Goal::Restore { restore, .. } if restore.recovers) {
            self.session_cache.expect_no_leader();
        }
        let report = self.own_report(&look).await;
        check_host(request.ensure.profile().host, &node, &report)?;
        let mut seen = request.peer_observations.clone();
        seen.record(&node, Seen::now(report.clone()));
        let receipt = request.receipt.clone();
        let admitted = admit(request, &fencing, &seen)?;
        let changed = match admitted.ensure.differences(&node, &seen) {
            Ok(none) if none.is_empty() => {
                return Ok(Outcome {
                    changed: none,
                    report,
                });
            }
            // A host without a marker may confirm an end state, but is never changed.
            _ if own_name.is_none() => return Err(ActionError::no_marker()),
            Ok(some) => some,
            Err(missing) => vec![Difference(missing.to_string())],
        };
        let patience = scaled(Duration::from_secs(admitted.ensure.profile().limit_s));
        let mut work = Work {
            paths: &self.paths,
            node: &node,
            seen: &seen,
            claim: &claim,
            tools,
            identity: self.identity(),
            sealed: Vec::new(),
            receipt,
            progress,
            patience,
        };
        Box::pin(act(&mut work, admitted)).await?;
        let report = self.own_report(&look).await;
        Ok(Outcome { changed, report })
    }

    /// This host's name in the cluster, from its ownership marker, or from the marker that the request installs.
    fn own_name(&self, ensure: &HostState) -> Result<Option<NodeName>, ActionError> {
        if let HostState::Prepared(state::Prepared { mark, .. }) = ensure {
            return Ok(Some(mark.node.clone()));
        }
        Ok(facts::mark(&self.paths)?.map(|mark| mark.node))
    }
}

/// The block device in the request, or the one in the cluster file for etcd on this host.
fn etcd_device(ensure: &HostState, spec: &Spec, node: &NodeName) -> Option<EtcdDevice> {
    match ensure {
        HostState::EtcdVolume(state::EtcdVolume { device, .. }) => Some(device.clone()),
        _ => spec.machine(node)?.etcd_device.clone(),
    }
}

/// Checks that a request for one host is not executed on another, whatever address the operator used.
fn check_host(
    meant: Option<&Peer>,
    node: &NodeName,
    report: &HostReport,
) -> Result<(), ActionError> {
    let Some(meant) = meant else {
        return Ok(());
    };
    let addresses = &report.facts.machine.get()?.addresses;
    if meant.name == *node && addresses.contains(&meant.address) {
        return Ok(());
    }
    let own: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    Err(ActionError::new(
        format!(
            "the request is for {} at {}, but this is {node} at {}",
            meant.name,
            meant.address,
            own.join(", ")
        ),
        "look at the hosts' addresses in the cluster file",
    ))
}

impl From<FenceError> for ActionError {
    fn from(err: FenceError) -> Self {
        match err {
            FenceError::File(err) => err.into(),
            FenceError::Refused(refusal) => Self::Refused(refusal),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_plan::{
        kubeadm::Peer,
        observation::{Cgroup, HostFacts, Machine},
    };

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn what_is_meant_for_another_host_is_not_done() {
        let machine = testing::machine();
        let look = Look {
            compatibility: false,
            proxy_mode: false,
            cluster: "demo".parse().unwrap(),
            endpoint: None,
            dns: None,
            etcd_device: None,
            conversion: None,
        };
        let (own, other): (NodeName, NodeName) = ("cp-1".parse().unwrap(), "cp-2".parse().unwrap());
        let report =
            facts::report(&machine.paths, &look, "00", &facts::SessionCache::default()).await;
        let serving = |name: &NodeName, address: [u8; 4]| {
            HostState::Serving(state::Serving {
                node: Peer {
                    name: name.clone(),
                    address: address.into(),
                },
            })
        };
        let unknown = check_host(serving(&own, [10, 0, 0, 1]).profile().host, &own, &report);
        assert!(
            matches!(unknown, Err(ActionError::Refused(_))),
            "an address nobody saw"
        );

        let seen = Machine {
            machine_id: String::new(),
            boot_id: String::new(),
            just_booted: false,
            hostname: "cp-1".into(),
            arch: "x86_64".into(),
            os: "debian 12".into(),
            kernel: String::new(),
            systemd: Some(252),
            cpus: 2,
            memory_bytes: 0,
            disk_free_bytes: 0,
            disk_bytes: 0,
            cgroup: Cgroup::V2,
            oom_score_adjustable: true,
            swap: false,
            lacks_runc: false,
            lacks_ctr: false,
            system: None,
            lacks_etcdutl: false,
            ipv6_beside: Default::default(),
            lacks_package_manager: false,
            fixed_conntrack_limit: false,
            shared_disk: false,
            enforces_selinux: false,
            containerd: None,
            clock_ms: 0,
            addresses: ["10.0.0.1".parse().unwrap(), "fe80::1".parse().unwrap()].into(),
            binary: "00".into(),
        };
        let report = HostReport {
            facts: HostFacts {
                machine: Seen::now(seen),
                ..report.facts
            },
            ..report
        };
        let right = serving(&own, [10, 0, 0, 1]);
        check_host(right.profile().host, &own, &report).unwrap();
        for wrong in [
            serving(&other, [10, 0, 0, 1]),
            serving(&own, [192, 0, 2, 1]),
        ] {
            let err = check_host(wrong.profile().host, &own, &report).unwrap_err();
            assert!(err.to_string().contains("this is cp-1 at"), "{err}");
        }
    }
}
