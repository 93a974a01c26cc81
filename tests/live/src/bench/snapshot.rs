//! `cargo xtask bench snapshot`: backups, restores, a recovery and defragmentation on one cluster, beside etcdctl and etcdutl. `docs/performance.md`
//! has the method.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use quorate_kube::{Client, Kubeconfig};
use quorate_testkit::conform::Happened;
use serde_json::{Value, json};

use super::{replace::Figures, rounds};
use crate::{
    backup::{
        archives::{IDENTITY, open_with_stock_tools},
        continuity::{Ending, beside},
        restore::{NODES, create, destroy},
    },
    harness::{
        bare::Bare,
        judge::ETCDCTL,
        programs::{finish_with, shell},
        stage::{Stage, said},
    },
    membership::control_plane_nodes::ControlPlaneNodes,
};

pub const NAME: &str = "bench-snapshot";

/// The node that takes the measured snapshots.
const SOURCE: &str = "cp-2";

/// The pause between two writes during a defragmentation.
const PAUSE: Duration = Duration::from_millis(10);

// Rows that others are compared with.
const SAVE: &str = "S1 `etcdctl snapshot save`, s";
const SEQUENCE: &str = "S1 the same, then sha256sum, zstd, age and sync, s";
const BACKUP: &str = "S1 `quorate backup create`, with its test restore, s";
const STATUS: &str = "S3 `etcdutl snapshot status`, MiB/s";
const VERIFY: &str = "S3 `quorate backup verify`, MiB/s";
const IN_PLACE: &str = "S6 write gap, `etcdctl defrag --cluster`, ms";
const DEFRAG: &str = "S6 write gap, `quorate etcd defrag`, ms";
const BY_HAND: &str = "S7 restore with etcdutl until every `/readyz`, s";
const RESTORE: &str = "S7 `quorate restore` until every `/readyz`, s";

/// Quorate's rows, each with the row of another tool.
const RATIOS: [(&str, &str); 5] = [
    (BACKUP, SAVE),
    (BACKUP, SEQUENCE),
    (VERIFY, STATUS),
    (DEFRAG, IN_PLACE),
    (RESTORE, BY_HAND),
];

struct Bench {
    cluster: ControlPlaneNodes,
    rows: BTreeMap<String, Vec<f64>>,
}

/// Runs the benchmark.
pub fn run(stage: &mut Stage) -> Result<()> {
    let mut bench = Bench {
        cluster: ControlPlaneNodes::begin(stage, NAME, "172.31.84.0/24")?,
        rows: BTreeMap::new(),
    };
    let measured = bench.measure(stage);
    // The figures until a failure are still valid.
    bench.print()?;
    measured
}

fn option(variable: &str) -> Result<usize> {
    let text = std::env::var(variable).with_context(|| format!("{variable} is not set"))?;
    Ok(text.parse()?)
}

/// The duration of some work, in seconds.
fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed().as_secs_f64())
}

/// Runs a script on all control-plane nodes at the same time. It gets the node's name and address as variables.
fn on_all(hosts: &Bare, script: &str) -> Result<()> {
    std::thread::scope(|scope| {
        let run = |node: &'static str| {
            scope.spawn(move || {
                let address = hosts.address(node)?;
                hosts.run(node, &format!("node={node} address={address}\n{script}"))
            })
        };
        NODES
            .map(run)
            .into_iter()
            .try_for_each(|one| one.join().expect("it does not panic").map(drop))
    })
}

impl Bench {
    fn measure(&mut self, stage: &mut Stage) -> Result<()> {
        let (rounds, outages) = (rounds(3)?, option("QUORATE_OUTAGES")?);
        let file = self.cluster.file().to_owned();
        for _ in 0..outages {
            self.recover(stage, &file)?;
            self.restores(stage, &file)?;
        }
        let fill = format!(
            "for key in $(seq {}); do head -c 786432 /dev/urandom | base64 -w0 | {ETCDCTL} --command-timeout 60s put /quorate-bench/$key; done",
            option("QUORATE_MIB")?
        );
        self.cluster.hosts().run(SOURCE, &fill)?;
        let backup = create(stage, &file)?;
        open_with_stock_tools(stage, &backup)?;
        for _ in 0..rounds {
            self.snapshots(stage, &file, &backup)?;
        }
        for _ in 0..outages {
            self.defragment(stage, &file)?;
        }
        self.cluster.judge(stage, &NODES)
    }

    fn note(&mut self, stage: &Stage, row: &str, value: f64) {
        stage.say(&format!("{row}: {value:.2}"));
        self.rows.entry(row.to_owned()).or_default().push(value);
    }

