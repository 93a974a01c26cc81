//! Scenarios and checks of backups: the guide, the timer, kills, full disks, stock tools, and secrets outside archives.

use std::{fs, io::Read as _, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result};
use flate2::read::MultiGzDecoder;

use super::{cluster::Cluster, copies};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        images,
        judge::ETCDCTL,
        pages::{self, Reading},
        programs::shell,
        stage::{Stage, finish, said},
    },
};

/// The operator's key, relative to the directory of a chain.
pub const IDENTITY: &str = "state/quorate/backup-identity.txt";

/// The service that takes a scheduled backup.
pub const SERVICE: &str = "quorate-backup.service";

/// The commands of the guide to backups. Stock tools open a backup, and a node without `ctr` takes one.
pub fn guide(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, directory) = (cluster.file.as_str(), stage.directory.clone());
    // The guide sets the schedule again.
    stage.succeed(&["backup", "schedule", "--off", "--yes", "-f", file])?;
    let reading = Reading {
        words: &[("cluster.yaml", file), ("FILE", &cluster.backup)],
        directory: &directory,
        after: &|_, _| Ok(()),
    };
    pages::run(stage, "backup-guide", &reading)?;
    open_with_stock_tools(stage, &cluster.backup)?;
    without_ctr(stage, &cluster.hosts, file)
}

/// Scheduled backups with their metrics, and with a closed port, full disks and kills.
pub fn scheduled(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (cluster.file.as_str(), &cluster.hosts);
    monitored(stage, file)?;
    copies::in_turns(stage, hosts, &cluster.nodes)?;
    full_disks(stage, hosts, file)?;
    interrupted(stage, hosts, file)
}

