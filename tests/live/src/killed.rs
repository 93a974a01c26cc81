//! `quorate apply` is killed with SIGKILL at every step and started again each time. No step is repeated that is not idempotent, and the final
//! cluster equals that of an undisturbed run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{bare::Bare, bring_up, judge::members, stage::Stage};

/// Kills before the case fails. A plan has about fifty steps, and a run that is killed before its first change makes no progress.
const KILLS_MAX: usize = 200;

/// With fewer kills, some steps were not interrupted. About one is expected for every step of the plan.
pub const KILLS_MIN: usize = 40;

/// A point at which a run is killed, defined by events in its journal.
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

    fn is_in(&self, journal: &str) -> bool {
        let met = journal
            .lines()
            .filter(|line| self.words.iter().all(|word| line.contains(word)));
        met.count() >= self.times
    }
}

/// Points before a change, in the middle of it, right after it, and in the middle of the next one. Also right after the start, after the lock was
/// taken, and after a stage was permitted. Runs use them in turn, so that each point meets different steps of the plan.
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
const LEARNER_MAX: Duration = Duration::from_secs(240);

/// How long a run may take until its next kill.
const STEP_MAX: Duration = Duration::from_secs(300);

/// The pause between two reads of a journal, shorter than the shortest step.
const LOOK_PAUSE: Duration = Duration::from_millis(2);

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.cluster("live.yaml").display().to_string();
    let bundle = stage.bundle.display().to_string();
    stage.succeed(&[
        "init",
        "--name",
        "live-kill",
        "--masters",
        "3",
        "--workers",
        "1",
        "--bundle",
        &bundle,
        &file,
    ])?;
    stage.settle_in("172.31.61.0/24", &file)?;
    stage.without_backups(&file)?;
    stage.with_balancer_host(&file)?;
    let kills = until_done(stage, &["apply", "--yes", "-f", &file])?;
    stage.check(
        &format!("there were at least {KILLS_MIN} kills (seen {kills})"),
        kills >= KILLS_MIN,
    );
    bring_up::healthy(stage, &file, Duration::from_secs(120))?;
    let kubeconfig = stage.directory.join("kubeconfig");
    stage.succeed(&[
        "kubeconfig",
        "-f",
        &file,
        "--out",
        &kubeconfig.display().to_string(),
    ])?;
    bring_up::judge(stage, &file, &kubeconfig)?;
    bring_up::nothing_to_do(stage, &file)
}

