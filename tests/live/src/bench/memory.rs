//! The second part of `cargo xtask bench snapshot`: the memory that a backup and a restore need, for databases of several sizes. One
//! control-plane node is enough for that, and needs a third of the disk space.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use crate::{
    backup::continuity::{Ending, beside},
    harness::{bare::Bare, judge::ETCDCTL, stage::Stage},
};

pub const NAME: &str = "bench-memory";

const NODE: &str = "cp-1";

/// Each value needs one process of etcdctl, so large ones fill the database much faster.
pub(super) const VALUE_MIB: usize = 4;

pub(super) const SETTINGS: &str =
    "etcd: { extraArgs: { quota-backend-bytes: 8589934592, max-request-bytes: 8388608 } }\n";

/// The kind of process that `quorate node` is.
pub const ON_HOST: &str = "Quorate on a host";

/// The pause between two readings of memory.
const PAUSE: Duration = Duration::from_millis(20);

/// Runs the benchmark.
pub fn run(stage: &mut Stage) -> Result<()> {
    let sizes = std::env::var("QUORATE_MEMORY_MIB").context("QUORATE_MEMORY_MIB is not set")?;
    let file = stage.local_cluster(NAME, "172.31.132.0/24", 1, 0)?;
    fs::write(&file, fs::read_to_string(&file)? + SETTINGS)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let hosts = Bare::open(NAME)?;
    let mut values = 0;
    for size in sizes.split(',') {
        let wanted = size.parse::<usize>()?.div_ceil(VALUE_MIB).max(values);
        fill(&hosts, values, wanted)?;
        values = wanted;
        stage.say(&format!("etcd has {} MiB of values", values * VALUE_MIB));
        let backup = measure(stage, &["backup", "create", "-f", &file])?;
        measure(stage, &["restore", &backup, "--yes", "-f", &file])?;
        // The model does not know a restored cluster.
        stage.tell(NAME, Happened::ByHand);
        let count = format!(
            "{ETCDCTL} --command-timeout 60s get --prefix /quorate-bench/ --count-only -w fields"
        );
        let found = hosts.run(NODE, &count)?;
        stage.check(
            &format!("the restored etcd has {values} values"),
            found.contains(&format!("\"Count\" : {values}\n")),
        );
    }
    Ok(())
}

/// Adds values of random text, until etcd has the wanted number.
pub(super) fn fill(hosts: &Bare, present: usize, wanted: usize) -> Result<()> {
    // zstd's window is smaller than one value, so the repetition does not help it.
    let script = format!(
        "head -c {} /dev/urandom | base64 -w0 >/run/value
         for key in $(seq {} {wanted}); do
             {ETCDCTL} --command-timeout 60s --max-request-bytes 8388608 put /quorate-bench/$key </run/value
         done",
        (VALUE_MIB << 20) / 4 * 3,
        present + 1
    );
    hosts.run(NODE, &script).map(drop)
}

/// Runs a command of Quorate, and reports its time and memory. Returns its standard output.
fn measure(stage: &mut Stage, command: &[&str]) -> Result<String> {
    let (began, mut printed) = (Instant::now(), Vec::new());
    let peaks = beside(peaks_mib, || {
        printed = stage.succeed(command)?.stdout;
        Ok(())
    })?;
    let (what, time_s) = (command[0], began.elapsed().as_secs());
    stage.say(&format!("the {what} took {time_s} s"));
    for (process, mib) in peaks {
        stage.say(&format!(
            "peak memory of the {what}: {process}, {mib:.0} MiB"
        ));
    }
    Ok(String::from_utf8(printed)?.trim().to_owned())
}

/// The highest resident memory of each kind of process that takes part in a backup or restore. This machine sees the processes of local hosts.
fn peaks_mib(ending: Ending) -> Result<BTreeMap<&'static str, f64>> {
    let mut peaks = BTreeMap::new();
    while !ending.comes_within(PAUSE) {
        raise_peaks(&mut peaks)?;
    }
    Ok(peaks)
}

/// Reads the processes once, and keeps the highest `VmHWM` of each kind, in MiB.
pub fn raise_peaks(peaks: &mut BTreeMap<&'static str, f64>) -> Result<()> {
    for process in fs::read_dir("/proc")?.flatten() {
        // Other entries, and processes that have ended meanwhile, have no text.
        let read = |name| fs::read_to_string(process.path().join(name)).unwrap_or_default();
        let Some(kind) = kind_of(&read("cmdline")) else {
            continue;
        };
        let status = read("status");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        let peak = peaks.entry(kind).or_insert(0.0_f64);
        *peak = peak.max(kib.unwrap_or_default() / 1024.0);
    }
    Ok(())
}

fn kind_of(command_line: &str) -> Option<&'static str> {
    let mut words = command_line.split('\0');
    let (path, verb) = (words.next()?, words.next()?);
    let program = path.rsplit('/').next()?;
    let is_copy = path.starts_with("/var/lib/quorate/");
    match (program, verb) {
        ("etcd", _) if is_copy => Some("the temporary etcd"),
        ("etcdutl", _) if is_copy => Some("etcdutl"),
        (_, "node") if program.starts_with("quorate") => Some(ON_HOST),
        (_, "backup" | "restore") if program.starts_with("quorate") => {
            Some("Quorate on the operator's machine")
        }
        _ => None,
    }
}
