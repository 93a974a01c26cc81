//! `quorate backup fetch`: copies a stored backup to this machine, and opens it.

use std::{collections::BTreeSet, fs::File, path::Path};

use clap::Args;
use quorate_backup::{age_header, store};
use quorate_base::escape;
use quorate_plan::{backup::BackupSummary, protocol::wire::BackupSource};

use super::{
    create,
    open::{Encrypted, IdentityArgument, unopened},
    places::{Place, Places, PlacesArguments},
};
use crate::{
    args::OutputArgument, backup_key::Key, console::Console, exit::Exit, failure::Failure,
    reach::Reach, show,
};

/// Which backup, and where it goes.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Its name in `quorate backup list`. Default: the newest.
    name: Option<String>,
    #[command(flatten)]
    places: PlacesArguments,
    #[command(flatten)]
    identity: IdentityArgument,
    #[command(flatten)]
    output: OutputArgument,
}

pub(super) async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let key = arguments.identity.key(reach)?;
    let mut places = Places::open(&arguments.places, console, reach).await?;
    let hosts = match arguments.places.bucket.url {
        Some(_) => None,
        None => places.add_nodes(console, reach).await?,
    };
    places.copies.retain(|(_, one)| {
        arguments
            .name
            .as_ref()
            .is_none_or(|name| *name == store::name(one))
    });
    places.sort(reach.now_s(), console);
    let summary = chosen(arguments, &places)?;
    let store = arguments.places.store(&summary.cluster, reach)?;
    let mut result: Option<Result<_, Failure>> = None;
    for (place, _) in places.copies.iter().filter(|(_, one)| one == summary) {
        match &result {
            Some(Err(failure)) if failure.exit != Exit::Interrupted => {
                let next = match place {
                    Place::Node(node) => format!("on {node}"),
                    Place::Bucket(_) | Place::Here => "in the bucket".into(),
                };
                console.warn(format!("{}: trying the copy {next}", failure.message));
            }
            Some(_) => break,
            None => {}
        }
        if let (Place::Node(node), Some(hosts)) = (place, &hosts) {
            result = Some(
                create::get(
                    hosts,
                    node,
                    BackupSource::Scheduled(summary.clone()),
                    &store,
                    None,
                    console,
                    reach,
                )
                .await,
            );
        } else if let (Place::Bucket(record), Some(remote)) = (place, &places.remote) {
            result = Some(remote.download(record, &store, console).await);
        }
    }
    let record = result.expect("the backup was chosen from these copies")?;
    let opens = verify(&store.path(&record.summary), summary, key, console)?;
    create::print(&record, &store, opens, arguments.output.output, console)
}

fn chosen<'a>(arguments: &Arguments, places: &'a Places) -> Result<&'a BackupSummary, Failure> {
    let option = arguments
        .places
        .bucket
        .url
        .as_ref()
        .map(|url| format!(" --s3 '{url}'"))
        .unwrap_or_default();
    let usage = |message: &str| {
        Failure::usage(message).hint(format!("`quorate backup list{option}` shows the backups"))
    };
    let clusters: BTreeSet<_> = places.copies.iter().map(|(_, one)| &one.cluster).collect();
    match places.copies.first() {
        Some(_) if clusters.len() > 1 => Err(usage(
            "the bucket has backups of several clusters: name the one to fetch",
        )),
        Some((_, summary)) => Ok(summary),
        None => places.all_read().and(Err(usage("there is no such backup"))),
    }
}

/// Reads the whole archive if the key opens it, and returns whether it does. A machine that only keeps copies needs no key, so that is no error.
fn verify(
    path: &Path,
    summary: &BackupSummary,
    key: Key,
    console: &mut Console,
) -> Result<Option<bool>, Failure> {
    File::open(path)
        .and_then(age_header::checked)
        .map_err(|error| unopened(Exit::Unexpected, path, &error))?;
    let (backup, shown) = (
        show::backup::summary(summary),
        key.path.display().to_string(),
    );
    let expected = key.opens(&summary.recipients);
    let (opens, why) = if !key.exists() {
        (Some(false), format!("this machine has no key `{shown}`"))
    } else if expected != Some(false) && key.needs_passphrase() && !console.terminal.stdin {
        (expected, format!("`{shown}` needs a passphrase"))
    } else {
        if expected != Some(false) {
            let encrypted = Encrypted::with(path, key.unlock(console)?)?;
            if expected.is_some() || encrypted.decrypt().is_ok() {
                encrypted.for_restore().map_err(|failure| Failure {
                    exit: Exit::Unexpected,
                    ..failure
                })?;
                console.say(format!("Saved the verified {backup}"));
                return Ok(Some(true));
            }
        }
        (Some(false), format!("`{shown}` does not open it"))
    };
    console.say(format!("Saved the {backup}"));
    let others = match summary.recipients.join(", ") {
        all if all.is_empty() => all,
        all => format!(". It is encrypted for {}", escape::line(&all)),
    };
    console.warn(format!("it was not verified: {why}{others}"));
    Ok(opens)
}
