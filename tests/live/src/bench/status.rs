//! How long `status` and `check` take on a healthy cluster, in turn with the `status` of the last release. Start at [`run`].

use std::time::Instant;

use anyhow::Result;

use crate::{harness::stage::Stage, release::earlier_release::as_earlier};

/// Runs of each `status` in a round, which has one `check`.
const RUNS: usize = 4;

/// Runs the benchmark `bench-status`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster("bench-status", "172.31.121.0/24", 3, 1)?;
    // Both releases know a cluster of the earlier one.
    as_earlier(stage, |stage| {
        stage.succeed(&["apply", "--yes", "-f", &file])
    })?;
    let timed = |stage: &mut Stage, command| {
        let began = Instant::now();
        stage.succeed(&[command, "-f", &file])?;
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    // The first run uploads the program.
    timed(stage, "check")?;
    let (mut earlier_s, mut status_s, mut check_s) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..super::rounds(5)? {
        for _ in 0..RUNS {
            earlier_s.push(as_earlier(stage, |stage| timed(stage, "status"))?);
            status_s.push(timed(stage, "status")?);
        }
        check_s.push(timed(stage, "check")?);
    }
    println!("| command | median, s | range, s |\n|---|---|---|");
    for (name, mut all) in [
        ("`status` of the last release", earlier_s),
        ("`status`", status_s),
        ("`check`", check_s),
    ] {
        all.sort_by(f64::total_cmp);
        let (median, last) = (all[all.len() / 2], all[all.len() - 1]);
        println!("| {name} | {median:.2} | {:.2} to {last:.2} |", all[0]);
    }
    Ok(())
}
