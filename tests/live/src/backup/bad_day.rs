//! A converted cluster with encrypted Secrets and ConfigMaps loses power. Two nodes never return, and the operator has a new machine. Later all
//! control-plane nodes and that machine are lost too. Only the bucket and the operator's SSH key are left.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;

use super::{
    encrypted::all_decrypt,
    restore::{NODES, ends_with, exists, populate_with, restored, write},
};
use crate::{
    convert::conversion::{ACCEPT_OLD_ADDRESS, endpoint, file_of, pinned},
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Names, Shape, official},
        judge::{Api, ETCDCTL},
        pages::{self, Reading},
        programs::shell,
        stage::Stage,
    },
    servers::{
        moto::{Moto, PLACE},
        registry::Registry,
    },
};

const NAME: &str = "live-bad-day";
const BRIDGE: &str = "172.31.141.1";
const SHARED: &str = "172.31.141.9";
const WORKER: &str = "w-1";
const RECOVERED: [&str; 3] = [FIRST_NODE, "cp-4", "cp-5"];
const LAST: &str = "cp-6";
const WITHIN: Duration = Duration::from_secs(180);

const ENCRYPTION: &str = "mkdir -p /etc/kubernetes/pki; umask 077; cat >/etc/kubernetes/pki/enc.yaml <<END
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{ resources: [secrets, configmaps], providers: [{ aescbc: { keys: [{ name: one, secret: MDEyMzQ1Njc4OWFiY2RlZg== }] } }] }]
END";

pub fn run(stage: &mut Stage) -> Result<()> {
    let names = Names {
        workers: vec![(WORKER, 101)],
        empty: vec![("cp-2", 12), ("cp-3", 13)],
        ..Names::default()
    };
    let shape = Shape {
  before: format!("({ENCRYPTION}\n)"),
  cluster: "apiServer: { extraArgs: [{ name: encryption-provider-config, value: /etc/kubernetes/pki/enc.yaml }] }\n".into(),
  ..Shape::default()
 };
    let hosts = &Foreign::make_of(stage, NAME, "172.31.141.0/24", names, &shape)?.hosts;
    let mut moto = Moto::start(stage, BRIDGE)?;
    moto.stop_checking()?;
    let api = convert(stage, hosts, &moto)?;
    let token = populate_with(stage, &official(stage, "pause")?)?;

    let last = write(stage, "before-the-failure")?;
    // After a linearizable read, the survivor has all writes.
    let stored = format!(
        "{ETCDCTL} get /registry/configmaps/kube-system/kubeadm-config | grep -a k8s:enc:aescbc"
    );
    stage.check(
        "kubeadm's configuration is encrypted",
        hosts.holds(FIRST_NODE, &stored),
    );
    write(stage, "may-be-lost")?;
    recover(stage, hosts, &moto)?;
    restored(stage, &token, last, 2)?;
    stage.check(
        "a write from before the failure is there",
        exists(stage, "before-the-failure")?,
    );
    all_decrypt(stage, hosts, &RECOVERED);
    api.whole(stage, hosts, &RECOVERED, &[WORKER])?;

    let last = write(stage, "before-the-backup")?;
    hosts.run(FIRST_NODE, "systemctl start quorate-backup.service")?;
    restore(stage, hosts, &moto)?;
    restored(stage, &token, last, 3)?;
    stage.check(
        "the newest backup was restored",
        exists(stage, "before-the-backup")?,
    );
    api.whole(stage, hosts, &[LAST], &[WORKER])
}

fn file(stage: &Stage, hosts: &Bare, nodes: &[&str]) -> Result<String> {
    file_of(
        stage,
        hosts,
        NAME,
        &format!("on: controlPlane, address: {SHARED}"),
        nodes,
        &[WORKER],
    )
}

/// Converts the cluster, and schedules backups into the bucket. All backups are for an SSH key.
fn convert(stage: &mut Stage, hosts: &Bare, moto: &Moto) -> Result<Api> {
    let file = &file(stage, hosts, &NODES)?;
    pinned(stage, hosts, file, &[&NODES[..], &[WORKER]].concat())?;
    for node in NODES {
        hosts.run(node, ENCRYPTION)?;
        hosts.run(node, &moto.node_setup)?;
    }
    shell(
        stage,
        "ssh-keygen -q -t ed25519 -N '' -C 'in the safe' -f key",
    )?;
    let key = fs::read_to_string(stage.directory.join("key.pub"))?;
    let (key, bucket) = (key.trim(), format!("{PLACE}?endpoint={}", moto.url));
    stage.succeed(&[
        "convert",
        "--backup-recipient",
        key,
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ])?;
    stage.succeed(&[
        "backup",
        "schedule",
        "--recipient",
        key,
        "--s3",
        &bucket,
        "--yes",
        "-f",
        file,
    ])?;
    // This machine does not resolve the endpoint's name.
    let api = Api::of(stage, file, None)?;
    let server = format!("https://{}:6443", endpoint(NAME));
    fs::write(
        &api.kubeconfig,
        fs::read_to_string(&api.kubeconfig)?.replace(&server, &format!("https://{SHARED}:6443")),
    )?;
    Ok(api)
}

