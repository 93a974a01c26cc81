//! Checks all runs of one cluster, one after another. Start at [`follow_runs`].

use std::{fmt, path::Path};

use quorate_exec::{Journal, journal::JournalError};
use quorate_plan::{Event, Goal, Step, protocol::event::Verdict};

use super::{Dated, Diverged, Followed, Left, follow, imagine, together};
use crate::render;

/// The result for the journal of one run.
#[derive(Clone, Debug)]
pub struct Told {
    /// The ID of the run.
    pub run: String,
    /// The result.
    pub found: Found,
}

/// The result for a journal.
#[derive(Clone, Debug)]
pub enum Found {
    /// The journal contains no event.
    Empty,
    /// A restore. The journal lacks the content of the snapshot, so the model cannot know the cluster after it.
    Restore,
    /// The model allows the journal, from a world that the earlier runs may have left.
    GoesOn(Followed),
    /// The model allows the journal, from a constructed world in which the planner returns its plan. No journal records what happened before.
    Reconstructed {
        /// The result of the check.
        followed: Followed,
        /// The plan that the planner returns in the world that the earlier runs left. `None`: that world is unknown.
        instead: Option<String>,
    },
    /// No world is known in which the planner returns this plan. Something happened to the machines that the plan does not show.
    Unexplained(String),
    /// The model does not allow the journal.
    Diverged(Diverged),
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (followed, from, instead) = match &self.found {
            Found::Empty => return write!(f, "{}: nothing was begun", self.run),
            Found::Restore => return write!(f, "{}: not followed: a restore", self.run),
            Found::Unexplained(why) => {
                return write!(f, "{}: not followed, from no known world: {why}", self.run);
            }
            Found::Diverged(diverged) => return write!(f, "{}: {diverged}", self.run),
            Found::GoesOn(followed) => (followed, "where the runs before it ended", &None),
            Found::Reconstructed { followed, instead } => {
                (followed, "in a world of its own", instead)
            }
        };
        let end = followed
            .verdict
            .as_ref()
            .map_or_else(|| "broken off".into(), render::verdict);
        write!(
            f,
            "{}: begins {from}; {} effects, each permitted and in order; {} prefixes, from each of which the goal is reached; {end}",
            self.run, followed.effects, followed.prefixes
        )?;
        match instead {
            Some(instead) => write!(f, "; where the runs before it ended: {instead}"),
            None => Ok(()),
        }
    }
}

/// Checks the journals of all runs below `runs`, the oldest first. Each run starts from the worlds that the earlier runs may have left, changed by
/// what happened to the machines since. If its plan fits none of them, it starts from a constructed world. `happened` is ordered by time.
///
/// # Errors
/// If a journal cannot be read or is damaged.
pub fn follow_runs(runs: &Path, happened: &[Dated]) -> Result<Vec<Told>, JournalError> {
    let mut told = Vec::new();
    let mut left = Left::default();
    let mut recordings = Vec::new();
    for run in Journal::list(runs)? {
        let recording = Journal::read(runs, &run.id)?;
        recordings.push((run, recording));
    }
    // IDs do not order runs that started within the same second.
    recordings.sort_by_key(|(_, recording)| recording.entries.first().map(|entry| entry.at));
    let mut happened = happened.iter().peekable();
    // What the latest run with effects started from, and the time of its last event.
    let (mut before_latest, mut latest_until) = (Left::default(), None);
    let mut is_built_for_etcd = false;
    for (run, recording) in recordings {
        let began = recording.entries.first().map(|entry| entry.at);
        let until = recording.entries.last().map(|entry| entry.at);
        while let Some(earlier) = happened.next_if(|other| Some(other.at_ms) <= began) {
            left = earlier.what.to(left);
        }
        let events: Vec<Event> = recording
            .entries
            .into_iter()
            .map(|entry| entry.event)
            .collect();
        let goal = match events.first() {
            Some(Event::Started { intent, .. }) => Some(&intent.goal),
            _ => None,
        };
        // A conversion depends on the owner's configuration, which the plan for etcd before it does not show.
        if is_built_for_etcd && matches!(goal, Some(Goal::Convert { .. })) {
            left.worlds.clear();
        }
        let (mut found, mut after) = one(&events, &left);
        is_built_for_etcd = matches!(
            (goal, &found),
            (Some(Goal::UpgradeEtcd { .. }), Found::Reconstructed { .. })
        );
        let is_effect = |event: &Event| matches!(event, Event::StepStarted { .. });
        if events.iter().any(is_effect) {
            (before_latest, latest_until) = (left.clone(), until);
        } else if began <= latest_until
            && !matches!(found, Found::GoesOn(_))
            && let (beside @ Found::GoesOn(_), _) = one(&events, &before_latest)
        {
            // It lost the lock to that run, and had planned in the same world.
            (found, after) = (beside, None);
        }
        // A run without effects leaves everything unchanged.
        left = after.unwrap_or(left);
        told.push(Told { run: run.id, found });
    }
    Ok(told)
}

