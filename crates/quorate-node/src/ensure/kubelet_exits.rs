//! Ends a wait for something that needs this host's kubelet, if that exits after each start. Start at [`unless_they_last`].

use std::time::Duration;

use quorate_base::timeouts::scaled;
use tokio::time::{Instant, sleep};

use super::{ANSWER_WITHIN, TOOL_WITHIN, Work, kubelet::property};
use crate::{
    error::ActionError,
    facts::static_pods::kubelet_error,
    kubernetes::clients,
    system::{
        command::{Command, Tools},
        logs,
    },
};

const POLL: Duration = Duration::from_secs(3);

/// Exits count as lasting after this many restarts, which must also take [`EXITS_FOR`]: some units restart at once.
const RESTARTS_MAX: u64 = 3;
const EXITS_FOR: Duration = Duration::from_secs(30);

/// The result of `waiting`, or the kubelet's error if it keeps exiting. For steps that are no part of a join.
pub(super) async fn unless_they_last<T>(
    work: &Work<'_>,
    waiting: impl Future<Output = Result<T, ActionError>>,
) -> Result<T, ActionError> {
    watch(work.tools, || async { true }, waiting).await
}

/// Like [`unless_they_last`], but at two voters only the step's time limit ends the wait.
pub(super) async fn unless_they_last_in_a_join<T>(
    work: &Work<'_>,
    waiting: impl Future<Output = Result<T, ActionError>>,
) -> Result<T, ActionError> {
    let may_stop = || async { !may_have_two_voters(work).await };
    watch(work.tools, may_stop, waiting).await
}

async fn may_have_two_voters(work: &Work<'_>) -> bool {
    let mut has_answer = false;
    for peer in work.claim.intent.spec.peers() {
        if let Ok(etcd) = clients::etcd(work.paths, &peer.client_url())
            && let Ok(members) = etcd.members(false, ANSWER_WITHIN).await
        {
            if members.iter().filter(|member| !member.is_learner).count() == 2 {
                return true;
            }
            has_answer = true;
        }
    }
    // A node is only promoted after its etcd has started.
    !has_answer && logs::of_container(work.paths, "etcd", 1).is_some()
}

async fn watch<T, F: Future<Output = bool>>(
    tools: &Tools,
    may_stop: impl Fn() -> F,
    waiting: impl Future<Output = Result<T, ActionError>>,
) -> Result<T, ActionError> {
    let watching = async {
        let mut series = Series::default();
        loop {
            sleep(POLL).await;
            let is_long = series.is_long(restarts(tools).await, Instant::now());
            if is_long && has_exited(tools).await && may_stop().await {
                break;
            }
        }
    };
    tokio::select! {
        done = Box::pin(waiting) => return done,
        () = Box::pin(watching) => {}
    }
    let cause = kubelet_error(tools, "kubelet").await;
    Err(ActionError::because(
        "the kubelet exits after each start",
        cause.unwrap_or_else(|| "its log names no cause".to_owned()),
        "`journalctl -u kubelet` on this host shows more; correct the cause, and run the command again",
    ))
}

/// When the present series of restarts was first seen, and systemd's count at that time.
#[derive(Default)]
struct Series(Option<(Instant, u64)>);

impl Series {
    /// Takes the next result of [`restarts`].
    fn is_long(&mut self, restarts: Option<u64>, now: Instant) -> bool {
        match (self.0, restarts) {
            (Some((since, first)), Some(count)) if count > first => {
                count - first >= RESTARTS_MAX && now - since >= scaled(EXITS_FOR)
            }
            // No restart yet, or a manual start has reset the count.
            (_, count) => {
                self.0 = count.map(|count| (now, count));
                false
            }
        }
    }
}

/// How often systemd has restarted the kubelet. `None`: that is unknown, or the kubelet may still wait for the runtime, a mount or the rest of a boot.
async fn restarts(tools: &Tools) -> Option<u64> {
    ask(tools, &["is-active", "containerd.service"]).await?;
    let jobs = ask(tools, &["list-jobs", "--no-legend", "--full"]).await?;
    // The timers of the monitor and of backups change nothing for the kubelet.
    let may_help = |unit: &str| unit != "kubelet.service" && !unit.starts_with("quorate-");
    let mut units = jobs.lines().filter_map(|job| job.split_whitespace().nth(1));
    if units.any(may_help) {
        return None;
    }
    property(tools, "NRestarts").await.ok()?.parse().ok()
}

/// Whether the last start has failed too.
async fn has_exited(tools: &Tools) -> bool {
    let state = property(tools, "SubState").await;
    state.is_ok_and(|state| state == "auto-restart")
}

async fn ask(tools: &Tools, arguments: &[&str]) -> Option<String> {
    let systemctl = Command::new("systemctl", TOOL_WITHIN).args(arguments);
    tools.run(systemctl).await.ok()?.text().ok()
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use crate::testing;

    /// The verdict after these counts, which are `step_s` apart.
    fn lasts(counts: &[Option<u64>], step_s: u64) -> bool {
        let (mut series, mut now) = (Series::default(), Instant::now());
        counts.iter().fold(false, |_, count| {
            now += Duration::from_secs(step_s);
            series.is_long(*count, now)
        })
    }

    #[test]
    fn only_a_long_series_of_restarts_lasts() {
        assert!(lasts(&[7, 8, 9, 10].map(Some), 10));
        assert!(!lasts(&[7, 8, 9, 10].map(Some), 1), "it is too short");
        assert!(!lasts(&[7, 8, 9, 9].map(Some), 60), "it has recovered");
        assert!(!lasts(&[7, 7, 7, 7].map(Some), 60), "they were earlier");
        assert!(!lasts(&[7, 8, 0, 1, 2].map(Some), 10), "it was started");
        assert!(!lasts(&[Some(7), Some(9), None, Some(10), Some(11)], 30));
    }

    const SYSTEMCTL: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
case $1 in
is-active) test ! -e stopped ;;
list-jobs) cat jobs ;;
show) cat "$4" ;;
esac
"#;

    #[tokio::test]
    async fn restarts_do_not_count_while_something_else_starts() {
        let machine = testing::machine();
        machine.write("/bin/systemctl", SYSTEMCTL);
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(machine.paths.at("/bin/systemctl"), executable).unwrap();
        let mut tools = Tools::default();
        tools.first = Some(machine.paths.at("/bin"));
        machine.write("/bin/NRestarts", "4\n");
        let own = "91 kubelet.service start waiting\n92 quorate-monitor.service start running\n";
        let mount = format!("{own}12 var-lib-etcd.mount start waiting\n");
        for (jobs, expected) in [("", Some(4)), (&mount, None), (own, Some(4))] {
            machine.write("/bin/jobs", jobs);
            assert_eq!(restarts(&tools).await, expected, "{jobs}");
        }
        machine.write("/bin/stopped", "");
        assert_eq!(restarts(&tools).await, None);

        assert!(!has_exited(&tools).await, "systemd does not respond");
        for (state, expected) in [("running\n", false), ("auto-restart\n", true)] {
            machine.write("/bin/SubState", state);
            assert_eq!(has_exited(&tools).await, expected, "{state}");
        }
    }
}
