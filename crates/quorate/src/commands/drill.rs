//! `quorate drill`: causes real failures under load, and measures and assesses their effect.

mod access;
mod backup;
mod output;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::{
    Args, Subcommand, ValueEnum,
    builder::{PossibleValuesParser, TypedValueParser},
};
use quorate_base::duration;
use quorate_drill::{Drill, DrillError, Runner, observe_completely, preflight, report::Report};
use quorate_plan::{
    ClusterName, Goal, Intent, NodeName, Refusal, Spec,
    drill::{Fault, Target},
};

use super::{
    backup::{DirectoryArgument, open::IdentityArgument},
    tunnel,
};
use crate::{
    args::{FileArgument, OutputArgument},
    cluster::ClusterFile,
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    local_hosts,
    reach::{Reach as _, Ssh},
    show,
    state::Directories,
};

/// Limits the load, and ends a fault before Kubernetes evicts the pods of its node.
const PHASE_MAX: Duration = Duration::from_secs(240);

/// Run a failure test: cause a real failure under load, measure it, and report the result.
#[derive(Debug, Subcommand)]
#[command(before_help = "\
Examples:
  quorate drill list
  quorate drill run kill-etcd                         on the node of etcd's leader
  quorate drill run isolate --target follower --cluster prod
  quorate drill run --suite standard --report drill.html --report drill.xml
  quorate drill run power-loss --report drill.json    only on local hosts")]
pub enum Command {
    /// List the faults, with their expected outcomes.
    List(OutputArgument),
    /// Inject a fault under load, revert it, and compare its impact with the objectives.
    ///
    /// Needs a healthy cluster. Except on local hosts, it also needs a backup of the last 25 hours, and asks for the cluster's name after it has shown
    /// its plan. A host reverts its fault by itself if this command is killed or cut off. Exit code 6: an objective was missed.
    Run(Box<RunArguments>),
}

/// What is done, and to whom.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("faults").args(["fault", "suite"]).required(true))]
pub struct RunArguments {
    /// The fault, from `quorate drill list`.
    #[arg(value_parser = fault())]
    fault: Option<Fault>,
    /// Run several faults, one after the other, until the first failure.
    #[arg(long, value_enum, value_name = "NAME", conflicts_with_all = ["target", "away"])]
    suite: Option<Suite>,
    /// The host: a name, `leader` or `follower` (of etcd), `controller-manager` or `scheduler` (the leading one), `holder` (of the endpoint's address),
    /// `load-balancer`, or `dns`. Default: see `quorate drill list`.
    #[arg(long, value_name = "WHO")]
    target: Option<String>,
    /// Seconds of load before the fault.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    before: Duration,
    /// Minimum seconds that the fault lasts, unless an objective is missed. Default: see `quorate drill list`.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    away: Option<Duration>,
    /// The cluster's name, instead of typing it.
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
    /// Also write the report: a page for FILE.html, JUnit XML for FILE.xml, and otherwise JSON. May be repeated.
    #[arg(long, value_name = "FILE")]
    report: Vec<PathBuf>,
    /// Where this machine reaches the endpoint, if not by its name.
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    endpoint_address: Option<SocketAddr>,
    /// Send the load through an SSH tunnel to this host, if this machine does not reach the endpoint. The host gets no fault, so prefer a worker.
    #[arg(long, value_name = "NODE", conflicts_with = "endpoint_address")]
    via: Option<NodeName>,
    #[command(flatten)]
    identity: IdentityArgument,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Suite {
    /// A test restore of the newest backup, and all faults that need neither a reboot nor local hosts.
    Standard,
}

fn fault() -> impl TypedValueParser<Value = Fault> {
    let all = || Fault::ALL.iter().copied();
    PossibleValuesParser::new(all().map(Fault::name)).map(move |name| {
        all()
            .find(|fault| fault.name() == name)
            .expect("it is a possible value")
    })
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let time = text
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(|| duration::parse(text));
    time.filter(|time| time.as_secs() <= 86_400)
        .ok_or("expected a time like 30, 30s or 2m, at most a day")
}

/// Port 0 means that of the endpoint.
fn address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse()
        .or_else(|_| text.parse::<IpAddr>().map(|address| (address, 0).into()))
        .map_err(|_| "expected an address like 10.0.0.9 or 127.0.0.1:8443")
}

