//! Complete procedures under random faults, in virtual time: the invariants always hold, and once the faults stop, every run succeeds or names the
//! reason why it cannot.
//!
//! A second test also re-creates machines, whatever data is lost with them. In that case runs need not succeed, but they never give up the little
//! data that is left.
//!
//! `QUORATE_SEEDS` sets the number of seeds (default 300). `QUORATE_SEED` replays one of them and prints its whole story.

use std::{collections::BTreeMap, time::Duration};

use quorate_plan::{
    Goal, Intent, NodeName, Observation,
    assessment::{Health, assess},
    protocol::event::Verdict,
    spec::BringUp,
};
use quorate_testkit::{
    World,
    drive::{Run, apply},
    fixture::{Cluster, node, operator},
    invariant,
    memory::{Fault, Script, Shared},
    render,
    rng::Rng,
};

/// Number of operators who try, one after another, while faults happen.
const TROUBLED_RUNS: u32 = 3;

/// Number of operators who try after the faults have stopped. Starting machines and then doing the rest takes two.
const QUIET_RUNS: u32 = 4;

/// The number of an effect: of any in a whole bootstrap, or of an early one, which later runs have too.
fn effect(rng: &mut Rng) -> u64 {
    let below = *rng.one_of(&[12, 40, 110]);
    1 + rng.below(below)
}

/// The situation of one seed: the initial cluster and the intent.
#[derive(Debug)]
struct Situation {
    cluster: Cluster,
    /// The cluster that existed before. `None`: there was none.
    before: Option<Cluster>,
    verb: Verb,
    /// A control-plane node that died before the first run.
    dead: Option<NodeName>,
}

/// What the operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Apply,
    /// Replaces `cp-3` by `cp-4`, which is in the cluster file.
    Replace,
    /// Re-creates `cp-2` under its own name.
    Recreate,
    /// Removes one of four control-plane nodes, after an interrupted replacement.
    Remove,
    /// Repairs an interrupted join.
    Repair,
}

fn situation(rng: &mut Rng) -> Situation {
    let bring_up = *rng.one_of(&[BringUp::Together, BringUp::OneByOne]);
    let cluster = Cluster {
        bring_up,
        workers: u8::try_from(rng.below(2)).expect("small"),
        balancers: u8::try_from(1 + rng.below(2)).expect("small"),
        local: !rng.once_in(4),
        ..Cluster::default()
    };
    // Some of the existing hosts are behind a cloud load balancer.
    let cluster = Cluster {
        nlb: !cluster.local && cluster.workers == 0,
        shared: rng.once_in(3),
        ..cluster
    };
    let with = |control_plane_nodes: u8| Cluster {
        control_plane_nodes,
        ..cluster
    };
    let swapped = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..cluster
    };
    let two_swapped = Cluster {
        swaps: [(1, 4), (2, 5)],
        ..cluster
    };
    let plain = |cluster, before| Situation {
        cluster,
        before,
        verb: Verb::Apply,
        dead: None,
    };
    let third = node("cp-3");
    match rng.below(14) {
        0..=3 => plain(cluster, None),
        4 => plain(cluster, Some(with(1))),
        5 => plain(with(5), Some(cluster)),
        6 => plain(cluster, Some(with(5))),
        7 => plain(swapped, Some(cluster)),
        8 => plain(two_swapped, Some(cluster)),
        9 => Situation {
            dead: Some(third),
            ..plain(swapped, Some(cluster))
        },
        10 => Situation {
            verb: Verb::Replace,
            dead: rng.once_in(2).then_some(third),
            ..plain(swapped, Some(cluster))
        },
        11 => Situation {
            verb: Verb::Recreate,
            ..plain(cluster, Some(cluster))
        },
        12 => Situation {
            verb: Verb::Remove,
            ..plain(swapped, Some(cluster))
        },
        _ => Situation {
            verb: Verb::Repair,
            ..plain(cluster, Some(with(1)))
        },
    }
}

