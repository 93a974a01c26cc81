//! An operator's process: the runner's loop, one action at a time. Start at [`Rules::actions_of`].
//!
//! One action covers what the runner does without a pause or in a fixed order. Wherever something else may happen in between, there are
//! two. The model does not measure time: observations may be so old that anything within the bounds has happened since, and waiting ends
//! when the world is at rest.

use std::sync::{Arc, atomic::Ordering};

use quorate_plan::{Operator, refusal::RefusalCode};

use super::{
    Pace,
    engine::{Answer, Asked, Deed, Judged, Outcome, Planned, View},
    judge,
    rules::Rules,
    state::{Action, Broken, Fault, Hosts, NOBODY, OPERATORS, Op, Phase, RunningTask, State},
};

/// The identity of an operator in its run with that number.
pub(super) fn identity(op: usize, run: u8) -> Operator {
    let user = ["ada", "bob"][op];
    Operator {
        user: user.into(),
        machine: format!("{user}'s laptop"),
        pid: 100 * (op as u32 + 1) + u32::from(run),
        run: format!("{user}-{run}"),
    }
}

impl Rules {
    /// The actions of an operator, and the faults that can hit it.
    pub(super) fn actions_of(&self, state: &State, op: usize, actions: &mut Vec<Action>) {
        let own = &state.operators[op];
        let may = |fault| self.may(state, fault);
        match own.phase {
            Phase::Away => {
                if own.run < self.bounds.runs[op] {
                    for &intent in &self.wants[op] {
                        actions.push(Action::Begin { op, intent });
                    }
                }
                return;
            }
            Phase::Approved | Phase::Claiming { .. } | Phase::Looking | Phase::Acting
                if self.bounds.pace == Pace::Strides => {}
            Phase::Approved => actions.push(Action::Fence { op }),
            Phase::Claiming { .. } => actions.push(Action::Claim { op }),
            Phase::Looking => {
                actions.push(Action::Look { op });
                actions.push(Action::GiveUp { op });
            }
            Phase::Acting => {
                actions.push(Action::Look { op });
                let lanes = self.engine.lanes(own.stage);
                for (slot, turns) in lanes.turns.iter().enumerate() {
                    let next = usize::from(own.stood[slot]);
                    if next < turns.len() && !own.made.has(slot) && state.tasks[slot].task == 0 {
                        actions.push(Action::Ask { op, slot });
                    }
                }
                actions.push(Action::GiveUp { op });
            }
        }
        if matches!(own.phase, Phase::Looking | Phase::Acting) {
            for fault in [Fault::StaleLook, Fault::Silence] {
                if may(fault) {
                    for &slot in &self.control_plane_nodes {
                        actions.push(Action::BadLook { op, slot, fault });
                    }
                }
            }
        }
        for fault in [Fault::Kill, Fault::Sleep] {
            if may(fault) {
                actions.push(Action::Befalls { op, fault });
            }
        }
        if self.bounds.pace != Pace::Steps {
            actions.push(Action::Stride { op });
        }
    }

    /// Observes, plans, and approves the plan. No run starts if there is nothing to do or something is refused.
    pub(super) fn begin(&self, state: &State, op: usize, intent: u8) -> Option<State> {
        let planned = self.considered(state.world, intent);
        if !planned.planning.refused.is_empty() {
            return None;
        }
        let mut next = state.clone();
        if planned.planning.plan.is_empty() && !planned.planning.waiting.is_empty() {
            return None;
        }
        if planned.planning.plan.is_empty() {
            // No run starts, but the report that nothing is to be done must be correct.
            next.broken = judge::done(self, state.world, intent);
            return next.broken.is_some().then_some(next);
        }
        if !planned.findings.is_empty() {
            next.broken = Some(Broken::Lint);
        }
        next.operators[op] = Op {
            phase: Phase::Approved,
            run: state.operators[op].run + 1,
            intent,
            approved: planned.plan,
            ..Op::default()
        };
        Some(next)
    }

    /// The plan that the operator approves. If the decision depends on hosts that do not respond, they are observed for a while.
    pub(super) fn considered(&self, world: u32, intent: u8) -> Arc<Planned> {
        let once = self.engine.seen_by(intent, world, Hosts::default());
        let planned = self.engine.planned(intent, &once);
        let planning = &planned.planning;
        let waits =
            planning.plan.is_empty() && planning.refused.is_empty() && !planning.waiting.is_empty();
        if waits {
            let view = self.engine.seen_by(intent, world, Hosts::ALL);
            return self.engine.planned(intent, &view);
        }
        planned
    }

