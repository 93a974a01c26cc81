//! Numbered worlds, observations and plans, with the cached results of the rules and the production code for them. Start at [`Engine`]. The
//! decisions are in `decide.rs`, the changes to a world in `deeds.rs`.

mod decide;
mod deeds;

use std::{
    collections::BTreeMap,
    sync::{Arc, RwLock},
    time::Duration,
};

use quorate_plan::{
    Intent, Missing, NodeName, Observation, Plan, Seen, Stage,
    observation::{Fencing, HostReport, Power, Sightings},
};

pub use decide::Decisions;
pub(super) use decide::{Answer, Asked, Judged, Planned, Task, TaskProgress, Turn};
pub(super) use deeds::{Deed, Outcome};

use super::{
    canon::canonical,
    claims::Claiming,
    intern::{Interned, Memo},
    judge::Effect,
    state::{Hosts, Op, Phase},
};
use crate::{
    World,
    invariant::{has_quorum, violations},
    world::{CLOCK_MS, ClusterId, EtcdCluster, Machine},
};
use decide::Lanes;

/// Maximum number of hosts in a model.
pub const HOSTS_MAX: usize = 7;

/// An observation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct View {
    /// The number of each host's report. 0: not observed.
    pub reports: [u32; HOSTS_MAX],
    /// Hosts that did not respond to several observations, over some time.
    pub silent: Hosts,
}

/// Unanswered probes of a host, with their duration: a single one, and so many that every peer has noticed the silence.
const SILENCE: [(u32, Duration); 2] = [(1, Duration::ZERO), (7, Duration::from_secs(60))];

/// Longer than any observation counts as current.
const MINUTE_MS: u64 = 60_000;

/// A world, as the numbers of its parts.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Parts {
    machines: [u32; HOSTS_MAX],
    clusters: u32,
    authorities: u32,
}

/// The reports of all hosts: complete ones, and ones without the fencing state, on which no plan depends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    pub(super) whole: [u32; HOSTS_MAX],
    pub(super) bare: [u32; HOSTS_MAX],
    pub(super) unanswered: Hosts,
}

/// All values that are stored once.
#[derive(Debug)]
pub struct Engine {
    pub(super) nodes: Vec<NodeName>,
    pub(super) intents: Vec<Intent>,
    pub(super) decisions: Decisions,
    template: World,
    machines: Interned<Machine>,
    clusters: Interned<BTreeMap<ClusterId, EtcdCluster>>,
    worlds: Interned<Parts>,
    reports: Interned<Seen<HostReport>>,
    pub(super) plans: Interned<Plan>,
    stages: Interned<Stage>,
    turns: Interned<Turn>,
    sealed: Interned<String>,
    deeds: Memo<(u32, Deed), (u32, Outcome)>,
    ticks: Memo<u32, u32>,
    looks: Memo<u32, Look>,
    planned: Memo<(u8, View), Arc<Planned>>,
    judged: Memo<(u8, u32, View), Judged>,
    satisfied: Memo<(u32, View), bool>,
    lanes: Memo<u32, Arc<Lanes>>,
    tasks: RwLock<Vec<Arc<Task>>>,
    task_numbers: Memo<(u32, u32, bool), u32>,
    answers: Memo<(View, u8, u32, u32, u64, u32), Answer>,
    effects: Memo<(u32, u32, u32), Effect>,
    claims: Memo<(u8, u8, u8, u32, View, Phase), Claiming>,
    advanced: Memo<(u32, u8, u32), (u32, TaskProgress)>,
    violations: Memo<u32, bool>,
    quorums: Memo<u32, bool>,
}

