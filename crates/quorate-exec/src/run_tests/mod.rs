//! Tests the runner with fake hosts that only record what was done to them. Time is virtual.

mod acting;
mod election;
mod fencing;
mod in_vain;
mod overloaded;
mod stopping;

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    Change, Claim, Ensure, Fence, Goal, HostState, InfraState, MemberId, Missing, NodeName, Place,
    Reason, Request, Sealed, SecretTransfer, Seen, Status,
    control_plane::certificates::{Question, Reply},
    guard::admit::Recipient,
    intent::BundleRef,
    observation::{
        Cgroup, EtcdView, Fencing, HostFacts, HostReport, InfraView, MachineKind, Power, Target,
    },
    protocol::wire::{ImageQuestion, Outcome},
    refusal::RefusalCode,
    spec, state,
};

use super::*;
use crate::{
    journal::{Journal, Recorder, Store},
    seam::{HostError, InfraError, Ticket},
};

fn node(name: &str) -> NodeName {
    name.parse().unwrap()
}

pub(crate) fn intent() -> Intent {
    let file = "apiVersion: quorate/v1\nname: demo\nkubernetes: 1.35.4\nprovider: { kind: ssh }\nnetwork: { cni: none }\n\
                endpoint: { host: api.demo, balancer: { kind: external } }\n\
                controlPlane: { bringUp: together, hosts: [{ name: cp-1, address: 10.0.0.1 }, \
                { name: cp-2, address: 10.0.0.2 }, { name: cp-3, address: 10.0.0.3 }] }\n";
    let (spec, _) = spec::parse(file, "demo.yaml").unwrap();
    Intent {
        spec,
        bundle: BundleRef {
            id: "b".into(),
            kubernetes: "1.35.4".into(),
            images: BTreeMap::new(),
        },
        binary: "q".into(),
        goal: Goal::Converge,
        accepted: BTreeSet::new(),
        removed_from_spec: BTreeMap::new(),
        removed_workers: [].into(),
        own_recipients: Vec::new(),
        binaries: [].into(),
        whole: None,
    }
}

fn operator() -> Operator {
    crate::identity::operator("r1")
}

/// A step whose end state is that the host has the bundle with this name.
fn step(on: &str, id: &str) -> Step {
    Step {
        on: Place::Host(node(on)),
        ensure: Ensure::Host(HostState::Bundle(state::Bundle { id: id.into() })),
        secret_transfer: None,
        because: Reason::Prerequisite,
    }
}

fn machine_step(name: &str) -> Step {
    Step {
        on: Place::Operator,
        ensure: Ensure::Infra(InfraState::Machine {
            node: node(name),
            address: [10, 0, 0, 1].into(),
        }),
        secret_transfer: None,
        because: Reason::Wanted,
    }
}

fn stage(title: &str, steps: Vec<Step>) -> Stage {
    Stage {
        title: title.into(),
        change: None,
        steps,
    }
}

fn plan_of(stages: Vec<Stage>) -> Plan {
    Plan { stages }
}

/// Plans the open steps of `whole`. Like the real planner, refuses everything if information is missing.
fn rest(whole: &Plan, seen: &Observation) -> Planning {
    let mut plan = Plan::default();
    let mut refused = Vec::new();
    for stage in &whole.stages {
        let steps: Vec<Step> = stage
            .steps
            .iter()
            .filter(|step| match step.status(seen) {
                Status::Reached(_) => false,
                Status::Differs(_) => true,
                Status::Unknown(missing) => {
                    refused.push(Refusal::Missing { missing });
                    false
                }
            })
            .cloned()
            .collect();
        if !steps.is_empty() {
            plan.stages.push(Stage {
                steps,
                ..stage.clone()
            });
        }
    }
    if !refused.is_empty() {
        plan = Plan::default();
    }
    Planning {
        plan,
        waiting: Vec::new(),
        refused,
    }
}

thread_local! {
    /// The plan that [`planned`] returns. Each test has its own thread.
    static WHOLE: RefCell<Plan> = RefCell::default();
}

fn planned(_intent: &Intent, seen: &Observation) -> Planning {
    WHOLE.with_borrow(|whole| rest(whole, seen))
}

