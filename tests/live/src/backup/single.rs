//! Backups and restores that need only one node: alarms, a lost ConfigMap, and external CAs. Start at [`Single::create`].

use std::{fs, time::Duration};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::restore::{create, destroy, ends_with, exists, write};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::{Api, ETCDCTL},
        pages::{self, Reading},
        stage::Stage,
    },
    maintenance::external_ca::{move_keys, stop_signing},
};

const NAME: &str = "live-single";
const NODE: &str = "cp-1";
const WITHIN: Duration = Duration::from_secs(120);

pub struct Single {
    file: String,
    hosts: Bare,
    api: Api,
}

impl Single {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        let file = stage.local_cluster(NAME, "172.31.142.0/24", 1, 0)?;
        let text = fs::read_to_string(&file)?.replace("backups: false\n", "");
        fs::write(
            &file,
            text + "etcd: { extraArgs: { quota-backend-bytes: 33554432 } }\n",
        )?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        // The model knows neither these alarms nor a restored cluster.
        stage.tell(NAME, Happened::ByHand);
        Ok(Self {
            hosts: Bare::open(NAME)?,
            api: Api::of(stage, &file, None)?,
            file,
        })
    }
}

/// A corrupt member takes no backup. One that is full of history does, and its restore accepts writes.
pub fn alarms(stage: &mut Stage, Single { file, hosts, api }: &mut Single) -> Result<()> {
    let hashes = hosts.run(
        NODE,
        "curl -sf 127.0.0.1:2381/metrics | grep '^etcd_mvcc_hash_rev_duration_seconds_count'",
    )?;
    stage.check(&format!("the first backup has not made the member hash its keys, which stalls its writes: {hashes}"), hashes.trim().ends_with(" 0"));
    let image = format!("--image={}", stage.image("pause")?);
    api.kubectl(
        stage,
        &[
            "run",
            "etcd",
            &image,
            r#"--overrides={"spec":{"nodeName":"cp-1"}}"#,
        ],
    )?;
    api.kubectl(stage, &["wait", "--for=condition=Ready", "pod/etcd"])?;
    let status = [
        "get",
        "pod",
        "etcd",
        "-o",
        "jsonpath={.status.containerStatuses[0].containerID}",
    ];
    let container = api.kubectl(stage, &status)?.replace("containerd://", "");

    let failure = hosts.run(NODE, &format!(r#"cd /etc/kubernetes/pki/etcd
        curl -sf --cacert ca.crt --cert server.crt --key server.key https://127.0.0.1:2379/v3/maintenance/alarm -d '{{"action":1,"alarm":2}}' >/dev/null
        systemctl start quorate-backup.service || cat /var/lib/quorate/backup-failure.txt
        {ETCDCTL} alarm disarm >/dev/null; systemctl start quorate-backup.service"#))?;
    stage.check(
        &format!("a scheduled backup fails: {failure}"),
        failure.contains("CORRUPT"),
    );

    hosts.run(NODE, &format!("for _ in $(seq 99); do head -c 700000 /dev/urandom | base64 -w0 | {ETCDCTL} put /history || break; done"))?;
    let backup = create(stage, file)?;
    ends_with(
        stage,
        &["backup", "show", &backup, "-o", "json"],
        0,
        "NOSPACE",
    )?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    stage.check(
        "the restored cluster accepts writes",
        write(stage, "after-the-alarm").is_ok(),
    );
    let runs = format!("ctr -n k8s.io tasks list | grep '^{container} .*RUNNING'");
    stage.check(
        "an application's container named etcd still runs",
        hosts.holds(NODE, &runs),
    );
    healthy(stage, file, WITHIN)
}

/// The node is lost with the cluster file, and the keys of the CAs were never in a backup.
pub fn external_ca(stage: &mut Stage, Single { file, .. }: &mut Single) -> Result<()> {
    write(stage, "before-the-loss")?;
    move_keys(stage, file, &[NODE])?;
    stop_signing(stage, file, &[NODE])?;
    let backup = create(stage, file)?;
    destroy(stage, file, &[NODE])?;
    fs::remove_file(&file)?;
    let restore = ["restore", &backup, "--yes", "-f", file];
    ends_with(stage, &restore, 2, "from the backup")?;
    let bundle = format!("source: bundle, path: {}", stage.bundle.display());
    fs::write(
        &file,
        fs::read_to_string(&file)?.replace("source: bundle", &bundle),
    )?;
    ends_with(stage, &restore, 3, "refused[external-ca]")?;
    stage.succeed(&["certs", "csr", NODE, "--out", "requests", "-f", file])?;
    let directory = stage.directory.clone();
    pages::run_block(
        stage,
        "external-ca",
        "for csr",
        &Reading {
            words: &[],
            directory: &directory,
            after: &|_, _| Ok(()),
        },
    )?;
    stage.tell(NAME, Happened::ByHand);
    ends_with(
        stage,
        &[
            "certs", "renew", NODE, "--signed", "requests", "--yes", "-f", file,
        ],
        0,
        "The certificates are installed",
    )?;
    stage.succeed(&restore)?;
    stage.check(
        "a kubeconfig from before reads the restored data",
        exists(stage, "before-the-loss")?,
    );
    healthy(stage, file, WITHIN)
}

/// As with a KMS and no API server, kubeadm's configuration cannot be read. The snapshot is saved all the same.
pub fn without_configuration(
    stage: &mut Stage,
    Single { file, api, .. }: &mut Single,
) -> Result<()> {
    api.kubectl(
        stage,
        &["-n", "kube-system", "delete", "configmap", "kubeadm-config"],
    )?;
    let backup = create(stage, file)?;
    ends_with(
        stage,
        &["restore", &backup, "--plan-only", "-f", file],
        0,
        "configuration could not be read",
    )
    .map(drop)
}
