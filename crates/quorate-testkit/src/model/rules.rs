//! The actions that are possible in a state, and the states that they lead to. Start at [`Rules::actions`] and [`Rules::next`].
//!
//! The world follows its own rules, hosts execute the requests that they accepted, and operators do what the runner does: observe, plan
//! again, check the permit, request the next step of each host, and observe until it is satisfied. The production code makes the decisions
//! among this, see [`super::operator`].

use std::sync::atomic::AtomicBool;

use quorate_plan::{NodeName, observation::Power};

use super::{
    Asks, Bounds, Pace, Procedure,
    engine::{Decisions, Deed, Engine, TaskProgress},
    judge,
    state::{
        Action, Broken, FAULTS, Fault, Hosts, NOBODY, OPERATORS, Op, Phase, RunningTask, State,
    },
};

/// A procedure, its bounds, and the code that decides.
#[derive(Debug)]
pub struct Rules {
    /// The cached results.
    pub engine: Engine,
    /// The properties to check in every state. The default is both.
    pub asks: Asks,
    pub(super) bounds: Bounds,
    /// Indexes of the intents of each operator.
    pub(super) wants: [Vec<u8>; OPERATORS],
    /// Positions of the hosts that faults can hit.
    pub(super) control_plane_nodes: Vec<usize>,
    pub(super) start: u32,
    pub(super) quiet: super::quiet::Ends,
    /// At least one run reached its goal.
    pub(super) done: AtomicBool,
}

impl Rules {
    /// Creates the rules for a procedure.
    pub fn new(procedure: &Procedure, bounds: Bounds, decisions: Decisions) -> Self {
        let engine = Engine::new(&procedure.world, procedure.intents.clone(), decisions);
        let start = engine.put(0, procedure.world.clone());
        let balances = |node: &NodeName| procedure.world.machine(node).disk.balancer.is_some();
        let control_plane_nodes = (0..engine.nodes.len())
            .filter(|slot| !balances(&engine.nodes[*slot]))
            .collect();
        Self {
            start,
            asks: Asks::Both,
            bounds,
            wants: procedure.wants.clone(),
            control_plane_nodes,
            quiet: super::quiet::Ends::default(),
            done: AtomicBool::new(false),
            engine,
        }
    }

    /// The initial state.
    pub fn first(&self) -> State {
        State {
            world: self.start,
            tasks: Default::default(),
            operators: Default::default(),
            spent: [0; FAULTS],
            broken: None,
        }
    }

    /// Whether the world is at rest: no tick changes it.
    pub(super) fn at_rest(&self, state: &State) -> bool {
        self.engine.tick(state.world) == state.world
    }

    pub(super) fn may(&self, state: &State, fault: Fault) -> bool {
        let all: u8 = state.spent.iter().sum();
        let kind = fault as usize;
        all < self.bounds.faults && state.spent[kind] < self.bounds.each[kind]
    }