    fn print(&self) -> Result<()> {
        let load = fs::read_to_string("/proc/loadavg")?;
        println!("load average of this machine: {}\n", load.trim());
        println!("| | median | range | runs |\n|---|---:|---:|---:|");
        let median = |all: &Vec<f64>| Figures::of(all.clone()).median;
        for (row, all) in &self.rows {
            let least = all.iter().copied().fold(f64::INFINITY, f64::min);
            let most = all.iter().copied().fold(0.0, f64::max);
            let (median, runs) = (median(all), all.len());
            println!("| {row} | {median:.2} | {least:.2} to {most:.2} | {runs} |");
        }
        println!();
        for (own, other) in RATIOS {
            if let (Some(ours), Some(theirs)) = (self.rows.get(own), self.rows.get(other)) {
                println!("{:.2}x: {own} / {other}", median(ours) / median(theirs));
            }
        }
        Ok(())
    }

    /// S1 and S3. The folder `opened` has the snapshot of the backup.
    fn snapshots(&mut self, stage: &mut Stage, file: &str, backup: &str) -> Result<()> {
        let hosts = self.cluster.hosts();
        let save = format!("{ETCDCTL} snapshot save /var/lib/by-hand.snapshot");
        let save_s = timed(|| hosts.run(SOURCE, &save))?;
        hosts.run(SOURCE, "rm /var/lib/by-hand.snapshot")?;
        let rest = format!(
            "cd opened; sha256sum etcd.snapshot; ../usr/bin/zstd -1 -qf etcd.snapshot -o packed
             ../usr/bin/age --encrypt --identity ../{IDENTITY} packed >encrypted; sync encrypted"
        );
        let rest_s = timed(|| shell(stage, &rest))?;
        self.note(stage, SAVE, save_s);
        self.note(stage, SEQUENCE, save_s + rest_s);
        let create = ["backup", "create", "--node", SOURCE, "-f", file];
        let backup_s = timed(|| stage.succeed(&create))?;
        self.note(stage, BACKUP, backup_s);

        let bytes = fs::metadata(stage.directory.join("opened/etcd.snapshot"))?.len();
        let mib = bytes as f64 / f64::from(1 << 20);
        self.note(stage, "S1 size of the snapshot, MiB", mib);
        let bin = stage.bundle.join("bin");
        let status = format!(
            "{}/etcdutl snapshot status opened/etcd.snapshot",
            bin.display()
        );
        let status_s = timed(|| shell(stage, &status))?;
        self.note(stage, STATUS, mib / status_s);
        let verify_s = timed(|| stage.succeed(&["backup", "verify", backup]))?;
        self.note(stage, VERIFY, mib / verify_s);
        Ok(())
    }

    /// S6.
    fn defragment(&mut self, stage: &mut Stage, file: &str) -> Result<()> {
        let kubeconfig = Kubeconfig::load(&stage.directory.join("kubeconfig"))?;
        let writer = |ending: Ending| longest_gap_ms(&kubeconfig, &ending);
        stage.tell(NAME, Happened::ByHand);
        let defrag = ["etcd", "defrag", "--yes", "-f", file];
        let gap_ms = beside(writer, || stage.succeed(&defrag).map(drop))?;
        self.note(stage, DEFRAG, gap_ms);
        let defrag = format!("{ETCDCTL} --command-timeout 300s defrag --cluster");
        let hosts = self.cluster.hosts();
        let gap_ms = beside(writer, || hosts.run(SOURCE, &defrag).map(drop))?;
        self.note(stage, IN_PLACE, gap_ms);
        Ok(())
    }

    /// S7. Quorate comes second, so that the hosts' records describe the cluster again.
    fn restores(&mut self, stage: &mut Stage, file: &str) -> Result<()> {
        let backup = create(stage, file)?;
        stage.succeed(&["backup", "unpack", &backup, "unpacked"])?;
        let unpacked = stage.directory.join("unpacked");
        let mut members = Vec::new();
        for node in NODES {
            for (from, name) in [
                (stage.bundle.join("bin/etcdutl"), "etcdutl"),
                (unpacked.join("etcd.snapshot"), "etcd.snapshot"),
            ] {
                let receive = format!("cat >/root/{name} && chmod 700 /root/{name}");
                let mut ssh = stage.command(&["local", "ssh", node, "-f", file, "--", &receive]);
                let output = finish_with(&mut ssh, fs::File::open(from)?.into())?;
                ensure!(output.status.success(), "{}", said(&output));
            }
            let address = self.cluster.hosts().address(node)?;
            members.push(format!("{node}=https://{address}:2380"));
        }
        fs::remove_dir_all(unpacked)?;
        let by_hand_s = timed(|| restore_by_hand(self.cluster.hosts(), &members.join(",")))?;
        self.note(stage, BY_HAND, by_hand_s);

        let run = Run::of(stage, file, &["restore", &backup])?;
        let (_, all_s) = run.times_s("stepStands", "serving")?;
        let (stopped_s, _) = run.times_s("stepStarted", "restoreStopped")?;
        self.note(stage, RESTORE, all_s);
        let row = "S7 `quorate restore` from the stop until every `/readyz`, s";
        self.note(stage, row, all_s - stopped_s);
        self.cluster.judge(stage, &NODES)
    }

