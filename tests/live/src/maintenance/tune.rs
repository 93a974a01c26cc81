//! A running cluster gets short etcd timers and a short leader lease. The benchmark compares failovers before and after.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use crate::{
    bench::{replace::Figures, rounds},
    create::bring_up::healthy,
    harness::{
        judge::Api,
        load::Load,
        stage::{Stage, said},
    },
};

/// Runs the benchmark.
pub fn bench(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster("live-tune", "172.31.97.0/24", 3, 1)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let api = Api::of(stage, &file, None)?;
    let before = failovers(stage, &file, &api)?;
    tune(stage, &file, &api)?;
    let after = failovers(stage, &file, &api)?;
    for ((what, before), after) in ["write gap", "new pod runs"].iter().zip(before).zip(after) {
        let ratio = after.median / before.median;
        stage.say(&format!(
            "{what}: defaults {before}, tuned {after}, ratio {ratio:.2}"
        ));
    }
    Ok(())
}

/// Adds short timers to the cluster file, and runs `quorate tune` under load.
pub(super) fn tune(stage: &mut Stage, file: &str, api: &Api) -> Result<()> {
    let text = fs::read_to_string(file)?.replace("count: 3", "count: 3, leaderLeaseSeconds: 6");
    fs::write(file, with_timers(&text, "auto"))?;
    let load = Load::start(&api.kubeconfig)?;
    stage.wait("`auto` derives timers", Duration::from_secs(300), |stage| {
        std::thread::sleep(Duration::from_secs(3));
        stage
            .quorate(&["tune", "--plan-only", "-f", file])
            .is_ok_and(|plan| said(&plan).contains("--election-timeout="))
    });
    // These are its shortest ones. On a busy machine it chooses longer ones.
    fs::write(
        file,
        with_timers(&text, "{ heartbeatMs: 40, electionMs: 400 }"),
    )?;
    let parts = [("tuning", load.now())];
    let tuned = stage.succeed(&["tune", "--yes", "-f", file])?;
    stage.say(&said(&tuned));
    load.finish(stage, &parts)?;
    all_are_tuned(stage, file)
}

/// The text of a cluster file, which may have other keys for etcd, with these timers.
fn with_timers(text: &str, timers: &str) -> String {
    match text.split_once("\netcd: {") {
        Some((before, rest)) => format!("{before}\netcd: {{ timers: {timers},{rest}"),
        None => format!("{text}etcd: {{ timers: {timers} }}\n"),
    }
}

/// Checks that the processes of all control-plane nodes have the timers of [`tune`].
pub(super) fn all_are_tuned(stage: &mut Stage, file: &str) -> Result<()> {
    for node in ["cp-1", "cp-2", "cp-3"] {
        let arguments = stage.on_host(file, node, "cat /proc/[0-9]*/cmdline || true")?;
        let counts = [
            "--election-timeout=400\0",
            "--leader-elect-lease-duration=6s",
        ]
        .map(|flag| arguments.matches(flag).count());
        stage.check_eq(
            &format!("the processes on {node} have the timers"),
            &counts,
            &[1, 2],
        );
    }
    Ok(())
}

/// The write gap after etcd's leader loses power, and the time until a new pod runs after the leading controller manager does, in seconds.
fn failovers(stage: &mut Stage, file: &str, api: &Api) -> Result<[Figures; 2]> {
    let (mut gaps_s, mut pods_s) = (Vec::new(), Vec::new());
    for _ in 0..rounds(5)? {
        let report = stage.json(&[
            "drill",
            "run",
            "power-loss",
            "--before",
            "10",
            "--away",
            "3",
            "-f",
            file,
            "-o",
            "json",
        ])?;
        gaps_s.push(
            report["writes"]["longestGapMs"]
                .as_f64()
                .context("the drill reports no gap")?
                / 1e3,
        );
        stage.check(
            "the history has no violation",
            report["violations"].as_array().is_some_and(Vec::is_empty),
        );
        pods_s.push(new_pod_s(stage, file, api)?);
        stage.say(&format!("write gaps {gaps_s:.2?}, new pods {pods_s:.1?}"));
    }
    Ok([Figures::of(gaps_s), Figures::of(pods_s)])
}

fn new_pod_s(stage: &mut Stage, file: &str, api: &Api) -> Result<f64> {
    let kubectl =
        |stage: &Stage, line: &str| api.kubectl(stage, &line.split(' ').collect::<Vec<_>>());
    // This also waits until the leases of an earlier failure have expired.
    kubectl(
        stage,
        &format!("create deployment probe --image={}", stage.image("pause")?),
    )?;
    kubectl(stage, "rollout status deployment probe --timeout=120s")?;
    let holder = kubectl(
        stage,
        "-n kube-system get lease kube-controller-manager -o jsonpath={.spec.holderIdentity}",
    )?;
    let (node, _) = holder
        .split_once('_')
        .context("no controller manager leads")?;
    let lost = Instant::now();
    stage.succeed(&["local", "power-off", node, "-f", file])?;
    stage.wait(
        "the Deployment is scaled",
        Duration::from_secs(60),
        |stage| {
            kubectl(
                stage,
                "scale deployment probe --replicas=2 --request-timeout=1s",
            )
            .is_ok()
        },
    );
    kubectl(
        stage,
        "wait deployment probe --for=jsonpath={.status.readyReplicas}=2 --timeout=120s",
    )?;
    let took_s = lost.elapsed().as_secs_f64();
    kubectl(stage, "delete deployment probe")?;
    stage.succeed(&["local", "power-on", node, "-f", file])?;
    healthy(stage, file, Duration::from_secs(180))?;
    Ok(took_s)
}
