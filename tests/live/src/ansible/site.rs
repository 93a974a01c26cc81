//! Tests the Ansible collection over real SSH.
//!
//! `site.yml` turns blank hosts into a cluster, although some plays are killed halfway. It gets the default backup schedule.
//! Afterwards neither a second play nor `quorate apply` finds
//! anything to do. Check mode reports a setting that was changed by hand, and a play restores it. While a control-plane node is down, no other one
//! joins; once all are up, two join. Finally `quorate apply` builds the same cluster on the same hosts, blank again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::{fs::symlink, process::CommandExt as _},
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use quorate_testkit::conform::Happened;

use super::cluster::{CONTROL_PLANE, Cluster, ENDPOINT, HOSTS, NAME};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        host_state,
        judge::{self, Api, ETCDCTL, members, same},
        pages::{self, Reading},
        stage::{Stage, finish, said, tail},
    },
};

/// The playbook that builds the cluster of the cluster file.
pub const SITE: &str = "quorate.cluster.site";
const LATER: [(&str, u8); 2] = [("cp-4", 14), ("cp-5", 15)];

/// The stored backups, in a line of [`host_state::taken`].
const BACKUPS: host_state::Exception = host_state::Exception {
    on: &CONTROL_PLANE,
    begin: "file /var/lib/quorate/backups/",
    why: "backups are named after their time, and encrypted",
};

/// Path of the Ansible installation. `cargo xtask test` installs it.
pub const ANSIBLE: &str = "QUORATE_ANSIBLE";

/// Path of the oldest Ansible that the collection supports, the version of Debian 12.
pub const OLDEST: &str = "QUORATE_ANSIBLE_OLDEST";

/// Names of the `ansible-playbook` links, by the variable with the installation's path.
const PROGRAMS: [(&str, &str); 2] = [
    (ANSIBLE, "ansible-playbook"),
    (OLDEST, "ansible-playbook-oldest"),
];

/// Holds when no process that a play started is still running. The brackets keep pgrep from matching its own command line.
const IDLE: &str = "! pgrep -f 'quorate.* node [r]un' && ! pgrep -x apt-get && ! pgrep -x dpkg";

/// How long a play may continue after the event at which it is killed, in milliseconds.
const KILL_DELAY_MAX_MS: usize = 2000;

/// Runs the scenario `ansible`. It needs blank hosts, so it is the first of its chain.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let by_plays = with_plays(stage, &cluster.hosts, &cluster.file)?;
    cluster.reinstall(stage)?;
    stage.succeed(&["apply", "--yes", "-f", &cluster.file])?;
    healthy(stage, &cluster.file, Duration::from_secs(60))?;
    let by_apply = host_state::taken(&cluster.hosts, &HOSTS.map(|(host, _)| host))?;
    host_state::same(
        stage,
        "hosts are the same, whether a play or `quorate apply` made them",
        &by_plays,
        &by_apply,
        &[host_state::OF_ITS_TIME, &[BACKUPS]].concat(),
    );
    Ok(())
}