/// The fault for the nth request (from 1) of a kind to a host.
type Fault = Box<dyn Fn(&Fake, &NodeName, &HostState, u32) -> Option<HostError>>;

struct Fake {
    facts: RefCell<BTreeMap<NodeName, HostFacts>>,
    power: RefCell<BTreeMap<NodeName, Power>>,
    /// Hosts that do not respond.
    silent: RefCell<BTreeSet<NodeName>>,
    /// Hosts to which there is no route.
    unrouted: RefCell<BTreeSet<NodeName>>,
    /// Runs that reach a host later than others do.
    far: RefCell<BTreeSet<(String, NodeName)>>,
    /// Whether responding hosts run etcd.
    etcd_runs: Cell<bool>,
    /// The Raft index that it reports.
    raft_index: Cell<u64>,
    /// The leader that it reports.
    leader: Cell<Option<MemberId>>,
    /// Duration of a host's report.
    report_takes: Cell<Duration>,
    asked: RefCell<BTreeMap<String, u32>>,
    log: RefCell<Vec<String>>,
    fault: RefCell<Option<Fault>>,
    /// Duration of an action.
    takes: Cell<Duration>,
}

impl Default for Fake {
    fn default() -> Self {
        let nodes = ["cp-1", "cp-2", "cp-3"].map(node);
        Self {
            facts: RefCell::new(
                nodes
                    .into_iter()
                    .map(|node| (node.clone(), HostFacts::empty(&node)))
                    .collect(),
            ),
            power: RefCell::default(),
            silent: RefCell::default(),
            unrouted: RefCell::default(),
            far: RefCell::default(),
            etcd_runs: Cell::default(),
            raft_index: Cell::new(1),
            leader: Cell::default(),
            report_takes: Cell::new(Duration::from_millis(20)),
            asked: RefCell::default(),
            log: RefCell::default(),
            fault: RefCell::default(),
            takes: Cell::new(Duration::from_secs(1)),
        }
    }
}

/// The state of an etcd member. The tests do not use its content.
fn etcd_view() -> EtcdView {
    EtcdView {
        cluster_id: "c".into(),
        member: MemberId(1),
        version: "3.6.16".into(),
        leader: None,
        raft_term: 1,
        raft_index: 1,
        raft_applied: 1,
        db_bytes: 0,
        db_in_use_bytes: 0,
        db_quota_bytes: 2 << 30,
        round_trip_ms: Some(1),
        fsync_p99_ms: Seen::now(1),
        active_peers: Seen::now(BTreeSet::new()),
        linearizable: false,
        members: BTreeMap::new(),
        alarms: BTreeSet::new(),
        errors: BTreeSet::new(),
    }
}

impl Fake {
    fn note(&self, line: String) {
        self.log.borrow_mut().push(line);
    }

    fn log(&self) -> Vec<String> {
        self.log.borrow().clone()
    }

    fn fencing(&self, on: &NodeName) -> Fencing {
        self.facts.borrow()[on].fencing.get().unwrap().clone()
    }

    fn set_fencing(&self, on: &NodeName, fencing: Fencing) {
        self.facts.borrow_mut().get_mut(on).unwrap().fencing = Seen::now(fencing);
    }

    fn give(&self, on: &NodeName, id: &str) {
        let mut facts = self.facts.borrow_mut();
        let facts = facts.get_mut(on).unwrap();
        let mut bundles = facts.bundles.get().unwrap().clone();
        bundles.insert(id.to_owned());
        facts.bundles = Seen::now(bundles);
    }

    fn take_away(&self, on: &NodeName) {
        self.facts.borrow_mut().get_mut(on).unwrap().bundles = Seen::now(BTreeSet::new());
    }

    fn answers(&self, on: &NodeName) -> Result<(), HostError> {
        if self.silent.borrow().contains(on) {
            Err(HostError::Unreachable {
                node: on.clone(),
                detail: "silent".into(),
            })
        } else {
            Ok(())
        }
    }
}

