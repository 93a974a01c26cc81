//! Failed backups silence the heartbeat, and a chat's message passes TLS and a proxy.

use std::{fs, time::Instant};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    cluster::{CONTROL_PLANE, Cluster, NAME, NETWORK, WITHIN},
    receiver::TOKEN,
};
use crate::harness::{
    images::unpack_package,
    stage::{Stage, said},
};

/// The name of the worker as a server with TLS.
const CHAT: &str = "chat.quorate.test";

/// Runs the scenario `monitor-calls`.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    failed_backups(stage, cluster)?;
    let url_file = stage.directory.join("webhook");
    let (text, url) = (fs::read_to_string(&cluster.file)?, fs::read(&url_file)?);
    fs::write(&url_file, format!("https://{CHAT}:8443/{TOKEN}/chat"))?;
    fs::write(
        &cluster.file,
        text.replace("monitoring: {", "monitoring: { webhookFormat: slack,"),
    )?;
    chat(stage, cluster)?;
    fs::write(&url_file, url)?;
    fs::write(&cluster.file, text)?;
    stage.tell(NAME, Happened::ByHand);
    stage
        .succeed(&["apply", "--yes", "-f", &cluster.file])
        .map(drop)
}

fn on_all(cluster: &Cluster, script: &str) -> Result<()> {
    CONTROL_PLANE
        .into_iter()
        .try_for_each(|node| cluster.hosts.run(node, script).map(drop))
}

fn failed_backups(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    const FOLDER: &str = "/var/lib/quorate/backups";
    let (receiver, began) = (&cluster.receiver, Instant::now());
    // Each run on demand saves a minute.
    let round = || on_all(cluster, "systemctl start quorate-monitor.service");
    let await_message = |stage: &mut Stage, status: &str| {
        stage.wait(&format!("a message is {status}"), WITHIN, |_| {
            round().is_ok()
                && receiver
                    .fields("webhook", began, "/status")
                    .last()
                    .is_some_and(|last| last == status)
        });
    };
    on_all(
        cluster,
        &format!(
            "mount -t tmpfs -o size=1m,mode=700 full {FOLDER}; ! systemctl start quorate-backup.service"
        ),
    )?;
    await_message(stage, "firing");
    let text = receiver.fields("webhook", began, "/text").concat();
    stage.say(&text);
    stage.check(
        "it names the backup",
        text.contains("still survives a loss") && text.contains("backup"),
    );
    round()?;
    let since = Instant::now();
    round()?;
    stage.check(
        "without a backup, the heartbeat is missing",
        receiver.calls("heartbeat", since).is_empty(),
    );
    on_all(cluster, &format!("umount {FOLDER}"))?;
    stage.check(
        "the next command sets the schedule again",
        text.contains("Next: run `quorate backup schedule`"),
    );
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["backup", "schedule", "--yes", "-f", &cluster.file])?;
    await_message(stage, "resolved");
    stage.check(
        "it is back with one",
        !receiver.calls("heartbeat", since).is_empty(),
    );
    Ok(())
}

/// The worker ends TLS before the receiver, and has the proxy, which only cp-3 uses.
fn chat(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let (hosts, receiver, began) = (&cluster.hosts, &cluster.receiver, Instant::now());
    let name = format!("echo '{NETWORK}101 {CHAT}' >>/etc/hosts");
    unpack_package(stage, "tinyproxy-bin")?;
    cluster.copy(stage, "w-1", "usr/bin/tinyproxy")?;
    let certificate = hosts.run(
        "w-1",
        &format!(
            "set -e; {name}; cd /srv; printf 'Port 3128\\nLogLevel Connect\\n' >proxy.conf
             openssl req -x509 -config /dev/null -newkey rsa:2048 -nodes -subj /CN={CHAT} -addext subjectAltName=DNS:{CHAT} -keyout chat.key -out chat.crt 2>/dev/null
             systemd-run -q -u chat socat OPENSSL-LISTEN:8443,fork,reuseaddr,cert=/srv/chat.crt,key=/srv/chat.key,verify=0 TCP:{}
             systemd-run -q -u proxy tinyproxy -d -c /srv/proxy.conf; cat chat.crt",
            receiver.address
        ),
    )?;
    on_all(cluster, &name)?;
    hosts.run(
        "cp-3",
        &format!(
            "d=/run/systemd/system/quorate-monitor.service.d; mkdir -p $d
             printf '[Service]\\nEnvironment=HTTPS_PROXY=http://{NETWORK}101:3128\\n' >$d/proxy.conf; systemctl daemon-reload"
        ),
    )?;
    stage.tell(NAME, Happened::ByHand);
    stage.succeed(&["apply", "--yes", "-f", &cluster.file])?;
    let test = ["monitor", "test", "-f", &cluster.file];
    let untrusted = stage.quorate(&test)?;
    stage.say(&said(&untrusted));
    stage.check(
        "a server that the hosts do not trust gets nothing, and the error has no URL",
        untrusted.status.code() == Some(4)
            && !said(&untrusted).contains(CHAT)
            && receiver.calls("chat", began).is_empty(),
    );
    on_all(
        cluster,
        &format!(
            "mkdir -p /etc/ssl/certs; echo '{certificate}' >>/etc/ssl/certs/ca-certificates.crt"
        ),
    )?;
    stage.succeed(&test)?;
    let keys = receiver.calls("chat", began).into_iter().map(|(_, body)| {
        Vec::from_iter(
            body.as_object()
                .into_iter()
                .flatten()
                .map(|(key, _)| key.clone()),
        )
        .join(" ")
    });
    stage.check_eq(
        "each node's message has the chat's format",
        &Vec::from_iter(keys),
        &vec!["text".to_owned(); 3],
    );
    stage.wait("the proxy has logged cp-3", WITHIN, |_| {
        hosts.holds("w-1", &format!("journalctl -u proxy | grep 'CONNECT {CHAT}:8443' && journalctl -u proxy | grep {NETWORK}13"))
    });
    hosts
        .run(
            "cp-3",
            "rm -r /run/systemd/system/quorate-monitor.service.d; systemctl daemon-reload",
        )
        .map(drop)
}
