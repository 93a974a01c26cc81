//! Under load, etcd is defragmented, and two nodes that have lost their sandbox image reboot. Then a command runs on nodes, and etcd runs out of space.

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::cluster::{CONTROL_PLANE, Cluster, NAME};
use crate::harness::{
    judge::ETCDCTL,
    load::Load,
    stage::{Stage, said},
};

const NODES: [&str; 4] = ["cp-1", "cp-2", "cp-3", "w-1"];

/// One node of each role.
const CHOSEN: [&str; 2] = ["cp-2", "w-1"];

/// Runs this scenario.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, api) = (&cluster.file, &cluster.api);
    let boots = |stage: &Stage| -> Result<Vec<String>> {
        let read = "cat /proc/sys/kernel/random/boot_id";
        NODES
            .iter()
            .map(|node| stage.on_host(file, node, read))
            .collect()
    };
    let before = boots(stage)?;
    let load = Load::start_at(&api.kubeconfig, None, "quorate-live-reboot")?;
    let mut parts = vec![("defragmentation", load.now())];
    stage.succeed(&["etcd", "defrag", "--yes", "-f", file])?;
    lose_sandbox_image(stage, file)?;
    parts.push(("reboot", load.now()));
    let rebooted = stage.succeed(&[&["reboot"], &CHOSEN[..], &["--yes", "-f", file]].concat())?;
    load.finish(stage, &parts)?;
    stage.check(
        "the cluster is healthy afterwards",
        said(&rebooted).contains(&format!("{NAME}: healthy")),
    );
    let after = boots(stage)?;
    let booted = (0..NODES.len()).filter(|at| before[*at] != after[*at]);
    stage.check_eq(
        "exactly the named nodes have booted",
        &booted.map(|at| NODES[at]).collect::<Vec<_>>(),
        &CHOSEN.to_vec(),
    );
    let nodes = api.kubectl(stage, &["get", "nodes", "--no-headers"])?;
    stage.check(
        "all nodes are Ready and accept pods",
        nodes.lines().count() == 4 && !nodes.contains("NotReady") && !nodes.contains("Disabled"),
    );
    maintain(stage, file)?;
    out_of_space(stage, file)
}

/// Deletes the image without which a node starts no pod after its reboot.
fn lose_sandbox_image(stage: &mut Stage, file: &str) -> Result<()> {
    // containerd also knows it by its ID.
    let prune = r#"set -e; digest=$(ctr -n k8s.io images ls | awk '$1 ~ "/pause:" { print $3 }')
        ctr -n k8s.io images rm --sync $(ctr -n k8s.io images ls -q "target.digest==$digest")"#;
    for node in CHOSEN {
        stage.on_host(file, node, prune)?;
        stage.tell(NAME, Happened::SandboxImageDeleted(node.parse()?));
    }
    let status = stage.quorate(&["status", "-f", file])?;
    let is_reported = |node: &&str| said(&status).contains(&format!("{node}: the sandbox image"));
    stage.check(
        "status names the nodes that lost their sandbox image",
        status.status.code() == Some(10) && NODES.into_iter().filter(is_reported).eq(CHOSEN),
    );
    Ok(())
}

/// A command fails on the second node, and continues there.
fn maintain(stage: &mut Stage, file: &str) -> Result<()> {
    let script = r#"test ! -e /root/fails && word='100%n a' && echo "${word} $HOME" >>/root/ran && touch /run/reboot-required"#;
    let command = [
        "maintain", "cp-2", "w-1", "--yes", "-f", file, "--", "sh", "-c", script,
    ];
    stage.on_host(file, "w-1", "touch /root/fails")?;
    let failed = stage.quorate(&command)?;
    stage.check(
        "a failed command stops the run",
        !failed.status.success() && said(&failed).contains("stays drained"),
    );
    stage.on_host(file, "w-1", "rm /root/fails")?;
    let done = stage.succeed(&command)?;
    stage.check(
        "pending reboots are shown",
        said(&done).contains("reboot required: cp-2, w-1"),
    );
    for node in CHOSEN {
        let ran = stage.on_host(file, node, "cat /root/ran")?;
        stage.check_eq(
            &format!("the command ran once on {node}, as it was typed"),
            &ran.trim(),
            &"100%n a /root",
        );
        stage.on_host(file, node, "rm /run/reboot-required")?;
    }
    Ok(())
}

/// Fills etcd with history, and raises the alarm as its quota would.
fn out_of_space(stage: &mut Stage, file: &str) -> Result<()> {
    stage.on_host(file, "cp-1", &format!(
 "set -e; for i in $(seq 40); do head -c 1000000 /dev/urandom | {ETCDCTL} put /filler; done
        id=$({ETCDCTL} endpoint status -w fields | awk '/MemberID/ {{ print $3 }}'); cd /etc/kubernetes/pki/etcd
        curl -fsS --cacert ca.crt --cert server.crt --key server.key https://127.0.0.1:2379/v3/maintenance/alarm \
          -d '{{\"action\": \"ACTIVATE\", \"alarm\": \"NOSPACE\", \"memberID\": \"'$id'\"}}'"))?;
    let writes = |stage: &Stage| {
        stage
            .on_host(file, "cp-2", &format!("{ETCDCTL} put /filler x"))
            .is_ok()
    };
    stage.check("etcd rejects writes", !writes(stage));
    stage.succeed(&["etcd", "defrag", "--yes", "-f", file])?;
    stage.check("etcd accepts writes again", writes(stage));
    for node in CONTROL_PLANE {
        let bytes: u64 = stage
            .on_host(file, node, "stat -c %s /var/lib/etcd/member/snap/db")?
            .trim()
            .parse()?;
        stage.check(
            &format!("the history is gone from {node}: {bytes} bytes"),
            bytes < 30_000_000,
        );
    }
    Ok(())
}
