//! `quorate step next`: prints the next requests for the hosts, for a program that relays them, such as the Ansible collection.

use std::{borrow::Cow, collections::BTreeMap, path::PathBuf};

use clap::Args;
use quorate_base::escape;
use quorate_exec::relayed::{self, is_direct, open};
use quorate_plan::{
    Ensure, HostState, Intent, NodeName, Observation, Place, Step,
    protocol::{event::Verdict, wire::RelayedRequest},
    state::{Difference, Role},
};
use serde::Serialize;

use crate::{
    args::{AcceptArgument, FileArgument},
    commands::{
        backup::by_default,
        goal::{GOALS, GoalArgument},
        plan::{refused, say_rest},
    },
    console::Console,
    exit::Exit,
    failure::Failure,
    fence_file::FenceFile,
    reach::Reach,
    show::{self, json},
};

/// Print the next requests for the hosts as JSON. This changes nothing.
///
/// With a lock file: the next step for each host of the next stage. Pass it to `quorate node run` there within a minute, once. Then run
/// this again, until no step is left. Without a lock file: all remaining steps, and how each host differs from them, for information only.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate lock take -f demo.yaml --out demo.fence
  quorate step next demo.fence | jq '.hosts[\"cp-1\"][0].carried'
  quorate step next -f demo.yaml | jq '.hosts | map_values(map(.what))'
  quorate step next --convert -f demo.yaml    all open steps of a conversion")]
pub struct Arguments {
    /// The lock file that `quorate lock take` wrote.
    #[arg(value_name = "LOCK_FILE", conflicts_with = "accept", conflicts_with_all = GOALS)]
    fence: Option<PathBuf>,
    /// Print the observations of the hosts once, as `testimony`, instead of in every request. `quorate node run` reads it beside `request`.
    #[arg(
        id = "testimony_once",
        value_name = "TESTIMONY_ONCE",
        long = "testimony-once",
        requires = "fence"
    )]
    observations_once: bool,
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    goal: GoalArgument,
    #[command(flatten)]
    accept: AcceptArgument,
}

#[derive(Serialize)]
struct Requests<'a> {
    cluster: String,
    /// The number of steps left, including these.
    left: usize,
    /// The next requests by host, in order.
    hosts: BTreeMap<&'a NodeName, Vec<Asked<'a>>>,
    /// Steps that cannot be relayed, which `quorate step run` executes.
    provider: Vec<Provider<'a>>,
    /// The observations that belong to every `carried`, if they are not included there.
    #[serde(rename = "testimony", skip_serializing_if = "Option::is_none")]
    peer_observations: Option<&'a Observation>,
}

#[derive(Serialize)]
struct Provider<'a> {
    stage: &'a str,
    /// The host of the step. It is left out for a step at the cloud provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<NodeName>,
    what: String,
    because: String,
    differences: Vec<Difference>,
}

#[derive(Serialize)]
struct Asked<'a> {
    stage: &'a str,
    /// The role of the Ansible collection that executes the step.
    role: &'static str,
    what: String,
    because: String,
    differences: Vec<Difference>,
    /// Hash of the binary that has to execute the request on the host.
    binary: &'a str,
    #[serde(rename = "carried", skip_serializing_if = "Option::is_none")]
    relayed: Option<Cow<'a, RelayedRequest>>,
}

/// Runs the command.
///
/// # Errors
/// If something was refused or not observed.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    arguments.goal.check()?;
    match &arguments.fence {
        Some(fence) => {
            let held = FenceFile::read(fence)?;
            next(&held, arguments.observations_once, console, reach).await
        }
        None => foreseen(arguments, console, reach).await,
    }
}