    /// S8.
    fn recover(&mut self, stage: &mut Stage, file: &str) -> Result<()> {
        destroy(stage, file, &["cp-1", "cp-3"])?;
        let run = Run::of(stage, file, &["recover"])?;
        let (first_s, all_s) = run.times_s("stepStands", "serving")?;
        let (prepared_s, _) = run.times_s("stepStarted", "restoreStaged")?;
        for (what, time_s) in [("the API is back", first_s), ("three nodes serve", all_s)] {
            let row = format!("S8 `quorate recover` until {what}");
            self.note(stage, &format!("{row}, s"), time_s);
            let row = format!("{row}, from prepared hosts, s");
            self.note(stage, &row, time_s - prepared_s);
        }
        self.cluster.judge(stage, &NODES)
    }
}

/// The steps of Kubernetes' and etcd's documentation, each on all nodes at once. Like Quorate, it kills the API servers instead of draining them.
fn restore_by_hand(hosts: &Bare, members: &str) -> Result<()> {
    let stop = r#"systemctl stop kubelet
        for name in kube-apiserver kube-controller-manager kube-scheduler etcd; do
            for id in $(ctr -n k8s.io containers list -q "labels.\"io.kubernetes.container.name\"==$name"); do
                ctr -n k8s.io tasks kill -s SIGKILL $id || true
            done
        done
        timeout 60 sh -c 'while pgrep -x "etcd|kube-apiserver"; do sleep 0.05; done'"#;
    on_all(hosts, stop)?;
    let restore = format!(
        "cd /var/lib/etcd
         /root/etcdutl snapshot restore /root/etcd.snapshot --data-dir by-hand --name $node --initial-cluster {members} \
         --initial-cluster-token by-hand --initial-advertise-peer-urls https://$address:2380 --bump-revision 100000 --mark-compacted
         rm -r member; mv by-hand/member member; rmdir by-hand"
    );
    on_all(hosts, &restore)?;
    let start = r#"systemctl start kubelet
        timeout 180 sh -c "until kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://$address:6443 get --raw /readyz; do sleep 0.5; done""#;
    on_all(hosts, start)
}

/// The events of a command, from the journals of all its runs.
struct Run {
    began_ms: u64,
    entries: Vec<Value>,
}

impl Run {
    fn of(stage: &mut Stage, file: &str, command: &[&str]) -> Result<Self> {
        let began = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let began_ms = u64::try_from(began.as_millis())?;
        stage.succeed(&[command, &["--yes", "-f", file]].concat())?;
        let runs = format!("state/quorate/clusters/{NAME}/runs");
        let mut entries = Vec::new();
        for run in fs::read_dir(stage.directory.join(runs))? {
            let text = fs::read_to_string(run?.path().join("events.jsonl")).unwrap_or_default();
            let lines = text.lines().map(serde_json::from_str::<Value>);
            entries.extend(lines.flatten());
        }
        Ok(Self { began_ms, entries })
    }

    /// Seconds from the start of the command to the first and to the last such event of an end state.
    fn times_s(&self, event: &str, state: &str) -> Result<(f64, f64)> {
        let after_ms = |entry: &Value| {
            let told = &entry["event"];
            told["step"]["ensure"]["host"].get(state)?;
            let after_ms = entry["at"].as_u64()?.checked_sub(self.began_ms)?;
            (told["event"] == event).then_some(after_ms)
        };
        let all: Vec<u64> = self.entries.iter().filter_map(after_ms).collect();
        let ends = all.iter().min().zip(all.iter().max());
        let (first, last) = ends.with_context(|| format!("no {event} of {state} is recorded"))?;
        Ok((*first as f64 / 1000.0, *last as f64 / 1000.0))
    }
}

/// Creates one ConfigMap after the other through the endpoint. Returns the longest time between two acknowledgements.
fn longest_gap_ms(kubeconfig: &Kubeconfig, ending: &Ending) -> Result<f64> {
    const PATH: &str = "/api/v1/namespaces/default/configmaps";
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build()?;
    let client = runtime.block_on(async { Client::new(kubeconfig, None) })?;
    let object =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "gap-"}});
    let write = || runtime.block_on(client.create(PATH, &object, Duration::from_secs(5)));
    write()?;
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while !ending.comes_within(PAUSE) {
        if write().is_ok() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    Ok(longest.max(last.elapsed()).as_secs_f64() * 1000.0)
}
