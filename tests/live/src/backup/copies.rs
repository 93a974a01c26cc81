//! Checks of scheduled backups that are due on several nodes at once: one node takes the backup, and the others get a copy or take turns.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result};
use quorate_base::utc;

use super::archives::SERVICE;
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        stage::{Stage, said},
    },
};

/// The port of the copies, as in the manual.
const COPY_PORT: u16 = 2382;

const SAVED: &str = "saved /var/lib/quorate/backups/";
const RECEIVED: &str = "received /var/lib/quorate/backups/";
const UPLOADED: &str = "uploaded it to s3://";

/// The timers fire, and all nodes end with the same new archive. If it is damaged on all but one, `backup fetch` still gets it.
pub fn copied(stage: &mut Stage, hosts: &Bare, file: &str, nodes: &[&str]) -> Result<()> {
    stage.succeed(&["backup", "schedule", "--yes", "-f", file])?;
    let on_all = |script: &str| -> Result<BTreeSet<String>> {
        nodes.iter().map(|node| hosts.run(node, script)).collect()
    };
    let calendars = on_all("grep OnCalendar /etc/systemd/system/quorate-backup.timer")?;
    stage.check_eq("all timers have the same times", &calendars.len(), &1);
    let logs = by_timers(stage, hosts, nodes)?;
    stage.check_eq(
        "one node takes the backup, and the others receive it",
        &(count(&logs, SAVED), count(&logs, RECEIVED)),
        &(1, nodes.len() - 1),
    );
    let newest = "cd /var/lib/quorate/backups; newest=$(ls *.age | tail -1)";
    let sums = on_all(&format!("{newest}; sha256sum $newest"))?;
    stage.check_eq("all have the same archive", &sums.len(), &1);

    // The nodes are tried in the order of their names.
    let intact = nodes.iter().max().context("there are nodes")?;
    let damaged = nodes.iter().filter(|node| *node != intact);
    for node in damaged.clone() {
        hosts.run(
            node,
            &format!("{newest}; cp -p $newest /root/intact; truncate -s -1 $newest"),
        )?;
    }
    let fetched = stage.succeed(&["backup", "fetch", "--dir", "copies", "-f", file])?;
    for node in damaged {
        hosts.run(node, &format!("{newest}; mv /root/intact $newest"))?;
    }
    stage.check(
        "`backup fetch` skips damaged copies",
        said(&fetched).contains(&format!("trying the copy on {intact}")),
    );
    let path = String::from_utf8(fetched.stdout)?;
    let name = path.trim().rsplit('/').next().context("it prints a path")?;
    stage.check(
        "it is that archive",
        sums.iter().all(|sum| sum.contains(name)),
    );
    stage.succeed(&["backup", "verify", path.trim()])?;
    Ok(())
}

/// A firewall rejects the copies, so each node takes a backup. Their turns do not overlap.
pub fn in_turns(stage: &mut Stage, hosts: &Bare, nodes: &[&str]) -> Result<()> {
    // journald dates a line when it reads it, which may be late on a busy machine. A backup takes longer than this.
    const LAG_S: f64 = 0.3;
    let close = format!(
        "nft 'add table inet closed; add chain inet closed input {{ type filter hook input priority 0; }}; add rule inet closed input tcp dport {COPY_PORT} reject'"
    );
    for node in nodes {
        hosts.run(node, &close)?;
    }
    let logs = by_timers(stage, hosts, nodes)?;
    for node in nodes {
        hosts.run(node, "nft delete table inet closed")?;
    }
    stage.check_eq(
        "without copies each node saves a backup",
        &count(&logs, SAVED),
        &nodes.len(),
    );
    let turn = |log: &String| {
        let time = |text: &str| -> Option<f64> {
            let line = log.lines().find(|line| line.contains(text))?;
            line.split(' ').next()?.parse().ok()
        };
        time("this node has the turn").zip(time("releasing the turn"))
    };
    let mut turns: Vec<_> = logs.iter().filter_map(turn).collect();
    turns.sort_by(|one, other| one.0.total_cmp(&other.0));
    stage.check(
        &format!("each node had the turn, one after the other (seen {turns:?})"),
        turns.len() == nodes.len() && turns.windows(2).all(|two| two[0].1 <= two[1].0 + LAG_S),
    );
    stage.check(
        "a node has waited for another one",
        count(&logs, "waiting for the backup of") > 0,
    );
    Ok(())
}

