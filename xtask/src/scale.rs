//! `cargo xtask bench scale`: checks whether time and memory grow faster than the number of nodes. Start at [`run`]. The measured program is
//! `crates/quorate/benches/scale.rs`.

use std::process::ExitCode;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::build;

/// Numbers of nodes: an ordinary cluster, and ten times as many.
const SIZES: [u32; 2] = [50, 500];

/// The benchmark's output for one number of nodes.
#[derive(Debug, Deserialize)]
struct Measured {
    status: Cost,
    apply: Cost,
    lock: Cost,
    replace: Cost,
}

impl Measured {
    fn rows(&self) -> [(&'static str, Cost); 4] {
        [
            ("status", self.status),
            ("apply, nothing to do", self.apply),
            ("lock take, no steps", self.lock),
            ("replace", self.replace),
        ]
    }
}

/// Time and memory of one command.
#[derive(Clone, Copy, Debug, Deserialize)]
struct Cost {
    us: u64,
    kib: u64,
}

impl Cost {
    fn least(self, other: Self) -> Self {
        Self {
            us: self.us.min(other.us),
            kib: self.kib.min(other.kib),
        }
    }
}

/// Measures each size `rounds` times. Prints the lowest values and their ratio. Then measures the larger size once with a large CNI manifest.
///
/// # Errors
/// If the build or a command fails.
pub fn run(rounds: u16) -> Result<ExitCode> {
    let [small, large] = SIZES;
    let (few, many) = (measure(small, &[], rounds)?, measure(large, &[], rounds)?);
    println!(
        "nodes: {small} and {large}, {} times as many",
        large / small
    );
    println!(
        "{:<22} {:>12} {:>12} {:>8}",
        "",
        format!("{small} nodes"),
        format!("{large} nodes"),
        "ratio"
    );
    for ((name, few), (_, many)) in few.rows().into_iter().zip(many.rows()) {
        let row = |what: &str, few: f64, many: f64, unit: &str| {
            println!(
                "{:<22} {:>12} {:>12} {:>8.1}",
                what,
                format!("{few:.1} {unit}"),
                format!("{many:.1} {unit}"),
                many / few.max(0.1)
            );
        };
        row(name, few.us as f64 / 1e3, many.us as f64 / 1e3, "ms");
        row(
            "  memory at most",
            few.kib as f64 / 1024.0,
            many.kib as f64 / 1024.0,
            "MiB",
        );
    }
    println!("{large} nodes and a CNI manifest of 4 MiB, one round");
    for (name, cost) in measure(large, &["manifest"], 1)?.rows() {
        let (ms, mib) = (cost.us as f64 / 1e3, cost.kib as f64 / 1024.0);
        println!("{name:<22} {ms:>9.1} ms {mib:>8.1} MiB");
    }
    Ok(ExitCode::SUCCESS)
}

fn measure(nodes: u32, more: &[&str], rounds: u16) -> Result<Measured> {
    let mut least: Option<Measured> = None;
    for _ in 0..rounds {
        let nodes = nodes.to_string();
        let output = build::static_cargo(&["bench", "--bench", "scale"])?
            .args(["--", &nodes])
            .args(more)
            .stderr(std::process::Stdio::inherit())
            .output()?;
        anyhow::ensure!(
            output.status.success(),
            "the benchmark of {nodes} nodes failed"
        );
        let text = String::from_utf8(output.stdout)?;
        let line = text.lines().rfind(|line| line.starts_with('{'));
        let now: Measured = serde_json::from_str(line.context("the benchmark printed no result")?)?;
        least = Some(match least {
            None => now,
            Some(before) => Measured {
                status: before.status.least(now.status),
                apply: before.apply.least(now.apply),
                lock: before.lock.least(now.lock),
                replace: before.replace.least(now.replace),
            },
        });
    }
    least.context("no round was asked for")
}
