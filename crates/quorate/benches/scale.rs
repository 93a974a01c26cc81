//! Measures `quorate status`, `quorate apply` and `quorate lock take` with nothing to do, and `quorate replace`, for a cluster of a given number of
//! nodes. With the argument `manifest`, its pod network comes from a manifest of 4 MiB.
//!
//! The real command line runs against in-memory hosts with virtual time, so that the result includes no waiting.
//! `cargo xtask bench scale` runs this program for each size in a separate process, and reads the line that it prints.

#[path = "../tests/lab/mod.rs"]
mod lab;

use std::{ffi::OsString, fs, io, path::Path, time::Instant};

use quorate::{
    console::{Console, Terminal},
    run_in,
};
use quorate_plan::spec;
use quorate_testkit::fixture::node;

use lab::Lab;

const CONTROL_PLANE_NODES: usize = 3;
const MANIFEST_BYTES: usize = 4 << 20;

fn main() {
    // Cargo adds other arguments.
    let nodes = std::env::args().skip(1).find_map(|word| word.parse().ok());
    let nodes: usize = nodes.unwrap_or(50);
    let has_manifest = std::env::args().any(|word| word == "manifest");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(measure(nodes, has_manifest));
}

async fn measure(nodes: usize, has_manifest: bool) {
    let temporary = tempfile::tempdir().expect("a directory");
    let cni = if has_manifest {
        // 32 bytes, with characters that JSON escapes.
        let line = "  - { name: \"abc\", value: 'b' }\n";
        let manifest = line.repeat(MANIFEST_BYTES / line.len());
        fs::write(temporary.path().join("cni.yaml"), manifest).expect("a manifest");
        "{ manifest: cni.yaml }"
    } else {
        "flannel"
    };
    let lab = Lab::with_file(temporary.path(), "large.yaml", &file(1, cni));
    let place = temporary.path().join("large.yaml");
    run(&lab, &["apply", "--yes"], &place).await;
    // Only one worker has joined. The others are copies of it.
    let text = file(nodes - CONTROL_PLANE_NODES, cni);
    fs::write(&place, &text).expect("a cluster file");
    let (spec, _) = spec::parse(&text, "large.yaml").expect("a good cluster file");
    lab.shared
        .change(|world| world.know_like(&spec, &node("w-1")));
    let mut line = format!("{{\"nodes\":{nodes}");
    let lock = temporary.path().join("lock").display().to_string();
    let commands: [&[&str]; 4] = [
        &["status"],
        &["apply", "--yes"],
        // A play without changes runs only this and `status`.
        &["lock", "take", "--out", &lock],
        &["replace", "cp-3", "--yes"],
    ];
    for words in commands {
        let name = words[0];
        let effects = lab.shared.effects();
        // Resets the peak memory usage, so that it only includes this command.
        fs::write("/proc/self/clear_refs", "5").expect("this process may forget its peak");
        let (before, began) = (memory_kib("VmRSS:"), Instant::now());
        run(&lab, words, &place).await;
        let took = began.elapsed();
        let more = memory_kib("VmHWM:").saturating_sub(before);
        let has_acted = lab.shared.effects() != effects;
        assert_eq!(has_acted, name == "replace", "whether `{name}` has acted");
        line += &format!(",\"{name}\":{{\"us\":{},\"kib\":{more}}}", took.as_micros());
    }
    assert_eq!(lab.shared.violations(), Vec::<String>::new());
    println!("{line}}}");
}

fn file(workers: usize, cni: &str) -> String {
    let hosts = |prefix: &str, count: usize, network: u8| -> String {
        let host = |n: usize| {
            let (high, low) = (n / 200, n % 200 + 10);
            format!("  - {{ name: {prefix}-{n}, address: 10.{network}.{high}.{low} }}\n")
        };
        (1..=count).map(host).collect()
    };
    format!(
        "apiVersion: quorate/v1\nname: large\nbackups: false\ncontrolPlane:\n  hosts:\n{}workers:\n  hosts:\n{}\
         endpoint:\n  host: api.example.org\n  balancer:\n    hosts:\n    - {{ name: lb-1, address: 10.3.0.1 }}\n    - {{ name: lb-2, address: 10.3.0.2 }}\n\
         provider: {{ kind: ssh }}\ncomponents: {{ source: bundle, path: bundle }}\n\
         network: {{ cni: {cni}, pods: 10.128.0.0/12 }}\n",
        hosts("cp", CONTROL_PLANE_NODES, 1),
        hosts("w", workers, 2),
    )
}

async fn run(lab: &Lab, words: &[&str], file: &Path) {
    let (out, err) = (tempfile::tempfile(), tempfile::tempfile());
    let (out, mut err) = (out.expect("a file"), err.expect("a file"));
    let told = err.try_clone().expect("the same file");
    let mut console = Console::of(
        Box::new(out),
        Box::new(told),
        Box::new(io::empty()),
        Terminal::default(),
    );
    let arguments = ["quorate"].iter().chain(words).chain(&["-f"]);
    let arguments = arguments.map(OsString::from).chain([file.into()]);
    let exit = run_in(arguments, &mut console, &lab).await;
    if exit.code() != 0 {
        use io::{Read as _, Seek as _};
        let mut text = String::new();
        err.rewind().expect("a file");
        err.read_to_string(&mut text).expect("text");
        panic!("{words:?} ended with {}: {text}", exit.code());
    }
}

/// A value in KiB from this process's status.
fn memory_kib(name: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    let number = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
    number.expect("a number of KiB")
}
