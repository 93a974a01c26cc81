//! Kubernetes' own conformance suite on a cluster that `quorate apply` made. Start at [`run`].

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::{conformance_images, conformance_suite::Suite};
use crate::harness::{
    judge::Api,
    programs::{finish_with, follow},
    stage::{Stage, said, tail},
};

/// Specs that every conformant cluster must pass. [`SKIP`] leaves out those that need the cluster for themselves or disrupt it.
const FOCUS: &str = r"\[Conformance\]";
const SKIP: &str = r"\[Serial\]|\[Disruptive\]";

/// With fewer specs the suite did not run completely. Kubernetes 1.35 has 412.
const SPECS_MIN: usize = 400;

/// Parallel processes. Specs mostly wait for containers, so that two cores can run more than two at a time.
const PROCESSES: &str = "8";

/// Specs that may fail once and pass when they are repeated. Many have timeouts of a few seconds, which two cores with five hosts sometimes exceed.
const REPEATED_MAX: usize = 8;

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let suite = Suite::build(stage)?;
    let file = stage.local_cluster("live-conform", "172.31.90.0/24", 3, 2)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let api = Api::of(stage, &file, None)?;
    let ready = api.ready(stage)?.len();
    stage.check_eq("all nodes are Ready (kubectl)", &ready, &5);

    let images = conformance_images::archive(stage, &suite)?;
    for worker in ["w-1", "w-2"] {
        import(stage, &suite, &file, worker, &images)?;
    }
    fs::remove_file(images)?;
    specs(stage, &suite)
}

/// Imports the images on a node. Pods of specs do not run on control-plane nodes.
fn import(stage: &Stage, suite: &Suite, file: &str, node: &str, images: &Path) -> Result<()> {
    let all = suite.images()?;
    let pause = all.iter().find(|name| name.contains("/pause:"));
    let pause = pause.context("the suite names a pause image")?;
    // The node already has the pause image, under the name that the bundle uses.
    let script = format!(
        "ctr -n k8s.io images import - && ctr -n k8s.io images tag --force {} {pause}",
        stage.image("pause")?
    );
    let mut command = stage.command(&["local", "ssh", node, "-f", file, "--", &script]);
    let output = finish_with(&mut command, File::open(images)?.into())?;
    if !output.status.success() {
        bail!("{node} does not import images: {}", said(&output));
    }
    stage.say(&format!("{node} has the images of the specs"));
    Ok(())
}

/// Runs the specs and judges their report.
fn specs(stage: &mut Stage, suite: &Suite) -> Result<()> {
    let log = suite.program("log.txt");
    let report = suite.program("report.json");
    if report.exists() {
        fs::remove_file(&report)?;
    }
    let mut ginkgo = Command::new(suite.program("ginkgo"));
    ginkgo
        .args([
            "run",
            "--no-color",
            "--silence-skips",
            "--timeout=60m",
            "--flake-attempts=2",
        ])
        .args(["--procs", PROCESSES, "--focus", FOCUS, "--skip", SKIP])
        .args(["--json-report=report.json", "--junit-report=report.xml"])
        .arg("--output-dir")
        .arg(&suite.directory)
        .arg(suite.program("e2e.test"))
        .args(["--", "--provider=skeleton", "--disable-log-dump"])
        .arg("--kubeconfig")
        .arg(stage.directory.join("kubeconfig"))
        .arg("--kubectl-path")
        .arg(stage.bundle.join("bin/kubectl"));
    stage.surroundings(&mut ginkgo);
    let status = follow(&mut ginkgo, &log, || {
        let text = fs::read_to_string(&log).unwrap_or_default();
        stage.say(&progress(&text));
    })?;
    stage.say(&format!(
        "the suite ended ({status}); its reports are in {}",
        suite.directory.display()
    ));
    let Ok(report) = fs::read(&report) else {
        let text = fs::read_to_string(&log)?;
        bail!("the suite wrote no report:\n{}", tail(&text, 40));
    };
    judge(stage, &serde_json::from_slice(&report)?);
    Ok(())
}

