//! `cargo xtask bench snapshot`: backups, restores, a recovery and defragmentation on one cluster, beside etcdctl and etcdutl. `docs/performance.md`
//! has the method.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use quorate_kube::{Client, Kubeconfig};
use quorate_testkit::conform::Happened;
use serde_json::{Value, json};

use super::{
    memory::{SETTINGS, VALUE_MIB, fill},
    replace::Figures,
    rounds,
};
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
const SAVE: &str = "`etcdctl snapshot save`, s";
const SEQUENCE: &str = "the same, then sha256sum, zstd, age and sync, s";
const BACKUP: &str = "`quorate backup create`, with its test restore, s";
const OPEN: &str = "`age -d` piped into `zstd -d`, MiB/s";
const VERIFY: &str = "`quorate backup verify`, MiB/s";
const IN_PLACE: &str = "write gap, `etcdctl defrag --cluster`, ms";
const DEFRAG: &str = "write gap, `quorate etcd defrag`, ms";
const BY_HAND: &str = "restore with etcdutl until every `/readyz`, s";
const RESTORE: &str = "`quorate restore` from the stop until every `/readyz`, s";
const RECOVER_BY_HAND: &str = "recovery with etcdutl until the first write, s";
const RECOVER: &str = "`quorate recover` from the confirmation until the first write, s";
const SAVE_GAP: &str = "write gap, `etcdctl snapshot save`, ms";
const BACKUP_GAP: &str = "write gap, `quorate backup create`, ms";

/// The data that etcd has during the defragmentations.
const DEFRAG_MIB: usize = 128;

