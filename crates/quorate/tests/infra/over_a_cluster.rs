//! Tests with an in-memory cluster of three control-plane nodes.

use std::{
    cell::Cell,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate::{
    cluster::ClusterFile,
    console::{Console, Terminal},
    failure::Failure,
    reach::Reach,
    run_in,
    state::Directories,
};
use quorate_backup::{
    Partial,
    store::{Record, Store},
};
use quorate_exec::Environment;
use quorate_plan::Intent;
use quorate_plan::protocol::wire::BackupOrder;
use quorate_testkit::{
    fixture::node,
    memory::{MemoryHosts, MemoryInfra},
};
use serde_json::{Value, json};

use crate::{
    lab::Lab,
    made::{Made, Seen, created, ended, stopped},
};

#[derive(Clone, Default)]
struct Captured(Arc<Mutex<Vec<u8>>>);

impl io::Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn run(reach: &impl Reach, directory: &Path, line: &str) -> Seen {
    let (data, conversation) = (Captured::default(), Captured::default());
    let mut console = Console::of(
        Box::new(data.clone()),
        Box::new(conversation.clone()),
        Box::new(io::empty()),
        Terminal::default(),
    );
    let directory = directory.display().to_string();
    let words = line.split_whitespace();
    let words = words.map(|word| OsString::from(word.replace("@/", &format!("{directory}/"))));
    let exit = run_in(words, &mut console, reach).await;
    let text = |kept: &Captured| String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
    Seen {
        exit: exit.code().into(),
        out: text(&data),
        err: text(&conversation),
    }
}

/// Creates a healthy cluster with three control-plane nodes. It is built in virtual time, but Terraform runs in real time.
async fn serving(directory: &Path) -> Lab {
    let lab = Lab::new(directory, "given.yaml");
    tokio::time::pause();
    run(&&lab, directory, "quorate apply --yes -f @/given.yaml")
        .await
        .is(0, &["healthy"]);
    tokio::time::resume();
    lab
}

#[tokio::test]
async fn the_guard_has_the_word_about_control_plane_nodes() {
    let made = Made::new();
    let lab = serving(made.directory.path()).await;
    let plan = "quorate infra plan -f @/made.yaml";

    // A machine with an etcd member must not be destroyed. One without a member may be.
    made.plans(&[ended("cp-2", 12)], true);
    run(&&lab, &lab.directory, plan).await.is(
        3,
        &["error[control-plane-node-destroyed]", "10.0.0.12 is member"],
    );
    run(
        &&lab,
        &lab.directory,
        "quorate infra apply --yes -f @/made.yaml",
    )
    .await
    .is(3, &["error[control-plane-node-destroyed]"]);
    made.plans(&[created("cp-4"), ended("cp-9", 19)], true);
    run(&&lab, &lab.directory, plan).await.is(0, &["0 errors"]);

    // One control-plane node may stop if the others keep the majority. Two may not.
    made.plans(&[stopped("cp-2", 12)], true);
    run(&&lab, &lab.directory, plan).await.is(
        0,
        &["warning[control-plane-node-stopped]", "keep the majority"],
    );
    made.plans(&[stopped("cp-2", 12), stopped("cp-3", 13)], true);
    run(&&lab, &lab.directory, plan)
        .await
        .is(3, &["error[several-control-plane-nodes]"]);
    made.plans(&[stopped("cp-2", 12)], true);
    lab.shared.change(|world| world.power_off(&node("cp-3")));
    run(&&lab, &lab.directory, plan)
        .await
        .is(3, &["error[control-plane-node-stopped]"]);
    assert!(!made.asked().contains(&"apply".to_owned()));

    // The etcd members are unknown, so any machine may have one, and none may be destroyed.
    made.plans(&[created("cp-4"), ended("cp-9", 19)], true);
    lab.shared.change(|world| world.power_off(&node("cp-2")));
    run(&&lab, &lab.directory, plan)
        .await
        .is(3, &["etcd's members are unknown"]);
    made.plans(&[created("cp-4")], true);
    run(&&lab, &lab.directory, plan).await.is(0, &["0 errors"]);
}

#[tokio::test]
async fn a_saved_plan_is_for_the_members_that_were_seen() {
    let made = Made::new();
    let lab = serving(made.directory.path()).await;
    made.plans(&[created("cp-4")], true);
    run(
        &&lab,
        &lab.directory,
        "quorate infra plan -f @/made.yaml --out @/saved",
    )
    .await
    .is(0, &["Saved."]);
    for name in ["cp-2", "cp-3"] {
        lab.shared.change(|world| world.power_off(&node(name)));
    }
    let seen = run(&&lab, &lab.directory, "quorate infra apply --yes @/saved").await;
    seen.is(
        3,
        &[
            "the saved plan is out of date: etcd's members have changed",
            "https://10.0.0.12:2380",
            "no answer",
        ],
    );
    assert!(!made.asked().contains(&"apply".to_owned()));
    for name in ["cp-2", "cp-3"] {
        lab.shared.change(|world| world.power_on(&node(name)));
    }
    tokio::time::pause();
    lab.shared.rest().await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    tokio::time::resume();
    let seen = run(
        &&lab,
        &lab.directory,
        "quorate infra apply --yes @/saved -o json",
    )
    .await
    .is(0, &[]);
    let told: Value = serde_json::from_str(&seen.out).unwrap();
    assert_eq!(
        told,
        json!({"apiVersion": "quorate/v1", "kind": "InfraApply", "cluster": "given", "applied": true, "add": 2, "change": 0, "remove": 1})
    );
    assert_eq!(lab.shared.violations(), [""; 0]);
}

/// A cluster that loses a control-plane node between the first and the second observation.
struct Dying {
    lab: Lab,
    looks: Cell<u32>,
}

impl Reach for &Dying {
    type Hosts = MemoryHosts;
    type Infra = MemoryInfra;

    fn directories(&self) -> Result<Directories, Failure> {
        (&self.lab).directories()
    }

    fn terraform(&self) -> Result<PathBuf, Failure> {
        (&self.lab).terraform()
    }

    async fn get_backup(
        &self,
        hosts: &MemoryHosts,
        order: &BackupOrder,
        store: &Store,
        progress: &mut dyn FnMut(String),
    ) -> Result<(Record, Partial), Failure> {
        (&self.lab).get_backup(hosts, order, store, progress).await
    }

    async fn world(
        &self,
        cluster: &ClusterFile,
        intent: &Intent,
    ) -> Result<Environment<MemoryHosts, MemoryInfra>, Failure> {
        self.looks.set(self.looks.get() + 1);
        if self.looks.get() == 2 {
            self.lab
                .shared
                .change(|world| world.power_off(&node("cp-3")));
        }
        (&self.lab).world(cluster, intent).await
    }
}

/// The last observation decides, even after the plan was shown and approved.
#[tokio::test]
async fn it_is_looked_at_again_right_before() {
    let made = Made::new();
    let lab = serving(made.directory.path()).await;
    made.plans(&[stopped("cp-2", 12)], true);
    let dying = Dying {
        lab,
        looks: Cell::new(0),
    };
    let seen = run(
        &&dying,
        made.directory.path(),
        "quorate infra apply --yes -f @/made.yaml",
    )
    .await;
    let seen = seen.is(
        3,
        &[
            "warning[control-plane-node-stopped]",
            "error[control-plane-node-stopped]",
        ],
    );
    assert!(!made.asked().contains(&"apply".to_owned()), "{}", seen.err);
    assert_eq!(dying.looks.get(), 2);
}