    /// Starts the run: it observes, plans again, and claims the fence. If another operator may interfere, hosts respond one by one.
    pub(super) fn fence(&self, state: &State, op: usize) -> (State, Option<RefusalCode>) {
        let own = state.operators[op];
        let look = self.engine.look(state.world);
        // Before the run gives up it has observed for a while.
        let view = self.engine.seen_by(own.intent, state.world, Hosts::ALL);
        let mut next = state.clone();
        match self.engine.judged(own.intent, own.approved, &view) {
            Judged::Stage(_) => {}
            Judged::Nothing => {
                self.end(&mut next, op, true);
                return (next, None);
            }
            Judged::More => {
                self.end(&mut next, op, false);
                return (next, None);
            }
            Judged::Trouble(code) => {
                self.end(&mut next, op, false);
                return (next, code);
            }
        }
        next.operators[op].phase = Phase::Claiming {
            ok: Hosts::default(),
            refused: Hosts::default(),
            silent: Hosts::default(),
        };
        next.operators[op].view = self.engine.view(own.intent, look.whole, look.unanswered);
        next.operators[op].unanswered = look.unanswered;
        let alone = (0..OPERATORS).all(|other| {
            other == op
                || (next.operators[other].phase == Phase::Away
                    && next.operators[other].run >= self.bounds.runs[other])
        });
        let mut code = None;
        while alone && matches!(next.operators[op].phase, Phase::Claiming { .. }) {
            (next, code) = self.claim(&next, op);
        }
        (next, code)
    }

    /// Observes everything. Between stages, the operator then plans again.
    pub(super) fn look(&self, state: &State, op: usize) -> Option<State> {
        let own = &state.operators[op];
        let view = self.engine.seen_by(own.intent, state.world, own.unanswered);
        let unanswered = self.engine.look(state.world).unanswered;
        self.looked(state, op, view, unanswered)
    }

    /// Like [`Rules::look`], but one host does not respond, or its report is that of the previous observation.
    pub(super) fn bad_look(
        &self,
        state: &State,
        op: usize,
        slot: usize,
        fault: Fault,
    ) -> Option<State> {
        let own = &state.operators[op];
        let look = self.engine.look(state.world);
        let mut view = self.engine.seen_by(own.intent, state.world, own.unanswered);
        let mut unanswered = look.unanswered;
        let report = &mut view.reports[slot];
        if *report == 0 {
            return None;
        }
        *report = match (fault, own.view.reports[slot]) {
            (Fault::StaleLook, 0) => return None,
            (Fault::StaleLook, old) => old,
            _ => {
                unanswered = unanswered.with(slot);
                if own.unanswered.has(slot) {
                    view.silent = view.silent.with(slot);
                }
                self.engine.unknown(slot)
            }
        };
        let mut next = self.looked(state, op, view, unanswered)?;
        next.spent[fault as usize] += 1;
        Some(next)
    }

    fn looked(&self, state: &State, op: usize, view: View, unanswered: Hosts) -> Option<State> {
        let own = state.operators[op];
        let mut next = state.clone();
        next.operators[op].unanswered = unanswered;
        if own.phase == Phase::Acting {
            next.operators[op].view = view;
            self.advance(&mut next, op);
            return Some(next);
        }
        match self.engine.judged(own.intent, own.approved, &view) {
            Judged::Nothing => {
                next.broken = judge::done(self, state.world, own.intent);
                self.end(&mut next, op, true);
                self.done.store(true, Ordering::Relaxed);
            }
            Judged::Stage(stage) => {
                let own = &mut next.operators[op];
                own.phase = Phase::Acting;
                own.stage = stage;
                own.view = view;
                self.advance(&mut next, op);
            }
            // The runner waits and observes again.
            Judged::More | Judged::Trouble(_) => {}
        }
        Some(next)
    }

    /// Skips the steps that are satisfied according to the observation. Once all of them are, the runner observes and plans again.
    fn advance(&self, state: &mut State, op: usize) {
        let own = &mut state.operators[op];
        let lanes = self.engine.lanes(own.stage);
        let mut left = false;
        for (slot, turns) in lanes.turns.iter().enumerate() {
            while let Some(turn) = turns.get(usize::from(own.stood[slot]))
                && !state.tasks[slot].awaited_by(op)
                && self.engine.is_satisfied(*turn, &own.view)
            {
                own.stood[slot] += 1;
                own.made = own.made.without(slot);
            }
            left |= usize::from(own.stood[slot]) < turns.len();
        }
        if !left {
            own.phase = Phase::Looking;
            own.stage = 0;
            own.stood = Default::default();
            own.made = Hosts::default();
            own.view = View::default();
        }
    }

    /// A host has completed the request of this operator, and reports it.
    pub(super) fn made(&self, state: &mut State, op: usize, slot: usize) {
        let report = self.engine.look(state.world).bare[slot];
        let own = &mut state.operators[op];
        own.made = own.made.with(slot);
        own.view.reports[slot] = report;
        own.view.silent = own.view.silent.without(slot);
        own.unanswered = own.unanswered.without(slot);
        self.advance(state, op);
    }

