//! Frees unused space in the database of this host's etcd member, and disarms the alarms of a full one.

use quorate_etcd::AlarmKind;
use quorate_plan::{HostState, Missing, Permit, Refusal, state};

use super::{ANSWER_WITHIN, Act, Work, api_server, required};
use crate::{
    backup::snapshot,
    error::ActionError,
    facts::{self, maintenance::COMPLETED},
    kubernetes::clients,
    system::durable,
};

impl Act for state::Defragmented {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        let view = work
            .seen
            .etcd_at(work.node)?
            .ok_or_else(|| Missing::not_looked("etcd"))?;
        if self.others_write {
            required(self, permit)?;
        } else if view.members.len() > 1 && !view.is_out_of_space() {
            return Err(Refusal::Unpermitted {
                action: HostState::from(self.clone()).to_string(),
            }
            .into());
        }
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let status = async || {
            etcd.status(ANSWER_WITHIN)
                .await
                .map_err(ActionError::etcd("reading its status"))
        };
        if self.compacts {
            etcd.compact(status().await?.revision, work.patience)
                .await
                .map_err(ActionError::etcd("compacting"))?;
        }
        // etcd writes a copy beside the database.
        let data = clients::flag_of(
            work.seen.host(work.node)?.manifests.get()?,
            "etcd",
            "data-dir",
        )
        .unwrap_or(facts::ETCD_DATA);
        let in_use_bytes = status().await?.db_size_in_use;
        snapshot::has_room_for(&work.paths.at(data), in_use_bytes)?;
        let defragment = async {
            etcd.defragment(work.patience)
                .await
                .map_err(ActionError::etcd("defragmenting"))
        };
        // The API server would wait for this member, and the drain at the load balancer has only moved new connections.
        match self.others_write && in_use_bytes >> 20 >= Self::RESTART_FROM_MIB {
            true => api_server::without_clients(work, defragment).await?,
            false => defragment.await?,
        }
        work.progress.say(format!(
            "{} MiB before, {} MiB now",
            view.db_bytes >> 20,
            status().await?.db_size >> 20
        ));
        Ok(durable::write(
            &work.paths.state(COMPLETED),
            self.id.as_bytes(),
            0o600,
        )?)
    }
}

impl Act for state::SpaceAlarmsDisarmed {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let alarms = etcd
            .alarms(ANSWER_WITHIN)
            .await
            .map_err(ActionError::etcd("listing its alarms"))?;
        for alarm in alarms
            .into_iter()
            .filter(|alarm| alarm.kind == AlarmKind::NoSpace)
        {
            etcd.alarm_disarm(alarm, ANSWER_WITHIN)
                .await
                .map_err(ActionError::etcd("disarming NOSPACE"))?;
        }
        Ok(())
    }
}
