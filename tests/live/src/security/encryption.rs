//! Encryption at rest is turned on in a running cluster, its key is rotated, and earlier backups are restored.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use quorate_testkit::conform::Happened;

use super::{
    cluster::{Cluster, OWN_API, WITHIN},
    keys::{self, Key},
    secrets::{self, CANARY_BASE64, NAMESPACE, WITH_CANARY},
};
use crate::{
    backup::{
        archives::no_secret_outside,
        continuity::{Ending, beside},
        restore::{CANARY, create},
    },
    bench::memory::{ON_HOST, raise_peaks},
    harness::{
        journals::{self, Tail},
        judge::has_nothing_to_do,
        kill::{Ended, Place, run_until},
        stage::{Stage, said},
    },
};

/// Where Quorate and kubeadm keep files on a host.
const FOLDERS: &str = "/etc/kubernetes /etc/quorate /var/lib/quorate /run/quorate /tmp";

/// cp-1 encrypts with the new key, and the others only decrypt with it.
const SECOND_PASS: Place =
    Place::at_lines(&["\"stageStarted\"", "Encrypt with the new key on cp-2"], 1);

/// The pause between two readings of journal and memory.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs the scenario `encryption-enable`.
pub fn enable(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    keys::state_is(stage, cluster, "off", 0)?;
    cluster.plain_backup = Some(create(stage, &cluster.file)?);
    databases_have_the_canary(stage, cluster, true)?;

    let load = cluster.load(stage, "quorate-live-encrypt")?;
    let parts = [("encryption is turned on", load.now())];
    let mut printed = String::new();
    measured(stage, |stage| {
        printed = cluster.turn_on(stage, "encryption")?;
        Ok(())
    })?;
    load.finish(stage, &parts)?;

    let key = keys::only(stage, cluster)?;
    databases_have_the_canary(stage, cluster, false)?;
    stage.check_eq(
        "a backup was saved before and after",
        &printed.matches("Saved a backup in `").count(),
        &2,
    );
    stage.check(
        "the journal has the number of rewritten objects",
        journals::tell(stage, &["rewrote ", " objects in "]),
    );
    nothing_leaks(
        stage,
        cluster,
        printed,
        &[CANARY, CANARY_BASE64, &key.secret],
    )?;
    cluster.check(stage)?;
    has_nothing_to_do(stage, &["tune", "--yes", "-f", &cluster.file])
}

/// Runs the scenario `encryption-rotate`.
pub fn rotate(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let old = encrypted(stage, cluster)?;
    cluster.old_key_backup = Some(create(stage, &cluster.file)?);
    let file = &cluster.file;
    let rotate = ["encryption", "rotate", "--yes", "-f", file];

    let load = cluster.load(stage, "quorate-live-rotate")?;
    let mut parts = vec![("the rotation begins", load.now())];
    let ended = run_until(stage, &rotate, &SECOND_PASS)?;
    ensure!(ended == Ended::Killed, "the rotation ended: {ended:?}");
    let new = keys::first(&cluster.hosts, "cp-1")?;
    stage.check(
        "cp-1 encrypts with a new key, and cp-3 with the old one",
        new.name != old.name
            && new.secret != old.secret
            && keys::first(&cluster.hosts, "cp-3")? == old,
    );
    is_unfinished(stage, cluster)?;

    parts.push(("a node is replaced", load.now()));
    let mut printed = said(&stage.succeed(&["replace", "cp-2", "--yes", "-f", file])?);
    let given = keys::of(&cluster.hosts, "cp-2")?;
    stage.check(
        "the new node has both keys",
        given.contains(&old) && given.contains(&new),
    );
    // The archive has the node's earlier keys with its earlier data. Its owner deletes it.
    let archive = "stat -c %a /var/lib/quorate/aside | grep -x 700 && rm -r /var/lib/quorate/aside";
    cluster.check_on(stage, "cp-2", "only root reads the archive", archive);
    is_unfinished(stage, cluster)?;

    parts.push(("the rotation continues", load.now()));
    printed += &said(&stage.succeed(&rotate)?);
    load.finish(stage, &parts)?;
    let key = keys::only(stage, cluster)?;
    stage.check("the key is that of the killed run", key == new);
    keys::is_gone(stage, cluster, &old.secret, FOLDERS)?;
    nothing_leaks(stage, cluster, printed, &[&old.secret, &new.secret])?;
    cluster.check(stage)
}

