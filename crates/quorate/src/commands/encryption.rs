//! `quorate encryption`: shows and rotates the key that encrypts Secrets. `tune` and `restore` use the same operation.

use clap::{Args, Subcommand};
use quorate_base::{escape, utc};
use quorate_exec::observe;
use quorate_plan::{
    Goal, Intent, Observation,
    derived::encryption::{State, of_nodes},
    protocol::wire::BackupSource,
};
use serde_json::{Value, json};

use super::{
    backup::{create, recipients},
    existing, operation, plan,
    upgrade::{self, BackupArguments},
    verb::{self, VerbArguments},
};
use crate::{
    args::{FileArgument, Output, OutputArgument},
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    show::{json, table::Table},
};

/// Show and rotate the key that encrypts Secrets in etcd.
#[derive(Debug, Subcommand)]
#[command(
    before_help = "Examples:\n  quorate encryption status -f demo.yaml\n  quorate encryption rotate -f demo.yaml"
)]
pub enum Command {
    /// Show whether Secrets are encrypted, and the keys of each API server by their fingerprints.
    ///
    /// Exit codes: 10 a change of the key is unfinished or the API servers differ, 5 a control-plane node does not respond.
    #[command(
        before_help = "Examples:\n  quorate encryption status -f demo.yaml\n  quorate encryption status -o json"
    )]
    Status(StatusArguments),
    /// Replace the key, and encrypt all Secrets with the new one.
    ///
    /// Takes a backup before and after. Each API server restarts three times, one node at a time. The old keys are removed after etcd has shown that no
    /// object needs them, and etcd is then compacted and defragmented. An unfinished change is continued instead, from any machine. Shows the plan and asks once.
    #[command(before_help = "\
Examples:
  quorate encryption rotate -f demo.yaml
  quorate encryption rotate --take-over     replace a configuration that you wrote
  quorate encryption rotate -n              only show the plan")]
    Rotate(RotateArguments),
}