impl Engine {
    /// Creates an engine for a world, the operators' intents, and the code that decides.
    ///
    /// # Panics
    /// If there are more than [`HOSTS_MAX`] machines.
    pub fn new(world: &World, intents: Vec<Intent>, decisions: Decisions) -> Self {
        let nodes: Vec<NodeName> = world.machines.keys().cloned().collect();
        assert!(nodes.len() <= HOSTS_MAX, "more hosts than a model has");
        Self {
            nodes,
            intents,
            decisions,
            template: world.clone(),
            machines: Interned::default(),
            clusters: Interned::default(),
            worlds: Interned::default(),
            reports: Interned::default(),
            plans: Interned::default(),
            stages: Interned::default(),
            turns: Interned::default(),
            sealed: Interned::default(),
            deeds: Memo::default(),
            ticks: Memo::default(),
            looks: Memo::default(),
            planned: Memo::default(),
            judged: Memo::default(),
            satisfied: Memo::default(),
            lanes: Memo::default(),
            tasks: RwLock::default(),
            task_numbers: Memo::default(),
            answers: Memo::default(),
            effects: Memo::default(),
            claims: Memo::default(),
            advanced: Memo::default(),
            violations: Memo::default(),
            quorums: Memo::default(),
        }
    }

    /// Whether a machine was off from the start.
    pub(super) fn is_dead(&self, node: &NodeName) -> bool {
        self.template.machine(node).power == Power::Off
    }

    /// The position of a host in observations.
    pub(super) fn slot(&self, node: &NodeName) -> usize {
        let slot = self.nodes.iter().position(|known| known == node);
        slot.unwrap_or_else(|| panic!("{node} is not in this model"))
    }

    /// The number of a world that developed from world number `base`. The two share unchanged machines.
    pub(super) fn put(&self, base: u32, mut world: World) -> u32 {
        canonical(&mut world);
        let base = (base != 0).then(|| self.worlds.get(base));
        let mut parts = Parts {
            machines: [0; HOSTS_MAX],
            clusters: 0,
            authorities: world.authorities,
        };
        for (slot, machine) in world.machines.values().enumerate() {
            let old = base.as_ref().map_or(0, |base| base.machines[slot]);
            let same = old != 0 && Arc::ptr_eq(&self.machines.get(old), machine);
            parts.machines[slot] = if same {
                old
            } else {
                self.machines.put(machine.clone())
            };
        }
        parts.clusters = self.clusters.put(Arc::new(world.clusters));
        self.worlds.put(Arc::new(parts))
    }

    /// The world with that number.
    pub fn world(&self, number: u32) -> World {
        let parts = self.worlds.get(number);
        World {
            backups: [].into(),
            machines: self
                .nodes
                .iter()
                .zip(parts.machines)
                .map(|(node, machine)| (node.clone(), self.machines.get(machine)))
                .collect(),
            clusters: (*self.clusters.get(parts.clusters)).clone(),
            endpoint: self.template.endpoint.clone(),
            dns: self.template.dns,
            resolves: self.template.resolves.clone(),
            users_balancer: self.template.users_balancer,
            hairpin: self.template.hairpin,
            nlb: self.template.nlb.clone(),
            now_ms: CLOCK_MS,
            authorities: parts.authorities,
            // Conversions are outside the model's bounds.
            foreign: false,
        }
    }

    /// The next different world when only time passes. The same number: the world is at rest.
    pub(super) fn tick(&self, number: u32) -> u32 {
        self.ticks.get(number, || {
            let mut world = self.world(number);
            while world.tick() {
                let next = self.put(number, world.clone());
                if next != number {
                    return next;
                }
            }
            // Nothing changes any more, but leases continue to age.
            world.now_ms += MINUTE_MS;
            self.put(number, world)
        })
    }

    /// The current reports of all hosts.
    pub(super) fn look(&self, number: u32) -> Look {
        self.looks.get(number, || {
            let world = self.world(number);
            let mut look = Look::default();
            for (slot, node) in self.nodes.iter().enumerate() {
                let mut report = world.report(node);
                look.whole[slot] = self.reports.put(Arc::new(report.clone()));
                match &mut report {
                    Seen::Known { value, .. } => {
                        value.facts.fencing = Seen::now(Fencing::default());
                    }
                    Seen::Unknown(_) => look.unanswered = look.unanswered.with(slot),
                }
                look.bare[slot] = self.reports.put(Arc::new(report));
            }
            look
        })
    }

