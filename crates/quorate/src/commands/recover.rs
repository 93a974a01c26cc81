//! `quorate recover`: rebuilds a cluster that has lost its quorum for good. It takes a backup of every survivor, and restores the newest one.

use clap::Args;
use quorate_backup::{
    keys::Identities,
    store::{Record, Store},
};
use quorate_base::releases::FORGETS_PROMOTIONS;
use quorate_exec::observe;
use quorate_plan::{
    Acceptance, Goal, Intent, NodeName, Observation, Quorum, backup::BackupDescription,
    control_plane::restore::Restore, derived::quorum::needed, primitives::version::Version,
    protocol::wire::BackupSource, refusal::RefusalCode,
};

use super::{
    backup::{
        DirectoryArgument, create,
        open::{Encrypted, IdentityArgument},
        recipients, unusable,
    },
    restore::{all_respond, say_what_follows},
    verb,
};
use crate::{
    backup_key::NewKey,
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach, wanted},
    show::counted,
};

/// Rebuild the control plane from a surviving node, after most nodes are lost for good.
///
/// First reinstall the lost hosts, or put new ones in their place in the cluster file. Quorate saves the data of every survivor on this machine, also with
/// --plan-only, and starts the newest one alone. The other nodes then join it while the API serves. Shows both plans, and asks for the cluster's
/// name.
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
    identity: IdentityArgument,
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
    cluster.hint_at_trust(&seen, console);
    let has_quorum = matches!(Quorum::of(&seen), Ok(Some(_)));
    let recovered = Restore::finished(&intent, &seen).filter(|one| one.recovers && has_quorum);
    let unfinished = Restore::unfinished(&intent, &seen)
        .or(recovered.filter(|one| seen.has_lock_of(one)))
        .filter(|one| has_to_continue(one, &seen, has_quorum))
        // Without the saved data, `apply` adds the other nodes, and does not record the end.
        .filter(|one| {
            let is_whole = has_quorum
                && one.is_joining(&seen)
                && intent
                    .spec
                    .control_plane
                    .keys()
                    .all(|node| has_data(&seen, node));
            !is_whole || of_unfinished(one, &intent, &seen, &store).is_ok()
        });
    let (record, identities) = match unfinished {
        Some(unfinished) => (
            of_unfinished(unfinished, &intent, &seen, &store)?,
            arguments.identity.key(reach)?.unlock(console)?,
        ),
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
            let survivors = survivors(&intent, &seen, arguments.from.as_ref())?;
            let identities = identities(arguments, &cluster, console, reach)?;
            let recipients =
                recipients::of_backup(&identities.recipients(), &cluster, &seen, console)?;
            for node in survivors {
                let source = BackupSource::DataDirectory {
                    recipients: recipients.clone(),
                };
                let copy = create::get(
                    &world.hosts,
                    node,
                    source,
                    &store,
                    Some(&cluster),
                    console,
                    reach,
                )
                .await?;
                let path = store.path(&copy.summary);
                console.say(format!(
                    "{node}: saved revision {} in `{}`",
                    copy.summary.revision,
                    path.display()
                ));
                copies.push(copy);
            }
            let is_in_file = |node| intent.spec.control_plane.contains_key(node);
            let newest = copies
                .iter()
                .max_by_key(|copy| (copy.summary.revision, is_in_file(&copy.summary.node)));
            (newest.expect("there is a survivor").clone(), identities)
        }
    };
    let (backup, source) =
        Encrypted::with(&store.path(&record.summary), identities)?.for_restore()?;
    if unfinished.is_none() && arguments.from.is_none() {
        has_lost_its_majority(&intent, &seen, &backup)?;
    }
    all_respond(&intent, &seen)?;
    say_what_follows(&backup, console);
    let restore = unfinished
        .cloned()
        .unwrap_or_else(|| Restore::recovery(&intent, &seen, &backup, reach.now_s()));
    cluster.restore.get_or_init(|| source);
    let mut accepted = intent.accepted.clone();
    // etcd cannot be upgraded before its nodes are back, and this bug only shows with its next minor version.
    if Version::parse(&backup.etcd_version).is_some_and(|etcd| FORGETS_PROMOTIONS.contains(&etcd.0))
    {
        console.warn(
            "this etcd does not store promotions on disk: run `quorate etcd upgrade` afterwards",
        );
        accepted.extend(intent.spec.control_plane.keys().map(|node| Acceptance {
            risk: RefusalCode::KnownBadVersion,
            node: node.clone(),
        }));
    }
    let goal = Goal::Restore {
        restore: Box::new(restore),
        backup: Box::new(backup),
    };
    let intent = Intent {
        goal,
        accepted,
        ..intent
    };

    verb::run(verb, &cluster, &intent, &world, console, reach).await
}

