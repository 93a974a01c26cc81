//! Keeps logins within what a jump host accepts. The options that Quorate passes to `ssh` do not apply to the second `ssh` that connects to it.

use std::time::Duration;

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

/// Maximum number of parallel logins. By default, `sshd` drops some connections when ten are not authenticated yet (`MaxStartups`).
pub(super) const AT_ONCE: usize = 8;

/// How long a login waits for others. Those that take longer have usually passed the jump host, and wait for a host that is down.
const WAIT_MAX: Duration = Duration::from_secs(5);

static LOGINS: Semaphore = Semaphore::const_new(AT_ONCE);

/// Waits until another login may begin. Keep the result until it has ended.
pub(super) async fn turn() -> Option<SemaphorePermit<'static>> {
    timeout(WAIT_MAX, LOGINS.acquire()).await.ok()?.ok()
}

/// Environment variables that keep the `ssh` of a jump host from asking on the terminal, which would suspend it in a background process group. The
/// user's own program for such questions still applies.
pub(super) fn without_prompts() -> Vec<(&'static str, &'static str)> {
    match std::env::var_os("SSH_ASKPASS") {
        Some(_) => vec![("SSH_ASKPASS_REQUIRE", "force")],
        None => vec![("SSH_ASKPASS_REQUIRE", "force"), ("SSH_ASKPASS", "false")],
    }
}