impl Hosts for &Fake {
    async fn report(&self, on: &NodeName) -> Seen<HostReport> {
        sleep(self.report_takes.get()).await;
        if self.unrouted.borrow().contains(on) {
            return Seen::Unknown(Missing::not_yet(format!("host {on}"), "no route to it"));
        }
        match self.answers(on) {
            Ok(()) => Seen::now(HostReport {
                facts: self.facts.borrow()[on].clone(),
                etcd: Seen::now(self.etcd_runs.get().then(|| EtcdView {
                    raft_index: self.raft_index.get(),
                    leader: self.leader.get(),
                    ..etcd_view()
                })),
                api: Seen::now(None),
            }),
            Err(error) => {
                Seen::Unknown(Missing::no_answer(format!("host {on}"), error.to_string()))
            }
        }
    }

    async fn hold_writes(
        &self,
        _: &NodeName,
        _: Fence,
        _: quorate_plan::MemberId,
    ) -> Result<(), HostError> {
        Ok(())
    }

    async fn check(
        &self,
        _on: &NodeName,
        _call: quorate_plan::protocol::check::CheckCall,
    ) -> Result<quorate_plan::protocol::check::CheckReply, HostError> {
        Ok(quorate_plan::protocol::check::CheckReply::Trials(Vec::new()))
    }

    async fn probe(
        &self,
        _on: &NodeName,
        _question: quorate_plan::protocol::wire::PortQuestion,
    ) -> Result<Vec<quorate_plan::spec::ports::Probe>, HostError> {
        Ok(Vec::new())
    }

    async fn ask_about_images(
        &self,
        on: &NodeName,
        _: ImageQuestion,
    ) -> Seen<BTreeMap<String, String>> {
        Seen::Unknown(Missing::not_looked(format!("the images on {on}")))
    }

    async fn claim(&self, on: &NodeName, claim: &Claim) -> Result<Fencing, HostError> {
        let way = (claim.operator.run.clone(), on.clone());
        let far = self.far.borrow().contains(&way);
        sleep(Duration::from_millis(if far { 80 } else { 20 })).await;
        self.answers(on)?;
        let before = self.fencing(on);
        if claim.fence <= before.highest && before.claim.as_ref() != Some(claim) {
            return Err(HostError::Refused {
                node: on.clone(),
                refusal: Box::new(Refusal::LockLost {
                    token: claim.fence,
                    highest: before.highest,
                    holder: "somebody".into(),
                }),
            });
        }
        self.note(format!("{on} claimed {}", claim.fence));
        let fencing = Fencing {
            highest: claim.fence,
            claim: Some(claim.clone()),
            connected: true,
        };
        self.set_fencing(on, fencing.clone());
        Ok(fencing)
    }

    async fn release(&self, on: &NodeName, fence: Fence) -> Result<(), HostError> {
        self.answers(on)?;
        self.note(format!("{on} released {fence}"));
        self.set_fencing(
            on,
            Fencing {
                highest: fence,
                ..Fencing::default()
            },
        );
        Ok(())
    }

    async fn recipient(&self, on: &NodeName) -> Result<Recipient, HostError> {
        self.note(format!("{on} made a recipient"));
        Ok(Recipient(format!("age1{on}")))
    }

    async fn ticket(&self, on: &NodeName, _ensure: &HostState) -> Result<Ticket, HostError> {
        Ok(Ticket {
            recipient: self.recipient(on).await?,
            receipt: None,
        })
    }

    async fn logs(&self, on: &NodeName) -> Result<BTreeMap<String, String>, HostError> {
        self.answers(on).map(|()| BTreeMap::new())
    }

    async fn certificates(&self, on: &NodeName, _question: &Question) -> Result<Reply, HostError> {
        self.answers(on).map(|()| Reply::default())
    }

    async fn seal(
        &self,
        _fence: Fence,
        what: &SecretTransfer,
        to: &Recipient,
    ) -> Result<Sealed, HostError> {
        self.note(format!("{} sealed to {}", what.from(), to.0));
        Ok(Sealed("sealed".into()))
    }