/// Runs the command.
///
/// # Errors
/// If a drill could not run, or a rule was violated.
pub async fn run(command: &Command, console: &mut Console) -> Result<(), Failure> {
    match command {
        Command::List(argument) => output::list(argument.output, console),
        Command::Run(arguments) => drill(arguments, console).await,
    }
}

async fn drill(arguments: &RunArguments, console: &mut Console) -> Result<(), Failure> {
    let cluster = ClusterFile::read(&arguments.file.file, Directories::of_process()?, console)?;
    let (spec, drills) = (&cluster.spec, drills(arguments, &cluster.spec)?);
    if let Some(node) = &arguments.via {
        tunnel::check_via(&cluster, node)?;
    }
    arguments
        .report
        .iter()
        .try_for_each(|path| output::can_write(path))?;
    let local = match spec.local() {
        true => Some(local_hosts::switches(&cluster)?),
        false => None,
    };
    let file = format!("-f {}", show::path_word(&arguments.file.file));
    let intent = Intent {
        goal: Goal::Drill,
        ..cluster.intent_for_looking()?
    };
    let world = Ssh.world(&cluster, &intent).await?;
    let (paint, voice) = (console.paint_err(), console.voice());
    let tell = |line| voice.say(format!("{} {line}", paint.paint(Style::Dim, "drill:")));
    let seen = observe_completely(&world, &intent, &tell).await;
    cluster.hint_at_trust(&seen, console);
    preflight::ready(&intent, &seen).map_err(|error| failed(&error, &file, console))?;
    let is_disposable = preflight::is_disposable(spec, &seen);
    let newest = backup::Newest::find(arguments.directory.store(&cluster), spec, &seen)?;
    if !is_disposable {
        backup::require_recent(newest.as_ref(), &file)?;
    }

    let (access, _tunnel) = Box::pin(access::open(arguments, &cluster)).await?;
    let named = access
        .address
        .filter(|_| arguments.endpoint_address.is_some());
    let (options, endpoint) = match (&arguments.via, named, &spec.operator.endpoint_host) {
        (Some(node), ..) => (
            format!("--via {node} {file}"),
            format!("{} through {node}", spec.endpoint),
        ),
        (None, Some(address), _) => (
            format!("--endpoint-address {address} {file}"),
            format!("{} at {address}", spec.endpoint.host),
        ),
        (None, None, Some(host)) => (
            file.clone(),
            format!("{} at {host}:{}", spec.endpoint.host, spec.endpoint.port),
        ),
        (None, None, None) => (file.clone(), spec.endpoint.to_string()),
    };
    let runner = Runner {
        intent: &intent,
        world: &world,
        local,
        access,
        options,
        interrupted: console.interrupts()?.presses(),
        tell: &tell,
    };
    let victims = runner
        .plan(&drills, &seen)
        .await
        .map_err(|error| match error {
            DrillError::Api { .. } => access::unreachable(&error, spec),
            _ => failed(&error, &file, console),
        })?;
    console.ask(output::plan(
        spec,
        &drills,
        &victims,
        newest.as_ref().map(|newest| &newest.summary),
        &file,
    ));
    if let Some(line) = quorate_drill::preflight::workloads(&seen, &victims) {
        console.ask(line);
    }
    if !is_disposable && arguments.cluster.is_none() {
        confirm(spec, console)?;
    }

    let mut report = Report::new(spec, &seen, &world.operator(""), endpoint, &drills);
    let result = async {
        if arguments.suite.is_some() {
            match &newest {
                Some(newest) => {
                    Box::pin(newest.try_restore(
                        &arguments.identity,
                        &world.hosts,
                        &mut report,
                        console,
                    ))
                    .await?
                }
                None => report.not_tested("The restore of a backup: there is none".into()),
            }
        }
        if report.has_failed() {
            return Ok(());
        }
        Box::pin(runner.run(&drills, &mut report))
            .await
            .map_err(|error| failed(&error, &file, console))
    }
    .await;
    report.end(result.as_ref().err().map(output::reason));
    result.and(output::write(&report, arguments, console))?;
    match report.has_failed() {
        true => Err(Failure::new(
            Exit::InvariantBroken,
            "the cluster did not pass the failure test",
        )),
        false => Ok(()),
    }
}

