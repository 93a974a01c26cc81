//! Kills, freezes and thaws one process, whatever the container runtime. Start at [`Victim::find`].

use std::{collections::BTreeMap, fs};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_plan::{drill::Program, observation::Manifest};
use serde::{Deserialize, Serialize};

use super::{units, verify};
use crate::{
    error::ActionError,
    kubernetes::clients,
    system::{paths::Paths, process::Process},
};

/// A process. Its start time tells it from a later one with the same ID.
#[derive(Serialize, Deserialize)]
pub(super) struct Victim {
    pub(super) id: i32,
    started_ticks: u64,
}

impl Victim {
    pub(super) async fn find(
        paths: &Paths,
        program: Program,
        manifests: &BTreeMap<String, Manifest>,
    ) -> Result<Self, ActionError> {
        let name = program.name();
        let ids = match program.is_unit() {
            true => Vec::from_iter(units::property(name, "MainPID").await?.parse().ok()),
            false => of_static_pod(paths, name, clients::flag_of(manifests, name, "data-dir"))?,
        };
        let found: Vec<Self> = ids.into_iter().filter_map(Self::of).collect();
        <[Self; 1]>::try_from(found)
            .map(|[one]| one)
            .map_err(|found| {
                ActionError::new(
                    format!("expected one process of {name}, found {}", found.len()),
                    "run `quorate status`",
                )
            })
    }

    fn of(id: i32) -> Option<Self> {
        // A signal to a lower number would go to systemd, or to a group of processes.
        stat(id)
            .filter(|_| id > 1)
            .map(|(_, started_ticks)| Self { id, started_ticks })
    }

    /// The letter for its state. `None`: it has ended.
    fn state(&self) -> Option<char> {
        let (state, started_ticks) = stat(self.id)?;
        (started_ticks == self.started_ticks && !matches!(state, 'Z' | 'X')).then_some(state)
    }

    fn signal(&self, signal: Signal) {
        if self.state().is_some() {
            // The callers verify the effect.
            let _ = kill(Pid::from_raw(self.id), signal);
        }
    }

    pub(super) async fn ends(&self) -> Result<(), ActionError> {
        verify("the process to end", || async {
            Ok(self.state().is_none())
        })
        .await
    }

    pub(super) async fn kill(&self) -> Result<(), ActionError> {
        self.signal(Signal::SIGKILL);
        self.ends().await
    }

    pub(super) async fn freeze(&self) -> Result<(), ActionError> {
        self.signal(Signal::SIGSTOP);
        verify("the process to stop", || async {
            Ok(self.state() == Some('T'))
        })
        .await
    }

    /// A watchdog or a liveness probe may have replaced the process.
    pub(super) async fn thaw(&self) -> Result<(), ActionError> {
        self.signal(Signal::SIGCONT);
        verify("the process to continue", || async {
            Ok(self.state() != Some('T'))
        })
        .await
    }
}

/// The state and the start time of a process.
fn stat(id: i32) -> Option<(char, u64)> {
    let text = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    Some((
        fields.next()?.chars().next()?,
        fields.nth(18)?.parse().ok()?,
    ))
}

/// Workloads may run the same programs, but in networks of their own. Another etcd in the host's network has another folder.
fn of_static_pod(paths: &Paths, name: &str, data: Option<&str>) -> Result<Vec<i32>, ActionError> {
    let network = fs::read_link(paths.at("/proc/self/ns/net")).ok();
    let has_data = |process: &Process| {
        data.is_none_or(|data| {
            fs::read_to_string(process.entry("cmdline"))
                .is_ok_and(|line| line.split(['\0', '=']).any(|word| word == data))
        })
    };
    let is_it = |process: &Process| {
        process.name() == name[..name.len().min(15)]
            && fs::read_link(process.entry("ns/net")).ok() == network
            && has_data(process)
    };
    Ok(Process::all(paths)?
        .into_iter()
        .filter(is_it)
        .map(|process| process.id)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_later_process_with_the_same_id_gets_no_signal() {
        let child = tokio::process::Command::new("sleep")
            .arg("60")
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let victim = Victim::of(child.id().unwrap().cast_signed()).unwrap();
        Victim {
            started_ticks: victim.started_ticks - 1,
            ..victim
        }
        .kill()
        .await
        .unwrap();
        victim.freeze().await.unwrap();
        victim.thaw().await.unwrap();
        assert!(matches!(victim.state(), Some('R' | 'S' | 'D')));
        victim.kill().await.unwrap();
    }

    #[test]
    fn the_etcd_of_a_workload_or_of_a_backup_is_not_the_member() {
        let machine = crate::testing::machine();
        for (id, network, data) in [
            ("self", "host", ""),
            ("7", "pod", "/var/lib/etcd"),
            ("8", "host", "/var/lib/etcd"),
            ("9", "host", "/var/lib/etcd-events"),
        ] {
            machine.write(&format!("/proc/{id}/comm"), "etcd\n");
            machine.write(
                &format!("/proc/{id}/cmdline"),
                format!("etcd\0--data-dir={data}\0"),
            );
            machine.write(&format!("/proc/{id}/ns/pid"), "");
            std::os::unix::fs::symlink(network, machine.paths.at(format!("/proc/{id}/ns/net")))
                .unwrap();
        }
        assert_eq!(
            of_static_pod(&machine.paths, "etcd", Some("/var/lib/etcd")).unwrap(),
            [8]
        );
    }
}
