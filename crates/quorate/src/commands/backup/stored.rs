//! `quorate backup list` and `prune`.

use std::num::NonZeroU16;

use clap::{ArgGroup, Args};
use quorate_backup::store;
use serde_json::{Value, json};

use super::{
    DirectoryArgument,
    bucket::BucketArgument,
    open::IdentityArgument,
    places::{Place, Places, PlacesArguments},
    unusable,
};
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
    places: PlacesArguments,
    #[command(flatten)]
    identity: IdentityArgument,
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

pub(super) async fn list(
    arguments: &ListArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let key = arguments.identity.key(reach)?;
    let mut places = Places::open(&arguments.places, console, reach).await?;
    // The times and revisions of conversions are only in the encrypted files.
    let (mut folder, mut conversions) = Default::default();
    if let Some(cluster) = &places.cluster {
        let store = arguments.places.store(&cluster.spec.name, reach)?;
        let here = store.list().map_err(unusable(&store))?;
        places
            .copies
            .extend(here.into_iter().map(|record| (Place::Here, record.summary)));
        conversions = store.conversions().map_err(unusable(&store))?;
        folder = store.folder;
    }
    if !arguments.local {
        places.add_nodes(console, reach).await?;
    }
    places.sort(reach.now_s(), console);
    let stored_on = |place: &Place| match place {
        Place::Here => None,
        Place::Node(node) => Some(node.to_string()),
        Place::Bucket(_) => places
            .remote
            .as_ref()
            .map(|remote| format!("s3://{}", remote.url.bucket)),
    };
    let is_empty = places.copies.is_empty() && conversions.is_empty();
    if arguments.output.output == Output::Json {
        let file = |name: &str| folder.join(name).display().to_string();
        let items = places.copies.iter().map(|(place, summary)| {
            let (name, opens) = (store::name(summary), key.opens(&summary.recipients));
            let file = matches!(place, Place::Here).then(|| file(&name));
            json!({ "name": name, "storedOn": stored_on(place), "file": file, "conversion": false, "opensHere": opens, "backup": summary })
        });
        let items = items.chain(conversions.iter().map(|name| {
            json!({ "name": name, "storedOn": null, "file": file(name), "conversion": true, "opensHere": key.opens(&[]), "backup": null })
        }));
        console.data(&json::text(
            "BackupList",
            &json!({ "items": Value::from_iter(items), "unread": places.unread }),
        ))?;
        return if is_empty { places.all_read() } else { Ok(()) };
    }
    if is_empty {
        places.all_read()?;
        console.say(match arguments.local {
            true => "No backups outside the nodes, which were not asked.",
            false => "No backups. `quorate backup create` takes one.",
        });
        return Ok(());
    }
    let opens = |recipients| match key.opens(recipients) {
        Some(true) => "yes",
        Some(false) => "no",
        None => "unknown",
    };
    let mut table = Table::new([
        "NAME",
        "STORED ON",
        "REVISION",
        "KEYS",
        "SNAPSHOT",
        "OPENS HERE",
    ]);
    for (place, summary) in &places.copies {
        table.row([
            store::name(summary),
            stored_on(place).unwrap_or_else(|| "this machine".into()),
            summary.revision.to_string(),
            summary.keys.to_string(),
            size(summary.snapshot_bytes),
            opens(&summary.recipients).into(),
        ]);
    }
    for name in &conversions {
        table.row([name.as_str(), "this machine", "-", "-", "-", opens(&[])].map(str::to_owned));
    }
    // Names are never shortened, because other commands take them.
    console.data(&table.text(None))?;
    for name in conversions {
        console.say(format!(
            "`{}` is the backup of a conversion. `quorate backup show` prints its details.",
            folder.join(name).display()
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
        Some(bucket) => {
            bucket
                .prune(keep, reach.now_s(), plan_only, console)
                .await?
        }
        None => {
            let store = arguments.directory.store(&cluster);
            let expired = store
                .expired(keep, reach.now_s())
                .map_err(unusable(&store))?;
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
