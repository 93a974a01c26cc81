//! The model checker: explores every order in which operators, hosts and faults can interfere with each other, completely within bounds.
//! Start at [`check`].
//!
//! A state consists of the same [`crate::World`] that the simulation drives, the requests that hosts are executing, and the progress of the
//! operators' processes. The production code makes every decision, from real observations: the plan, the rest of an approved plan, the
//! permit, the lint, whether a step is satisfied, which operator gets the fence, and what a host admits. Only the runner's loop is written
//! again, see [`operator`]: wherever it waits, anything else may happen first.
//!
//! `docs/contributing/design/model.md` lists what is modelled, what is not, and how to widen the bounds.

pub mod bugs;
mod canon;
mod claims;
pub mod engine;
mod intern;
mod judge;
mod operator;
pub mod procedure;
mod quiet;
pub mod rolling;
mod rules;
pub mod state;
mod story;

use std::time::{Duration, Instant};

use quorate_plan::Intent;
use stateright::{Checker as _, HasDiscoveries, Property};

pub use engine::Decisions;
pub use rules::Rules;
pub use state::{Action, Broken, FAULTS, Fault, OPERATORS, State};

use crate::World;

/// The initial state and what operators want.
#[derive(Clone, Debug)]
pub struct Procedure {
    /// Its name, as on the command line.
    pub name: &'static str,
    /// The initial world.
    pub world: World,
    /// Every intent that an operator may have.
    pub intents: Vec<Intent>,
    /// Indexes of the intents that each operator may have.
    pub wants: [Vec<u8>; OPERATORS],
}

/// The limits of a model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Number of runs that each operator may start.
    pub runs: [u8; OPERATORS],
    /// Number of faults in total.
    pub faults: u8,
    /// Number of faults of each kind.
    pub each: [u8; FAULTS],
    /// How far one action takes an operator.
    pub pace: Pace,
}

/// How far one action takes an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Up to the next point at which something else can happen.
    Steps,
    /// To the end of a stage without interruption. Other events happen only between stages: fewer states, shorter stories.
    Strides,
    /// Both kinds of actions.
    Both,
}

impl Bounds {
    /// One operator, one run, no faults.
    pub fn none() -> Self {
        Self {
            runs: [1, 0],
            faults: 0,
            each: [0; FAULTS],
            pace: Pace::Steps,
        }
    }

    /// Sets the number of runs of the two operators.
    #[must_use]
    pub fn runs(mut self, ada: u8, bob: u8) -> Self {
        self.runs = [ada, bob];
        self
    }

    /// Allows at most `all` faults of these kinds, each at most the given number of times.
    #[must_use]
    pub fn faults(mut self, all: u8, each: &[(Fault, u8)]) -> Self {
        self.faults = all;
        for (fault, times) in each {
            self.each[*fault as usize] = *times;
        }
        self
    }

    /// Sets the pace.
    #[must_use]
    pub fn pace(mut self, pace: Pace) -> Self {
        self.pace = pace;
        self
    }
}

impl std::fmt::Display for Bounds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [ada, bob] = self.runs;
        write!(f, "runs={ada},{bob} faults={}", self.faults)?;
        for fault in Fault::ALL {
            let times = self.each[fault as usize].min(self.faults);
            if times > 0 {
                write!(f, " {}={times}", fault.name())?;
            }
        }
        Ok(())
    }
}

impl stateright::Model for Rules {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.first()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.next(state, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let safe = Property::always(SAFE, |_, state: &State| state.broken.is_none());
        let ends = Property::always(ENDS, |rules: &Self, state: &State| {
            state.broken.is_some() || rules.comes_to_an_end(state).is_none()
        });
        match self.asks {
            Asks::Both => vec![safe, ends],
            Asks::Safe => vec![safe],
        }
    }
}

/// The property that is checked in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asks {
    /// Everything that led to the state was safe.
    Safe,
    /// That, and every run that continues from the state comes to an end.
    Both,
}

const SAFE: &str = "every effect is safe";
const ENDS: &str = "with faults stopped, every run comes to an end";

/// A path from the initial state: each state with the action that happened in it. The last state has no action.
pub type Trace = Vec<(State, Option<Action>)>;

/// The result of a check.
#[derive(Debug)]
pub struct Report {
    /// Number of unique states.
    pub unique: usize,
    /// Number of visited states, including repeats.
    pub met: usize,
    /// Length of the longest of the shortest paths, in actions.
    pub depth: usize,
    /// Duration of the check.
    pub took: Duration,
    /// Everything within the bounds was explored.
    pub exhausted: bool,
    /// At least one run reached its goal.
    pub done: bool,
    /// The first path to each kind of failure.
    pub failures: Vec<(&'static str, Trace)>,
    /// The same paths as stories.
    pub stories: Vec<String>,
    /// The numbers of cached values.
    pub sizes: String,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let end = match (self.failures.is_empty(), self.exhausted) {
            (_, true) => "everything within the bounds explored",
            (true, false) => "stopped before everything was explored",
            (false, false) => "stopped at a failure",
        };
        write!(
            f,
            "{} unique states, {} met, ways of up to {} actions, {:.1} s: {end}",
            self.unique,
            self.met,
            self.depth.saturating_sub(1),
            self.took.as_secs_f64()
        )
    }
}

/// How to explore.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// Number of threads. With one, the first failure is found by the shortest path.
    pub threads: usize,
    /// Stop after that time, even if states are left.
    pub time_max: Option<Duration>,
}

impl Search {
    /// Uses every processor.
    pub fn wide() -> Self {
        Self {
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            time_max: None,
        }
    }

    /// Finds the shortest path.
    pub fn short() -> Self {
        Self {
            threads: 1,
            time_max: None,
        }
    }
}

/// Explores everything within the bounds, or until a property fails.
pub fn check(rules: Rules, search: Search) -> Report {
    let begun = Instant::now();
    let checker = stateright::Model::checker(rules)
        .threads(search.threads)
        .finish_when(HasDiscoveries::AnyFailures);
    let checker = match search.time_max {
        Some(time) => checker.timeout(time),
        None => checker,
    };
    let checker = checker.spawn_bfs().join();
    let took = begun.elapsed();
    let failures = checker
        .discoveries()
        .into_iter()
        .map(|(name, path)| (name, path.into_vec()))
        .collect::<Vec<_>>();
    Report {
        unique: checker.unique_state_count(),
        met: checker.state_count(),
        depth: checker.max_depth(),
        took,
        exhausted: failures.is_empty() && search.time_max.is_none_or(|max| took < max),
        stories: failures
            .iter()
            .map(|(_, way)| checker.model().story(way))
            .collect(),
        failures,
        done: checker
            .model()
            .done
            .load(std::sync::atomic::Ordering::Relaxed),
        sizes: checker.model().engine.sizes(),
    }
}
