//! Initial members of a cluster lose all data during the bootstrap. If one of three does, it joins after the others have bootstrapped. If two do, the
//! API has not served yet, so that the bootstrap starts again and the remaining data is archived.

use std::time::Duration;

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::bring_up::healthy;
use crate::harness::{
    bare::Bare,
    judge::{Api, members, voters},
    kill::{Ended, Place, run_until},
    stage::{Stage, said},
};

const NAME: &str = "live-late";
const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

/// All kubelets run, so that the etcd of every initial member may have written data.
const ALL_START: Place = Place::at_lines(&["\"stepStands\"", "{\"kubelet\":"], 3);

/// The first kubelet runs.
const ONE_STARTS: Place = Place::at_lines(&["\"stepStands\"", "{\"kubelet\":"], 1);

/// Holds when an initial member's etcd has a write-ahead log.
const WROTE: &str = "ls /var/lib/etcd/member/wal/*.wal";

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster(NAME, "172.31.69.0/24", 3, 0)?;

    killed_at(stage, &file, &ALL_START)?;
    let hosts = Bare::open(NAME)?;
    wrote(stage, &hosts, &CONTROL_PLANE);
    destroy(stage, &file, "cp-3")?;
    let applied = stage.succeed(&["apply", "--yes", "-f", &file])?;
    stage.check(
        "one of three initial members was re-created: it joins",
        said(&applied).contains("Join cp-3: promote it"),
    );
    whole(stage, &file, &hosts)?;
    stage.succeed(&["destroy", "--yes", "-f", &file])?;
    stage.tell(NAME, Happened::AllDestroyed);

    killed_at(stage, &file, &ONE_STARTS)?;
    let hosts = Bare::open(NAME)?;
    wrote(stage, &hosts, &["cp-1"]);
    for host in ["cp-2", "cp-3"] {
        destroy(stage, &file, host)?;
    }
    let applied = stage.succeed(&["apply", "--yes", "-f", &file])?;
    let said = said(&applied);
    stage.check(
        "two of three initial members were re-created: none joins, the bootstrap restarts",
        said.contains("Bootstrap the control plane") && !said.contains("Join cp-"),
    );
    stage.check(
        "the data of the first bootstrap is archived",
        hosts.holds(
            "cp-1",
            "ls -d /var/lib/quorate/aside/*/var/lib/etcd/member/wal",
        ),
    );
    whole(stage, &file, &hosts)
}

fn killed_at(stage: &mut Stage, file: &str, place: &Place) -> Result<()> {
    let ended = run_until(stage, &["apply", "--yes", "-f", file], place)?;
    stage.check_eq(
        "apply was killed during the bootstrap",
        &ended,
        &Ended::Killed,
    );
    Ok(())
}

fn destroy(stage: &mut Stage, file: &str, host: &str) -> Result<()> {
    stage.succeed(&["local", "destroy", host, "--yes", "-f", file])?;
    stage.tell(NAME, Happened::Destroyed(host.parse()?));
    Ok(())
}

/// Waits until the etcd of these hosts has written data. A kubelet that was started continues even if `quorate` was killed.
fn wrote(stage: &mut Stage, hosts: &Bare, initial_members: &[&str]) {
    for initial_member in initial_members {
        stage.wait(
            &format!("{initial_member} has written"),
            Duration::from_secs(60),
            |_| hosts.holds(initial_member, WROTE),
        );
    }
}

/// Checks the complete cluster with kubectl and etcdctl.
fn whole(stage: &mut Stage, file: &str, hosts: &Bare) -> Result<()> {
    healthy(stage, file, Duration::from_secs(60))?;
    let api = Api::of(stage, file, None)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[])?;
    stage.check_eq(
        "etcd has no other member (etcdctl)",
        &members(hosts, "cp-1")?.len(),
        &CONTROL_PLANE.len(),
    );
    stage.check_eq(
        "and all of them vote",
        &voters(hosts, "cp-2")?.len(),
        &CONTROL_PLANE.len(),
    );
    for control_plane_node in CONTROL_PLANE {
        stage.check(
            &format!("{control_plane_node} has no bootstrap in progress, and is guarded"),
            hosts.holds(
                control_plane_node,
                "grep -q '\"done\": *true' /var/lib/quorate/founding.json || test ! -e /var/lib/quorate/founding.json; \
                 test -e /var/lib/quorate/etcd-member.json",
            ),
        );
    }
    let again = stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.check(
        "another apply says that there is nothing to do",
        said(&again).contains("nothing to do"),
    );
    api.no_join_secrets(stage)
}
