//! A conversion is rolled back from every checkpoint, and then completed by runs that are each killed at their next step. The cluster already has a
//! name for its endpoint.

use std::fs;

use anyhow::Result;

use super::conversion::{
    ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, alone, api, cluster_file, kept, nothing_to_undo,
    refused, trusted,
};
use crate::{
    create::bring_up::healthy,
    harness::{
        foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
        judge::{members, same},
        kill,
        load::Load,
        stage::{Stage, said},
    },
};

const NAME: &str = "live-back";
const SUBNET: &str = "172.31.70.0/24";
/// This machine's address on the hosts' network.
const OPERATOR: &str = "172.31.70.1";

/// The API's name before the conversion. The new control-plane nodes do not know it.
const OLD_NAME: &str = "kube.live-back.internal";

/// The checkpoints at which a conversion can stop.
const CHECKPOINTS: [&str; 6] = [
    "backup",
    "certificate",
    "configuration",
    "cluster-info",
    "kube-proxy",
    "kubeconfigs",
];

/// With fewer kills, some steps were not interrupted. A conversion of prepared hosts has about forty steps, its rollback about a dozen.
const KILLS_MIN: usize = 5;

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let shape = Shape {
        endpoint: Some(OLD_NAME),
        ..Shape::default()
    };
    let foreign = Foreign::make(stage, NAME, SUBNET, &shape)?;
    let hosts = &foreign.hosts;
    let file = &cluster_file(stage, hosts, NAME)?;
    trusted(stage, hosts, file)?;

    // This machine does not resolve the old name. The certificate also contains the control-plane node's address.
    let old = stage.directory.join("old.conf");
    let text = hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?;
    fs::write(
        &old,
        text.replace(OLD_NAME, &hosts.address(FIRST_NODE)?.to_string()),
    )?;
    let load = Load::start_at(&old, None, "quorate-live-old")?;
    let before = Before::look(&foreign)?;
    let back = load.now();
    let was = kept(&foreign)?;
    for checkpoint in CHECKPOINTS {
        stage.succeed(&["convert", "--pause-after", checkpoint, "--yes", "-f", file])?;
        stage.succeed(&["convert", "--undo", "--yes", "-f", file])?;
        let what = format!("rolled back after `{checkpoint}`, everything is as it was");
        same(stage, &what, &kept(&foreign)?, &was);
        before.unharmed(stage, &foreign)?;
    }
    nothing_to_undo(stage, file)?;

    let words = refused(stage, file, &["old-address-in-use"])?;
    stage.check(
        "who uses the old address is named by address",
        words.contains(OPERATOR),
    );
    alone(stage, hosts)?;
    // By now everything except the joins is done. Runs that are killed roll it back, and other runs that are killed repeat it.
    let killed_back = load.now();
    let mut kills = kill::until_done(stage, &["convert", "--undo", "--yes", "-f", file], 5)?;
    let what = "rolled back by runs that were killed, everything is as it was";
    same(stage, what, &kept(&foreign)?, &was);
    let through = load.now();
    let verb = [
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ];
    kills += kill::until_done(stage, &verb, 5)?;
    stage.check(
        &format!("there were at least {KILLS_MIN} kills (seen {kills})"),
        kills >= KILLS_MIN,
    );
    healthy(stage, file, std::time::Duration::from_secs(120))?;
    let api = api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, &foreign)?;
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
            ("there and back six times", back),
            ("killed at every step of the way back", killed_back),
            ("killed at every step", through),
        ],
    )
}