/// The goal of that verb, as on the command line: the member is looked up when the operator requests it.
fn goal(verb: Verb, intent: &Intent, seen: &Observation) -> Option<Goal> {
    Some(match verb {
        Verb::Apply => Goal::Converge,
        Verb::Replace => Goal::replace(intent, node("cp-3"), Some(node("cp-4")), seen).ok()?,
        Verb::Recreate => Goal::replace(intent, node("cp-2"), None, seen).ok()?,
        Verb::Remove => Goal::Remove { node: node("cp-3") },
        Verb::Repair => Goal::Repair,
    })
}

fn time(rng: &mut Rng) -> Duration {
    Duration::from_secs(*rng.one_of(&[1, 3, 8, 20, 45, 90]))
}

/// Faults of one operator's run.
fn script(rng: &mut Rng, nodes: &[NodeName]) -> Script {
    let mut script = Script::none();
    for _ in 0..=rng.below(5) {
        let node = rng.one_of(nodes).clone();
        let fault = match rng.below(11) {
            0 => Fault::KillBefore,
            1 => Fault::KillDuring,
            2 => Fault::KillAfter,
            3 | 4 => Fault::DropReply,
            5 => Fault::Silence(time(rng)),
            6 => Fault::PowerLoss(node, time(rng)),
            7 => Fault::Isolate(node, time(rng)),
            8 => Fault::Freeze(node, time(rng)),
            9 => Fault::Stale(node, time(rng)),
            _ => Fault::Elect(node),
        };
        let effect = effect(rng);
        script.at.entry(effect).or_default().push(fault);
    }
    script
}

/// The course of one seed.
struct Story {
    lines: Vec<String>,
    trouble: Vec<String>,
    end: &'static str,
}

impl Story {
    fn tell(&mut self, run: &Run, number: u32) {
        self.lines.push(format!("run {number}: {}", run.text()));
    }
}

impl Default for Story {
    fn default() -> Self {
        Self {
            lines: Vec::new(),
            trouble: Vec::new(),
            end: "nowhere",
        }
    }
}

/// The start of a seed: its situation, the cluster file, the intent and the world.
async fn beginning(rng: &mut Rng, story: &mut Story) -> (Situation, Intent, Intent, World) {
    let situation = situation(rng);
    let file = match &situation.before {
        Some(before) => situation.cluster.intent_after(before),
        None => situation.cluster.intent(),
    };
    story.lines.push(format!("{situation:?}"));
    let world = there(rng, &situation, &file, story).await;
    let goal = goal(situation.verb, &file, &world.observe(&file));
    let intent = Intent {
        goal: goal.expect("etcd tells of its members before anything goes wrong"),
        ..file.clone()
    };
    (situation, file, intent, world)
}

/// Re-creates machines, however many lose their data.
async fn lose(seed: u64) -> Story {
    let mut rng = Rng::new(seed);
    let mut story = Story::default();
    let (_, _, intent, world) = beginning(&mut rng, &mut story).await;
    let nodes: Vec<NodeName> = world.machines.keys().cloned().collect();
    let control_plane_nodes: Vec<NodeName> = intent.spec.control_plane.keys().cloned().collect();
    let shared = Shared::new(world);
    for number in 1..=TROUBLED_RUNS {
        let mut script = script(&mut rng, &nodes);
        for _ in 0..=rng.below(2) {
            let lost = Fault::Reinstall(rng.one_of(&control_plane_nodes).clone());
            script.at.entry(effect(&mut rng)).or_default().push(lost);
        }
        let run = apply(&shared, &intent, operator(number), script).await;
        story.tell(&run, number);
    }
    shared.rest().await;
    story.end = match quietly(&shared, &intent, 10, &mut story).await {
        Some(Verdict::Done) => "done",
        Some(Verdict::Refused { .. }) => "refused",
        Some(_) => "not done",
        None => "killed",
    };
    let world = shared.world();
    for (id, cluster) in &world.clusters {
        if cluster.restarted {
            let over = format!("{id} had clients, and a bootstrap began again over its data");
            story.trouble.push(over);
        }
        if let Some(member) = cluster.amnesiacs.first() {
            let forgot = format!("{id}: voter {member} came back with an empty log");
            story.trouble.push(forgot);
        }
    }
    story.lines.extend(shared.log());
    story
}