/// Runs the scenario `encryption-restore`.
pub fn restore(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    encrypted(stage, cluster)?;
    let file = &cluster.file;
    if cluster.old_key_backup.is_none() {
        cluster.old_key_backup = Some(create(stage, file)?);
        stage.succeed(&["encryption", "rotate", "--yes", "-f", file])?;
    }
    let current = keys::first(&cluster.hosts, "cp-1")?;
    let cas = || {
        let read = "cd /etc/kubernetes/pki; sha256sum ca.crt etcd/ca.crt front-proxy-ca.crt";
        let each = cluster.control_plane.iter();
        each.map(|node| cluster.hosts.run(node, read))
            .collect::<Result<Vec<_>>>()
    };
    let before = cas()?;
    for (when, backup) in [
        ("the rotation", &cluster.old_key_backup),
        ("encryption", &cluster.plain_backup),
    ] {
        stage.say(&format!("the backup from before {when}"));
        let backup = backup.as_deref().context("that backup was not taken")?;
        // Only the restore brings it back.
        let delete = ["-n", NAMESPACE, "delete", "secret", WITH_CANARY];
        cluster.api.kubectl(stage, &delete)?;
        // The model does not know a restored cluster: neither in the rewrite of this command, nor afterwards.
        stage.tell(cluster.name, Happened::ByHand);
        stage.succeed(&["restore", backup, "--yes", "-f", file])?;
        stage.tell(cluster.name, Happened::ByHand);
        let key = keys::only(stage, cluster)?;
        stage.check("the key is that from before the restore", key == current);
        stage.check_eq("so are the CAs", &cas()?, &before);
        databases_have_the_canary(stage, cluster, false)?;
        cluster.check(stage)?;
    }
    Ok(())
}

/// Turns encryption on after a backup, unless an earlier scenario has. Returns the key.
fn encrypted(stage: &mut Stage, cluster: &mut Cluster) -> Result<Key> {
    if cluster.plain_backup.is_none() {
        cluster.plain_backup = Some(create(stage, &cluster.file)?);
    }
    cluster.turn_on(stage, "encryption")?;
    keys::first(&cluster.hosts, "cp-1")
}

fn is_unfinished(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    // A host may still be completing a step of the killed run.
    let is_ready = format!("{OWN_API} get --raw /readyz");
    stage.wait("all API servers are ready", WITHIN, |_| {
        let mut nodes = cluster.control_plane.iter();
        nodes.all(|node| cluster.hosts.holds(node, &is_ready))
    });
    keys::state_is(stage, cluster, "unfinished", 10)?;
    secrets::are_shared(stage, cluster)?;
    secrets::are_readable(stage, cluster)
}

/// Searches the whole file of each member, which includes its free pages.
fn databases_have_the_canary(stage: &mut Stage, cluster: &Cluster, expected: bool) -> Result<()> {
    let count = format!("grep -acF {CANARY} /var/lib/etcd/member/snap/db || test $? = 1");
    for node in &cluster.control_plane {
        let found = cluster.hosts.run(node, &count)?.trim() != "0";
        let has = if expected { "has" } else { "does not have" };
        let what = format!("etcd's database on {node} {has} the canary");
        stage.check(&what, found == expected);
    }
    Ok(())
}

/// Checks that none of these secrets is in what was printed, in a status, or in a journal.
fn nothing_leaks(
    stage: &mut Stage,
    cluster: &Cluster,
    mut printed: String,
    secrets: &[&str],
) -> Result<()> {
    for command in ["status", "encryption status", "journal show"] {
        for options in [&["-f"][..], &["-o", "json", "-f"]] {
            let words = Vec::from_iter(command.split(' '));
            printed +=
                &said(&stage.quorate(&[&words, options, &[cluster.file.as_str()]].concat())?);
        }
    }
    let leaks = |line: &&str| secrets.iter().any(|secret| line.contains(secret));
    let leaked = Vec::from_iter(printed.lines().filter(leaks));
    stage.check_eq("Quorate prints no secret", &leaked, &Vec::new());
    for secret in secrets {
        no_secret_outside(stage, &cluster.hosts, &cluster.control_plane, secret)?;
    }
    Ok(())
}

/// The cost of the step that rewrites the stored objects.
pub struct Rewrite {
    pub time_s: f64,
    /// The highest `VmHWM` of Quorate's processes on the hosts during that step.
    pub peak_mib: f64,
}

/// Runs a command that changes the key, and reports the cost of its rewrite.
pub fn measured(stage: &mut Stage, work: impl FnOnce(&mut Stage) -> Result<()>) -> Result<Rewrite> {
    let directory = stage.directory.clone();
    let watch = watcher(&directory);
    let rewrite = beside(watch, || work(stage))?;
    stage.say(&format!(
        "the rewrite took {:.1} s, and Quorate's peak memory on a host was {:.0} MiB",
        rewrite.time_s, rewrite.peak_mib
    ));
    Ok(rewrite)
}

/// A task that follows the journals of later runs until their rewrite has ended.
fn watcher(directory: &Path) -> impl FnOnce(Ending) -> Result<Rewrite> + Send + use<> {
    let mut tail = Tail::start(directory);
    move |ending| {
        let (mut began, mut peaks) = (None::<Instant>, BTreeMap::new());
        loop {
            let is_last = ending.comes_within(PAUSE);
            let lines = tail.lines()?;
            let tells = |event: &str| {
                let mut lines = lines.iter();
                lines.any(|line| line.contains(event) && line.contains("\"objectsRewritten\""))
            };
            if tells("\"stepStarted\"") {
                began.get_or_insert_with(Instant::now);
            }
            if let Some(began) = began {
                raise_peaks(&mut peaks)?;
                if tells("\"stepStands\"") {
                    return Ok(Rewrite {
                        time_s: began.elapsed().as_secs_f64(),
                        peak_mib: *peaks.get(ON_HOST).context("Quorate ran on no host")?,
                    });
                }
            }
            ensure!(!is_last, "no journal has a completed rewrite");
        }
    }
}
