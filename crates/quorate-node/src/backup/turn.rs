//! The turn to take a scheduled backup, which one node of a cluster has at a time. It is a key in etcd with a lease. Start at [`Turn::take`].
//!
//! The turn only limits the load on the control plane. Overlapping backups are still correct, so a node that cannot get it continues without it.

use std::time::Duration;

use quorate_base::escape;
use quorate_etcd::{Client, EtcdError, LeaseId};
use quorate_plan::NodeName;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::system::shown;

const CALL_WITHIN: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(250);

/// The time limits of a turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// A dead holder loses the turn after this many seconds.
    ttl_s: u32,
    /// A node that has waited this long for one holder takes the turn from it.
    holder: Duration,
    /// The longest wait for all holders together.
    wait: Duration,
    /// How long etcd may fail without a break, for example during an election.
    errors: Duration,
}

/// The service's time limit and the two hours after which a backup is overdue both include `wait`.
pub(super) const LIMITS: Limits = Limits {
    ttl_s: 30,
    holder: Duration::from_secs(1800),
    wait: Duration::from_secs(3600),
    errors: Duration::from_secs(15),
};

/// Why a node did not get the turn.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoTurn {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("other nodes have had it for {} min", .0.as_secs() / 60)]
    Busy(Duration),
}

/// The turn of this node. If it is dropped without [`Turn::release`], its lease expires.
#[derive(Debug)]
pub(super) struct Turn {
    etcd: Client,
    lease: LeaseId,
    renewal: JoinHandle<()>,
}

/// The other node's turn for which this one waits.
struct Holder {
    revision: i64,
    since: Instant,
}

impl Turn {
    /// Waits for the turn.
    pub(super) async fn take(
        etcd: &Client,
        node: &NodeName,
        limits: Limits,
        say: &dyn Fn(&str),
    ) -> Result<Self, NoTurn> {
        let (began, mut holder, mut failing_since) = (Instant::now(), None, None);
        while began.elapsed() < limits.wait {
            match Self::attempt(etcd, node, limits, &mut holder, say).await {
                Ok(Some(turn)) => {
                    say("this node has the turn");
                    return Ok(turn);
                }
                Ok(None) => failing_since = None,
                Err(error) => {
                    let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
                    if failing >= limits.errors || matches!(error, EtcdError::NoSpace) {
                        return Err(error.into());
                    }
                }
            }
            sleep(POLL_EVERY).await;
        }
        Err(NoTurn::Busy(limits.wait))
    }

    /// `None`: another node has the turn.
    async fn attempt(
        etcd: &Client,
        node: &NodeName,
        limits: Limits,
        holder: &mut Option<Holder>,
        say: &dyn Fn(&str),
    ) -> Result<Option<Self>, EtcdError> {
        // Each snapshot contains the turn of the node that took it. A restored cluster has another ID, and so ignores that key until it expires.
        let cluster = etcd.status(CALL_WITHIN).await?.cluster_id;
        let key = format!("/quorate/backup-turn/{cluster}").into_bytes();
        let current = etcd.get(&key, CALL_WITHIN).await?;
        let revision = current.as_ref().map_or(0, |entry| entry.mod_revision);
        if let Some(current) = current {
            let name = escape::value(&String::from_utf8_lossy(&current.value), 253);
            holder.take_if(|holder| holder.revision != revision);
            let holder = holder.get_or_insert_with(|| {
                say(&format!("waiting for the backup of {name}"));
                let since = Instant::now();
                Holder { revision, since }
            });
            if holder.since.elapsed() < limits.holder {
                return Ok(None);
            }
            say(&format!("{name} does not finish: taking its turn"));
        }
        let lease = etcd.lease_grant(limits.ttl_s, CALL_WITHIN).await?;
        let written = etcd
            .put_if_unchanged(&key, node.as_str().as_bytes(), lease, revision, CALL_WITHIN)
            .await;
        if !matches!(written, Ok(true)) {
            // A write that has failed may still have been applied.
            let _or_it_expires = etcd.lease_revoke(lease, CALL_WITHIN).await;
            return written.map(|_| None);
        }
        let every = Duration::from_secs(limits.ttl_s.into()) / 6;
        Ok(Some(Self {
            etcd: etcd.clone(),
            lease,
            // A task of its own, because writing the archive blocks the caller's thread.
            renewal: tokio::spawn(renew(etcd.clone(), lease, every)),
        }))
    }

    /// Lets the next node start. A node that has taken over the turn keeps it, because the key then has that node's lease.
    pub(super) async fn release(self, say: &dyn Fn(&str)) {
        say("releasing the turn");
        if let Err(error) = self.etcd.lease_revoke(self.lease, CALL_WITHIN).await {
            let why = shown::chain(&error);
            say(&format!("the turn expires or has expired instead: {why}"));
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

/// Renews a lease until it is gone.
async fn renew(etcd: Client, lease: LeaseId, every: Duration) {
    while !matches!(etcd.lease_renew(lease, CALL_WITHIN).await, Ok(false)) {
        sleep(every).await;
    }
}

#[cfg(test)]
mod tests;
