//! Gives a control plane that is slow, but works, more time to respond. Start at [`Overload::scope`].
//!
//! The first observation of a session has the normal time limits. If etcd or the API server is slow while etcd has a leader, the following ones
//! have longer limits. That costs nothing once responses are fast again. A member that hangs or has lost its quorum never causes longer limits.
//! A host whose systemd, containerd or files are slow gets them too, and repeats that observation. A member that stays without a leader gets less
//! time, see [`without_leader`].

use std::{
    future::Future,
    sync::Mutex,
    time::{Duration, Instant},
};

use quorate_base::timeouts::scaled;

/// Time limit for a response from another process. Normal responses take milliseconds.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// What is added to a time limit. With it, an observation still ends before the operator's machine gives up on the host.
const EXTENSION: Duration = Duration::from_secs(4);

/// How long the longer limits apply after a slow observation.
const LASTS: Duration = Duration::from_secs(60);

/// Time limit for a member without a leader, and for the components that depend on it. What needs no quorum takes them milliseconds, and the rest never ends.
const WITHOUT_LEADER: Duration = Duration::from_millis(150);

tokio::task_local! {
    static EXTRA: Duration;
    static USUAL: Duration;
}

/// What the current observation adds to its time limits. Zero outside of one.
pub(crate) fn extra() -> Duration {
    EXTRA.try_with(|extra| *extra).unwrap_or_default()
}

/// [`PATIENCE`], or more in an observation of an overloaded control plane, or less inside [`without_leader`].
pub(crate) fn patience() -> Duration {
    limit(USUAL.try_with(|usual| *usual).unwrap_or(PATIENCE))
}

/// Runs `look` with a short [`patience`] if `applies`.
pub(crate) fn without_leader<F: Future>(applies: bool, look: F) -> impl Future<Output = F::Output> {
    USUAL.scope(if applies { WITHOUT_LEADER } else { PATIENCE }, look)
}

/// A usual time limit of an observation, with everything that lengthens it now.
pub(crate) fn limit(usual: Duration) -> Duration {
    scaled(usual + extra())
}

/// When this host's control plane was last found to be slow.
#[derive(Debug, Default)]
pub(crate) struct Overload(Mutex<Option<Instant>>);

impl Overload {
    /// Runs `look` with the time limits that apply now.
    pub(crate) fn scope<F: Future>(
        &self,
        now: Instant,
        look: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let slow_at = *self.0.lock().expect("the mutex is not poisoned");
        let lasts = slow_at.is_some_and(|at| now.saturating_duration_since(at) < LASTS);
        let extra = if lasts { EXTENSION } else { Duration::ZERO };
        EXTRA.scope(extra, look)
    }

    /// Records that the host itself has missed a time limit.
    pub(crate) fn note_slow_host(&self, now: Instant) {
        *self.0.lock().expect("the mutex is not poisoned") = Some(now);
    }

    /// Records how long etcd and the API server took. `has_leader` is `None` if no etcd member responded.
    pub(crate) fn note(&self, took: Duration, has_leader: Option<bool>, now: Instant) {
        let mut slow_at = self.0.lock().expect("the mutex is not poisoned");
        match has_leader {
            Some(true) if took >= PATIENCE => *slow_at = Some(now),
            Some(false) => *slow_at = None,
            Some(true) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_short_limit_only_applies_inside_its_scope() {
        for (applies, limit) in [(true, WITHOUT_LEADER), (false, PATIENCE)] {
            assert_eq!(without_leader(applies, async { patience() }).await, limit);
            assert_eq!(patience(), PATIENCE);
        }
    }

    #[tokio::test]
    async fn only_a_slow_control_plane_with_a_leader_gets_more_time() {
        let overload = Overload::default();
        let begin = Instant::now();
        for (at_s, took_s, has_leader, expected_s) in [
            (0, 1, Some(true), 2),
            (1, 2, None, 2),
            (2, 2, Some(false), 2),
            (3, 2, Some(true), 6),
            (4, 0, Some(true), 6),
            (62, 6, None, 6),
            (63, 6, None, 2),
            (64, 3, Some(true), 6),
            (65, 6, Some(false), 2),
        ] {
            let now = begin + Duration::from_secs(at_s);
            overload.note(Duration::from_secs(took_s), has_leader, now);
            let limit = overload.scope(now, async { patience() }).await;
            assert_eq!(limit.as_secs(), expected_s, "at {at_s} s");
            assert_eq!(patience(), PATIENCE);
        }
    }
}