async fn next(
    held: &FenceFile,
    observations_once: bool,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = held.cluster_for_steps(reach.directories()?)?;
    let intent = &held.claim.intent;
    let world = reach.world(&cluster, intent).await?;
    let round = relayed::next(&world, &held.claim)
        .await
        .map_err(|verdict| ended(verdict, console))?;
    let stage = round.as_ref().map_or("", |round| &round.stage.title);
    let mut hosts: BTreeMap<&NodeName, Vec<Asked<'_>>> = BTreeMap::new();
    if let Some(round) = &round {
        for asked in &round.asked {
            let relayed = match observations_once {
                true => Cow::Borrowed(&asked.relayed),
                false => Cow::Owned(round.whole(asked)),
            };
            let binary = &asked.binary;
            hosts.entry(&asked.on).or_default().push(Asked {
                relayed: Some(relayed),
                ..told(
                    stage,
                    &asked.step,
                    asked.differences.clone(),
                    intent,
                    binary,
                )
            });
        }
    }
    let provider = round
        .iter()
        .flat_map(|round| &round.provider)
        .map(|open| of_provider(stage, &open.step, open.differences.clone()))
        .collect();
    let requests = Requests {
        cluster: intent.spec.name.to_string(),
        left: round.as_ref().map_or(0, |round| round.left),
        hosts,
        provider,
        peer_observations: round
            .as_ref()
            .filter(|_| observations_once)
            .map(|round| &round.peer_observations),
    };
    console.data(&json::text("Requests", &requests))
}

async fn foreseen(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    cluster.say_warnings(console);
    let (mut intent, world) = arguments
        .goal
        .intent(&cluster, &arguments.accept.accept, reach)
        .await?;
    let planned =
        by_default::plan(&mut cluster.clone(), &mut intent, &world, true, console).await?;
    let (planning, seen) = (&planned.planning, &planned.seen);
    say_rest(planning, console);
    if let Some(failure) = refused(planning) {
        cluster.hint_at_trust(seen, console);
        return Err(failure);
    }
    let mut hosts: BTreeMap<&NodeName, Vec<Asked<'_>>> = BTreeMap::new();
    let mut provider = Vec::new();
    for stage in &planning.plan.stages {
        let direct = is_direct(stage, &intent.spec);
        for step in &stage.steps {
            let differences = open(step, seen);
            match &step.on {
                Place::Host(node) if !direct => hosts.entry(node).or_default().push(told(
                    &stage.title,
                    step,
                    differences,
                    &intent,
                    intent.binary_for(node, seen),
                )),
                Place::Host(_) | Place::Operator => {
                    provider.push(of_provider(&stage.title, step, differences))
                }
            }
        }
    }
    let requests = Requests {
        cluster: intent.spec.name.to_string(),
        left: planning.plan.len(),
        hosts,
        provider,
        peer_observations: None,
    };
    console.data(&json::text("Requests", &requests))
}

fn of_provider<'a>(stage: &'a str, step: &Step, differences: Vec<Difference>) -> Provider<'a> {
    Provider {
        stage,
        host: match &step.on {
            Place::Host(node) => Some(node.clone()),
            Place::Operator => None,
        },
        what: step.ensure.to_string(),
        because: step.because.to_string(),
        differences,
    }
}

fn told<'a>(
    stage: &'a str,
    step: &Step,
    differences: Vec<Difference>,
    intent: &Intent,
    binary: &'a str,
) -> Asked<'a> {
    Asked {
        stage,
        role: match &step.ensure {
            Ensure::Host(ensure) => role(ensure, step, intent),
            Ensure::Infra(_) => "",
        },
        what: step.ensure.to_string(),
        because: step.because.to_string(),
        differences,
        binary,
        relayed: None,
    }
}

/// The role of the Ansible collection for an end state.
fn role(ensure: &HostState, step: &Step, intent: &Intent) -> &'static str {
    match ensure.profile().role {
        Role::Prepare => "prepare",
        Role::LoadBalancer => "loadbalancer",
        Role::Network => "cni",
        Role::Worker => "worker",
        Role::ControlPlane => "master",
        Role::OfHost => match &step.on {
            Place::Host(node) if intent.spec.workers.contains_key(node) => "worker",
            Place::Host(_) | Place::Operator => "master",
        },
    }
}

/// Converts the reason why there are no requests to a failure.
pub(super) fn ended(verdict: Verdict, console: &mut Console) -> Failure {
    match verdict {
        Verdict::Refused { refusals } => {
            console.ask(show::refusal::all(&refusals, console.paint_err()));
            Failure::silent(Exit::Refused)
        }
        Verdict::Unknown { missing } => {
            let mut failure = Failure::new(Exit::Unknown, "could not determine the next step");
            failure.causes = missing.iter().map(|one| escape::text(one)).collect();
            failure.hint("`quorate status` shows the current state; run the playbook again later")
        }
        Verdict::Failed { step, error } => {
            Failure::new(Exit::StepFailed, show::plan::failure(&step, &error))
        }
        Verdict::Done | Verdict::More | Verdict::Stopped { .. } => {
            unreachable!("only a run has this result")
        }
    }
}