/// With a bucket: a backup is uploaded once. If that fails, the nodes with a copy upload it.
pub fn uploaded(stage: &mut Stage, hosts: &Bare, file: &str, nodes: &[&str]) -> Result<()> {
    let logs = by_timers(stage, hosts, nodes)?;
    stage.check_eq(
        "one node takes the backup and uploads it",
        &(count(&logs, SAVED), count(&logs, UPLOADED)),
        &(1, 1),
    );

    // The first node has a wrong key.
    let first = nodes[0];
    let spoil = "sed -i.right 's/^aws_secret_access_key = /&wrong/' /root/.aws/credentials";
    hosts.run(first, spoil)?;
    let since_s = queue(hosts, first, &nodes[1..])?;
    hosts.run(first, "systemctl stop hold")?;
    let logs = ended(stage, hosts, nodes, since_s)?;
    stage.check_eq(
        "its upload fails, and the others upload their copies",
        &(
            logs[0].contains("was not uploaded"),
            count(&logs, RECEIVED),
            count(&logs, UPLOADED),
        ),
        &(true, nodes.len() - 1, nodes.len() - 1),
    );
    hosts.run(
        first,
        "mv /root/.aws/credentials.right /root/.aws/credentials",
    )?;
    stage.succeed(&["backup", "schedule", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(60))
}

/// Starts backups. `first` gets the turn and is held up until its unit `hold` stops, and the others wait for it. Returns when their logs begin.
pub fn queue(hosts: &Bare, first: &str, others: &[&str]) -> Result<u64> {
    let since_s = utc::now() + 1;
    let until = |text: &str| {
        format!(
            "systemctl start --no-block {SERVICE}; timeout 60 sh -c 'until journalctl -u {SERVICE} --since @{since_s} | grep -q \"{text}\"; do sleep 0.2; done'"
        )
    };
    let hold = format!(
        "systemd-run --unit hold flock /run/quorate/backup-work.lock sleep 300
         while flock -n /run/quorate/backup-work.lock true || test $(date +%s) -lt {since_s}; do sleep 0.1; done
         {}",
        until("waiting for another backup")
    );
    hosts.run(first, &hold)?;
    for node in others {
        hosts.run(node, &until("waiting for the backup of"))?;
    }
    Ok(since_s)
}

/// Adds one time in the near future to all timers, and returns the logs of that backup. Local hosts share one clock.
fn by_timers(stage: &mut Stage, hosts: &Bare, nodes: &[&str]) -> Result<Vec<String>> {
    let due_s = utc::now() + 4 * nodes.len() as u64;
    let script = format!(
        "d=/run/systemd/system/quorate-backup.timer.d; mkdir -p $d; printf '[Timer]\\nOnCalendar=@{due_s}\\n' >$d/soon.conf
         systemctl daemon-reload; systemctl restart quorate-backup.timer"
    );
    for node in nodes {
        hosts.run(node, &script)?;
    }
    ended(stage, hosts, nodes, due_s)
}

/// Waits until the service has ended on each node, and returns its logs.
fn ended(stage: &mut Stage, hosts: &Bare, nodes: &[&str], since_s: u64) -> Result<Vec<String>> {
    let log = format!("journalctl --no-pager -o short-unix -u {SERVICE} --since @{since_s}");
    let script = format!(
        "timeout 180 sh -c 'until {log} | grep -q -e Finished -e \"Failed to start\"; do sleep 0.5; done' || true; {log}"
    );
    let logs = nodes.iter().map(|node| hosts.run(node, &script));
    let logs = logs.collect::<Result<Vec<_>>>()?;
    stage.say(&logs.concat());
    Ok(logs)
}

fn count(logs: &[String], text: &str) -> usize {
    logs.iter().filter(|log| log.contains(text)).count()
}
