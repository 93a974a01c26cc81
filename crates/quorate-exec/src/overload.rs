//! Recognises a cluster that is slow but makes progress, so that a run waits longer for it. Start at [`Overload::note`].

use std::time::Duration;

use quorate_plan::{Observation, observation::EtcdView};
use tokio::time::Instant;

use crate::pace;

/// The signs of overload during one wait for missing information or for readiness.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// The highest Raft index that a member has reported.
    index: Option<u64>,
    /// When the cluster was last slow and made progress.
    at: Option<Instant>,
}

impl Overload {
    /// Records an attempt that did not end the wait. It shows overload if it was slow although every host responded, and etcd has committed more.
    pub(crate) fn note(&mut self, seen: &Observation, took: Duration) {
        let index = members(seen).map(|member| member.raft_index).max();
        let has_advanced = self.index.is_some() && index > self.index;
        self.index = self.index.max(index);
        if has_advanced && is_slow(seen, took) {
            self.at = Some(Instant::now());
        }
    }

    /// How long to wait, if `usual` is the limit without overload. Short limits are for causes that load does not explain.
    pub(crate) fn patience(&self, usual: Duration) -> Duration {
        let lasts = self.at.is_some_and(|at| at.elapsed() < pace::SETTLING_MAX);
        if lasts && usual >= pace::SETTLING_MAX {
            usual.max(pace::OVERLOAD_MAX)
        } else {
            usual
        }
    }
}

/// Whether hosts extend their time limits after this observation, which they do for a slow control plane whose etcd has a leader.
pub(crate) fn gets_longer_limits(seen: &Observation, took: Duration) -> bool {
    is_slow(seen, took) && members(seen).any(|member| member.leader.is_some())
}

/// Whether an observation was slow although every host responded.
fn is_slow(seen: &Observation, took: Duration) -> bool {
    took >= pace::SLOW_MIN && seen.hosts.values().all(|host| host.get().is_ok())
}

fn members(seen: &Observation) -> impl Iterator<Item = &EtcdView> {
    let views = seen.etcd.values();
    views.filter_map(|one| one.get().ok()?.as_ref())
}