/// Which cluster, and the output format.
#[derive(Debug, Args)]
pub struct StatusArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// Which cluster, and where its backups go.
#[derive(Debug, Args)]
pub struct RotateArguments {
    /// Replace an EncryptionConfiguration that Quorate has not written. Its resources stay encrypted, and its file stays on the hosts.
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    backup: BackupArguments,
    #[command(flatten)]
    verb: VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If it was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    command: &Command,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let RotateArguments {
        take_over,
        backup,
        verb,
    } = match command {
        Command::Status(arguments) => return status(arguments, console, reach).await,
        Command::Rotate(arguments) => arguments,
    };
    verb.check_unsaved("encryption rotate", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_warnings(console);
    let cluster = Box::pin(existing::as_it_runs(cluster, console, reach)).await?;
    Box::pin(change(verb, &cluster, *take_over, backup, console, reach)).await
}

/// Changes the key between two backups, turns encryption on, or finishes one of the two.
pub(super) async fn change(
    verb: &VerbArguments,
    cluster: &ClusterFile,
    takes_over: bool,
    backup: &BackupArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let (spec, backup) = (&cluster.spec, backup.of(cluster)?);
    let intent = wanted(cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let before = State::of(spec, &seen);
    if before == Ok(State::Off) && !spec.settings.encrypts {
        return Err(
            Failure::usage("Secrets are not encrypted, so there is no key to rotate")
                .hint("write `encryption: true` in the cluster file, and run `quorate tune`"),
        );
    }
    let goal = Goal::encrypt(&now(reach), takes_over, spec, &seen);
    let intent = Intent { goal, ..intent };
    let planned = operation::plan(&intent, &world, verb.plan_only, console).await?;
    if verb.plan_only {
        return plan::show(cluster, &intent, &planned, None, &verb.how, console, reach).await;
    }
    let has_steps = !planned.planning.plan.is_empty();
    let mut keys = Vec::new();
    if has_steps {
        keys = recipients::of_backup(&backup.recipients, cluster, &planned.seen, console)?;
        if let Ok(State::Unfinished(key)) = &before {
            console.say(format!(
                "Continuing the change to the key {}",
                escape::line(key)
            ));
        } else {
            let (hosts, store) = (&world.hosts, &backup.store);
            upgrade::back_up(
                cluster,
                &planned,
                hosts,
                keys.clone(),
                store,
                console,
                reach,
            )
            .await?;
        }
    }
    let ended = Box::pin(operation::run(
        cluster, &intent, verb.yes, &world, planned, console, reach,
    ))
    .await;
    if !has_steps || !is_complete(&ended) {
        return ended;
    }
    let node = create::source(spec, &observe(&world, &intent).await, None)?;
    let (source, store) = (BackupSource::Member { recipients: keys }, &backup.store);
    let record = create::get(
        &world.hosts,
        node,
        source,
        store,
        Some(cluster),
        console,
        reach,
    )
    .await;
    let record = record.map_err(|failure| {
        failure.hint("the key has changed; `quorate backup create` takes the backup")
    })?;
    console.say(format!(
        "Saved a backup in `{}`",
        store.path(&record.summary).display()
    ));
    console.warn(match before {
        Ok(State::Off) => "earlier backups, and etcd's write-ahead logs until etcd drops them, still hold the Secrets unencrypted",
        _ => "earlier backups, and etcd's write-ahead logs until etcd drops them, still hold the old data; the backups also hold the old keys",
    });
    ended
}

fn now(reach: &impl Reach) -> String {
    utc::rfc3339(reach.now_s()).replace(['-', ':'], "")
}

/// Whether an operation has completed its plan, whatever the health of the cluster.
pub(super) fn is_complete(ended: &Result<(), Failure>) -> bool {
    ended
        .as_ref()
        .err()
        .is_none_or(|failure| failure.exit == Exit::Degraded)
}

/// Encrypts restored objects with the current key, and drops the keys that the restore has added. `None`: there is nothing to do.
pub(super) async fn after_restore(
    verb: &VerbArguments,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Option<Result<(), Failure>> {
    let intent = wanted(cluster, Goal::Converge, &verb.accept.accept, reach)
        .await
        .ok()?;
    let world = reach.world(cluster, &intent).await.ok()?;
    let seen = observe(&world, &intent).await;
    if verb.plan_only || !matches!(State::of(&cluster.spec, &seen), Ok(State::Unfinished(_))) {
        return None;
    }
    console
        .say("The data is restored. Its objects are now encrypted with the cluster's current key.");
    let goal = Goal::encrypt(&now(reach), false, &cluster.spec, &seen);
    let verb = VerbArguments {
        yes: verb.yes || console.has_confirmed(),
        ..verb.clone()
    };
    let intent = Intent { goal, ..intent };
    let ended = Box::pin(verb::run(&verb, cluster, &intent, &world, console, reach)).await;
    Some(match is_complete(&ended) {
        true => ended,
        false => ended.map_err(|failure| {
            failure.hint("the restore is complete; `quorate encryption rotate` continues the rest")
        }),
    })
}

async fn status(
    arguments: &StatusArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let (intent, spec) = (cluster.intent_for_looking()?, &cluster.spec);
    let seen = observe(&reach.world(&cluster, &intent).await?, &intent).await;
    cluster.hint_at_trust(&seen, console);
    let judge = |seen: &Observation| {
        for node in spec.control_plane.keys() {
            seen.host(node)?.manifests.get()?;
        }
        Ok((State::of(spec, seen)?, of_nodes(spec, seen)?))
    };
    let (state, nodes) = judge(&seen).map_err(|missing: quorate_plan::Missing| {
        Failure::new(Exit::Unknown, "the encryption of the cluster is unknown")
            .because(escape::text(&missing.to_string()))
            .hint("`quorate status` shows each host")
    })?;
    let (name, key, verdict) = match &state {
        State::Off if spec.settings.encrypts => ("off", None, "Secrets are not encrypted yet: `quorate tune` encrypts them".to_owned()),
        State::Off => ("off", None, "Secrets are not encrypted: write `encryption: true` in the cluster file, and run `quorate tune`".to_owned()),
        State::On(key) => ("on", Some(key), format!("Secrets are encrypted with the key {key}")),
        State::Unfinished(key) => ("unfinished", Some(key), format!("the change to the key {key} is unfinished: `quorate encryption rotate` continues it")),
        State::Owner => ("owner", None, "Quorate has not written this configuration: `quorate encryption rotate --take-over` replaces it".to_owned()),
        State::Kms => ("kms", None, "a key management service has the keys, and Quorate leaves them alone".to_owned()),
        State::Differs { node, writer, what } => ("differs", None, format!("the API server of {node} could not read what {writer} stores: {what}: see `quorate explain encryption-differs`")),
    };
    if arguments.output.output == Output::Json {
        let nodes = nodes.iter().map(|(node, own)| {
            let file = Some(&own.file).filter(|file| !file.is_empty());
            json!({ "name": node, "file": file, "rules": own.rules })
        });
        let status = json!({ "state": name, "key": key, "nodes": Value::from_iter(nodes) });
        console.data(&json::text("EncryptionStatus", &status))?;
    } else {
        console.line(format!("{}: {}", spec.name, escape::line(&verdict)))?;
        let mut table = Table::new(["NODE", "RESOURCES", "ENCRYPTS WITH", "ALSO DECRYPTS"]);
        for (node, rule) in nodes
            .iter()
            .flat_map(|(node, own)| own.rules.iter().map(move |rule| (node, rule)))
        {
            let (first, others) = rule.keys.split_at(rule.keys.len().min(1));
            let list = |names: &[String]| {
                if names.is_empty() {
                    "-".to_owned()
                } else {
                    escape::line(&names.join(", "))
                }
            };
            table.row([
                node.to_string(),
                list(&rule.resources),
                list(first),
                list(others),
            ]);
        }
        if state != State::Off {
            console.data(&table.text(None))?;
        }
    }
    match state {
        State::Unfinished(_) | State::Differs { .. } => Err(Failure::silent(Exit::Degraded)),
        State::Off | State::On(_) | State::Owner | State::Kms => Ok(()),
    }
}
