//! `convert.yml` converts an existing cluster with a single control-plane node to three, with load on its old address.
//!
//! The first play stops at a checkpoint. The next one is refused because an unknown client still uses the old address, and a third rolls everything
//! back. Then a play completes the conversion, and another one has nothing to do.

use std::{fs, time::Duration};

use anyhow::Result;

use super::site::{ANSIBLE, OLDEST, nothing_to_do, play, settle};
use crate::{
    convert::conversion::{self, Before, CONTROL_PLANE},
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{EMPTY_HOSTS, FIRST_NODE, Foreign, Names, Shape, WORKERS},
        judge::{listings, same},
        load::Load,
        pages::{self, Reading},
        stage::{Stage, said},
    },
};

const NAME: &str = "live-ansible-convert";
const SUBNET: &str = "172.31.73.0/24";
const CONVERT: &str = "quorate.cluster.convert";
const WORKER: &str = WORKERS[0];

/// Hashes of the control-plane node's files that a conversion changes and a rollback restores.
const SWITCHED: &str = "sha256sum /etc/kubernetes/pki/apiserver.crt /etc/kubernetes/*.conf";

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let one_worker = Names {
        workers: vec![(WORKER, 101)],
        ..Names::default()
    };
    let foreign = Foreign::make_of(stage, NAME, SUBNET, one_worker, &Shape::default())?;
    let hosts = &foreign.hosts;
    let balancer = conversion::balancer_hosts(hosts)?;
    let file = &conversion::file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &[WORKER])?;
    let names = [
        &[FIRST_NODE, WORKER][..],
        &EMPTY_HOSTS.map(|(host, _)| host),
    ]
    .concat();
    conversion::pinned(stage, hosts, file, &names)?;
    settle(stage, NAME)?;
    foreseen(stage, hosts, &names)?;

    let old = conversion::old_kubeconfig(stage, hosts)?;
    let load = Load::start_light(&old, None, "quorate-live-old")?;
    let before = Before::look(&foreign)?;
    let part = [("conversion by plays, at the old address", load.now())];

    there_and_back(stage, hosts)?;
    let directory = stage.directory.clone();
    let reading = Reading {
        words: &[("prod", NAME)],
        directory: &directory,
        after: &|_, _| Ok(()),
    };
    pages::run(stage, "ansible-convert", &reading)?;

    healthy(stage, file, Duration::from_secs(120))?;
    let api = conversion::api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[WORKER])?;
    before.unharmed(stage, &foreign)?;
    load.finish_unharmed(stage, &part)?;
    nothing_to_do(stage, hosts, CONVERT, file, &names)
}

/// Check mode reports what a conversion would change, and changes nothing.
fn foreseen(stage: &mut Stage, hosts: &Bare, names: &[&str]) -> Result<()> {
    let before = listings(hosts, names)?;
    let checked = play(stage, ANSIBLE, CONVERT, &["--check", "--diff"])?;
    stage.check("a play in check mode succeeds", checked.status.success());
    stage.check(
        "it shows whom it would lead elsewhere",
        said(&checked).contains(&conversion::endpoint(NAME)),
    );
    let after = listings(hosts, names)?;
    same(stage, "and changed no file on any host", &after, &before);
    Ok(())
}

/// Converts until the old address, still used by an unknown client, blocks the play, then rolls back. The control-plane node then has its original
/// files.
fn there_and_back(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    let before = hosts.run(FIRST_NODE, SWITCHED)?;
    let safe = stage.directory.join("safe");
    let backup = format!("quorate_convert_backup={}", safe.display());
    let pause = [
        "-e",
        "quorate_convert_pause_after=certificate",
        "-e",
        &backup,
    ];
    let paused = play(stage, OLDEST, CONVERT, &pause)?;
    stage.check("a play stops at a landmark", paused.status.success());
    stage.check_eq(
        "and the backup came to where it was told",
        &fs::read_dir(&safe).map_or(0, Iterator::count),
        &1,
    );
    stage.check(
        "and the control-plane node has another certificate by then",
        hosts.run(FIRST_NODE, SWITCHED)? != before,
    );
    refused(stage, hosts)?;
    let undo = ["-e", "quorate_convert_undo=true"];
    let undone = play(stage, OLDEST, CONVERT, &undo)?;
    stage.check("a play takes all that back", undone.status.success());
    stage.check_eq(
        "and the control-plane node has the files that it had",
        &hosts.run(FIRST_NODE, SWITCHED)?,
        &before,
    );
    Ok(())
}

/// This machine connects to the old address all the time, and no option accepts that.
fn refused(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    let refused = play(stage, ANSIBLE, CONVERT, &[])?;
    stage.check(
        "a play ends where somebody unknown uses the old address",
        !refused.status.success(),
    );
    stage.check(
        "and says why",
        said(&refused).contains("old-address-in-use"),
    );
    conversion::alone(stage, hosts)
}