/// Progress of the suite, from ginkgo's output.
fn progress(log: &str) -> String {
    let all = log
        .split_once("Will run ")
        .and_then(|(_, rest)| rest.split_whitespace().next())
        .unwrap_or("?");
    let failed = log.matches("\n• [FAILED]").count();
    format!(
        "{} of {all} specs ran, {failed} failed",
        log.matches('•').count()
    )
}

/// A spec of the report, or a setup or cleanup step of the suite.
struct Spec {
    name: String,
    state: String,
    /// Why it failed, or why it skipped itself.
    message: String,
    attempts: u64,
}

impl Spec {
    fn of(report: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let containers = report["ContainerHierarchyTexts"].as_array();
        let mut name: Vec<String> = containers.into_iter().flatten().map(text).collect();
        name.push(text(&report["LeafNodeText"]));
        if report["LeafNodeType"] != "It" {
            name.push(text(&report["LeafNodeType"]));
        }
        let message = text(&report["Failure"]["Message"]);
        Self {
            name: name.join(" ").trim().to_owned(),
            state: text(&report["State"]),
            message: message.split_whitespace().collect::<Vec<_>>().join(" "),
            attempts: report["NumAttempts"].as_u64().unwrap_or(0),
        }
    }

    /// Whether [`FOCUS`] and [`SKIP`] left this spec out. A spec that skips itself gives a reason and does not count as passed.
    fn left_out(&self) -> bool {
        self.state == "skipped" && self.message.is_empty()
    }
}

/// Checks that every spec passed, and that there were enough of them.
fn judge(stage: &mut Stage, report: &Value) {
    let reports = report[0]["SpecReports"].as_array();
    let specs: Vec<Spec> = reports
        .into_iter()
        .flatten()
        .map(Spec::of)
        .filter(|spec| !spec.left_out())
        .collect();
    let conformance = |spec: &&Spec| spec.name.contains("[Conformance]");
    let ran = specs.iter().filter(conformance).count();
    stage.check(
        &format!("at least {SPECS_MIN} specs ran: {ran}"),
        ran >= SPECS_MIN,
    );
    for spec in specs.iter().filter(|spec| spec.state != "passed") {
        let message: String = spec.message.chars().take(300).collect();
        stage.check(&format!("{}: {}: {message}", spec.name, spec.state), false);
    }
    let passed = specs.iter().filter(|spec| spec.state == "passed");
    let passed: Vec<&Spec> = passed.filter(conformance).collect();
    let repeated = passed.iter().filter(|spec| spec.attempts > 1);
    for spec in repeated.clone() {
        stage.say(&format!("passed when repeated: {}", spec.name));
    }
    let repeated = repeated.count();
    stage.check(
        &format!("at most {REPEATED_MAX} specs had to be repeated: {repeated}"),
        repeated <= REPEATED_MAX,
    );
    stage.check_eq("specs that passed", &passed.len(), &ran);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_spec_that_skips_itself_is_not_left_out() {
        let report = |message: &str| {
            json!({
                "ContainerHierarchyTexts": ["[sig-node] Pods"],
                "LeafNodeType": "It",
                "LeafNodeText": "should run [Conformance]",
                "State": "skipped",
                "Failure": { "Message": message },
            })
        };
        assert!(Spec::of(&report("")).left_out());
        let skipped = Spec::of(&report("needs\n  three nodes"));
        assert!(!skipped.left_out());
        assert_eq!(skipped.name, "[sig-node] Pods should run [Conformance]");
        assert_eq!(skipped.message, "needs three nodes");
    }

    #[test]
    fn progress_is_read_from_what_ginkgo_prints() {
        let log = "Will run 412 of 7355 specs\n••••\n---\n• [FAILED] [87.2 seconds]\n[sig-node] a\n---\n••";
        assert_eq!(progress(log), "7 of 412 specs ran, 1 failed");
        assert_eq!(progress(""), "0 of ? specs ran, 0 failed");
    }
}
