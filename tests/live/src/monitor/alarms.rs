//! Nodes are lost, and the operator learns of it.

use std::{
    fs,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::cluster::{CONTROL_PLANE, Cluster, NAME, WITHIN};
use crate::{
    create::bring_up::healthy,
    harness::stage::{Stage, said},
};

/// Waits for the message with this key, and for this alert in Alertmanager, until five minutes after `since`.
fn await_alarm(stage: &mut Stage, cluster: &Cluster, since: Instant, verdict: &str, alert: &str) {
    let (receiver, key) = (&cluster.receiver, format!("quorate/{NAME}/{verdict}"));
    let left = || WITHIN.saturating_sub(since.elapsed());
    stage.wait(&format!("the message {key} arrives"), left(), |_| {
        receiver.fields("webhook", since, "/key").contains(&key)
    });
    stage.wait(&format!("{alert} arrives"), left(), |_| {
        receiver
            .fields("alertmanager", since, "/groupLabels/alertname")
            .iter()
            .any(|name| name == alert)
    });
    for name in ["webhook", "alertmanager"] {
        for (at, body) in receiver.calls(name, since) {
            stage.say(&format!("after {:.0?}, {name}: {body}", at - since));
        }
    }
    // A run may have observed the cluster just before.
    let late = receiver.calls("heartbeat", since + Duration::from_secs(15));
    stage.check(
        "the heartbeat is missing",
        late.is_empty() && since.elapsed().as_secs() > 90,
    );
}

fn await_resolved(stage: &mut Stage, cluster: &Cluster) {
    let (receiver, since) = (&cluster.receiver, Instant::now());
    cluster.await_health(stage);
    for name in ["webhook", "alertmanager"] {
        stage.wait(&format!("{name} gets the resolution"), WITHIN, |_| {
            receiver
                .fields(name, since, "/status")
                .last()
                .is_some_and(|last| last == "resolved")
        });
    }
    cluster.show(stage);
}

/// Runs the scenario `monitor-loss`. The lost node is the usual sender, and the first message is rejected.
pub fn loss(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (receiver, since) = (&cluster.receiver, Instant::now());
    receiver.reject(1);
    cluster.hosts.power_off("cp-1")?;
    stage.tell(NAME, Happened::ByHand);
    await_alarm(
        stage,
        cluster,
        since,
        "no-redundancy",
        "QuorateNoRedundancy",
    );
    stage.check_eq(
        "the failed delivery was repeated",
        &receiver.rejects_left(),
        &0,
    );
    let text = receiver.fields("webhook", since, "/text").concat();
    stage.check(
        "the message has the cause and the next command",
        text.contains("Cause: cp-1: ") && text.contains("Next: run `quorate status`"),
    );
    let status = stage.quorate(&["status", "-f", &cluster.file])?;
    stage.say(&said(&status));
    stage.check(
        "that command says what to do about the node",
        !status.status.success() && said(&status).contains("next: start cp-1"),
    );
    cluster.hosts.power_on("cp-1")?;
    await_resolved(stage, cluster);
    let statuses = receiver.fields("webhook", since, "/status");
    stage.check_eq(
        "one message has gone out for each change",
        &statuses.join(" ").as_str(),
        &"firing resolved",
    );
    Ok(())
}

/// Runs the scenario `monitor-quorum`.
pub fn quorum(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (hosts, file) = (&cluster.hosts, &cluster.file);
    let maintain = [
        "maintain",
        "w-1",
        "--yes",
        "-f",
        file,
        "--",
        "sh",
        "-c",
        "touch /run/begun; sleep 5",
    ];
    let mut operator = stage
        .command(&maintain)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    stage.wait("an operation has begun", WITHIN, |_| {
        hosts.holds("w-1", "test -e /run/begun")
    });
    operator.kill()?;
    operator.wait()?;
    let since = Instant::now();
    for node in ["cp-1", "cp-2"] {
        hosts.power_off(node)?;
    }
    stage.tell(NAME, Happened::ByHand);
    // Until then, the operator could be a playbook between two requests.
    let is_abandoned = "test -z \"$(find /var/lib/quorate/fence.json -newermt '-2 minutes')\"";
    stage.wait("the operation counts as abandoned", WITHIN, |_| {
        hosts.holds("cp-3", is_abandoned)
    });
    await_alarm(
        stage,
        cluster,
        Instant::now(),
        "quorum-lost",
        "QuorateQuorumLost",
    );
    stage.say(&format!(
        "the alarm was complete {:.0?} after the loss",
        since.elapsed()
    ));
    for node in ["cp-1", "cp-2"] {
        hosts.power_on(node)?;
    }
    await_resolved(stage, cluster);
    stage.succeed(&maintain)?;
    healthy(stage, file, WITHIN)
}

/// Runs the scenario `monitor-replace`.
pub fn replace(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (since, file) = (Instant::now(), &cluster.file);
    fs::remove_file(stage.directory.join("webhook"))?;
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["replace", "cp-2", "--yes", "-f", file])?;
    stage.succeed(&["monitor", "test", "-f", file])?;
    let senders = cluster.receiver.fields("webhook", since, "/node");
    stage.check(
        "the new node sends, and nothing else was sent",
        senders.len() == 3 && senders.iter().any(|node| node == "cp-2"),
    );
    cluster.await_value(stage, r#"sum(up{job!="node"})"#, 13.0);

    let text = fs::read_to_string(file)?;
    let rest = text
        .split_once("\nmonitoring: {")
        .map_or(&*text, |(rest, _)| rest);
    fs::write(file, format!("{rest}\nmonitoring: false\n"))?;
    // The model has not regained the hosts' state since the last manual change.
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["apply", "--yes", "-f", file])?;
    for node in CONTROL_PLANE.into_iter().chain(["w-1"]) {
        let find = "find /etc/systemd/system /var/lib/quorate /run/quorate /var/lib/prometheus -maxdepth 2 -name '*monitor*' -o -name '*metrics*' -o -name quorate.prom 2>/dev/null | grep -v /backups/ || true";
        stage.check_eq(
            &format!("nothing is left on {node}"),
            &cluster.hosts.run(node, find)?.as_str(),
            &"",
        );
    }
    cluster.await_value(stage, r#"sum(up{job!="node"})"#, 0.0);

    fs::write(file, format!("{rest}\nmonitoring: true\n"))?;
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["apply", "--yes", "-f", file])?;
    cluster.await_value(stage, r#"sum(quorate_verdict{verdict="healthy"})"#, 3.0);
    Ok(())
}