/// Runs a command repeatedly and kills it at the next point each time, until a run completes. Returns the number of kills.
pub fn until_done(stage: &mut Stage, verb: &[&str]) -> Result<usize> {
    let mut kills = 0;
    for place in PLACES.iter().cycle() {
        match run_until(stage, verb, place)? {
            Ended::Killed => kills += 1,
            Ended::ByItself(code) => {
                stage.check_eq("the last run ends well", &code, &Some(0));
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
    run_until_journal(stage, verb, place.after_max, |journal| place.is_in(journal))
}

/// Runs a command repeatedly, until a run completes. Each run is killed when it starts a step at which no run was killed before. Returns these
/// steps, as host and end state.
pub fn at_every_step(stage: &mut Stage, verb: &[&str]) -> Result<BTreeSet<(String, String)>> {
    let mut killed: BTreeSet<(String, String, String)> = BTreeSet::new();
    loop {
        let mut met = None;
        let ended = run_until_journal(stage, verb, Duration::ZERO, |journal| {
            met = started_steps(journal).find(|step| !killed.contains(step));
            met.is_some()
        })?;
        if let Ended::ByItself(code) = ended {
            // A run that was killed while it spread cluster DNS had completed its restore, which is not repeated.
            let was_complete = killed.iter().any(|(_, state, _)| state == "dnsSpread");
            let said = fs::read_to_string(stage.directory.join("killed.log"))?;
            stage.check(
                "the last run ends well",
                code == Some(0)
                    || (was_complete && said.contains("this backup was restored already")),
            );
            let steps = killed.into_iter().map(|(host, state, _)| (host, state));
            return Ok(steps.collect());
        }
        killed.extend(met);
    }
}

/// The host, the end state and the node that it is about, of each step that a run has started. The journal's last line may be incomplete.
fn started_steps(journal: &str) -> impl Iterator<Item = (String, String, String)> {
    let started = journal
        .lines()
        .filter(|line| line.contains("\"stepStarted\""));
    started.filter_map(|line| {
        let entry: serde_json::Value = serde_json::from_str(line).ok()?;
        let step = &entry["event"]["step"];
        let host = step["on"]["host"].as_str()?;
        let (state, fields) = step["ensure"]["host"].as_object()?.iter().next()?;
        let about = format!("{}{}", fields["node"], fields["backend"]);
        Some((host.to_owned(), state.clone(), about))
    })
}

/// Runs a command and kills it at most `after_max` after its journal has met the condition.
fn run_until_journal(
    stage: &Stage,
    verb: &[&str],
    after_max: Duration,
    mut is_met: impl FnMut(&str) -> bool,
) -> Result<Ended> {
    let before = journals(stage);
    let log = fs::File::create(stage.directory.join("killed.log"))?;
    let mut child = stage
        .command(verb)
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    let began = Instant::now();
    let mut sizes = BTreeMap::new();
    loop {
        if let Some(status) = child.try_wait()? {
            if !status.success() {
                let said =
                    fs::read_to_string(stage.directory.join("killed.log")).unwrap_or_default();
                stage.say(&crate::stage::tail(&said, 40));
            }
            return Ok(Ended::ByItself(status.code()));
        }
        let mut fresh = journals(stage)
            .into_iter()
            .filter(|journal| !before.contains(journal));
        // Parsing an unchanged journal at every look would take a processor from the hosts.
        let met = |journal: &PathBuf| {
            let size = fs::metadata(journal).map_or(0, |about| about.len());
            sizes.insert(journal.clone(), size) != Some(size)
                && fs::read_to_string(journal).is_ok_and(|text| is_met(&text))
        };
        if let Some(journal) = fresh.find(met) {
            until_another_stands(&journal, after_max);
            kill(Pid::from_raw(child.id() as i32), Signal::SIGKILL)?;
            child.wait()?;
            return Ok(Ended::Killed);
        }
        if began.elapsed() > STEP_MAX {
            kill(Pid::from_raw(child.id() as i32), Signal::SIGKILL)?;
            child.wait()?;
            let said = fs::read_to_string(stage.directory.join("killed.log")).unwrap_or_default();
            bail!(
                "no step stood within {} s:\n{}",
                STEP_MAX.as_secs(),
                crate::stage::tail(&said, 40)
            );
        }
        std::thread::sleep(LOOK_PAUSE);
    }
}

/// Waits until the journal reports another completed step, at most for this time.
fn until_another_stands(journal: &Path, after_max: Duration) {
    let line_count = || {
        let text = fs::read_to_string(journal).unwrap_or_default();
        text.matches("\"stepStands\"").count()
    };
    let (began, before) = (Instant::now(), line_count());
    while began.elapsed() < after_max && line_count() == before {
        std::thread::sleep(LOOK_PAUSE);
    }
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
            stage.say(&crate::stage::tail(&said, 40));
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

/// Whether a line in any of this operator's journals contains all these words.
pub fn journals_tell(stage: &Stage, words: &[&str]) -> bool {
    let tells = |line: &str| words.iter().all(|word| line.contains(word));
    journals(stage)
        .iter()
        .any(|journal| fs::read_to_string(journal).is_ok_and(|text| text.lines().any(tells)))
}

fn journals(stage: &Stage) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    let mut left = vec![stage.directory.join("state")];
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                left.push(path);
            } else if path.file_name().is_some_and(|name| name == "events.jsonl") {
                found.insert(path);
            }
        }
    }
    found
}
