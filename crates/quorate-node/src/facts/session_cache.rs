//! Finds the etcd members from which this host's etcd has recently received data. Start at [`SessionCache::active`].
//!
//! If a peer stops responding, etcd continues to report a stream with it until TCP notices, which takes minutes. But etcd also counts the bytes that
//! it receives from each peer, and each follower responds to the leader ten times a second. So a session compares the counters of successive
//! observations.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use quorate_plan::{MemberId, Missing, Seen};

use super::{ports::Owners, stored::AddressSearch};
use crate::kubernetes::overload::Overload;

/// A follower is inactive if the leader has received nothing from it for this long. That is fifty heartbeats, and five times etcd's election timeout.
const SILENT_MAX: Duration = Duration::from_secs(5);

/// etcd's metrics about its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counted {
    /// Peers with which etcd reports a stream.
    pub(crate) streams: BTreeSet<MemberId>,
    /// Bytes received from each peer since etcd started.
    pub(crate) received: BTreeMap<MemberId, u64>,
}

/// The memory of one session.
#[derive(Debug, Default)]
pub(crate) struct SessionCache {
    counters: Mutex<Option<Counters>>,
    /// The last search for objects that contain an old address.
    pub(super) address_search: AddressSearch,
    /// The version of containerd on a control-plane node that another tool installed.
    pub(super) containerd: tokio::sync::OnceCell<String>,
    /// The version of kubeadm on a control-plane node. A conversion does not change it.
    pub(super) kubeadm: tokio::sync::OnceCell<String>,
    /// Set once systemd has finished booting. The next boot ends the session.
    pub(super) has_booted: tokio::sync::OnceCell<()>,
    /// The programs that listen on this host.
    pub(super) listeners: Arc<Owners>,
    /// Whether the control plane gets more time to respond.
    pub(super) overload: Overload,
    /// Whether the member had no leader at the end of the last observation.
    pub(super) lacked_leader: AtomicBool,
}

#[derive(Debug)]
struct Counters {
    /// The Raft term of these counters. In another term, the followers may have responded to another leader.
    term: u64,
    /// The number of received bytes, and when an observation last found it changed.
    peers: BTreeMap<MemberId, (u64, Instant)>,
}

impl SessionCache {
    /// Lets the next observation check first whether the member still lacks a leader, as the operator's observations have found.
    pub(crate) fn expect_no_leader(&self) {
        self.lacked_leader.store(true, Ordering::Relaxed);
    }

    /// The members that respond to this one, which is the leader in `term`. `None` for `term`: it is not the leader, and followers do not exchange
    /// data with each other. The first observation can only use the streams.
    pub(super) fn active(
        &self,
        term: Option<u64>,
        counted: &Seen<Counted>,
        now: Instant,
    ) -> Seen<BTreeSet<MemberId>> {
        let mut memory = self.counters.lock().expect("the mutex is not poisoned");
        let Some(term) = term else {
            *memory = None;
            return Seen::Unknown(Missing::unreadable(
                "etcd's active peers",
                "only the leader has contact with all members",
            ));
        };
        let counted = match counted.get() {
            Ok(counted) => counted,
            Err(missing) => return Seen::Unknown(missing),
        };
        let counters = match &mut *memory {
            Some(counters) if counters.term == term => counters,
            other => other.insert(Counters {
                term,
                peers: BTreeMap::new(),
            }),
        };
        let mut active = BTreeSet::new();
        for peer in &counted.streams {
            let bytes = counted.received.get(peer).copied().unwrap_or_default();
            let (last, since) = counters.peers.entry(*peer).or_insert((bytes, now));
            if *last != bytes {
                (*last, *since) = (bytes, now);
            }
            if now.saturating_duration_since(*since) < SILENT_MAX {
                active.insert(*peer);
            }
        }
        Seen::now(active)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(peers: &[(u64, u64)]) -> Seen<Counted> {
        Seen::now(Counted {
            streams: peers.iter().map(|(id, _)| MemberId(*id)).collect(),
            received: peers
                .iter()
                .map(|(id, bytes)| (MemberId(*id), *bytes))
                .collect(),
        })
    }

    #[test]
    fn silence_is_counted_by_looks_of_the_same_leader() {
        let session_cache = SessionCache::default();
        let begin = Instant::now();
        let at = |s| begin + Duration::from_secs(s);
        let active = |term, peers: &[(u64, u64)], s| {
            let seen = session_cache.active(Some(term), &counted(peers), at(s));
            let ids: Vec<u64> = seen.get().unwrap().iter().map(|id| id.0).collect();
            ids
        };
        assert_eq!(
            active(1, &[(2, 10), (3, 10)], 0),
            [2, 3],
            "only streams yet"
        );
        assert_eq!(active(1, &[(2, 20), (3, 10)], 4), [2, 3]);
        assert_eq!(active(1, &[(2, 30), (3, 10)], 5), [2]);
        assert_eq!(active(1, &[(2, 40), (3, 10)], 60), [2]);
        assert_eq!(active(1, &[(2, 50), (3, 11)], 61), [2, 3], "it is back");
        assert_eq!(active(1, &[(2, 60)], 62), [2], "no stream at all");
        // In a new term, a follower that responded to another leader does not count as inactive.
        assert_eq!(active(2, &[(2, 60), (3, 11)], 70), [2, 3]);
        assert_eq!(active(2, &[(2, 0), (3, 11)], 75), [2], "it restarted");
    }

    #[test]
    fn a_follower_cannot_say() {
        let session_cache = SessionCache::default();
        let now = Instant::now();
        let seen = session_cache.active(None, &counted(&[(2, 1)]), now);
        assert!(seen.get().is_err());
        let unknown = Seen::Unknown(Missing::not_looked("metrics"));
        assert!(session_cache.active(Some(1), &unknown, now).get().is_err());
        // The counters from its earlier time as the leader are discarded.
        let led = session_cache.active(Some(1), &counted(&[(2, 1)]), now);
        assert!(led.get().is_ok());
        let _follows = session_cache.active(None, &counted(&[(2, 1)]), now);
        let later = now + SILENT_MAX;
        let seen = session_cache.active(Some(1), &counted(&[(2, 1)]), later);
        assert_eq!(seen.get().unwrap().len(), 1);
    }
}
