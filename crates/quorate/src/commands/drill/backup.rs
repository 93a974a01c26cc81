//! The backup that a drill requires, and that a suite restores into a temporary etcd.

use std::time::{Duration, Instant};

use quorate_backup::store::Store;
use quorate_base::utc;
use quorate_drill::report::{Report, Restore};
use quorate_plan::{
    NodeName, Observation, Spec,
    backup::BackupSummary,
    drill::{Roles, Target},
    protocol::wire::{BackupOrder, BackupSource},
};
use quorate_providers::SshHosts;

use crate::{
    commands::backup::{
        open::{Encrypted, IdentityArgument},
        unusable,
    },
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::{Reach as _, Ssh},
    show,
};

/// A daily schedule has an hour to spare.
const AGE_HOURS_MAX: u64 = 25;

/// The newest backup on this machine and the nodes.
pub(super) struct Newest {
    pub(super) summary: BackupSummary,
    /// `None`: it is in `store`.
    holder: Option<NodeName>,
    store: Store,
    /// The node for the temporary etcd, because this machine may have no etcd. The leader's disk is spared.
    tester: NodeName,
}

pub(super) fn require_recent(newest: Option<&Newest>, file: &str) -> Result<(), Failure> {
    let found = match newest.map(Newest::age_s) {
        Some(age_s) if age_s <= AGE_HOURS_MAX * 3600 => return Ok(()),
        Some(age_s) => format!(
            "the newest is {} old",
            show::duration(Duration::from_secs(age_s))
        ),
        None => "neither the nodes nor this machine have one".into(),
    };
    Err(Failure::new(
        Exit::Refused,
        format!("a drill needs a backup of the last {AGE_HOURS_MAX} hours, but {found}"),
    )
    .hint(format!("run `quorate backup create {file}`")))
}

impl Newest {
    pub(super) fn find(
        store: Store,
        spec: &Spec,
        seen: &Observation,
    ) -> Result<Option<Self>, Failure> {
        let mut all = Vec::new();
        for node in spec.control_plane.keys() {
            let stored = seen
                .host(node)
                .and_then(|facts| facts.stored_backups())
                .into_iter()
                .flatten();
            all.extend(stored.map(|one| (one.clone(), Some(node.clone()))));
        }
        all.extend(
            store
                .list()
                .map_err(unusable(&store))?
                .into_iter()
                .map(|record| (record.summary, None)),
        );
        all.retain(|(one, _)| {
            one.is_plausible() && one.cluster == spec.name && !one.is_from_the_future(utc::now())
        });
        let tester = Target::Follower
            .resolve(spec, seen, &Roles::default())
            .or_else(|| spec.control_plane.keys().next().cloned());
        Ok(all
            .into_iter()
            .max_by_key(|(one, _)| one.created_s)
            .zip(tester)
            .map(|((summary, holder), tester)| Self {
                summary,
                holder,
                store,
                tester,
            }))
    }

    fn age_s(&self) -> u64 {
        utc::now().saturating_sub(self.summary.created_s)
    }

    /// Adds the result to the report. The key may be kept offline, so its lack is no failure.
    pub(super) async fn try_restore(
        &self,
        identity: &IdentityArgument,
        hosts: &SshHosts,
        report: &mut Report,
        console: &mut Console,
    ) -> Result<(), Failure> {
        let (
            key,
            Self {
                summary,
                store,
                tester,
                ..
            },
        ) = (identity.key(&Ssh)?, self);
        if !key.exists() || key.opens(&summary.recipients) == Some(false) {
            console.warn("the backup is not tested: name a key that opens it with --identity");
            report.not_tested(
                "The restore of a backup: the operator had no key that opens it".into(),
            );
            return Ok(());
        }
        let (identities, interrupts, began) =
            (key.unlock(console)?, console.interrupts()?, Instant::now());
        console.say(format!(
            "Restoring the newest backup into a temporary etcd on {tester}"
        ));
        let mut progress = |line| console.say(line);
        let result = interrupts
            .interruptible(async {
                let mut copy = None;
                if let Some(node) = &self.holder {
                    let order = BackupOrder {
                        cluster: summary.cluster.clone(),
                        node: node.clone(),
                        source: BackupSource::Scheduled(summary.clone()),
                    };
                    copy = Some(Ssh.get_backup(hosts, &order, store, &mut progress).await?.1);
                }
                let path = copy
                    .as_ref()
                    .map_or_else(|| store.path(summary), |copy| copy.path().to_owned());
                let (_, source) = Encrypted::with(&path, identities)?.for_restore()?;
                hosts
                    .try_restore(tester, &source, &mut progress)
                    .await
                    .map_err(|error| Failure::from_error(Exit::StepFailed, &error))
            })
            .await?;
        let backup = format!(
            "The backup of {} ({} old)",
            utc::rfc3339(summary.created_s),
            show::duration(Duration::from_secs(self.age_s()))
        );
        report.restore = Some(Restore {
            passed: result.is_ok(),
            age_s: self.age_s(),
            took_ms: began.elapsed().as_millis() as u64,
            detail: match result {
                Ok(secrets) => format!(
                    "{backup} was restored into a temporary etcd on {tester}, with all {} keys at revision {}; {secrets}.",
                    summary.keys, summary.revision
                ),
                Err(failure) => format!(
                    "{backup} was not restored: {}. `quorate backup create` takes a new one.",
                    super::output::reason(&failure)
                ),
            },
        });
        Ok(())
    }
}
