//! `quorate monitor`: tests the URLs that the nodes' monitors call.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use quorate_base::escape;
use quorate_exec::{Hosts, observe, side_by_side};
use quorate_plan::{
    NodeName, Observation,
    observation::{Receiver, TrialResult},
    protocol::check::{CheckCall, CheckReply},
};
use serde_json::json;

use crate::{
    args::{FileArgument, Output, OutputArgument},
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::{json, table::Table},
};

/// Test the alerts of the monitor that runs on the control-plane nodes.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:\n  quorate monitor test -f demo.yaml")]
pub enum Command {
    /// Let each control-plane node send a test message to the webhook, and call the heartbeat if it is due.
    ///
    /// Any node may have to send an alert, so the webhook gets one message from each. Exit code 4: a call has failed, or a node has no monitor.
    Test(TestArguments),
}

/// Which cluster.
#[derive(Debug, Args)]
#[command(
    before_help = "Examples:\n  quorate monitor test -f demo.yaml\n  quorate monitor test -o json"
)]
pub struct TestArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

type Tested = Result<BTreeMap<Receiver, TrialResult>, String>;

/// Runs the command.
///
/// # Errors
/// If the nodes have no URLs or other ones than the file, or a call has failed.
pub async fn run(
    Command::Test(arguments): &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(&cluster, &intent).await?;
    let (seen, spec) = (observe(&world, &intent).await, &intent.spec);
    let nodes = || spec.control_plane.keys();
    let apply = format!(
        "`quorate apply -f {}`",
        crate::show::path_word(&cluster.path)
    );
    let of_file = spec
        .monitoring
        .settings()
        .and_then(|file| file.urls.as_ref());
    let of_nodes = Vec::from_iter(nodes().filter(|node| seen.host(node).is_ok()).map(|node| {
        seen.monitor(node)
            .and_then(|own| own.settings.urls.as_ref())
    }));
    if of_file.is_some() && of_nodes.iter().any(|own| *own != of_file) {
        return Err(
            Failure::usage("the nodes do not have the URLs of the cluster file")
                .hint(format!("run {apply} first")),
        );
    }
    if !of_nodes.is_empty() && of_nodes.iter().all(Option::is_none) {
        return Err(
            Failure::usage("the nodes have no URL to call").hint(format!(
                "add `monitoring: {{ webhookUrlFile: FILE }}` to the cluster file, and run {apply}"
            )),
        );
    }
    let results =
        side_by_side(nodes().map(async |node| (node, test(&world.hosts, &seen, node).await))).await;
    match arguments.output.output {
        Output::Text => console.data(&table(&results).text(console.columns()))?,
        Output::Json => {
            let one = |(node, tested): &(&NodeName, Tested)| json!({ "node": node, "calls": tested.as_ref().ok(), "error": tested.as_ref().err() });
            console.data(&json::text(
                "MonitorTest",
                &json!({ "cluster": spec.name, "nodes": Vec::from_iter(results.iter().map(one)) }),
            ))?;
        }
    }
    cluster.hint_at_trust(&seen, console);
    let has_failed = |tested: &Tested| {
        tested.as_ref().map_or(true, |calls| {
            calls
                .values()
                .any(|one| matches!(one, TrialResult::Failed(_)))
        })
    };
    match results.iter().any(|(_, tested)| has_failed(tested)) {
        true => Err(Failure::silent(Exit::StepFailed)),
        false => Ok(()),
    }
}

async fn test(hosts: &impl Hosts, seen: &Observation, node: &NodeName) -> Tested {
    seen.host(node).map_err(|missing| missing.to_string())?;
    seen.monitor(node)
        .ok_or("it has no monitor: run `quorate apply`")?;
    match hosts.check(node, CheckCall::TestMonitor).await {
        Ok(CheckReply::Tested(calls)) => Ok(calls),
        Ok(_) => Err("the host gave another answer".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn table(results: &[(&NodeName, Tested)]) -> Table {
    let mut table = Table::new(["NODE", "URL", "RESULT"]);
    for (node, tested) in results {
        let mut row =
            |url: String, result: &str| table.row([node.to_string(), url, escape::line(result)]);
        for (receiver, result) in tested.iter().flatten() {
            match result {
                TrialResult::Passed => row(receiver.to_string(), "delivered"),
                TrialResult::Failed(why) => row(receiver.to_string(), &format!("failed: {why}")),
                TrialResult::NotChecked(why) => {
                    row(receiver.to_string(), &format!("not called: {why}"))
                }
            }
        }
        if let Err(why) = tested {
            row("-".to_owned(), &format!("failed: {why}"));
        }
    }
    table
}