    /// The possible actions. Some of them may change nothing.
    pub fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.broken.is_some() {
            return;
        }
        for op in 0..OPERATORS {
            self.actions_of(state, op, actions);
        }
        for (slot, running) in state.tasks.iter().enumerate() {
            if running.task == 0 {
                continue;
            }
            actions.push(Action::Work { slot });
            actions.push(Action::Expire { slot });
            if running.by != NOBODY && self.may(state, Fault::DropReply) {
                let fault = Fault::DropReply;
                actions.push(Action::Fault { slot, fault });
            }
        }
        if !self.at_rest(state) {
            actions.push(Action::Tick);
            if self.bounds.pace != Pace::Steps {
                actions.push(Action::Settle);
            }
        }
        self.fault_actions(state, actions);
    }

    /// The faults that can hit hosts, and the recovery from them.
    fn fault_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let faults = [
            Fault::PowerLoss,
            Fault::Isolate,
            Fault::Cut,
            Fault::Hide,
            Fault::LoseData,
            Fault::LoseDisk,
            Fault::Alarm,
        ];
        let possible: Vec<Fault> = faults
            .into_iter()
            .filter(|fault| self.may(state, *fault))
            .collect();
        if possible.is_empty() && !state.struck() && !self.may(state, Fault::Return) {
            return;
        }
        for &slot in &self.control_plane_nodes {
            let (power, cut_off) = self.engine.trouble(state.world, slot);
            if power == Power::Off {
                let fault = Fault::Return;
                if !self.engine.is_dead(&self.engine.nodes[slot]) {
                    actions.push(Action::PowerOn { slot });
                } else if self.may(state, fault) {
                    actions.push(Action::Fault { slot, fault });
                }
                continue;
            }
            if cut_off {
                actions.push(Action::Rejoin { slot });
            }
            for &fault in &possible {
                actions.push(Action::Fault { slot, fault });
            }
        }
    }

    /// The state after an action. `None`: nothing changes.
    pub fn next(&self, state: &State, action: Action) -> Option<State> {
        let next = match action {
            Action::Begin { op, intent } => self.begin(state, op, intent),
            Action::Fence { op } => Some(self.fence(state, op).0),
            Action::Claim { op } => Some(self.claim(state, op).0),
            Action::Look { op } => self.look(state, op),
            Action::BadLook { op, slot, fault } => self.bad_look(state, op, slot, fault),
            Action::Ask { op, slot } => self.ask(state, op, slot),
            Action::GiveUp { op } => self.give_up(state, op),
            Action::Befalls { op, fault } => self.befalls(state, op, fault),
            Action::Work { slot } => self.work(state, slot),
            Action::Expire { slot } => self.expire(state, slot),
            Action::Fault { slot, fault } => self.inject(state, slot, fault),
            Action::Tick => {
                let world = self.engine.tick(state.world);
                (world != state.world).then(|| self.in_world(state, world))
            }
            Action::Settle => {
                let mut world = state.world;
                loop {
                    match self.engine.tick(world) {
                        next if next == world => break,
                        next => world = next,
                    }
                }
                (world != state.world).then(|| self.in_world(state, world))
            }
            Action::PowerOn { slot } => Some(self.done(state, Deed::PowerOn { slot })),
            Action::Rejoin { slot } => Some(self.done(state, Deed::Rejoin { slot })),
            Action::Stride { op } => self.stride(state, op),
        }?;
        (next != *state).then_some(next)
    }

    fn done(&self, state: &State, deed: Deed) -> State {
        self.in_world(state, self.engine.deed(state.world, deed).0)
    }

    /// The same state in another world, whose invariants are checked.
    pub(super) fn in_world(&self, state: &State, world: u32) -> State {
        let mut next = state.clone();
        next.world = world;
        if self.engine.violated(world) {
            next.broken.get_or_insert(Broken::World);
        }
        next
    }

    fn inject(&self, state: &State, slot: usize, fault: Fault) -> Option<State> {
        let mut next = state.clone();
        next.spent[fault as usize] += 1;
        if fault == Fault::DropReply {
            next.tasks[slot].by = NOBODY;
            return Some(next);
        }
        next.world = self
            .engine
            .deed(state.world, Deed::Strike { slot, fault })
            .0;
        // A fault that by itself removes the data of a majority is beyond what Quorate promises.
        if next.world == state.world || self.engine.violated(next.world) {
            return None;
        }
        match fault {
            Fault::PowerLoss | Fault::LoseData | Fault::LoseDisk => {
                next.tasks[slot] = RunningTask::default();
            }
            Fault::Kill
            | Fault::Sleep
            | Fault::DropReply
            | Fault::StaleLook
            | Fault::Silence
            | Fault::Isolate
            | Fault::Cut
            | Fault::Hide
            | Fault::Alarm
            | Fault::Return => {}
        }
        Some(next)
    }

    fn work(&self, state: &State, slot: usize) -> Option<State> {
        let running = state.tasks[slot];
        let (world, advanced) = self.engine.advance(state.world, slot, running.task);
        let mut next = self.in_world(state, world);
        if world != state.world {
            let broken = judge::effect(self, state, &next, slot);
            next.broken = next.broken.or(broken);
        }
        match advanced {
            TaskProgress::NotYet => return Some(next),
            TaskProgress::Done => {
                next.tasks[slot] = RunningTask::default();
                if running.by != NOBODY {
                    self.made(&mut next, usize::from(running.by), slot);
                }
            }
            TaskProgress::Failed => {
                next.tasks[slot] = RunningTask::default();
                if running.by != NOBODY {
                    self.end(&mut next, usize::from(running.by), false);
                }
            }
        }
        Some(next)
    }

    /// A host gives up a task if what it waits for will not happen.
    fn expire(&self, state: &State, slot: usize) -> Option<State> {
        let running = state.tasks[slot];
        let stuck = self.engine.advance(state.world, slot, running.task)
            == (state.world, TaskProgress::NotYet);
        if !stuck || !self.at_rest(state) {
            return None;
        }
        let mut next = state.clone();
        next.tasks[slot] = RunningTask::default();
        if running.by != NOBODY {
            self.end(&mut next, usize::from(running.by), false);
        }
        Some(next)
    }

    /// Ends an operator's process. Its claim remains on the hosts if it has requested effects, unless everything is done.
    pub(super) fn end(&self, state: &mut State, op: usize, done: bool) {
        let ends = state.operators[op];
        let release = done || !ends.acted;
        let deed = Deed::End {
            op,
            run: ends.run,
            fence: ends.fence,
            release: if release {
                ends.acknowledged
            } else {
                Hosts::default()
            },
        };
        state.world = self.engine.deed(state.world, deed).0;
        for running in &mut state.tasks {
            if running.awaited_by(op) {
                running.by = NOBODY;
            }
        }
        state.operators[op] = Op {
            run: ends.run,
            phase: Phase::Away,
            ..Op::default()
        };
    }
}