/// The key for the saved data. This command opens that again, and the keys of the schedule may not be at hand.
fn identities(
    arguments: &Arguments,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<Identities, Failure> {
    let key = arguments.identity.key(reach)?;
    match key.exists() {
        true => key.unlock(console),
        false => Ok(cluster.new_key.get_or_init(NewKey::generate).identities()),
    }
}

/// A restore that was abandoned after its members had started is history: the survivors have newer data than its backup.
fn has_to_continue(restore: &Restore, seen: &Observation, has_quorum: bool) -> bool {
    let records = || {
        seen.restores().filter(|(node, record)| {
            record.restore == *restore && restore.nodes().any(|member| member == *node)
        })
    };
    let is_whole =
        records().filter(|(node, _)| has_data(seen, node)).count() == restore.members.len();
    // Once others may have joined the survivor, a lost quorum is a new disaster.
    let has_same_members =
        restore.joining.is_empty() || (seen.has_lock_of(restore) && !restore.is_joining(seen));
    records().any(|(_, record)| record.blocks_kubelet)
        || (restore.recovers && is_whole && (has_quorum || has_same_members))
}

fn has_data(seen: &Observation, node: &NodeName) -> bool {
    seen.host(node)
        .and_then(|facts| facts.etcd_data.get())
        .is_ok_and(|data| data.wal)
}

/// The backup with which an interrupted recovery continues.
fn of_unfinished(
    restore: &Restore,
    intent: &Intent,
    seen: &Observation,
    store: &Store,
) -> Result<Record, Failure> {
    let mut records = store.list().map_err(unusable(store))?.into_iter();
    let record = records.find(|record| record.summary.snapshot_sha256 == restore.snapshot);
    record
        .filter(|_| restore.recovers && restore.is_for(&intent.spec, seen))
        .ok_or_else(|| {
            Failure::usage("a restore is unfinished that this command cannot continue").hint(
                match restore.is_joining(seen) {
                    true => "the API is back: `quorate apply` adds the other nodes",
                    false => "run `quorate restore FILE` with its backup",
                },
            )
        })
}

/// The hosts that still have etcd data.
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
    Ok(survivors)
}

/// Checks that too few voters are left for a quorum. Only the saved data knows them: the cluster file has the nodes that the operator wants now.
fn has_lost_its_majority(
    intent: &Intent,
    seen: &Observation,
    backup: &BackupDescription,
) -> Result<(), Failure> {
    let voting = || {
        backup
            .stored_members()
            .filter(|(_, member)| !member.is_learner)
    };
    let survivors = voting().filter(|(name, member)| {
        intent.machines().any(|(node, machine, _)| {
            member
                .address
                .map_or(node == *name, |own| own == machine.address)
                && has_data(seen, node)
        })
    });
    let (survivors, voters) = (survivors.count(), voting().count());
    if survivors >= needed(voters) {
        let message = format!(
            "nothing needs recovery: {} of {} still have their data, and etcd regains its quorum when they run",
            survivors,
            counted(voters, "member")
        );
        return Err(Failure::new(Exit::Refused, message)
            .hint("`quorate status` shows what keeps them from running; if their data is damaged, name an intact node with --from"));
    }
    Ok(())
}
