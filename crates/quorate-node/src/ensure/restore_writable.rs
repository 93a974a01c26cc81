//! Makes a restored member accept writes: shrinks a full database, and disarms the alarms that came with the snapshot.

use std::time::Duration;

use quorate_etcd::AlarmKind;
use quorate_plan::{Permit, state};

use super::{ANSWER_WITHIN, Act, Work, kubelet_exits, serving::with_logs};
use crate::{error::ActionError, kubernetes::clients, system::shown};

const STARTS_WITHIN: Duration = Duration::from_secs(240);

impl Act for state::RestoreWritable {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let answered = work.wait_for("etcd to reach a quorum", STARTS_WITHIN, || async {
            let all = tokio::try_join!(
                etcd.members(true, ANSWER_WITHIN),
                etcd.status(ANSWER_WITHIN),
                etcd.alarms(ANSWER_WITHIN)
            );
            all.map_err(|error| shown::chain(&error))
        });
        let answered = kubelet_exits::unless_they_last(work, answered);
        let (members, status, mut alarms) = match answered.await {
            Ok(all) => all,
            Err(error) => return Err(Box::pin(with_logs(work.paths, work.tools, error)).await),
        };
        // Another member may have disarmed the alarm already.
        let quota_bytes = Some(status.db_size_quota)
            .filter(|bytes| *bytes > 0)
            .unwrap_or(u64::MAX);
        if status.db_size >= quota_bytes / 10 * 9
            || alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace)
        {
            work.progress
                .say("the backup's database was full: defragmenting it");
            // This also waits for the compaction that the restore has scheduled.
            etcd.compact(status.revision, work.patience)
                .await
                .map_err(ActionError::etcd("compacting"))?;
            etcd.defragment(work.patience)
                .await
                .map_err(ActionError::etcd("defragmenting"))?;
            let size_bytes = etcd
                .status(ANSWER_WITHIN)
                .await
                .map_err(ActionError::etcd("reading its status"))?
                .db_size;
            if size_bytes >= quota_bytes {
                return Err(ActionError::new(
                    format!(
                        "etcd's data needs {} MiB, but its quota is {} MiB",
                        size_bytes >> 20,
                        quota_bytes >> 20
                    ),
                    "raise --quota-backend-bytes in /etc/kubernetes/manifests/etcd.yaml on the restored nodes, and run the command again",
                ));
            }
            alarms = etcd
                .alarms(ANSWER_WITHIN)
                .await
                .map_err(ActionError::etcd("listing its alarms"))?;
        }
        for alarm in alarms {
            let is_former = members.iter().all(|member| member.id != alarm.member);
            if is_former || (alarm.kind == AlarmKind::NoSpace && alarm.member == status.member_id) {
                etcd.alarm_disarm(alarm, ANSWER_WITHIN)
                    .await
                    .map_err(ActionError::etcd("disarming an alarm"))?;
            }
        }
        Ok(())
    }
}
