//! A timer takes backups on the host.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{NodeName, Observation, spec::schedule::BackupSchedule};

/// The host has this backup schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupsScheduled {
    /// The schedule. `None`: the host has none.
    pub schedule: Option<BackupSchedule>,
    /// The hash of the binary that takes the backups.
    pub binary: String,
    /// The last backup also has to be recent and successful.
    pub repairs: bool,
    /// The last backup also has to be of this Kubernetes version, unless it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<String>,
}

impl EndState for BackupsScheduled {
    fn sentence(&self) -> String {
        if let Some(version) = &self.kubernetes {
            return format!("a scheduled backup of {version} is taken");
        }
        match &self.schedule {
            Some(BackupSchedule {
                every_hours, keep, ..
            }) => format!("a timer takes a backup every {every_hours} h and keeps the last {keep}"),
            None => "no backups are scheduled".to_owned(),
        }
    }

    fn details(&self) -> Vec<String> {
        let recipients = self.schedule.iter().flat_map(|one| &one.recipients);
        let buckets = self.schedule.iter().flat_map(|one| &one.s3);
        recipients
            .map(|one| format!("encrypted for {one}"))
            .chain(buckets.map(|url| format!("uploaded to {url}")))
            .collect()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            // Five minutes more than the service's own limit.
            limit_s: 11_100,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let facts = seen.host(on)?;
        match (&self.schedule, facts.backups.get()?) {
            (None, None) => {}
            (None, Some(_)) => found.note("backup schedule", "none", "one"),
            (Some(_), None) => found.note("backup schedule", "one", "none"),
            (Some(wanted), Some(own)) => {
                if *wanted != own.schedule || !own.enabled {
                    found.note("backup schedule", "this one", "another or a disabled one");
                }
                found.equal("binary for backups", &self.binary, &own.binary);
                if let Some(version) = self.kubernetes.as_ref().filter(|_| own.failure.is_none()) {
                    let newest = own.newest(facts.machine.get()?.clock_ms / 1000);
                    if newest.is_none_or(|one| one.kubernetes != self.kubernetes) {
                        found.note("the newest backup", format_args!("of {version}"), "older");
                    }
                }
                if self.repairs
                    && let Some(fault) = own.fault(facts.machine.get()?.clock_ms)
                {
                    found.note("backups", "a recent one", fault);
                }
            }
        }
        Ok(())
    }
}