/// Quorate's rows, each with the row of another tool.
const RATIOS: [(&str, &str); 6] = [
    (RECOVER, RECOVER_BY_HAND),
    (BACKUP_GAP, SAVE_GAP),
    (BACKUP, SEQUENCE),
    (VERIFY, OPEN),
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
        cluster: ControlPlaneNodes::begin_with(stage, NAME, "172.31.84.0/24", SETTINGS)?,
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
        let values = option("QUORATE_MIB")?.div_ceil(VALUE_MIB);
        let first = values.min(DEFRAG_MIB / VALUE_MIB);
        fill(self.cluster.hosts(), 0, first)?;
        for _ in 0..outages {
            self.defragment(stage, &file)?;
        }
        fill(self.cluster.hosts(), first, values)?;
        let backup = create(stage, &file)?;
        open_with_stock_tools(stage, &backup)?;
        for _ in 0..rounds {
            self.snapshots(stage, &file, &backup)?;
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

    /// The folder `opened` has the snapshot of the backup.
    fn snapshots(&mut self, stage: &mut Stage, file: &str, backup: &str) -> Result<()> {
        let hosts = self.cluster.hosts();
        let save = format!("{ETCDCTL} snapshot save /var/lib/by-hand.snapshot");
        let kubeconfig = Kubeconfig::load(&stage.directory.join("kubeconfig"))?;
        let (save_s, save_gap_ms) = self.under_writes(&kubeconfig, || hosts.run(SOURCE, &save))?;
        hosts.run(SOURCE, "rm /var/lib/by-hand.snapshot")?;
        let rest = format!(
            "cd opened; sha256sum etcd.snapshot; ../usr/bin/zstd -1 -qf etcd.snapshot -o packed
             ../usr/bin/age --encrypt --identity ../{IDENTITY} packed >encrypted; sync encrypted"
        );
        let rest_s = timed(|| shell(stage, &rest))?;
        self.note(stage, SAVE, save_s);
        self.note(stage, SEQUENCE, save_s + rest_s);
        let create = ["backup", "create", "--node", SOURCE, "-f", file];
        let (backup_s, gap_ms) = self.under_writes(&kubeconfig, || stage.succeed(&create))?;
        self.note(stage, SAVE_GAP, save_gap_ms);
        self.note(stage, BACKUP_GAP, gap_ms);
        self.note(stage, BACKUP, backup_s);

        let bytes = fs::metadata(stage.directory.join("opened/etcd.snapshot"))?.len();
        let mib = bytes as f64 / f64::from(1 << 20);
        self.note(stage, "size of the snapshot, MiB", mib);
        let open = format!("usr/bin/age -d -i {IDENTITY} {backup} | usr/bin/zstd -d >/dev/null");
        let open_s = timed(|| shell(stage, &open))?;
        self.note(stage, OPEN, mib / open_s);
        let verify_s = timed(|| stage.succeed(&["backup", "verify", backup]))?;
        self.note(stage, VERIFY, mib / verify_s);
        Ok(())
    }

    fn server(&self, node: &str) -> Result<SocketAddr> {
        Ok((self.cluster.hosts().address(node)?, 6443).into())
    }

    /// The duration of some work in seconds, and the longest gap in milliseconds of a client that writes to the API servers in turn. Each of them uses
    /// only its own member.
    fn under_writes<T>(
        &self,
        kubeconfig: &Kubeconfig,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(f64, f64)> {
        let servers = NODES
            .into_iter()
            .map(|node| self.server(node).map(Some))
            .collect::<Result<Vec<_>>>()?;
        let mut took_s = 0.0;
        let gap_ms = beside(
            |ending| longest_gap_ms(kubeconfig, &servers, PAUSE * 10, &ending),
            || timed(work).map(|time_s| took_s = time_s),
        )?;
        Ok((took_s, gap_ms))
    }

    fn defragment(&mut self, stage: &mut Stage, file: &str) -> Result<()> {
        let kubeconfig = Kubeconfig::load(&stage.directory.join("kubeconfig"))?;
        let writer = |ending: Ending| longest_gap_ms(&kubeconfig, &[None], PAUSE, &ending);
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

    /// Quorate comes second, so that the hosts' records describe the cluster again.
    fn restores(&mut self, stage: &mut Stage, file: &str) -> Result<()> {
        let backup = create(stage, file)?;
        stage.succeed(&["backup", "unpack", &backup, "unpacked"])?;
        let unpacked = stage.directory.join("unpacked");
        let mut members = Vec::new();
        for node in NODES {
            send(stage, file, node, &stage.bundle.join("bin/etcdutl"))?;
            send(stage, file, node, &unpacked.join("etcd.snapshot"))?;
            let address = self.cluster.hosts().address(node)?;
            members.push(format!("{node}=https://{address}:2380"));
        }
        fs::remove_dir_all(unpacked)?;
        let by_hand_s = timed(|| restore_by_hand(self.cluster.hosts(), &members.join(",")))?;
        self.note(stage, BY_HAND, by_hand_s);

        let run = Run::of(stage, file, &["restore", &backup])?;
        let (_, all_s) = run.times_s("stepStands", "serving")?;
        let (stopped_s, _) = run.times_s("stepStarted", "restoreStopped")?;
        self.note(stage, "`quorate restore` until every `/readyz`, s", all_s);
        self.note(stage, RESTORE, all_s - stopped_s);
        run.say_steps(stage);
        self.cluster.judge(stage, &NODES)
    }

    /// The recovery by hand comes first, and is undone.
    fn recover(&mut self, stage: &mut Stage, file: &str) -> Result<()> {
        let (kubeconfig, server) = (
            Kubeconfig::load(&stage.directory.join("kubeconfig"))?,
            self.server(SOURCE)?,
        );
        let hosts = self.cluster.hosts();
        send(stage, file, SOURCE, &stage.bundle.join("bin/etcdutl"))?;
        destroy(stage, file, &["cp-1", "cp-3"])?;
        let url = format!("https://{}:2380", server.ip());
        let began = SystemTime::now();
        hosts.run(SOURCE, &format!("{STOP}; cd /var/lib/etcd
             /root/etcdutl snapshot restore member/snap/db --skip-hash-check --data-dir by-hand --name {SOURCE} --initial-cluster {SOURCE}={url} \
             --initial-cluster-token by-hand --initial-advertise-peer-urls {url} --bump-revision 100000 --mark-compacted
             mv member old; mv by-hand/member member; systemctl start kubelet"))?;
        let by_hand = first_write(&kubeconfig, server)?.duration_since(began)?;
        hosts.run(SOURCE, &format!("{STOP}; cd /var/lib/etcd; rm -r member by-hand; mv old member; systemctl start kubelet"))?;
        self.note(stage, RECOVER_BY_HAND, by_hand.as_secs_f64());

        let (began, mut run) = (SystemTime::now(), None);
        let written = beside(
            |_| first_write(&kubeconfig, server),
            || Run::of(stage, file, &["recover"]).map(|ended| run = Some(ended)),
        )?;
        let (run, written_s) = (
            run.context("it has ended")?,
            written.duration_since(began)?.as_secs_f64(),
        );
        // The journal begins with the confirmation.
        let confirmed_ms = run
            .entries
            .iter()
            .filter_map(|entry| entry["at"].as_u64()?.checked_sub(run.began_ms))
            .min();
        self.note(
            stage,
            RECOVER,
            written_s - confirmed_ms.context("there is no journal")? as f64 / 1000.0,
        );
        self.note(
            stage,
            "`quorate recover` until the first write, s",
            written_s,
        );
        self.note(
            stage,
            "`quorate recover` until three nodes serve, s",
            run.times_s("stepStands", "serving")?.1,
        );
        run.say_steps(stage);
        self.cluster.judge(stage, &NODES)
    }
}

/// Like Quorate, this kills the API server instead of draining it.
const STOP: &str = r#"systemctl stop kubelet
        for name in kube-apiserver kube-controller-manager kube-scheduler etcd; do
            for id in $(ctr -n k8s.io containers list -q "labels.\"io.kubernetes.container.name\"==$name"); do
                ctr -n k8s.io tasks kill -s SIGKILL $id || true
            done
        done
        timeout 60 sh -c 'while pgrep -x "etcd|kube-apiserver"; do sleep 0.05; done'"#;

/// Copies a file into /root of a node.
fn send(stage: &Stage, file: &str, node: &str, from: &std::path::Path) -> Result<()> {
    let name = from.file_name().unwrap_or_default().display();
    let receive = format!("cat >/root/{name} && chmod 700 /root/{name}");
    let mut ssh = stage.command(&["local", "ssh", node, "-f", file, "--", &receive]);
    let output = finish_with(&mut ssh, fs::File::open(from)?.into())?;
    ensure!(output.status.success(), "{}", said(&output));
    Ok(())
}

/// The steps of Kubernetes' and etcd's documentation, each on all nodes at once.
fn restore_by_hand(hosts: &Bare, members: &str) -> Result<()> {
    on_all(hosts, STOP)?;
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

    /// Prints when each step began, and how long it took.
    fn say_steps(&self, stage: &Stage) {
        let step = |entry: &Value| {
            let told = &entry["event"];
            let state = told["step"]["ensure"]["host"].as_object()?.keys().next()?;
            let took_ms = told["took_ms"].as_u64()?;
            let began_ms = entry["at"].as_u64()?.checked_sub(self.began_ms + took_ms)?;
            Some((
                began_ms,
                took_ms,
                format!("{state} on {}", told["step"]["on"]["host"].as_str()?),
            ))
        };
        for (began_ms, took_ms, what) in BTreeSet::from_iter(self.entries.iter().filter_map(step)) {
            stage.say(&format!("at {began_ms:>6} ms, for {took_ms:>6} ms: {what}"));
        }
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

/// A function that creates a ConfigMap through this API server, or through the endpoint.
fn writer(kubeconfig: &Kubeconfig, server: Option<SocketAddr>) -> Result<impl Fn() -> bool> {
    const PATH: &str = "/api/v1/namespaces/default/configmaps";
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build()?;
    let client = runtime.block_on(async { Client::new(kubeconfig, server) })?;
    let object =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "gap-"}});
    Ok(move || {
        runtime
            .block_on(client.create(PATH, &object, Duration::from_secs(5)))
            .is_ok()
    })
}

/// When an API server that is down accepts a write again.
fn first_write(kubeconfig: &Kubeconfig, server: SocketAddr) -> Result<SystemTime> {
    let (write, began) = (writer(kubeconfig, Some(server))?, Instant::now());
    while !write() {
        ensure!(
            began.elapsed() < Duration::from_secs(300),
            "the API did not return"
        );
        std::thread::sleep(PAUSE * 10);
    }
    Ok(SystemTime::now())
}

/// Writes to these servers in turn, and stays with one until it has acknowledged. Returns the longest time between two acknowledgements.
fn longest_gap_ms(
    kubeconfig: &Kubeconfig,
    servers: &[Option<SocketAddr>],
    pause: Duration,
    ending: &Ending,
) -> Result<f64> {
    let mut writers = servers
        .iter()
        .map(|server| writer(kubeconfig, *server))
        .collect::<Result<Vec<_>>>()?;
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while !ending.comes_within(pause) {
        if writers[0]() {
            writers.rotate_left(1);
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    Ok(longest.max(last.elapsed()).as_secs_f64() * 1000.0)
}