async fn play(seed: u64) -> Story {
    let mut rng = Rng::new(seed);
    let mut story = Story::default();
    let (situation, file, intent, world) = beginning(&mut rng, &mut story).await;
    let nodes: Vec<NodeName> = world.machines.keys().cloned().collect();
    let shared = Shared::new(world);
    // Lost data cannot be restored. In that case a refusal with that reason is the correct result.
    let loses = rng.once_in(4);
    for number in 1..=TROUBLED_RUNS {
        let mut script = script(&mut rng, &nodes);
        if loses && number == 1 {
            let control_plane_node = rng.one_of(&["cp-1", "cp-2", "cp-3"].map(node)).clone();
            // Late enough that the host has data.
            let faults = script.at.entry(45 + rng.below(60)).or_default();
            faults.push(Fault::LoseData(control_plane_node));
        }
        let run = apply(&shared, &intent, operator(number), script).await;
        story.tell(&run, number);
    }
    shared.rest().await;
    let mut end = quietly(&shared, &intent, 10, &mut story).await;
    if situation.verb == Verb::Repair && end == Some(Verdict::Done) {
        let learners = |world: &World| {
            let mut members = world
                .clusters
                .values()
                .flat_map(|cluster| cluster.members.values());
            members.any(|member| member.learner)
        };
        if learners(&shared.world()) {
            story.trouble.push("repaired, and a learner is left".into());
        }
    }
    if situation.verb != Verb::Apply && end == Some(Verdict::Done) {
        // A repair rolls back, and applying the file completes the change from there. The other verbs leave nothing to do for their own node and
        // touch nothing else, so only applying the file reports data that was lost on another host.
        end = quietly(&shared, &file, 20, &mut story).await;
    }
    let lost = shared
        .log()
        .iter()
        .any(|line| line.contains("lost its data"));
    judge(&shared, &intent, end, lost, &mut story);
    story.lines.extend(shared.log());
    story
}

/// The initial world of a seed.
async fn there(rng: &mut Rng, situation: &Situation, file: &Intent, story: &mut Story) -> World {
    let Some(before) = &situation.before else {
        return World::new(&situation.cluster.spec());
    };
    let shared = Shared::new(World::new(&before.spec()));
    let run = apply(&shared, &before.intent(), operator(90), Script::none()).await;
    story.tell(&run, 90);
    shared.rest().await;
    shared.change(|world| world.know(&file.spec));
    let interrupted = match situation.verb {
        Verb::Apply | Verb::Replace | Verb::Recreate => None,
        Verb::Remove => Some(Script::on("balancer drained cp-3", Fault::KillBefore)),
        Verb::Repair => Some(Script::at(20 + rng.below(25), Fault::KillAfter)),
    };
    if let Some(script) = interrupted {
        let run = apply(&shared, file, operator(91), script).await;
        story.tell(&run, 91);
        shared.rest().await;
    }
    if let Some(dead) = &situation.dead {
        shared.change(|world| world.power_off(dead));
        tokio::time::sleep(Duration::from_secs(60)).await;
        shared.rest().await;
    }
    shared.world()
}

/// Operators who try without faults, until nothing is left to do.
async fn quietly(
    shared: &Shared,
    intent: &Intent,
    first: u32,
    story: &mut Story,
) -> Option<Verdict> {
    // Power cuts of existing machines end without Quorate. The plan starts the machines of a provider.
    let mut end = None;
    for number in first..first + QUIET_RUNS {
        let run = apply(shared, intent, operator(number), Script::none()).await;
        story.tell(&run, number);
        shared.rest().await;
        end = run.verdict.clone();
        if run.verdict == Some(Verdict::Done) && run.approved.is_empty() {
            break;
        }
    }
    end
}

