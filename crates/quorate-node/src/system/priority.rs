//! Lets the cluster's own programs run before an observation. Start at [`lowered`].
//!
//! An observation keeps many threads and a few programs busy at once. Where they share a CPU cgroup with the pods, as on local hosts, the API server
//! would wait behind all of them.

use std::{fs, pin::pin, time::Duration};

use nix::{errno::Errno, libc};
use tokio::time::timeout;

/// The nice value. Ten such threads get as much processor time as one other.
const NICE: i32 = 10;

/// After this time the priority is normal again, so that a busy host has half of a request's time limit left to respond.
const LOWERED_MAX: Duration = Duration::from_secs(1);

/// Begins `work` with a low priority for the whole process. Only one may run at a time.
pub(crate) async fn lowered<F: Future>(work: F) -> F::Output {
    let mut work = pin!(work);
    let lowered = Lowered::begin();
    let early = timeout(LOWERED_MAX, &mut work).await;
    drop(lowered);
    match early {
        Ok(output) => output,
        Err(_) => work.await,
    }
}

/// Restores this nice value when it is dropped.
struct Lowered(i32);

impl Lowered {
    /// `None`: the priority is low already, or could not be raised again.
    fn begin() -> Option<Self> {
        let normal = nice_of(OWN_THREAD).ok().filter(|nice| *nice < NICE)?;
        // Only an attempt shows whether this process has the privilege.
        set_nice(OWN_THREAD, normal - 1).ok()?;
        set_all(NICE);
        Some(Self(normal))
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        set_all(self.0);
    }
}

const OWN_THREAD: u32 = 0;

/// Sets the nice value of all threads, and of the programs that they have started. On Linux, each thread has its own.
fn set_all(nice: i32) {
    // Any of them may have ended meanwhile.
    let _ = set_nice(OWN_THREAD, nice);
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    for thread in threads.flatten() {
        let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        let name = thread.file_name();
        let ids = name.to_str().into_iter().chain(children.split_whitespace());
        for id in ids.filter_map(|id| id.parse().ok()) {
            let _ = set_nice(id, nice);
        }
    }
}

fn set_nice(thread: u32, nice: i32) -> nix::Result<()> {
    // SAFETY: it only takes numbers.
    Errno::result(unsafe { libc::setpriority(libc::PRIO_PROCESS, thread, nice) }).map(drop)
}

fn nice_of(thread: u32) -> nix::Result<i32> {
    Errno::clear();
    // SAFETY: it only takes numbers.
    let nice = unsafe { libc::getpriority(libc::PRIO_PROCESS, thread) };
    // -1 is also a nice value.
    match Errno::last_raw() {
        0 => Ok(nice),
        _ => Err(Errno::last()),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::{process::Command, task::spawn_blocking, time::sleep};

    use super::*;
    use crate::testing;

    fn own() -> i32 {
        nice_of(OWN_THREAD).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn threads_and_programs_get_their_priority_back() {
        // It changes the whole process, so it needs one of its own.
        if !testing::in_namespace(
            "system::priority::tests::threads_and_programs_get_their_priority_back",
        ) {
            return;
        }
        set_nice(OWN_THREAD, 3).expect("root may change its priority");
        let both = async || [own(), spawn_blocking(own).await.unwrap()];
        assert_eq!(lowered(both()).await, [NICE; 2]);
        assert_eq!(both().await, [3; 2]);

        lowered(async {
            let mut program = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
            let id = program.id().unwrap();
            assert_eq!(nice_of(id), Ok(NICE));
            sleep(2 * LOWERED_MAX).await;
            assert_eq!((own(), nice_of(id)), (3, Ok(3)), "it takes too long");
            program.wait().await.unwrap();
        })
        .await;

        let cancelled = timeout(LOWERED_MAX / 2, lowered(std::future::pending::<()>()));
        assert!(cancelled.await.is_err());
        assert_eq!(own(), 3);

        set_nice(OWN_THREAD, 15).unwrap();
        assert_eq!(lowered(async { own() }).await, 15, "it is lower already");

        set_nice(OWN_THREAD, 3).unwrap();
        nix::unistd::setuid(65534.into()).unwrap();
        nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_NICE, 0, 0).unwrap();
        assert_eq!(lowered(async { own() }).await, 3, "there is no way back");
    }
}