    async fn ensure(
        &self,
        on: &NodeName,
        request: Request,
        progress: &mut dyn FnMut(String),
    ) -> Result<Outcome, HostError> {
        self.answers(on)?;
        let outcome = |fake: &Fake| Outcome {
            changed: Vec::new(),
            report: HostReport {
                facts: fake.facts.borrow()[on].clone(),
                etcd: Seen::now(None),
                api: Seen::now(None),
            },
        };
        let id = match &request.ensure {
            HostState::Bundle(state::Bundle { id }) => id,
            // These hosts report success, but never reach this end state.
            HostState::Guarded(_) => return Ok(outcome(self)),
            other => panic!("`{other}` is not in these tests"),
        };
        let count = {
            let mut asked = self.asked.borrow_mut();
            let count = asked.entry(format!("{on} {id}")).or_default();
            *count += 1;
            *count
        };
        let fencing = self.fencing(on);
        if fencing.highest != request.fence {
            return Err(HostError::Refused {
                node: on.clone(),
                refusal: Box::new(Refusal::LockLost {
                    token: request.fence,
                    highest: fencing.highest,
                    holder: "somebody".into(),
                }),
            });
        }
        self.note(format!("{on} begins {id}"));
        progress("half of it".into());
        sleep(self.takes.get()).await;
        let fault = self
            .fault
            .borrow()
            .as_ref()
            .and_then(|fault| fault(self, on, &request.ensure, count));
        if let Some(error) = fault {
            self.note(format!("{on} fails {id}"));
            return Err(error);
        }
        assert!(request.sealed.len() <= 1);
        self.give(on, id);
        self.note(format!("{on} ends {id}"));
        Ok(outcome(self))
    }
}

impl Infra for &Fake {
    async fn observe(&self) -> BTreeMap<NodeName, Seen<InfraView>> {
        let kind = MachineKind {
            cgroup: Cgroup::V2,
            oom_score_adjustable: true,
            swap: false,
            shared_disk: false,
        };
        self.power
            .borrow()
            .iter()
            .map(|(node, power)| {
                (
                    node.clone(),
                    Seen::now(InfraView {
                        fixed_conntrack_limit: false,
                        power: *power,
                        kind,
                    }),
                )
            })
            .collect()
    }

    async fn targets(&self) -> BTreeMap<NodeName, Seen<Target>> {
        BTreeMap::new()
    }

    async fn ensure(
        &self,
        what: &InfraState,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), InfraError> {
        let node = match what {
            InfraState::Machine { node, .. } => node,
            InfraState::MachineOff { node } => {
                self.note(format!("{node} stopped"));
                self.power.borrow_mut().insert(node.clone(), Power::Off);
                return Ok(());
            }
            InfraState::Target { .. } | InfraState::TargetRemoved { .. } => {
                unreachable!("nobody balances here")
            }
        };
        progress("booting".into());
        self.note(format!("{node} booting"));
        sleep(Duration::from_secs(2)).await;
        self.note(format!("{node} booted"));
        self.power.borrow_mut().insert(node.clone(), Power::Running);
        Ok(())
    }
}

/// Runs `whole` on `fake` and returns the result and the events.
async fn run_on(fake: &Fake, whole: Plan) -> (Verdict, Vec<Event>) {
    run_with(fake, whole, &StopSignal::new(), &mut |_| {}).await
}

async fn run_with(
    fake: &Fake,
    whole: Plan,
    stop: &StopSignal,
    watch: &mut dyn FnMut(&Event),
) -> (Verdict, Vec<Event>) {
    WHOLE.set(whole.clone());
    let world = Environment::new(fake, fake);
    let mut events = Vec::new();
    let verdict = run_planned(
        planned,
        &whole,
        &intent(),
        &world,
        &operator(),
        stop,
        &mut |event| {
            watch(&event);
            if !matches!(event, Event::Decided { .. }) {
                events.push(event);
            }
        },
    )
    .await;
    assert_eq!(
        events.last(),
        Some(&Event::Ended {
            verdict: verdict.clone()
        })
    );
    (verdict, events)
}

/// The names of the events, without their data.
fn words(events: &[Event]) -> Vec<String> {
    events
        .iter()
        .map(|event| {
            let json = serde_json::to_value(event).unwrap();
            let word = json["event"].as_str().unwrap().to_owned();
            match event {
                Event::StepStarted { step }
                | Event::StepSatisfied { step, .. }
                | Event::StepFailed { step, .. }
                | Event::StepProgress { step, .. } => format!("{word} {}", step.on),
                Event::StageStarted { number, .. } => format!("{word} {number}"),
                _ => word,
            }
        })
        .collect()
}

fn position(log: &[String], line: &str) -> usize {
    log.iter()
        .position(|l| l == line)
        .unwrap_or_else(|| panic!("no `{line}` in {log:#?}"))
}