/// Creates and extends the cluster with plays. Returns the state of its hosts before the extension.
fn with_plays(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<BTreeSet<String>> {
    let names = HOSTS.map(|(host, _)| host);
    foreseen(stage, hosts, &names)?;
    interrupted(stage, hosts)?;
    let directory = stage.directory.clone();
    let reading = Reading {
        words: &[("prod", NAME)],
        directory: &directory,
        after: &|_, _| Ok(()),
    };
    pages::run(stage, "ansible", &reading)?;

    let api = Api::of(stage, file, Some((ENDPOINT, "172.31.70.201")))?;
    api.whole(stage, hosts, &CONTROL_PLANE, &["w-1"])?;
    api.no_join_secrets(stage)?;
    healthy(stage, file, Duration::from_secs(60))?;
    for (host, _) in HOSTS {
        stage.check(
            &format!("no ticket lies on {host}"),
            hosts.holds(host, "test -z \"$(ls -A /run/quorate/tickets)\""),
        );
    }
    scheduled(stage, hosts, &CONTROL_PLANE);
    let key = stage.directory.join("state/quorate/backup-identity.txt");
    stage.check("the controller has the key of the backups", key.is_file());
    nothing_to_do(stage, hosts, SITE, file, &names)?;
    turned(stage, hosts, &names)?;
    let by_plays = host_state::taken(hosts, &names)?;
    grown(stage, hosts, file, &api)?;
    Ok(by_plays)
}

/// Checks that these control-plane nodes have the timer and a backup.
fn scheduled(stage: &mut Stage, hosts: &Bare, nodes: &[&str]) {
    let script = "systemctl is-active quorate-backup.timer; ls /var/lib/quorate/backups/*.age";
    for node in nodes {
        let found = hosts.run(node, script);
        stage.check(
            &format!("{node} has an active timer and a backup"),
            found.is_ok(),
        );
        if let Err(error) = found {
            stage.say(&format!("        {error:#}"));
        }
    }
}

/// The files of these hosts, without those of a scheduled backup: its timer may fire at any time.
fn listings(hosts: &Bare, names: &[&str]) -> Result<BTreeSet<String>> {
    let mut files = judge::listings(hosts, names)?;
    files.retain(|line| {
        !line.contains(": /var/lib/quorate/backup") || line.contains("/backup-schedule.json ")
    });
    Ok(files)
}

/// Runs a play in check mode on blank hosts.
fn foreseen(stage: &mut Stage, hosts: &Bare, names: &[&str]) -> Result<()> {
    let empty = listings(hosts, names)?;
    let checked = play(stage, ANSIBLE, SITE, &["--check", "--diff"])?;
    stage.check("a play in check mode succeeds", checked.status.success());
    stage.check(
        "it shows what differs",
        said(&checked).contains("net.ipv4.ip_forward"),
    );
    stage.check(
        "it shows the default backup schedule",
        said(&checked).contains("backup schedule"),
    );
    let looked = listings(hosts, names)?;
    same(stage, "and changed no file on any host", &looked, &empty);
    Ok(())
}

/// Checks that neither another run of this playbook nor `quorate apply` changes anything.
pub fn nothing_to_do(
    stage: &mut Stage,
    hosts: &Bare,
    playbook: &str,
    file: &str,
    names: &[&str],
) -> Result<()> {
    let before = listings(hosts, names)?;
    let again = play(stage, ANSIBLE, playbook, &[])?;
    stage.check("a second play succeeds", again.status.success());
    changes(stage, &again, names.iter().copied(), &[]);
    let applied = stage.succeed(&["apply", "--yes", "-f", file])?;
    stage.check(
        "`quorate apply` says that there is nothing to do",
        said(&applied).contains("nothing to do"),
    );
    let after = listings(hosts, names)?;
    same(stage, "neither changed a file on any host", &after, &before);
    Ok(())
}

/// Changes one setting on one host by hand. Check mode reports exactly that and leaves it; a play restores it and reports the same difference.
fn turned(stage: &mut Stage, hosts: &Bare, names: &[&str]) -> Result<()> {
    let difference = "net.ipv4.ip_forward: expected 1, found 0";
    let turned = "test $(cat /proc/sys/net/ipv4/ip_forward) = 0";
    hosts.run("w-1", "echo 0 >/proc/sys/net/ipv4/ip_forward")?;
    let before = listings(hosts, names)?;
    let checked = play(stage, OLDEST, SITE, &["--check", "--diff"])?;
    stage.check("a check of it succeeds", checked.status.success());
    changes(stage, &checked, names.iter().copied(), &["w-1"]);
    stage.check(
        "the check's difference is the one there is",
        said(&checked).contains(difference),
    );
    stage.check("and it is there still", hosts.holds("w-1", turned));
    let played = play(stage, OLDEST, SITE, &["--diff"])?;
    stage.check("a play upon it succeeds", played.status.success());
    // The play also takes the lock, which changes the first host. So the recap lists more hosts than the difference does.
    changes(stage, &played, names.iter().copied(), &["cp-1", "w-1"]);
    stage.check(
        "the play's difference is the same",
        said(&played).contains(difference),
    );
    stage.check("and it is gone", !hosts.holds("w-1", turned));
    let after = listings(hosts, names)?;
    same(stage, "no file was changed for it", &after, &before);
    Ok(())
}

/// Adds two control-plane nodes to the cluster file. While one of the existing three is down, a play lets neither join. Once it is up, both join.
/// That play also sets the backup schedule of the file.
fn grown(stage: &mut Stage, hosts: &Bare, file: &str, api: &Api) -> Result<()> {
    for (host, number) in LATER {
        hosts.grow(host, number)?;
    }
    let text = fs::read_to_string(file)?;
    let added: String = LATER
        .iter()
        .map(|(host, number)| format!("  - {{ name: {host}, address: 172.31.70.{number} }}\n"))
        .collect();
    let larger = text.replace("workers:", &format!("{added}workers:"));
    anyhow::ensure!(larger != text, "the cluster file has workers");
    fs::write(file, format!("{larger}backups: {{ keep: 7 }}\n"))?;
    trust(stage, hosts, file, &LATER)?;

    // Plays write no journal, except when they spread cluster DNS.
    stage.tell(NAME, Happened::ByHand);
    hosts.power_off("cp-3")?;
    let before = members(hosts, "cp-1")?;
    let refused = play(stage, OLDEST, SITE, &[])?;
    stage.check(
        "a play that joins nodes stops while a control-plane node is down",
        !refused.status.success(),
    );
    stage.check(
        "it names the unreachable node",
        said(&refused).contains("cp-3"),
    );
    stage.check_eq(
        "etcd's members are the same, and the two that are left have quorum",
        &members(hosts, "cp-1")?,
        &before,
    );
    for (host, _) in LATER {
        stage.check(
            &format!("{host} has no etcd"),
            hosts.holds(host, "test ! -e /etc/kubernetes/manifests/etcd.yaml"),
        );
    }
    hosts.power_on("cp-3")?;
    stage.wait(
        "all three members of etcd are healthy again",
        Duration::from_secs(120),
        |_| hosts.holds("cp-1", &format!("{ETCDCTL} endpoint health --cluster")),
    );
    let joined = play(stage, OLDEST, SITE, &[])?;
    stage.check(
        "with it up again the play succeeds",
        joined.status.success(),
    );
    let control_plane_nodes = ["cp-1", "cp-2", "cp-3", "cp-4", "cp-5"];
    api.whole(stage, hosts, &control_plane_nodes, &["w-1"])?;
    scheduled(stage, hosts, &control_plane_nodes);
    let keeps = "grep -Eq '\"keep\": *7' /var/lib/quorate/backup-schedule.json";
    stage.check(
        "all of them have the schedule of the file",
        control_plane_nodes
            .iter()
            .all(|node| hosts.holds(node, keeps)),
    );
    fs::write(file, text)?;
    Ok(())
}

/// Pins the SSH host keys of these hosts.
pub fn trust(stage: &mut Stage, hosts: &Bare, file: &str, which: &[(&str, u8)]) -> Result<()> {
    let mut trust = vec!["trust".to_owned(), "-f".to_owned(), file.to_owned()];
    for (host, _) in which {
        trust.extend(["--expect".to_owned(), hosts.fingerprint(host)?]);
    }
    stage.succeed(&trust.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok(())
}

/// Sets up every Ansible version, the collection, and the inventory and settings of the guide for the cluster file with that name.
pub fn settle(stage: &mut Stage, name: &str) -> Result<()> {
    let directory = stage.directory.clone();
    stage.set("ANSIBLE_HOME", directory.join("ansible-home").as_os_str());
    pages::write_files("ansible.md", "ansible", ("prod", name), &directory)?;
    stage.set("ANSIBLE_COLLECTIONS_PATH", directory.as_os_str());
    fs::create_dir_all(directory.join("ansible_collections/quorate"))?;
    let collection = pages::root().join("ansible").canonicalize()?;
    symlink(
        collection,
        directory.join("ansible_collections/quorate/cluster"),
    )?;
    let programs = pages::programs(stage)?;
    for (variable, name) in PROGRAMS {
        let place = std::env::var_os(variable).with_context(|| {
            format!("{variable} is not set: run `cargo xtask test --only ansible`")
        })?;
        symlink(
            PathBuf::from(place).join("bin/ansible-playbook"),
            programs.join(name),
        )?;
    }
    Ok(())
}

/// Builds the `ansible-playbook` command for a playbook of the collection.
pub fn playbook(stage: &Stage, which: &str, book: &str, more: &[&str]) -> Result<Command> {
    let programs = pages::programs(stage)?;
    let program = PROGRAMS.iter().find(|(variable, _)| *variable == which);
    let (_, name) = program.context("an Ansible that there is")?;
    let mut command = Command::new(programs.join(name));
    command.arg(book).args(more);
    stage.surroundings(&mut command);
    let path = std::env::var("PATH").unwrap_or_default();
    command
        .env("PATH", format!("{}:{path}", programs.display()))
        .env("ANSIBLE_NOCOLOR", "1");
    Ok(command)
}

/// Runs a playbook of the collection to its end.
pub fn play(stage: &Stage, which: &str, book: &str, more: &[&str]) -> Result<Output> {
    let began = Instant::now();
    let output = finish(&mut playbook(stage, which, book, more)?)?;
    stage.say(&format!(
        "{which}: ansible-playbook {book} {} -> {} after {:.1} s",
        more.join(" "),
        output.status,
        began.elapsed().as_secs_f64()
    ));
    if !output.status.success() {
        stage.say(&tail(&said(&output), 60));
    }
    Ok(output)
}

/// Kills three plays, each at a seeded delay after an event: the first host has containerd, it has its etcd, and etcd has a learner. The lock stays on
/// the hosts, and the next play continues.
fn interrupted(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    let learner = format!("{ETCDCTL} member list | grep -q 'true$'");
    for (when, condition) in [
        (
            "the first control-plane node has containerd",
            "test -e /etc/systemd/system/containerd.service",
        ),
        (
            "it has its etcd",
            "test -e /etc/kubernetes/manifests/etcd.yaml",
        ),
        ("etcd has a learner", learner.as_str()),
    ] {
        let delay = Duration::from_millis(stage.random(KILL_DELAY_MAX_MS) as u64);
        interrupt_when(stage, when, delay, |_| hosts.holds("cp-1", condition))?;
        wait_until_idle(stage, hosts, &HOSTS.map(|(host, _)| host));
    }
    Ok(())
}

/// Waits until hosts have completed the steps that a killed play started there. Until then they refuse another play.
pub fn wait_until_idle(stage: &mut Stage, hosts: &Bare, names: &[&str]) {
    stage.wait(
        "no host works on its step any more",
        Duration::from_secs(180),
        |_| names.iter().all(|host| hosts.holds(host, IDLE)),
    );
}

/// Starts a play of the collection. Once the condition holds and the delay has passed, kills it with all its workers.
pub fn interrupt_when(
    stage: &mut Stage,
    when: &str,
    delay: Duration,
    condition: impl FnMut(&Stage) -> bool,
) -> Result<()> {
    let log = fs::File::create(stage.directory.join("interrupted.log"))?;
    let mut child = playbook(stage, ANSIBLE, SITE, &[])?
        .process_group(0)
        .stdout(log.try_clone()?)
        .stderr(log)
        .stdin(Stdio::null())
        .spawn()
        .context("failed to start ansible-playbook")?;
    let came = stage.wait(
        &format!("a play is killed {delay:?} after {when}"),
        Duration::from_secs(600),
        condition,
    );
    std::thread::sleep(delay);
    let group = Pid::from_raw(i32::try_from(child.id())?);
    let _it_may_have_ended = killpg(group, Signal::SIGKILL);
    let ended = child.wait()?;
    end_workers(stage)?;
    stage.check("it had not ended by itself", ended.code().is_none());
    if !came || ended.code().is_some() {
        let text = fs::read_to_string(stage.directory.join("interrupted.log"))?;
        stage.say(&tail(&text, 60));
    }
    Ok(())
}

/// Kills the workers of a play that was killed. They run in their own sessions and would wait for the play forever.
fn end_workers(stage: &Stage) -> Result<()> {
    let ours = pages::programs(stage)?.join(PROGRAMS[0].1);
    let ours = ours.as_os_str().as_encoded_bytes();
    for entry in fs::read_dir("/proc")?.flatten() {
        let Some(id) = entry.file_name().to_str().and_then(|id| id.parse().ok()) else {
            continue;
        };
        // A process that has ended meanwhile needs no signal.
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        if line.split(|byte| *byte == 0).any(|word| word == ours) {
            let _it_may_have_ended = kill(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
    Ok(())
}

/// Checks Ansible's recap: exactly these hosts were changed.
pub fn changes<'a>(
    stage: &mut Stage,
    output: &Output,
    hosts: impl IntoIterator<Item = &'a str>,
    changed: &[&str],
) {
    let text = String::from_utf8_lossy(&output.stdout);
    let recap = text.rsplit("PLAY RECAP").next().unwrap_or_default();
    let counts: BTreeMap<&str, bool> = recap
        .lines()
        // The play on localhost only checks that an inventory exists.
        .filter(|line| line.contains("changed=") && !line.starts_with("localhost"))
        .filter_map(|line| {
            let (host, counts) = line.split_once(':')?;
            Some((host.trim(), !counts.contains("changed=0 ")))
        })
        .collect();
    let expected: BTreeMap<&str, bool> = hosts
        .into_iter()
        .map(|host| (host, changed.contains(&host)))
        .collect();
    stage.check_eq("Ansible says which hosts were changed", &counts, &expected);
}