fn lose_the_operators_machine(stage: &mut Stage) -> Result<()> {
    stage.tell(NAME, Happened::ByHand);
    fs::remove_file(stage.directory.join(format!("{NAME}.yaml")))?;
    Ok(fs::remove_dir_all(stage.directory.join("state/quorate"))?)
}

fn recover(stage: &mut Stage, hosts: &Bare, moto: &Moto) -> Result<()> {
    for node in NODES.into_iter().chain([WORKER]) {
        hosts.power_off(node)?;
    }
    lose_the_operators_machine(stage)?;
    for node in [FIRST_NODE, WORKER] {
        hosts.power_on(node)?;
        hosts.booted(node)?;
    }
    stage.wait("the survivor's etcd has started", WITHIN, |_| {
        hosts.holds(FIRST_NODE, "pgrep -x etcd")
    });
    let alone = &file(stage, hosts, &[FIRST_NODE])?;
    pinned(stage, hosts, alone, &[FIRST_NODE, WORKER])?;
    let refused = ends_with(
        stage,
        &["recover", "--yes", "-f", alone],
        3,
        "not-proven-off=cp-2",
    )?;
    stage.check(
        "the survivor's data has both lost members, and kubeadm's configuration",
        refused.contains("not-proven-off=cp-3") && !refused.contains("could not be read"),
    );

    for (node, number) in [("cp-4", 14), ("cp-5", 15)] {
        hosts.grow(node, number)?;
        hosts.run(node, &moto.node_setup)?;
    }
    let file = &file(stage, hosts, &RECOVERED)?;
    pinned(stage, hosts, file, &RECOVERED[1..])?;
    let recover = [
        "recover",
        "--accept",
        "not-proven-off=cp-2",
        "--accept",
        "not-proven-off=cp-3",
        "--yes",
        "-f",
        file,
    ];
    ends_with(
        stage,
        &recover,
        0,
        "this machine cannot open the scheduled backups",
    )?;
    healthy(stage, file, WITHIN)
}

fn restore(stage: &mut Stage, hosts: &Bare, moto: &Moto) -> Result<()> {
    for node in RECOVERED {
        hosts.power_off(node)?;
    }
    lose_the_operators_machine(stage)?;
    let fetched = ends_with(
        stage,
        &["backup", "fetch", "--s3", PLACE],
        0,
        "it was not verified",
    )?;
    let backup = fetched
        .lines()
        .find(|line| line.starts_with('/'))
        .context("it prints no path")?;
    let directory = stage.directory.clone();
    pages::run(
        stage,
        "bad-day",
        &Reading {
            words: &[],
            directory: &directory,
            after: &|_, _| Ok(()),
        },
    )?;
    let mut restore = vec!["restore", backup, "--identity", "key", "--yes"];
    ends_with(stage, &restore, 2, "wrote `cluster.yaml`")?;

    // The operator's review: one new host, the login, and the components.
    let registry = Registry::start(stage, BRIDGE.parse()?)?;
    hosts.grow(LAST, 16)?;
    hosts.run(
        LAST,
        &format!("{}\n{}", registry.as_mirror(), moto.node_setup),
    )?;
    let path = directory.join("cluster.yaml");
    let mut reviewed = String::new();
    for line in fs::read_to_string(&path)?.lines() {
        reviewed += &match line
            .trim()
            .split_once(", ")
            .map_or(line, |(start, _)| start)
        {
            "- { name: \"cp-1\"" => format!(
                "  - {{ name: {LAST}, address: {} }}\n",
                hosts.address(LAST)?
            ),
            start if start.starts_with("- { name: \"cp-") => String::new(),
            start if start.starts_with("provider:") => format!(
                "provider: {{ kind: ssh, identity: {} }}\n",
                hosts.identity(LAST)?.display()
            ),
            start if start.starts_with("components:") => format!(
                "components: {{ source: bundle, path: {} }}\n",
                stage.bundle.display()
            ),
            _ => format!("{line}\n"),
        };
    }
    stage.say(&reviewed);
    fs::write(path, reviewed)?;
    pinned(stage, hosts, "cluster.yaml", &[LAST, WORKER])?;
    let accepted = RECOVERED.map(|node| format!("--accept=not-proven-off={node}"));
    restore.extend(accepted.iter().map(String::as_str));
    stage.succeed(&restore)?;
    stage.tell(NAME, Happened::ByHand);
    ends_with(stage, &["backup", "list"], 0, "s3://backups")?;
    healthy(stage, "cluster.yaml", WITHIN)
}