    /// An observation in the form that the production code reads. It contains only the hosts of the operator's intent.
    pub(super) fn observation(&self, view: &View) -> Observation {
        let mut seen = Observation::default();
        for (slot, node) in self.nodes.iter().enumerate() {
            if view.reports[slot] == 0 {
                continue;
            }
            let report = self.reports.get(view.reports[slot]);
            let mut sightings = Sightings::default();
            match *report {
                Seen::Known { .. } => sightings.look(true, Duration::ZERO),
                Seen::Unknown(_) => {
                    let (looks, over) = SILENCE[usize::from(view.silent.has(slot))];
                    for _ in 0..looks {
                        sightings.look(false, over / looks);
                    }
                }
            }
            seen.sightings.insert(node.clone(), sightings);
            seen.record(node, (*report).clone());
        }
        seen
    }

    /// What an operator with that intent observes now. `before`: hosts that did not respond to the previous observation either.
    pub(super) fn seen_by(&self, intent: u8, world: u32, before: Hosts) -> View {
        let look = self.look(world);
        self.view(intent, look.bare, Hosts(look.unanswered.0 & before.0))
    }

    /// The observation of an operator with that intent, from the reports of all hosts.
    pub(super) fn view(&self, intent: u8, reports: [u32; HOSTS_MAX], silent: Hosts) -> View {
        let mut view = View::default();
        for (node, ..) in self.intents[usize::from(intent)].machines() {
            let slot = self.slot(node);
            view.reports[slot] = reports[slot];
            if silent.has(slot) {
                view.silent = view.silent.with(slot);
            }
        }
        view
    }

    /// The report of a host that does not respond.
    pub(super) fn unknown(&self, slot: usize) -> u32 {
        let what = format!("host {}", self.nodes[slot]);
        let report = Seen::Unknown(Missing::no_answer(what, "no answer"));
        self.reports.put(Arc::new(report))
    }

    /// What is wrong with a machine: its power, and whether its peers or the operators cannot reach it.
    pub(super) fn trouble(&self, world: u32, slot: usize) -> (Power, bool) {
        let machine = self.machines.get(self.worlds.get(world).machines[slot]);
        (machine.power, machine.isolated || machine.unreachable)
    }

    /// etcd clusters of a world.
    pub(super) fn etcd(&self, world: u32) -> Arc<BTreeMap<ClusterId, EtcdCluster>> {
        self.clusters.get(self.worlds.get(world).clusters)
    }

    /// A machine of a world.
    pub(super) fn machine(&self, world: u32, slot: usize) -> Arc<Machine> {
        self.machines.get(self.worlds.get(world).machines[slot])
    }

    /// The cached judgement of an effect, see [`super::judge`].
    pub(super) fn effect(
        &self,
        before: u32,
        after: u32,
        task: u32,
        judge: impl FnOnce() -> Effect,
    ) -> Effect {
        self.effects.get((before, after, task), judge)
    }

    /// The cached progress of a claim, see [`super::claims`].
    pub(super) fn claiming(&self, op: usize, own: &Op, ask: impl FnOnce() -> Claiming) -> Claiming {
        let op = u8::try_from(op).expect("few operators");
        let key = (op, own.run, own.intent, own.approved, own.view, own.phase);
        self.claims.get(key, ask)
    }

    /// Whether a world violates an invariant.
    pub(super) fn violated(&self, world: u32) -> bool {
        self.violations
            .get(world, || !violations(&self.world(world)).is_empty())
    }

    /// Whether an etcd member has a quorum.
    pub(super) fn has_quorum(&self, world: u32) -> bool {
        self.quorums.get(world, || has_quorum(&self.world(world)))
    }

    /// The numbers of cached values, to find out what takes long.
    pub fn sizes(&self) -> String {
        format!(
            "{} worlds of {} machines and {} etcds, {} reports, {} plans, {} plannings, {} judgements, {} answers, {} effects",
            self.worlds.len(),
            self.machines.len(),
            self.clusters.len(),
            self.reports.len(),
            self.plans.len(),
            self.planned.len(),
            self.judged.len(),
            self.answers.len(),
            self.advanced.len(),
        )
    }
}
