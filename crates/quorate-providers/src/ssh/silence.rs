//! Keeps a host that is down from delaying every observation by the time limit of a connection. Start at [`Silence::note`].
//!
//! Observations wait for a host until it counts as down, by the rule in [`quorate_plan::derived::health`]. From then on a task keeps connecting to it, and
//! observations report the result of its last attempt. They wait for the host again as soon as an attempt has any other result.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use quorate_plan::derived::health::{SILENT_LOOKS_MIN, SILENT_MIN};
use tokio::{
    sync::Semaphore,
    task::AbortHandle,
    time::{Instant, sleep},
};

use super::SshFailure;

/// Pause between two attempts of the task.
const PAUSE: Duration = Duration::from_millis(500);

/// How long the result of an attempt counts: a little longer than the next one takes to time out.
const RESULT_AGE_MAX: Duration = Duration::from_secs(12);

/// Limits the tasks to half of the parallel logins, so that other hosts need not wait for one. Observations keep waiting for further hosts.
static TASKS: Semaphore = Semaphore::const_new(super::login::AT_ONCE / 2);

/// The failed observations of one host since its last response.
#[derive(Debug, Default)]
pub(super) struct Silence(Arc<Mutex<Option<Streak>>>);

#[derive(Debug)]
struct Streak {
    looks: u32,
    first_at: Instant,
    last_at: Instant,
    last: SshFailure,
    task: Option<AbortHandle>,
}

impl Drop for Streak {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

impl Silence {
    /// Why the host is down. `None`: the caller has to ask the host.
    pub(super) fn cause(&self) -> Option<SshFailure> {
        let streak = lock(&self.0);
        let streak = streak.as_ref()?;
        (streak.task.is_some() && streak.last_at.elapsed() <= RESULT_AGE_MAX)
            .then(|| streak.last.clone())
    }

    /// The host has responded, or its machine is going to change.
    pub(super) fn end(&self) {
        *lock(&self.0) = None;
    }

    /// Counts a failed observation. If the host now counts as down, starts the task, which calls `connect`.
    pub(super) fn note<F>(&self, failure: &SshFailure, connect: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), SshFailure>> + Send,
    {
        // A lost connection is how the silence of a host usually begins.
        if !is_silent(failure) && !matches!(failure, SshFailure::Lost { .. }) {
            return self.end();
        }
        let now = Instant::now();
        let mut streak = lock(&self.0);
        let streak = streak.get_or_insert_with(|| Streak {
            looks: 0,
            first_at: now,
            last_at: now,
            last: failure.clone(),
            task: None,
        });
        streak.looks += 1;
        (streak.last, streak.last_at) = (failure.clone(), now);
        let is_down = streak.looks >= SILENT_LOOKS_MIN && now - streak.first_at >= SILENT_MIN;
        if is_down
            && is_silent(failure)
            && streak.task.is_none()
            && let Ok(permit) = TASKS.try_acquire()
        {
            let shared = Arc::downgrade(&self.0);
            let task = tokio::spawn(async move {
                keep_connecting(shared, connect).await;
                drop(permit);
            });
            streak.task = Some(task.abort_handle());
        }
    }
}

async fn keep_connecting<F>(shared: Weak<Mutex<Option<Streak>>>, connect: impl Fn() -> F)
where
    F: Future<Output = Result<(), SshFailure>>,
{
    loop {
        let failure = connect().await.err().filter(is_silent);
        let Some(shared) = shared.upgrade() else {
            return;
        };
        match (&mut *lock(&shared), failure) {
            (Some(streak), Some(failure)) => {
                (streak.last, streak.last_at) = (failure, Instant::now());
            }
            (streak, _) => {
                *streak = None;
                return;
            }
        }
        drop(shared);
        sleep(PAUSE).await;
    }
}

/// Whether the host sent nothing. A machine that refuses the connection is running.
fn is_silent(failure: &SshFailure) -> bool {
    matches!(
        failure,
        SshFailure::TimedOut { .. } | SshFailure::NoRoute { .. }
    )
}

fn lock(streak: &Mutex<Option<Streak>>) -> MutexGuard<'_, Option<Streak>> {
    streak.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What attempts to connect yield, after how many seconds, and how many have begun.
    type Network = Arc<Mutex<(Result<(), SshFailure>, u64, u32)>>;

    fn timed_out() -> SshFailure {
        SshFailure::TimedOut { detail: "".into() }
    }

    async fn fail(silence: &Silence, network: &Network, after_s: u64) {
        sleep(Duration::from_secs(after_s)).await;
        let network = network.clone();
        silence.note(&timed_out(), move || {
            let mut network = network.lock().unwrap();
            network.2 += 1;
            let (result, takes_s, _) = network.clone();
            async move {
                sleep(Duration::from_secs(takes_s)).await;
                result
            }
        });
    }

    async fn down() -> (Silence, Network) {
        let silence = Silence::default();
        let network = Arc::new(Mutex::new((Err(timed_out()), 10, 0)));
        for _ in 0..3 {
            assert_eq!(silence.cause(), None);
            fail(&silence, &network, 10).await;
        }
        sleep(Duration::from_secs(300)).await;
        assert_eq!(silence.cause(), Some(timed_out()));
        (silence, network)
    }

    #[tokio::test(start_paused = true)]
    async fn many_quick_failures_are_not_enough() {
        let silence = Silence::default();
        let network = Arc::new(Mutex::new((Ok(()), 0, 0)));
        for _ in 0..10 {
            fail(&silence, &network, 1).await;
            assert_eq!(silence.cause(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_asked_again_after_any_sign_of_life_or_without_recent_results() {
        let refused = SshFailure::ConnectionRefused { detail: "".into() };
        for (result, takes_s) in [(Ok(()), 0), (Err(refused), 0), (Err(timed_out()), 60)] {
            let (silence, network) = down().await;
            *network.lock().unwrap() = (result, takes_s, 0);
            sleep(Duration::from_secs(24)).await;
            assert_eq!(silence.cause(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_task_ends_with_the_silence() {
        let ends: [fn(Silence) -> Option<Silence>; 2] = [
            |silence| {
                silence.end();
                Some(silence)
            },
            |_| None,
        ];
        for end in ends {
            let (silence, network) = down().await;
            let attempts = network.lock().unwrap().2;
            let silence = end(silence);
            sleep(Duration::from_secs(60)).await;
            assert_eq!(network.lock().unwrap().2, attempts);
            assert_eq!(silence.and_then(|silence| silence.cause()), None);
        }
    }
}