/// Checks the arguments against the file.
fn drills(arguments: &RunArguments, spec: &Spec) -> Result<Vec<Drill>, Failure> {
    if let Some(name) = arguments
        .cluster
        .as_ref()
        .filter(|name| **name != spec.name)
    {
        return Err(Failure::usage(format!(
            "the cluster file describes `{}`, not `{name}`",
            spec.name
        )));
    }
    if let Some(fault) = arguments
        .fault
        .filter(|fault| fault.needs_local_hosts() && !spec.local())
    {
        return Err(Failure::new(
            Exit::Refused,
            format!("`{}` only works on local hosts", fault.name()),
        )
        .hint(
            "`quorate drill list` shows the faults for any cluster, such as `isolate` and `reboot`",
        ));
    }
    if !spec.local() && arguments.away.unwrap_or_default().max(arguments.before) > PHASE_MAX {
        return Err(Failure::usage(format!(
            "--before and --away are at most {} s, except on local hosts",
            PHASE_MAX.as_secs()
        )));
    }
    let target = arguments
        .target
        .as_deref()
        .map(|who| {
            Target::parse(who, spec).ok_or_else(|| {
                Failure::usage(format!(
                    "there is no such target: {}",
                    quorate_base::escape::value(who, 80)
                ))
                .hint(format!(
                    "name a host of the cluster file, or one of {}",
                    Target::ROLES.map(|role| role.to_string()).join(", ")
                ))
            })
        })
        .transpose()?;
    let all = arguments
        .fault
        .map_or_else(Drill::standard_suite, |fault| vec![Drill::of(fault)]);
    Ok(all
        .into_iter()
        .map(|drill| Drill {
            target: target.clone().unwrap_or(drill.target),
            before: arguments.before,
            away: arguments.away.unwrap_or(drill.away),
            ..drill
        })
        .collect())
}

fn confirm(spec: &Spec, console: &mut Console) -> Result<(), Failure> {
    let hint = format!("add --cluster {} to run this plan", spec.name);
    if console.terminal.stdin
        && console.confirm(
            "Inject these faults into the running cluster",
            spec.name.as_str(),
            &hint,
        )?
    {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Refused,
        "a drill needs the cluster's name; nothing was changed",
    )
    .hint(hint))
}

fn failed(error: &DrillError, file: &str, console: &mut Console) -> Failure {
    let status = |exit| {
        Failure::from_error(exit, error).hint(format!(
            "`quorate status {file}` shows the cluster's health"
        ))
    };
    match error {
        DrillError::Refused(refusals) => {
            console.ask(show::refusal::all(refusals, console.paint_err()));
            let is_unknown = refusals
                .iter()
                .all(|one| matches!(one, Refusal::Missing { .. }));
            Failure::new(
                if is_unknown {
                    Exit::Unknown
                } else {
                    Exit::Refused
                },
                "a safety check has refused the fault",
            )
        }
        DrillError::Inapplicable(_) => Failure::from_error(Exit::Usage, error),
        DrillError::NotHealthy(_) => status(Exit::Refused),
        DrillError::Host(_) | DrillError::Local(_) | DrillError::NoEffect(_) => {
            status(Exit::StepFailed)
        }
        DrillError::NotReverted { .. }
        | DrillError::EndedEarly(_)
        | DrillError::NoBaseline(_)
        | DrillError::Api { .. } => status(Exit::Unknown),
        DrillError::Interrupted => status(Exit::Interrupted),
    }
}
