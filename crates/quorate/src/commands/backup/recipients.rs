//! Decides who can open new backups, and tells the operator whether this machine can.

use clap::Args;
use quorate_backup::keys;
use quorate_base::escape;
use quorate_plan::{Ensure, HostState, Intent, Observation, Plan};
use serde::Serialize;

use crate::{
    backup_key::{Key, NewKey},
    cluster::ClusterFile,
    console::Console,
    exit::Exit,
    failure::Failure,
    saved::SavedPlan,
};

/// A placeholder for a key that does not exist yet, in plans that are only shown or saved.
const FUTURE_KEY: &str = "the key of this machine";

/// Who can decrypt a backup.
#[derive(Debug, Default, Args)]
pub(in crate::commands) struct RecipientArgument {
    /// Encrypt for this public key: `age1…`, `ssh-ed25519 …` or `ssh-rsa …`. May be repeated. Default: those of the cluster file, or an identity that Quorate creates once on this machine.
    #[arg(long, value_name = "RECIPIENT")]
    recipient: Vec<String>,
}

impl RecipientArgument {
    pub(in crate::commands) fn named(&self) -> Result<Vec<String>, Failure> {
        let checked: Result<_, _> = self
            .recipient
            .iter()
            .map(|text| keys::recipient(text))
            .collect();
        checked.map_err(|error| Failure::from_error(Exit::Usage, &error))
    }
}

/// The recipients of a backup that is taken now: those that are `named` or in the file, or else this machine's key, which is saved when the backup has arrived. Those
/// of the schedule are always among them, because this machine may not outlive the backup.
pub(in crate::commands) fn of_backup(
    named: &[String],
    cluster: &ClusterFile,
    seen: &Observation,
    console: &mut Console,
) -> Result<Vec<String>, Failure> {
    let mut all = [named, cluster.file_recipients()].concat();
    if all.is_empty() {
        all = own(cluster, false, console)?;
    }
    all.extend(
        seen.backup_schedule(&cluster.spec)
            .into_iter()
            .flat_map(|schedule| schedule.recipients.clone()),
    );
    all.sort();
    all.dedup();
    Ok(all)
}

/// The recipients of this machine's key. Without one, those of a key that [`save_new_key`] has to save, or a placeholder if the plan `is_not_run`.
pub(in crate::commands) fn own(
    cluster: &ClusterFile,
    is_not_run: bool,
    console: &mut Console,
) -> Result<Vec<String>, Failure> {
    let key = Key::own(&cluster.directories)?;
    Ok(match key.recipients() {
        Some(own) if key.exists() => own,
        _ if is_not_run => vec![FUTURE_KEY.to_owned()],
        Some(_) => vec![
            cluster
                .new_key
                .get_or_init(NewKey::generate)
                .recipient
                .clone(),
        ],
        None => key.unlock(console)?.recipients(),
    })
}

/// Saves the key that [`own`] has made, once. Returns whether it did.
pub(in crate::commands) fn save_new_key(
    cluster: &ClusterFile,
    console: &mut Console,
) -> Result<bool, Failure> {
    let Some(new) = cluster.new_key.get() else {
        return Ok(false);
    };
    let own = Key::own(&cluster.directories)?;
    if own.opens(std::slice::from_ref(&new.recipient)) == Some(true) {
        return Ok(false);
    }
    new.save(&own.path)?;
    console.warn(format!(
        "created the key `{}`. Copy it to another machine: no backup can be opened without it",
        own.path.display()
    ));
    Ok(true)
}

/// Puts this machine's key in the place of the placeholder, in the intent and in all steps. It is the last of its list.
pub(in crate::commands) fn fill_in(
    saved: &SavedPlan,
    cluster: &ClusterFile,
    console: &mut Console,
) -> Result<SavedPlan, Failure> {
    let (text, placeholder) = (
        serde_json::json!(saved).to_string(),
        format!("\"{FUTURE_KEY}\"]"),
    );
    if !text.contains(&placeholder) {
        return Ok(saved.clone());
    }
    let own = serde_json::json!(own(cluster, false, console)?).to_string();
    serde_json::from_slice(
        text.replace(&placeholder, own.trim_start_matches('['))
            .as_bytes(),
    )
    .map_err(|error| Failure::from_error(Exit::Unexpected, &error))
}

/// Before an approved plan runs: saves or names this machine's key, if the plan schedules backups for it.
///
/// # Errors
/// If this machine lacks that key, because another one saved the plan. That machine may be gone, and the key with it.
pub(in crate::commands) fn confirm(
    plan: &Plan,
    intent: &Intent,
    cluster: &ClusterFile,
    console: &mut Console,
) -> Result<(), Failure> {
    let uses_it = plan.steps().any(|step| {
        matches!(&step.ensure, Ensure::Host(HostState::BackupsScheduled(state))
            if state.schedule.as_ref().is_some_and(|one| one.recipients == intent.own_recipients))
    });
    if !uses_it || save_new_key(cluster, console)? {
        return Ok(());
    }
    let key = Key::own(&cluster.directories)?;
    let path = key.path.display();
    if key.opens(&intent.own_recipients) == Some(false) {
        return Err(Failure::usage("the plan encrypts backups for a key that this machine does not have").hint(format!(
            "copy the key from the machine that saved the plan to `{path}`, or name your own in `backups.recipients` and plan again"
        )));
    }
    console.warn(format!(
        "backups are encrypted for the key `{path}`. Keep a copy on another machine"
    ));
    Ok(())
}

/// Who can open the scheduled backups.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::commands) struct Access {
    recipients: Vec<String>,
    /// Whether this machine's key opens those of all nodes. `None`: it needs a passphrase.
    opens_here: Option<bool>,
}

impl Access {
    /// `None`: no node has a schedule. A key that cannot be read opens nothing.
    pub(in crate::commands) fn of(cluster: &ClusterFile, seen: &Observation) -> Option<Self> {
        let key = Key::own(&cluster.directories);
        let all = cluster.spec.control_plane.keys().filter_map(|node| {
            let recipients = &seen
                .host(node)
                .ok()?
                .backups
                .get()
                .ok()?
                .as_ref()?
                .schedule
                .recipients;
            Some(Self {
                opens_here: key
                    .as_ref()
                    .map_or(Some(false), |key| key.opens(recipients)),
                recipients: recipients.clone(),
            })
        });
        all.min_by_key(|one| one.opens_here)
    }

    /// The line of `quorate status`.
    pub(in crate::commands) fn line(&self) -> &'static str {
        match self.opens_here {
            Some(true) => "backups: this machine's key opens new ones",
            Some(false) => "backups: this machine has no key that opens new ones",
            None => "backups: this machine's key needs a passphrase, and was not tried",
        }
    }

    /// Warns if nothing shows that anyone has the key. Recipients in the cluster file are the owner's choice, and their keys may be in a safe.
    pub(in crate::commands) fn warn(&self, cluster: &ClusterFile, console: &mut Console) {
        if self.opens_here == Some(false) && cluster.file_recipients().is_empty() {
            console.warn(format!(
    "this machine cannot open the scheduled backups, which are encrypted for {}. If that key is lost, so are they: run `quorate backup schedule --own-key -f {}`. If it is kept elsewhere, name it in `backups.recipients`",
    escape::line(&self.recipients.join(", ")), crate::show::path_word(&cluster.path)));
        }
    }
}
