//! `quorate backup create`: brings a new backup from a control-plane node to this machine.

use clap::Args;
use quorate_backup::store::{Record, Store};
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{
    NodeName, Observation, Quorum, Spec,
    protocol::wire::{BackupOrder, BackupSource},
};
use serde_json::json;

use super::{
    DirectoryArgument,
    bucket::BucketArgument,
    recipients::{self, RecipientArgument},
    unusable,
};
use crate::{
    args::{FileArgument, Output, OutputArgument},
    backup_key::Key,
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::{self, json},
};

/// Which cluster, and where its backup goes.
#[derive(Debug, Args)]
pub struct CreateArguments {
    #[command(flatten)]
    file: FileArgument,
    /// The control-plane node that takes it. Default: a healthy one that does not lead etcd.
    #[arg(long)]
    node: Option<NodeName>,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    bucket: BucketArgument,
    #[command(flatten)]
    recipients: RecipientArgument,
    #[command(flatten)]
    output: OutputArgument,
}

pub(in crate::commands) async fn create(
    arguments: &CreateArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let cluster = reach.cluster_file(&arguments.file.file, console)?;
    let nodes = &cluster.spec.control_plane;
    if let Some(other) = arguments
        .node
        .as_ref()
        .filter(|node| !nodes.contains_key(*node))
    {
        return Err(Failure::usage(format!(
            "{other} is not a control-plane node of this cluster"
        )));
    }
    cluster.say_version_warning(console);
    let bucket = arguments.bucket.open(&cluster.spec.name).await?;
    let named = arguments.recipients.named()?;
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    cluster.hint_at_trust(&seen, console);
    let node = source(&cluster.spec, &seen, arguments.node.as_ref())?;
    let recipients = recipients::of_backup(&named, &cluster, &seen, console)?;
    let store = arguments.directory.store(&cluster);
    let record = get(
        &world.hosts,
        node,
        BackupSource::Member { recipients },
        &store,
        Some(&cluster),
        console,
        reach,
    )
    .await?;
    console.say(format!(
        "Saved the verified {}",
        show::backup::summary(&record.summary)
    ));
    let opens = Key::own(&cluster.directories)
        .map_or(Some(false), |key| key.opens(&record.summary.recipients));
    print(&record, &store, opens, arguments.output.output, console)?;
    match bucket {
        Some(bucket) => bucket.upload(&record, &store, console).await,
        None => Ok(()),
    }
}

/// A healthy member that does not lead etcd, or the wanted one.
pub(in crate::commands) fn source<'a>(
    spec: &'a Spec,
    seen: &Observation,
    wanted: Option<&NodeName>,
) -> Result<&'a NodeName, Failure> {
    let no_source = |why: String| {
        Failure::new(Exit::Unknown, "no healthy etcd member can take the backup")
            .because(escape::text(&why))
            .hint("`quorate status` shows why; without a quorum, `quorate recover --plan-only` saves the data that is left")
    };
    let quorum = Quorum::of(seen).map_err(|missing| no_source(missing.to_string()))?;
    let quorum = quorum.ok_or_else(|| no_source("no host runs etcd".into()))?;
    // A full database is still consistent, and a good reason for a backup.
    let is_corrupt = |member| quorum.alarms.contains(&("CORRUPT".to_owned(), member));
    let source = spec
        .control_plane
        .keys()
        .filter(|node| wanted.is_none_or(|wanted| wanted == *node))
        .filter_map(|node| Some((node, seen.etcd_at(node).ok()??)))
        .filter(|(_, view)| view.linearizable && !is_corrupt(view.member))
        .min_by_key(|(_, view)| quorum.leader == Some(view.member));
    let (node, _) =
        source.ok_or_else(|| no_source("the member is corrupt or reaches no quorum".into()))?;
    Ok(node)
}

/// Gets a backup from a node, and shows its progress. A new key of the cluster `key_of` is saved between the download and its entry in the
/// store, so that a failure leaves neither an unused key nor an archive without one.
pub(in crate::commands) async fn get<R: Reach>(
    hosts: &R::Hosts,
    node: &NodeName,
    source: BackupSource,
    store: &Store,
    key_of: Option<&ClusterFile>,
    console: &mut Console,
    reach: &R,
) -> Result<Record, Failure> {
    let order = BackupOrder {
        cluster: store.cluster.clone(),
        node: node.clone(),
        source,
    };
    let interrupts = console.interrupts()?;
    let mut progress = |line| console.say(format!("{node}: {line}"));
    let (record, partial) = interrupts
        .interruptible(reach.get_backup(hosts, &order, store, &mut progress))
        .await??;
    if let Some(cluster) = key_of {
        recipients::save_new_key(cluster, console)?;
    }
    store
        .add(partial.path(), &record)
        .map_err(unusable(store))?;
    Ok(record)
}

pub(super) fn print(
    record: &Record,
    store: &Store,
    opens_here: Option<bool>,
    output: Output,
    console: &mut Console,
) -> Result<(), Failure> {
    let file = store.path(&record.summary).display().to_string();
    match output {
        Output::Json => console.data(&json::text(
            "SavedBackup",
            &json!({ "file": file, "backup": record, "opensHere": opens_here }),
        )),
        Output::Text => console.line(file),
    }
}
