//! What has to work without an alarm.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::Result;
use serde_json::Value;

use super::{
    cluster::{CONTROL_PLANE, Cluster, NAME, NETWORK},
    receiver::TOKEN,
};
use crate::harness::{
    images::unpack_package,
    programs::shell,
    stage::{Stage, said},
};

/// Runs the scenario `monitor-rules`.
pub fn rules(stage: &mut Stage) -> Result<()> {
    unpack_package(stage, "prometheus")?;
    let runbooks = fs::read_to_string("docs/reference/alerts.md")?;
    for name in ["alerts", "control-plane"] {
        let test = fs::canonicalize(format!("monitoring/{name}.test.yaml"))?;
        shell(
            stage,
            &format!("usr/bin/promtool test rules '{}'", test.display()),
        )?;
        let (rules, test) = (
            fs::read_to_string(format!("monitoring/{name}.yaml"))?,
            fs::read_to_string(test)?,
        );
        for alert in rules
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: "))
        {
            let has_runbook = rules.contains(&format!("alerts.md#{}\n", alert.to_lowercase()))
                && runbooks.contains(&format!("## {alert}\n"));
            stage.check(
                &format!("{alert} has a test and a runbook"),
                has_runbook && test.contains(alert),
            );
        }
    }
    Ok(())
}

/// Runs the scenario `monitor-quiet`.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let began = Instant::now();
    test_messages(stage, cluster)?;
    metrics(stage, cluster)?;
    cost(stage, cluster)?;
    no_url_outside(stage, cluster)?;
    // The time is what is tested.
    stage.wait("ten minutes have passed", Duration::from_secs(610), |_| {
        began.elapsed().as_secs() >= 600
    });
    stage.succeed(
        &[
            &["reboot", "--yes", "-f", &cluster.file][..],
            &CONTROL_PLANE,
        ]
        .concat(),
    )?;
    no_alarm(stage, cluster, began)
}

/// Runs the scenario `monitor-drill`.
pub fn drill(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let began = Instant::now();
    stage.succeed(&[
        "drill",
        "run",
        "isolate",
        "--target",
        "cp-1",
        "-f",
        &cluster.file,
    ])?;
    no_alarm(stage, cluster, began)
}

/// Checks that the monitors detected an operation's disturbance, and that no message or alert was sent.
fn no_alarm(stage: &mut Stage, cluster: &Cluster, began: Instant) -> Result<()> {
    cluster.await_health(stage);
    let (receiver, range) = (
        &cluster.receiver,
        format!("[{}s]", began.elapsed().as_secs()),
    );
    let mut statuses = receiver.fields("webhook", began, "/status");
    statuses.retain(|status| status != "test");
    stage.check_eq("no message has gone out", &statuses, &Vec::new());
    let fired = cluster.query(&format!(
        r#"count_over_time(ALERTS{{alertstate="firing"}}{range})"#
    ))?;
    stage.check(
        "no alert has fired",
        fired.is_empty() && receiver.calls("alertmanager", began).is_empty(),
    );
    let delayed = cluster.query(&format!(
        "max(max_over_time(quorate_alerts_delayed{range}))"
    ))?;
    stage.check_eq(
        "the disturbance was seen, and explained",
        &delayed,
        &vec![1.0],
    );
    let beats = Vec::from_iter(
        receiver
            .calls("heartbeat", began)
            .into_iter()
            .map(|(at, _)| at),
    );
    let gap = beats
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .max()
        .unwrap_or(Duration::MAX);
    stage.check(
        &format!("the longest pause of the heartbeat, {gap:.0?}, is below three minutes"),
        gap.as_secs() < 180,
    );
    cluster.show(stage);
    Ok(())
}