/// The timer starts a backup by itself, and promtool accepts its metrics and the alert rules.
fn monitored(stage: &mut Stage, file: &str) -> Result<()> {
    const FOLDER: &str = "/var/lib/prometheus/node-exporter";
    let soon = format!("set -e; d=/run/systemd/system/quorate-backup.timer.d; mkdir -p {FOLDER} $d
         printf '[Timer]\\nOnCalendar=%s\\nRandomizedDelaySec=0\\nAccuracySec=1\\n' \"$(date -d +10sec '+%F %T')\" >$d/soon.conf
         systemctl daemon-reload; systemctl restart quorate-backup.timer
         timeout 120 sh -c 'until cat {FOLDER}/quorate-backup.prom 2>/dev/null; do sleep 1; done'");
    let metrics = stage.on_host(file, "cp-2", &soon)?;
    stage.check(
        "the timer has taken another backup",
        metrics.contains("\nquorate_backup_last_failed 0\n")
            && !metrics.contains("\nquorate_backup_stored 1\n"),
    );
    fs::write(stage.directory.join("metrics"), metrics)?;
    images::unpack_package(stage, "prometheus")?;
    let script =
        r#"set -e; usr/bin/promtool check metrics <metrics; usr/bin/promtool test rules "$0""#;
    let mut promtool = Command::new("sh");
    promtool
        .args(["-c", script])
        .arg(fs::canonicalize("monitoring/alerts.test.yaml")?);
    let output = finish(promtool.current_dir(&stage.directory))?;
    stage.check(
        "promtool accepts the metrics and the alert rules",
        output.status.success(),
    );
    stage.say(&String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// A scheduled backup is stopped, and another one is killed. Neither leaves its snapshot, and only the second one is a failure.
fn interrupted(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    for (how, exit_code) in [("stop", 0), ("kill --signal KILL", 10)] {
        let script = format!(
            "cd /var/lib/quorate; systemctl start --no-block {SERVICE}
             timeout 120 sh -c 'until test -s backup-work/etcd.snapshot; do sleep 0.02; done'
             systemctl {how} {SERVICE}
             timeout 60 sh -c 'until systemctl show -P ActiveState {SERVICE} | grep -qx -e failed -e inactive; do sleep 0.1; done'
             find . -name backup-work; systemctl show -P Result {SERVICE}"
        );
        let left = hosts.run("cp-3", &script)?;
        let what = format!("`systemctl {how}` ends a backup, which leaves no snapshot");
        stage.check_eq(&what, &left.trim(), &"signal");
        let status = stage.quorate(&["status", "-f", file])?;
        stage.check_eq(
            "`status` only reports the kill",
            &(status.status.code(), said(&status).contains("was killed")),
            &(Some(exit_code), exit_code != 0),
        );
        // The next backup would wait 30 s for the turn of this one to expire.
        let release = format!("{ETCDCTL} del --prefix /quorate/backup-turn/");
        hosts.run("cp-3", &release)?;
    }
    hosts.run("cp-3", &format!("systemctl start {SERVICE}"))?;
    healthy(stage, file, Duration::from_secs(60))
}

/// Two nodes lose power, and stay off. The third was waiting for the backup of one of them. It saves its own data, and records a failure.
pub fn without_quorum(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let hosts = &cluster.hosts;
    let newest = || hosts.run("cp-1", "ls -t /var/lib/quorate/backups/*.age | head -1");
    let before = newest()?;
    // A backup that starts without a quorum would first wait five minutes for one.
    copies::queue(hosts, "cp-2", &["cp-1"])?;
    for node in &cluster.nodes[1..] {
        hosts.power_off(node)?;
    }
    stage.wait("the backup fails", Duration::from_secs(180), |_| {
        hosts.holds("cp-1", &format!("systemctl is-failed {SERVICE}"))
    });
    stage.check("it has saved an archive", newest()? != before);
    let log = hosts.run("cp-1", &format!("journalctl -o cat -n 20 -u {SERVICE}"))?;
    stage.say(&log);
    stage.check(
        "it says what the archive may lack",
        log.contains("may lack later writes"),
    );
    Ok(())
}

/// A backup that does not fit names the cause and leaves no file, on this machine and on a node with a schedule.
fn full_disks(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    const FOLDER: &str = "/var/lib/quorate/backups";
    const BACKUP: &str = "systemctl start quorate-backup.service";
    let script = format!(
        "mkdir full; mount -t tmpfs -o size=16k,mode=700 full full; trap 'umount full' EXIT
         {} backup create --dir full -f {file} 2>&1 || echo \"failed and left [$(ls -A full)]\"",
        stage.quorate.display()
    );
    let output = shell(stage, &script)?;
    stage.say(&output);
    stage.check(
        "a full disk on this machine fails the backup, which leaves no file",
        output.contains("No space left on device") && output.contains("failed and left []"),
    );

    let mount = format!("mount -t tmpfs -o size=1m,mode=700 full {FOLDER}");
    hosts.run("cp-3", &mount)?;
    let failed = !hosts.holds("cp-3", BACKUP);
    let left = hosts.run(
        "cp-3",
        &format!("ls -A {FOLDER}; find /var/lib/quorate -name etcd.snapshot"),
    )?;
    stage.check_eq(
        "a full disk on a node fails the backup, which leaves no file",
        &(failed, left.as_str()),
        &(true, ""),
    );
    let status = stage.quorate(&["status", "-f", file])?;
    stage.check_eq(
        "`status` reports the lack of space",
        &(status.status.code(), said(&status).contains("MiB free")),
        &(Some(10), true),
    );
    hosts.run("cp-3", &format!("umount {FOLDER}; {BACKUP}"))?;
    healthy(stage, file, Duration::from_secs(60))
}

/// A node whose runtime is not containerd has no `ctr`, or one that does not know its images.
fn without_ctr(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let ctr = hosts.run("cp-1", "command -v ctr")?;
    let ctr = ctr.trim();
    hosts.run("cp-1", &format!("mv {ctr} {ctr}.hidden; ! command -v ctr"))?;
    stage.succeed(&["backup", "create", "--node", "cp-1", "-f", file])?;
    hosts.run("cp-1", &format!("mv {ctr}.hidden {ctr}"))?;
    Ok(())
}

/// Extracts a backup into the folder `opened` with Debian's age, zstd and tar, as the reference shows. age and zstd stay in `usr/bin`.
pub fn open_with_stock_tools(stage: &mut Stage, backup: &str) -> Result<()> {
    for program in ["age", "zstd"] {
        if !stage.directory.join("usr/bin").join(program).exists() {
            images::unpack_package(stage, program)?;
        }
    }
    let script = format!(
        "rm -rf opened; mkdir -m 700 opened
         usr/bin/age --decrypt --identity {IDENTITY} {backup} | usr/bin/zstd --decompress | tar --extract --directory opened
         cd opened; sha256sum --check SHA256SUMS"
    );
    let checked = shell(stage, &script)?;
    stage.check(
        "stock age, zstd and tar open the backup",
        checked.contains("etcd.snapshot: OK"),
    );
    Ok(())
}

/// Searches Quorate's files here and on these nodes, and their system logs, for the value of a Secret and for private keys of the cluster. No node
/// may have the key of the backups either.
pub fn no_secret_outside(
    stage: &mut Stage,
    hosts: &Bare,
    nodes: &[&str],
    canary: &str,
) -> Result<()> {
    const KEYS: &str = "sed -sn 2p /etc/kubernetes/pki/ca.key /etc/kubernetes/pki/sa.key /etc/kubernetes/pki/etcd/ca.key";
    let patterns = format!("{{ {KEYS}; echo {canary}; echo AGE-SECRET-KEY-1; }}");
    for node in nodes {
        // The folders `bin` and `bundles` have programs, which contain the prefix of age's keys.
        let script = format!(
            "umask 077; {patterns} >/root/patterns
             grep -rlsFf /root/patterns --exclude-dir=bundles --exclude-dir=bin /var/lib/quorate /run/quorate /tmp || true
             if journalctl --no-pager | grep -qFf /root/patterns; then echo journal; fi
             rm /root/patterns"
        );
        let found = hosts.run(node, &script)?;
        let what = format!("no secret is in Quorate's files or the logs of {node}");
        stage.check_eq(&what, &found.as_str(), &"");
    }
    let keys = hosts.run(nodes.first().context("there is a node")?, KEYS)?;
    let secrets: Vec<&str> = keys.lines().chain([canary]).collect();
    let mut found = Vec::new();
    let searched = search(&stage.directory.join("state"), &secrets, &mut found)?;
    stage.check_eq(
        &format!("no secret is in the {searched} files of Quorate's state on this machine"),
        &(searched > 0, found),
        &(true, Vec::new()),
    );
    Ok(())
}

/// Collects the files below a folder that contain a secret, also in compressed form. Returns the number of files.
fn search(folder: &Path, secrets: &[&str], found: &mut Vec<String>) -> Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        if kind.is_dir() {
            count += search(&path, secrets, found)?;
        } else if kind.is_file() {
            count += 1;
            let stored = fs::read(&path)?;
            let mut plain = Vec::new();
            let _most_are_not_gzip = MultiGzDecoder::new(stored.as_slice()).read_to_end(&mut plain);
            let text = String::from_utf8_lossy(&stored) + String::from_utf8_lossy(&plain);
            if secrets.iter().any(|secret| text.contains(secret)) {
                found.push(path.display().to_string());
            }
        }
    }
    Ok(count)
}