/// Checks one journal, and returns what its run left.
fn one(events: &[Event], before: &Left) -> (Found, Option<Left>) {
    let Some(Event::Started { intent, plan, .. }) = events.first() else {
        return (Found::Empty, None);
    };
    if let Goal::Restore { .. } = intent.goal {
        return (Found::Restore, Some(Left::default()));
    }
    let mut instead = None;
    let known =
        before
            .worlds
            .iter()
            .any(|world| match imagine::begins(world.clone(), intent, plan) {
                Ok(_) => true,
                Err(planned) => {
                    instead.get_or_insert(planned);
                    false
                }
            });
    // Hosts complete the steps that they are executing, whether or not the world is known.
    let unknown = || {
        Some(Left {
            worlds: Vec::new(),
            unfinished: together(&before.unfinished, &not_seen_satisfied(events)),
        })
    };
    // The plan for a known world explains more than the error from a constructed one.
    let unexplained = |imagined: String| {
        let known = (!before.worlds.is_empty()).then(|| follow(events, before).err());
        let why = known.flatten().map_or(imagined, |diverged| diverged.what);
        (Found::Unexplained(why), unknown())
    };
    if !known && let Err(why) = imagine::imagine(intent, plan) {
        return unexplained(why);
    }
    let reconstructed = Left {
        worlds: Vec::new(),
        unfinished: before.unfinished.clone(),
    };
    match follow(events, if known { before } else { &reconstructed }) {
        Ok(followed) => {
            // Another run may have been in progress at the same time, and changed the world in which this one was planned.
            let nothing = followed.effects == 0 && !before.worlds.is_empty();
            let left = match nothing {
                false => Some(followed.left.clone()),
                true if known && followed.verdict == Some(Verdict::Done) => {
                    Some(most_likely_first(&followed.left, before))
                }
                true => None,
            };
            let found = if known {
                Found::GoesOn(followed)
            } else {
                Found::Reconstructed { followed, instead }
            };
            (found, left)
        }
        Err(diverged) if diverged.event == 1 => unexplained(diverged.what),
        Err(diverged) => (Found::Diverged(diverged), unknown()),
    }
}

/// `before`, beginning with the worlds of a run that was done without an effect of its own: hosts had completed the steps that they had in hand.
fn most_likely_first(done: &Left, before: &Left) -> Left {
    let others = before
        .worlds
        .iter()
        .filter(|one| !done.worlds.contains(one));
    Left {
        worlds: done.worlds.iter().chain(others).cloned().collect(),
        unfinished: before.unfinished.clone(),
    }
}

/// Steps that were started and never reported as satisfied.
fn not_seen_satisfied(events: &[Event]) -> Vec<Step> {
    let mut begun: Vec<Step> = Vec::new();
    for event in events {
        match event {
            Event::StepStarted { step } if !begun.contains(step) => begun.push(Step::clone(step)),
            Event::StepSatisfied { step, .. } => begun.retain(|other| *other != **step),
            _ => {}
        }
    }
    begun
}