fn test_messages(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let (began, test) = (Instant::now(), ["monitor", "test", "-f", &cluster.file]);
    cluster.receiver.reject(1);
    let failed = stage.quorate(&test)?;
    stage.say(&said(&failed));
    stage.check(
        "a rejected test fails",
        failed.status.code() == Some(4) && said(&failed).contains("503"),
    );
    let notice = "its last call of the webhook has failed: the server answers 503";
    stage.check(
        "`status` reports it",
        said(&stage.quorate(&["status", "-f", &cluster.file])?).contains(notice),
    );
    stage.succeed(&test)?;
    stage.check_eq(
        "the messages arrive",
        &cluster.receiver.fields("webhook", began, "/status"),
        &vec!["test".to_owned(); 5],
    );
    stage.check(
        "the notice is gone",
        !said(&stage.quorate(&["status", "-f", &cluster.file])?).contains(notice),
    );
    Ok(())
}

fn metrics(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let dashboard: Value = serde_json::from_str(&fs::read_to_string("monitoring/dashboard.json")?)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    for target in list(&dashboard["panels"])
        .iter()
        .flat_map(|panel| list(&panel["targets"]))
    {
        let query = target["expr"]
            .as_str()
            .unwrap_or_default()
            .replace("$cluster", NAME);
        stage.check(
            &format!("`{query}` has a value"),
            !cluster.query(&query)?.is_empty(),
        );
    }
    let of_status = String::from_utf8(
        stage
            .succeed(&["status", "-o", "prometheus", "-f", &cluster.file])?
            .stdout,
    )?;
    let of_node = cluster
        .hosts
        .run("cp-2", "cat /var/lib/prometheus/node-exporter/quorate.prom")?;
    stage.say(&of_node);
    let is_volatile = |line: &&str| {
        ["check_timestamp", "free_bytes", "database_bytes"]
            .iter()
            .any(|word| line.contains(word))
            && !line.starts_with('#')
    };
    let missing = Vec::from_iter(
        of_status
            .lines()
            .filter(|line| !is_volatile(line) && !of_node.contains(line)),
    );
    stage.check_eq("a node has the metrics of `status`", &missing, &Vec::new());
    fs::write(stage.directory.join("metrics"), of_node)?;
    shell(stage, "usr/bin/promtool check metrics <metrics")?;

    cluster.await_value(stage, r#"sum(up{job!="node"})"#, 13.0);
    let reads = |from| {
        cluster
            .hosts
            .holds(from, &format!("curl -sf -m 5 {NETWORK}11:2381/metrics"))
    };
    stage.check(
        "only the given network reads the components' metrics",
        reads("w-1") && !reads("cp-2"),
    );
    Ok(())
}

/// Prints the processor time and the memory of a run, with the programs that it starts.
fn cost(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    unpack_package(stage, "time")?;
    cluster.copy(stage, "cp-3", "usr/bin/time")?;
    let run = "/usr/bin/time -f 'a run: %U s user, %S s system, %M KiB' $(sed -n 's/^ExecStart=//p' /etc/systemd/system/quorate-monitor.service) 2>&1";
    stage.say(&cluster.hosts.run("cp-3", &[run; 5].join("\n"))?);
    Ok(())
}

fn no_url_outside(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    stage.succeed(&["status", "--report", "report.tar.gz", "-f", &cluster.file])?;
    stage.check(
        "the report has no URL",
        !shell(stage, "tar xOf report.tar.gz")?.contains(TOKEN),
    );
    let here = shell(
        stage,
        &format!(
            "find . -type f -size -20M ! -path './usr/*' ! -path './srv/*' ! -name files.tar -exec zgrep -l {TOKEN} {{}} + | sort"
        ),
    )?;
    stage.check_eq(
        "here only their own files have them",
        &here.as_str(),
        &"./heartbeat\n./webhook\n",
    );
    let there = cluster.hosts.run(
        "cp-1",
        &format!("journalctl | grep {TOKEN} || true; grep -rlI -D skip {TOKEN} /etc /run/quorate /var/lib/quorate /var/lib/prometheus /var/log | xargs stat -c '%a %n'"),
    )?;
    stage.check_eq(
        "on a node only root's file has them",
        &there.as_str(),
        &"600 /var/lib/quorate/monitor-urls.json\n",
    );
    Ok(())
}
