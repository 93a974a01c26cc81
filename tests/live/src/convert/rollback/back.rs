//! A conversion is rolled back from every checkpoint, and then completed. The last rollback and the conversion are killed at a seeded sample of their
//! steps.

use std::time::Duration;

use anyhow::Result;

use super::{Cluster, NAME, retire};
use crate::{
    convert::conversion::{
        ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, alone, api, kept, nothing_to_undo,
    },
    create::bring_up::healthy,
    harness::{
        foreign::{FIRST_NODE, WORKERS},
        judge::{members, same},
        kill,
        load::Load,
        stage::{Stage, said},
    },
};

/// The checkpoints at which a conversion can stop, without [`LAST_CHECKPOINT`].
const CHECKPOINTS: [&str; 5] = [
    "backup",
    "certificate",
    "configuration",
    "cluster-info",
    "kube-proxy",
];

/// After it, everything except the joins is done.
const LAST_CHECKPOINT: &str = "kubeconfigs";

/// The average number of steps between two kills of the rollback, which has 13 steps. With any seed there are at least two kills.
const ROLLBACK_STEPS_APART: usize = 3;

/// The same for the conversion, which has about 30 steps on prepared hosts. With any seed there are at least three kills.
const CONVERSION_STEPS_APART: usize = 4;

const KILLS_MIN: usize = 5;

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    cluster.await_deletions(stage);
    let Cluster {
        foreign,
        file,
        old,
        is_converted,
    } = cluster;
    let hosts = &foreign.hosts;
    retire::is_refused_before_conversion(stage, file)?;

    let load = Load::start_at(old, None, "quorate-live-back")?;
    let before = Before::look(foreign)?;
    let back = load.now();
    let was = kept(foreign)?;
    for checkpoint in CHECKPOINTS {
        stage.succeed(&["convert", "--pause-after", checkpoint, "--yes", "-f", file])?;
        stage.succeed(&["convert", "--undo", "--yes", "-f", file])?;
        let what = format!("rolled back after `{checkpoint}`, everything is as it was");
        same(stage, &what, &kept(foreign)?, &was);
        before.unharmed(stage, foreign)?;
    }
    nothing_to_undo(stage, file)?;

    stage.succeed(&[
        "convert",
        "--pause-after",
        LAST_CHECKPOINT,
        "--yes",
        "-f",
        file,
    ])?;
    alone(stage, hosts)?;
    let killed_back = load.now();
    let mut kills = kill::until_done(
        stage,
        &["convert", "--undo", "--yes", "-f", file],
        ROLLBACK_STEPS_APART,
    )?;
    let what = "rolled back by runs that were killed, everything is as it was";
    same(stage, what, &kept(foreign)?, &was);
    let through = load.now();
    let verb = [
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ];
    kills += kill::until_done(stage, &verb, CONVERSION_STEPS_APART)?;
    *is_converted = true;
    stage.check(
        &format!("there were at least {KILLS_MIN} kills (seen {kills})"),
        kills >= KILLS_MIN,
    );
    healthy(stage, file, Duration::from_secs(120))?;
    let api = api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, foreign)?;
    let past = stage.quorate(&["convert", "--undo", "--yes", "-f", file])?;
    stage.check_eq(
        "three control-plane nodes are not rolled back to one",
        &past.status.code(),
        &Some(3),
    );
    stage.check(
        "and it is said why",
        said(&past).contains("cannot-roll-back"),
    );
    stage.check_eq(
        "no member has left etcd (etcdctl)",
        &members(hosts, FIRST_NODE)?.len(),
        &CONTROL_PLANE.len(),
    );
    load.finish_unharmed(
        stage,
        &[
            ("conversions and rollbacks", back),
            ("a rollback that is killed", killed_back),
            ("a conversion that is killed", through),
        ],
    )
}