fn judge(shared: &Shared, intent: &Intent, end: Option<Verdict>, lost: bool, story: &mut Story) {
    story.trouble.extend(shared.violations());
    story.trouble.extend(invariant::violations(&shared.world()));
    match end {
        Some(Verdict::Done) => {
            story.end = "done";
            let world = shared.world();
            let judged = assess(intent, &world.observe(intent));
            if judged.health != Health::Healthy {
                story
                    .trouble
                    .push(format!("done, and yet {}", render::assessment(&judged)));
            }
            if let Goal::Replace {
                member: Some(member),
                ..
            } = &intent.goal
                && world
                    .clusters
                    .values()
                    .any(|cluster| cluster.members.contains_key(member))
            {
                story
                    .trouble
                    .push(format!("replaced, and {member} is there"));
            }
            for node in intent.removed_from_spec.keys() {
                let machine = world.machine(node);
                if machine.answers() && machine.disk.mark.is_some() {
                    story.trouble.push(format!("{node} left and was not reset"));
                }
            }
        }
        Some(Verdict::Refused { .. }) if lost => story.end = "refused, with data lost",
        Some(Verdict::Failed { .. }) if lost => story.end = "failed, with data lost",
        // A member whose log is lost crashes at the leader's first heartbeat, and can then not be observed any more.
        Some(Verdict::Unknown { .. }) if lost => story.end = "unseen, with data lost",
        end => story.trouble.push(format!(
            "the faults stopped and it ended with {}",
            end.map_or_else(|| "a killed run".into(), |end| render::verdict(&end))
        )),
    }
}

fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|error| panic!("{variable}={text}: {error}")),
    )
}

/// Runs one seed with its own virtual time.
fn alone(story: impl Future<Output = Story>) -> Story {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime")
        .block_on(story)
}

#[test]
fn whole_procedures_survive_random_faults() {
    let seeds = number_from("QUORATE_SEEDS").unwrap_or(300);
    all(seeds, "", |seed| alone(play(seed)));
}

#[test]
fn what_served_is_never_restarted() {
    let seeds = number_from("QUORATE_SEEDS").unwrap_or(300) / 4;
    all(seeds, " of lost machines", |seed| alone(lose(seed)));
}

fn all(seeds: u64, of: &str, play: fn(u64) -> Story) {
    if let Some(seed) = number_from("QUORATE_SEED") {
        let story = play(seed);
        eprintln!("{}", story.lines.join("\n"));
        assert_eq!(story.trouble, Vec::<String>::new(), "seed {seed}");
        return;
    }
    let began = std::time::Instant::now();
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let mut played: Vec<(u64, Vec<String>, &str)> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads)
            .map(|first| {
                let own = (first..seeds).step_by(threads as usize);
                let one = |seed| match std::panic::catch_unwind(|| play(seed)) {
                    Ok(Story { trouble, end, .. }) => (seed, trouble, end),
                    Err(_) => (seed, vec!["it panicked: see above".into()], "panicked"),
                };
                scope.spawn(move || own.map(one).collect::<Vec<_>>())
            })
            .collect();
        let played = workers.into_iter().map(|worker| worker.join());
        played
            .flat_map(|stories| stories.expect("a seed panicked: see above"))
            .collect()
    });
    played.sort_by_key(|(seed, ..)| *seed);
    let mut ends: BTreeMap<&str, u64> = BTreeMap::new();
    for (.., end) in &played {
        *ends.entry(end).or_default() += 1;
    }
    let ends: Vec<String> = ends
        .iter()
        .map(|(end, count)| format!("{count} {end}"))
        .collect();
    println!(
        "COUNTED: {seeds} seeds{of} in {:.0} s: {}",
        began.elapsed().as_secs_f64(),
        ends.join("; ")
    );
    let failed: Vec<String> = played
        .iter()
        .filter(|(_, trouble, _)| !trouble.is_empty())
        .map(|(seed, trouble, _)| format!("seed {seed}: {}", trouble.join("; ")))
        .collect();
    assert!(
        failed.is_empty(),
        "{} of {seeds} seeds failed; replay one with QUORATE_SEED=N cargo test -p quorate-testkit --test simulation NAME\n{}",
        failed.len(),
        failed[..failed.len().min(40)].join("\n")
    );
}
