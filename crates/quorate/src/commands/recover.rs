//! `quorate recover`: rebuilds a cluster that has lost its quorum for good. It takes a backup of every survivor, and restores the newest one.

use clap::Args;
use quorate_backup::store::{Record, Store};
use quorate_exec::observe;
use quorate_plan::{
    Goal, Intent, NodeName, Observation, Quorum, quorum::needed, restore::Restore,
    wire::BackupSource,
};

use super::{
    backup::{
        DirectoryArgument, create,
        open::{Encrypted, IdentityArgument},
        own_key, unusable,
    },
    restore::all_respond,
    verb,
};
use crate::{
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    show::counted,
};

/// Rebuild the control plane from a surviving node, after most nodes are lost for good.
///
/// First reinstall the lost hosts, or put new ones in their place in the cluster file. Quorate saves the data of every survivor on this machine, also with
/// --plan-only, and restores the newest on all control-plane nodes. Shows the plan and asks for the cluster's name.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate recover -f demo.yaml
  quorate recover --accept not-proven-off=cp-2 --accept not-proven-off=cp-3
  quorate recover -n                        save the surviving data, and show the plan")]
pub struct Arguments {
    /// Only use the data of this survivor, if that of another one is damaged.
    #[arg(long, value_name = "NODE")]
    from: Option<NodeName>,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

/// Runs the command.
///
/// # Errors
/// If it was refused or not completed, or the cluster is not healthy afterwards.
pub async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    verb.check_unsaved("recover", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    let store = arguments.directory.store(&cluster);
    let intent = wanted(&cluster, Goal::Converge, &verb.accept.accept, reach).await?;
    let world = reach.world(&cluster, &intent).await?;
    let seen = observe(&world, &intent).await;
    let has_quorum = matches!(Quorum::of(&seen), Ok(Some(_)));
    let recovered = Restore::finished(&intent, &seen).filter(|one| one.recovers && has_quorum);
    let unfinished = Restore::unfinished(&intent, &seen)
        .or(recovered.filter(|one| one.has_lock(&seen)))
        .filter(|one| has_to_continue(one, &seen));
    let record = match unfinished {
        Some(unfinished) => of_unfinished(unfinished, &intent, &store)?,
        None if has_quorum => {
            console.say("etcd has a quorum: nothing needs recovery. `quorate replace` exchanges a single lost node.");
            if recovered.is_none() {
                return Ok(());
            }
            let seen = seen.clone();
            return verb::end_follow_up(verb, &cluster, &intent, &world, seen, console, reach)
                .await;
        }
        None => {
            let mut copies = Vec::new();
            for node in survivors(&intent, &seen, arguments.from.as_ref())? {
                // This command opens the copy again, and the keys that the file names may not be at hand.
                let mut recipients = own_key(&cluster, console)?;
                recipients.extend_from_slice(cluster.file_recipients());
                let source = BackupSource::DataDirectory { recipients };
                let copy = create::get(&world.hosts, node, source, &store, console, reach).await?;
                let path = store.path(&copy.summary);
                console.say(format!(
                    "{node}: saved revision {} in `{}`",
                    copy.summary.revision,
                    path.display()
                ));
                copies.push(copy);
            }
            copies
                .into_iter()
                .max_by_key(|copy| copy.summary.revision)
                .expect("there is a survivor")
        }
    };
    all_respond(&intent, &seen)?;
    let (backup, source) = Encrypted::new(
        &store.path(&record.summary),
        &IdentityArgument::default(),
        reach,
    )?
    .for_restore()?;
    let restore = unfinished.cloned().unwrap_or_else(|| Restore {
        recovers: true,
        ..Restore::new(&intent, &seen, &backup, reach.now_s())
    });
    cluster.restore.get_or_init(|| source);
    let goal = Goal::Restore {
        restore: Box::new(restore),
        backup: Box::new(backup),
    };
    let intent = Intent { goal, ..intent };

    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

/// A restore that was abandoned after its members had started is history: the survivors have newer data than its backup.
fn has_to_continue(restore: &Restore, seen: &Observation) -> bool {
    let records = || {
        seen.restores().filter(|(node, record)| {
            record.restore == *restore && restore.nodes().any(|member| member == *node)
        })
    };
    let is_whole =
        records().filter(|(node, _)| has_data(seen, node)).count() == restore.members.len();
    records().any(|(_, record)| record.blocks_kubelet) || (restore.recovers && is_whole)
}

fn has_data(seen: &Observation, node: &NodeName) -> bool {
    seen.host(node)
        .and_then(|facts| facts.etcd_data.get())
        .is_ok_and(|data| data.wal)
}

/// The backup with which an interrupted recovery continues.
fn of_unfinished(restore: &Restore, intent: &Intent, store: &Store) -> Result<Record, Failure> {
    let mut records = store.list().map_err(unusable(store))?.into_iter();
    let record = records.find(|record| record.summary.snapshot_sha256 == restore.snapshot);
    record
        .filter(|_| restore.recovers && restore.members == intent.spec.peers())
        .ok_or_else(|| {
            Failure::usage("a restore is unfinished that this command cannot continue")
                .hint("run `quorate restore FILE` with its backup")
        })
}

/// The hosts that still have etcd data, if they are too few for a quorum.
fn survivors<'a>(
    intent: &'a Intent,
    seen: &'a Observation,
    only: Option<&NodeName>,
) -> Result<Vec<&'a NodeName>, Failure> {
    let survives = |node: &&NodeName| has_data(seen, node) && only.is_none_or(|only| only == *node);
    let nodes = intent
        .spec
        .control_plane
        .keys()
        .chain(intent.removed_from_spec.keys());
    let survivors: Vec<&NodeName> = nodes.filter(survives).collect();
    if survivors.is_empty() {
        all_respond(intent, seen)?;
        let (message, hint) = match only {
            Some(node) => (
                format!("{node} is not a control-plane node with etcd data"),
                "without --from, Quorate compares all survivors",
            ),
            None => (
                "no control-plane node has etcd data".to_owned(),
                "`quorate restore FILE` rebuilds the cluster from a backup",
            ),
        };
        return Err(Failure::new(Exit::Refused, message).hint(hint));
    }
    let views = seen
        .etcd
        .values()
        .filter_map(|view| view.get().ok()?.as_ref());
    let listed = views.map(|view| {
        view.members
            .values()
            .filter(|member| !member.learner)
            .count()
    });
    let voters = listed
        .max()
        .filter(|voters| *voters > 0)
        .unwrap_or(intent.spec.control_plane.len());
    if only.is_none() && survivors.len() >= needed(voters) {
        let message = format!(
            "nothing needs recovery: {} of {} still have their data, and etcd regains its quorum when they run",
            survivors.len(),
            counted(voters, "member")
        );
        return Err(Failure::new(Exit::Refused, message)
            .hint("`quorate status` shows what keeps them from running; if their data is damaged, name an intact node with --from"));
    }
    Ok(survivors)
}
