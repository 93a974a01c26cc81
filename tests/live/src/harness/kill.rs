//! Kills commands with SIGKILL at points of their journals, and starts them again. Start at [`until_done`] and [`run_until`].

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{bare::Bare, journals::Tail, judge::members, stage::Stage};

/// Kills before the scenario fails. A plan has about fifty steps, and a run that is killed before its first change makes no progress.
const KILLS_MAX: usize = 200;

/// A point at which a run is killed, defined by events in its journal.
#[derive(Clone, Copy)]
pub struct Place {
    /// Words that a line of the journal must all contain.
    words: &'static [&'static str],
    /// The number of such lines.
    times: usize,
    /// The maximum delay after that. The run is killed earlier if another step completes: a fast machine completes several steps in this time, and
    /// the kills between them would be missed.
    after_max: Duration,
}

impl Place {
    const fn new(event: &'static [&'static str], after_max_ms: u64) -> Self {
        Self {
            words: event,
            times: 1,
            after_max: Duration::from_millis(after_max_ms),
        }
    }

    /// The point at which the journal has this number of lines with these words.
    pub const fn at_lines(words: &'static [&'static str], times: usize) -> Self {
        Self {
            words,
            times,
            after_max: Duration::ZERO,
        }
    }
}

/// Points before a change, in the middle of it, right after it, and in the middle of the next one. Also right after the start, after the lock was
/// taken, and after a stage was permitted. Each run gets a random one.
const PLACES: [Place; 12] = [
    Place::new(&["\"stepStarted\""], 0),
    Place::new(&["\"stepStarted\""], 60),
    Place::new(&["\"stepStands\""], 0),
    Place::new(&["\"stepStarted\""], 0),
    Place::new(&["\"fenced\""], 0),
    Place::new(&["\"stepStarted\""], 20),
    Place::new(&["\"stepStarted\""], 0),
    Place::new(&["\"stageStarted\""], 0),
    Place::new(&["\"stepStarted\""], 60),
    Place::new(&["\"started\""], 0),
    Place::new(&["\"stepStarted\""], 150),
    Place::new(&["\"stepStarted\""], 400),
];

/// How long a run may take until its first join.
const LEARNER_MAX: Duration = Duration::from_secs(600);

/// How long a run may take for one step.
const STEP_MAX: Duration = Duration::from_secs(300);

/// The pause between two reads of a journal, shorter than the shortest step.
const LOOK_PAUSE: Duration = Duration::from_millis(2);

/// Runs a command repeatedly until a run completes, and kills the others at a seeded sample of points, on average `steps_apart` steps after their
/// start. The model checker kills at every step. Returns the number of kills.
pub fn until_done(stage: &mut Stage, verb: &[&str], steps_apart: usize) -> Result<usize> {
    let mut kills = 0;
    loop {
        let mut place = PLACES[stage.random(PLACES.len())];
        if place.words[0].starts_with("\"step") {
            place.times = 1 + stage.random(2 * steps_apart - 1);
        }
        let (event, times) = (place.words[0], place.times);
        stage.say(&format!("the next kill is at {event} number {times}"));
        match run_until(stage, verb, &place)? {
            Ended::Killed => kills += 1,
            Ended::ByItself(code) => {
                stage.check_eq("the last run ends well", &code, &Some(0));
                if code != Some(0) {
                    bail!("the remaining checks need a completed run");
                }
                break;
            }
        }
        if kills > KILLS_MAX {
            bail!("no end after {KILLS_MAX} kills: the runs make no progress");
        }
    }
    Ok(kills)
}

/// How a run ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    /// Killed by the signal.
    Killed,
    /// Ended before that point, with this exit code.
    ByItself(Option<i32>),
}

/// Runs a command and kills it once its journal has reached this point.
pub fn run_until(stage: &Stage, verb: &[&str], place: &Place) -> Result<Ended> {
    let mut times = 0;
    let mut is_met = |line: &str| {
        times += usize::from(place.words.iter().all(|word| line.contains(word)));
        times >= place.times
    };
    let mut tail = Tail::start(&stage.directory);
    let log = fs::File::create(stage.directory.join("killed.log"))?;
    let mut child = stage
        .command(verb)
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    let mut progressed = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            if !status.success() {
                let said =
                    fs::read_to_string(stage.directory.join("killed.log")).unwrap_or_default();
                stage.say(&crate::harness::stage::tail(&said, 40));
            }
            return Ok(Ended::ByItself(status.code()));
        }
        let lines = tail.lines()?;
        if lines.iter().any(|line| line.contains("\"stepStands\"")) {
            progressed = Instant::now();
        }
        if lines.iter().any(|line| is_met(line)) {
            until_another_stands(&mut tail, place.after_max)?;
            kill(Pid::from_raw(child.id() as i32), Signal::SIGKILL)?;
            child.wait()?;
            return Ok(Ended::Killed);
        }
        if progressed.elapsed() > STEP_MAX {
            kill(Pid::from_raw(child.id() as i32), Signal::SIGKILL)?;
            child.wait()?;
            let said = fs::read_to_string(stage.directory.join("killed.log")).unwrap_or_default();
            bail!(
                "no step stood within {} s:\n{}",
                STEP_MAX.as_secs(),
                crate::harness::stage::tail(&said, 40)
            );
        }
        std::thread::sleep(LOOK_PAUSE);
    }
}

/// Waits until the journal reports another completed step, at most for this time.
fn until_another_stands(tail: &mut Tail, after_max: Duration) -> Result<()> {
    let began = Instant::now();
    let stands = |line: &String| line.contains("\"stepStands\"");
    while began.elapsed() < after_max && !tail.lines()?.iter().any(stands) {
        std::thread::sleep(LOOK_PAUSE);
    }
    Ok(())
}

/// Runs a command and kills it as soon as etcd has a learner.
pub fn when_learner(stage: &Stage, hosts: &Bare, verb: &[&str]) -> Result<()> {
    let log = fs::File::create(stage.directory.join("killed.log"))?;
    let mut child = stage
        .command(verb)
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    let until = Instant::now() + LEARNER_MAX;
    loop {
        if let Some(status) = child.try_wait()? {
            let said = fs::read_to_string(stage.directory.join("killed.log")).unwrap_or_default();
            stage.say(&crate::harness::stage::tail(&said, 40));
            bail!("it ended with {status} before there was a learner");
        }
        let listed = members(hosts, "cp-1");
        if listed.is_ok_and(|all| all.iter().any(|member| member.learner)) {
            break;
        }
        if Instant::now() > until {
            kill(Pid::from_raw(child.id() as i32), Signal::SIGKILL)?;
            bail!("there was no learner within {} s", LEARNER_MAX.as_secs());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    kill(Pid::from_raw(child.id() as i32), Signal::SIGKILL)?;
    child.wait()?;
    stage.say("it was killed while its join was half way");
    Ok(())
}
