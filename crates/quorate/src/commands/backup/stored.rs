//! `quorate backup list` and `prune`.

use std::{cmp::Reverse, num::NonZeroU16};

use clap::{ArgGroup, Args};
use quorate_backup::store;
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{Intent, NodeName, Observation, backup::BackupSummary, spec::Role};
use serde_json::{Value, json};

use super::{DirectoryArgument, bucket::BucketArgument, unusable};
use crate::{
    args::{FileArgument, Output, OutputArgument},
    console::Console,
    failure::Failure,
    reach::Reach,
    show::{counted, json, size, table::Table},
};

/// Which backups.
#[derive(Debug, Args)]
pub struct ListArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    bucket: BucketArgument,
    /// Leave out those on the nodes. No host is contacted.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    output: OutputArgument,
}

/// Which backups to keep.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("place").args(["dir", "s3"]))]
pub struct PruneArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    bucket: BucketArgument,
    /// How many of the newest intact backups to keep, at least 1.
    #[arg(long, value_name = "N")]
    keep: NonZeroU16,
    /// Show what would be deleted, and delete nothing.
    #[arg(short = 'n', long)]
    plan_only: bool,
}

/// The scheduled backups of all control-plane nodes that respond. Warns about the others.
pub(super) fn on_nodes<'a>(
    intent: &'a Intent,
    seen: &'a Observation,
    console: &mut Console,
) -> Vec<(&'a NodeName, &'a BackupSummary)> {
    let mut found = Vec::new();
    let nodes = intent
        .machines()
        .filter(|(.., role)| matches!(role, None | Some(Role::ControlPlane)));
    for (node, ..) in nodes {
        match seen.host(node).and_then(|facts| facts.backups.get()) {
            Ok(own) => {
                let stored = own.iter().flat_map(|own| &own.stored);
                found.extend(
                    stored
                        .filter(|one| one.is_plausible())
                        .map(|one| (node, one)),
                );
            }
            Err(missing) => console.warn(format!(
                "the backups on {node} are unknown: {}",
                escape::line(&missing.to_string())
            )),
        }
    }
    found
}

pub(super) async fn list(
    arguments: &ListArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let store = arguments.directory.store(&cluster);
    let here = store.list().map_err(unusable(&store))?;
    let mut all: Vec<_> = here
        .into_iter()
        .map(|record| (None, record.summary))
        .collect();
    if let Some(bucket) = arguments.bucket.open(&cluster.spec.name).await? {
        let place = format!("s3://{}", bucket.url.bucket);
        let found = bucket.list().await?.into_iter();
        all.extend(found.map(|record| (Some(place.clone()), record.summary)));
    }
    if !arguments.local {
        let intent = cluster.intent_for_looking()?;
        let world = reach.world(&cluster, &intent).await?;
        let seen = observe(&world, &intent).await;
        let found = on_nodes(&intent, &seen, console).into_iter();
        all.extend(found.map(|(node, summary)| (Some(node.to_string()), summary.clone())));
    }
    all.sort_by_key(|(_, summary)| Reverse(summary.created_s));
    // Their times and revisions are only in the encrypted files.
    let conversions = store.conversions().map_err(unusable(&store))?;
    if arguments.output.output == Output::Json {
        let items = all.iter().map(|(node, summary)| {
            let file = node.is_none().then(|| store.path(summary).display().to_string());
            json!({ "name": store::name(summary), "storedOn": node, "file": file, "conversion": false, "backup": summary })
        });
        let items = items.chain(conversions.iter().map(|name| {
            let file = store.folder.join(name).display().to_string();
            json!({ "name": name, "storedOn": null, "file": file, "conversion": true, "backup": null })
        }));
        return console.data(&json::text(
            "BackupList",
            &json!({ "items": Value::from_iter(items) }),
        ));
    }
    if all.is_empty() && conversions.is_empty() {
        console.say("No backups. `quorate backup create` takes one.");
        return Ok(());
    }
    let mut table = Table::new(["NAME", "STORED ON", "REVISION", "KEYS", "SNAPSHOT"]);
    for (node, summary) in all {
        let place = node.unwrap_or_else(|| "this machine".into());
        table.row([
            store::name(&summary),
            place,
            summary.revision.to_string(),
            summary.keys.to_string(),
            size(summary.snapshot_bytes),
        ]);
    }
    for name in &conversions {
        table.row([name.as_str(), "this machine", "-", "-", "-"].map(str::to_owned));
    }
    // Names are never shortened, because other commands take them.
    console.data(&table.text(None))?;
    for name in conversions {
        console.say(format!(
            "`{}` is the backup of a conversion. `quorate backup show` prints its details.",
            store.folder.join(name).display()
        ));
    }
    Ok(())
}

pub(super) async fn prune(
    arguments: &PruneArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let (keep, plan_only) = (arguments.keep, arguments.plan_only);
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let count = match arguments.bucket.open(&cluster.spec.name).await? {
        Some(bucket) => bucket.prune(keep, plan_only, console).await?,
        None => {
            let store = arguments.directory.store(&cluster);
            let expired = store.expired(keep).map_err(unusable(&store))?;
            for record in &expired {
                if !plan_only {
                    store.delete(record).map_err(unusable(&store))?;
                }
                console.line(store.path(&record.summary).display())?;
            }
            for name in store.conversions().map_err(unusable(&store))? {
                console.say(format!(
                    "The backup of a conversion stays: `{}`. Delete it yourself once the conversion is complete and you have a newer backup.",
                    store.folder.join(name).display()
                ));
            }
            expired.len()
        }
    };
    let verb = if plan_only { "Would delete" } else { "Deleted" };
    console.say(format!("{verb} {}", counted(count, "backup")));
    Ok(())
}
