//! Ensures that a systemd timer takes backups on this host, and takes the first one. Stored backups are never deleted here.

use quorate_plan::{
    Permit,
    spec::schedule::{BackupSchedule, ScheduledBackups},
    state,
};

use super::{Act, Work, load_balancer};
use crate::{
    error::ActionError,
    facts::{
        self,
        backups::{FAILURE, SCHEDULE, SERVICE, TIMER},
    },
    runtime::own_files,
    system::{command::Command, durable, paths::Paths},
};

impl Act for state::BackupsScheduled {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let Some(schedule) = &self.schedule else {
            return remove(work).await;
        };
        let (paths, binary) = (work.paths, &self.binary);
        write_units(paths, schedule, binary)?;
        // Until a backup with this schedule has succeeded, the stored ones may be for other recipients.
        durable::write(
            &paths.state(FAILURE),
            b"the first backup of the schedule has not finished",
            0o600,
        )?;
        durable::write_json(
            &paths.state(SCHEDULE),
            &ScheduledBackups::new(schedule.clone(), binary.clone()),
        )?;
        work.systemctl(&["daemon-reload"]).await?;
        work.systemctl(&["enable", "--now", TIMER]).await?;
        work.progress
            .say("taking a backup, when no other node takes one");
        let started = work
            .tools
            .run(Command::new("systemctl", work.patience).args(["start", SERVICE]))
            .await;
        match durable::read_text(&paths.state(FAILURE))? {
            None => Ok(started.map(drop)?),
            // A new node may lack credentials for the bucket. That must not hold up a join or a restore, and the cluster's status reports it.
            Some(failure) if !self.repairs => {
                work.progress.say(format!("the backup failed: {failure}"));
                Ok(())
            }
            Some(failure) => Err(ActionError::because(
                "the backup failed",
                failure,
                format!("`journalctl -u {SERVICE}` there shows more"),
            )),
        }
    }
}

/// Writes the timer and its service.
pub(super) fn write_units(
    paths: &Paths,
    schedule: &BackupSchedule,
    binary: &str,
) -> Result<(), ActionError> {
    load_balancer::check(&paths.binaries().join(format!("quorate-{binary}")), binary)?;
    let program = crate::programs::binary::install(paths, binary)?;
    let head = "# Written by Quorate, which stops updating this file if you edit it.\n[Unit]\nDescription=Verified backup of the Kubernetes control plane\n";
    // `User` sets HOME, where AWS's profiles are. The time limit is an hour for the turn, and two for the backup.
    let service = format!(
        "{head}After=containerd.service kubelet.service\nStartLimitIntervalSec=0\n\n[Service]\nType=oneshot\nUser=root\n\
             ExecStart={program} node scheduled-backup\n\
             ExecStopPost={program} node after-scheduled-backup\nTimeoutStartSec=3h\nNice=10\nLimitCORE=0\n"
    );
    let hours = match schedule.every_hours {
        24 => "00".to_owned(),
        every => format!("00/{every}"),
    };
    // The timers of a cluster fire together, so that one node takes the backup while the others wait for its copy. Clusters differ in the minute.
    let cluster = facts::mark(paths)?.map(|mark| mark.cluster.to_string());
    let minute = cluster
        .unwrap_or_default()
        .bytes()
        .fold(0, |sum, byte| (sum * 31 + u32::from(byte)) % 59)
        + 1;
    let timer = format!(
        "{head}\n[Timer]\nOnCalendar=*-*-* {hours}:{minute:02}:00 UTC\nAccuracySec=10ms\nPersistent=true\n\n\
             [Install]\nWantedBy=timers.target\n"
    );
    own_files::write(paths, own_files::unit(SERVICE), &service, 0o644)?;
    own_files::write(paths, own_files::unit(TIMER), &timer, 0o644)?;
    Ok(())
}

/// Removes the schedule.
pub(super) async fn remove(work: &Work<'_>) -> Result<(), ActionError> {
    let paths = work.paths;
    if paths.unit(TIMER).exists() {
        work.systemctl(&["disable", "--now", TIMER]).await?;
        own_files::remove(paths, own_files::unit(SERVICE))?;
        own_files::remove(paths, own_files::unit(TIMER))?;
        work.systemctl(&["daemon-reload"]).await?;
    }
    durable::remove(&paths.state(FAILURE))?;
    durable::remove(&paths.state(SCHEDULE))?;
    Ok(crate::backup::metrics::update(paths)?)
}
