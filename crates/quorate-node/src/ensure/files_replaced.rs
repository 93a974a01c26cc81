//! Archives edited files of Quorate's units and of package repositories, and puts Quorate's own into effect.

use quorate_plan::{NodeName, Permit, state};

use super::{
    Act, Work, backups_scheduled, etcd_volume, guarded, packages, prepared, shared_address,
};
use crate::{
    error::ActionError,
    facts::{broken_files::GUARD, etcd_volume::DROP_IN},
    network::{old_address, shared_address::BALANCER_UNIT},
    runtime::own_files,
    system::{hosts_file, paths::Paths},
};

impl Act for state::FilesReplaced {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (paths, facts) = (work.paths, work.seen.host(work.node)?);
        shared_address::adopt_edited(paths)?;
        for path in self.files.keys() {
            if own_files::is_edited(paths, path.as_ref())?
                && let Some(place) = own_files::replace(paths, path)?
            {
                work.progress
                    .say(format!("{path} is archived in {}", place.display()));
            }
        }
        // An earlier release has recorded no text to go back to, so each file is also generated again.
        let has = |word: &str| self.files.keys().any(|path| path.contains(word));
        if has(GUARD) {
            guarded::install(work).await?;
        }
        if let Some(own) = facts
            .backups
            .get()?
            .as_ref()
            .filter(|_| has("quorate-backup"))
            && !own.binary.is_empty()
        {
            backups_scheduled::write_units(paths, &own.schedule, &own.binary)?;
        }
        write_boot_units(paths, work.node, &has)?;
        Box::pin(packages::configure_again(work, &has)).await?;
        work.systemctl(&["daemon-reload"]).await?;
        if let Some(own) = facts
            .balancer
            .get()?
            .as_ref()
            .filter(|_| has(BALANCER_UNIT))
        {
            let binary = work
                .claim
                .intent
                .binary_for(work.node, work.seen)
                .to_owned();
            let is_same = binary == own.binary;
            Box::pin(
                state::LoadBalancer {
                    listen: own.listen,
                    binary,
                }
                .act(work, None),
            )
            .await?;
            // With another binary it has just been restarted.
            if is_same {
                work.systemctl(&["restart", BALANCER_UNIT]).await?;
            }
        }
        if has("/etc/quorate/") || has("keepalived") || has("shared-address") {
            shared_address::reload(work).await?;
        }
        Ok(())
    }
}

/// Writes those of the units for etcd's disk, `/etc/hosts` and a retired address whose name is `chosen`.
pub(super) fn write_boot_units(
    paths: &Paths,
    node: &NodeName,
    chosen: &dyn Fn(&str) -> bool,
) -> Result<(), ActionError> {
    if chosen("etcd.mount") || chosen(DROP_IN) {
        etcd_volume::write_units(paths)?;
    }
    if chosen(hosts_file::UNIT) {
        prepared::set_names(paths, node, &hosts_file::look(paths)?)?;
    }
    if chosen(old_address::UNIT) {
        old_address::write_unit(paths)?;
    }
    Ok(())
}