    /// Requests the next step from a host: claims the host, gets the secrets from other hosts, and requests the end state.
    pub(super) fn ask(&self, state: &State, op: usize, slot: usize) -> Option<State> {
        let own = state.operators[op];
        let lanes = self.engine.lanes(own.stage);
        let turn = *lanes.turns[slot].get(usize::from(own.stood[slot]))?;
        let step = &self.engine.turn(turn).step;
        let mut next = state.clone();
        next.operators[op].acted = true;
        let mut sealed = 0;
        let giver = step
            .secret_transfer
            .as_ref()
            .map(|what| self.engine.slot(what.from()));
        for host in [Some(slot), giver].into_iter().flatten() {
            match self.claim_on(&mut next, op, host) {
                Outcome::Done | Outcome::Sealed(_) => {}
                Outcome::Gone => return None,
                Outcome::Refused | Outcome::Failed => {
                    self.end(&mut next, op, false);
                    return Some(next);
                }
            }
        }
        if giver.is_some() {
            let fence = own.fence;
            let (world, outcome) = self
                .engine
                .deed(next.world, Deed::Seal { slot, turn, fence });
            next.world = world;
            match outcome {
                Outcome::Sealed(number) => sealed = number,
                Outcome::Gone => return None,
                Outcome::Done | Outcome::Refused | Outcome::Failed => {
                    self.end(&mut next, op, false);
                    return Some(next);
                }
            }
        }
        let asked = Asked {
            turn,
            fence: own.fence,
            view: own.view,
            sealed,
        };
        match self.engine.answer(next.world, slot, &asked) {
            Answer::Task(task) => {
                next.broken = judge::accepted(self, &next, op, slot, turn);
                next.tasks[slot] = RunningTask {
                    task,
                    by: op as u8,
                    permitted: judge::permitted(self, next.world, turn),
                };
            }
            // The operator sends the request again when something has changed, or gives up.
            Answer::Silent | Answer::Refused(RefusalCode::Missing) => return None,
            // The runner also does that here: after a move of the leadership, the other members' reports name the old leader.
            Answer::Refused(RefusalCode::WouldLoseQuorum) if super::rolling::interrupts(step) => {
                return None;
            }
            Answer::Refused(_) | Answer::Failed => self.end(&mut next, op, false),
        }
        Some(next)
    }

    /// The code with which a host refuses the operator's current request, if it does.
    pub(super) fn refused(&self, state: &State, op: usize, slot: usize) -> Option<RefusalCode> {
        let own = &state.operators[op];
        let lanes = self.engine.lanes(own.stage);
        let turn = *lanes.turns[slot].get(usize::from(own.stood[slot]))?;
        let asked = Asked {
            turn,
            fence: own.fence,
            view: own.view,
            sealed: 0,
        };
        match self.engine.answer(state.world, slot, &asked) {
            Answer::Refused(code) => Some(code),
            Answer::Task(_) | Answer::Failed | Answer::Silent => None,
        }
    }

    /// Claims another host, if the operator has not claimed it yet.
    fn claim_on(&self, state: &mut State, op: usize, slot: usize) -> Outcome {
        let own = state.operators[op];
        if own.acknowledged.has(slot) {
            return Outcome::Done;
        }
        let deed = Deed::Claim {
            slot,
            op,
            run: own.run,
            intent: own.intent,
            fence: own.fence,
        };
        let (world, outcome) = self.engine.deed(state.world, deed);
        state.world = world;
        if outcome == Outcome::Done {
            state.operators[op].acknowledged = own.acknowledged.with(slot);
        }
        outcome
    }

    /// Ends the run if the world is at rest and nothing can be done: no operator waits forever.
    pub(super) fn give_up(&self, state: &State, op: usize) -> Option<State> {
        if !self.at_rest(state) {
            return None;
        }
        let own = state.operators[op];
        // Before the run gives up it has observed for a while.
        let view = self.engine.seen_by(own.intent, state.world, Hosts::ALL);
        let judged = self.engine.judged(own.intent, own.approved, &view);
        let stuck = match own.phase {
            Phase::Looking => matches!(judged, Judged::Trouble(_) | Judged::More),
            Phase::Acting => {
                let waits = state.tasks.iter().any(|running| running.awaited_by(op));
                let lanes = self.engine.lanes(own.stage);
                let goes_on = |slot: usize| {
                    usize::from(own.stood[slot]) < lanes.turns[slot].len()
                        && !own.made.has(slot)
                        && (state.tasks[slot].task != 0 || self.ask(state, op, slot).is_some())
                };
                own.view == view && !waits && !(0..lanes.turns.len()).any(goes_on)
            }
            Phase::Away | Phase::Approved | Phase::Claiming { .. } => false,
        };
        stuck.then(|| {
            let mut next = state.clone();
            let more = own.phase == Phase::Looking && matches!(judged, Judged::More);
            self.end(&mut next, op, more);
            next
        })
    }

    /// A fault hits an operator's process.
    pub(super) fn befalls(&self, state: &State, op: usize, fault: Fault) -> Option<State> {
        let own = state.operators[op];
        let mut next = state.clone();
        next.spent[fault as usize] += 1;
        let deed = Deed::End {
            op,
            run: own.run,
            fence: own.fence,
            release: Hosts::default(),
        };
        next.world = self.engine.deed(state.world, deed).0;
        if fault == Fault::Sleep {
            // The process continues later. If it had no connection, hosts notice nothing.
            return (next.world != state.world).then_some(next);
        }
        for running in &mut next.tasks {
            if running.awaited_by(op) {
                running.by = NOBODY;
            }
        }
        next.operators[op] = Op {
            run: own.run,
            ..Op::default()
        };
        Some(next)
    }
}
