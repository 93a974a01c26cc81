//! Failures that leave every node Ready. `status` or `check` has to name each of them first.

use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::cluster::{CONTROL_PLANE, Cluster, NAME};
use crate::{
    create::bring_up::healthy,
    harness::stage::{Stage, said},
};

const WITHIN: Duration = Duration::from_secs(120);

const RESERVATIONS: &str = "/var/lib/cni/networks/cbr0";

/// Runs `check`, whose first line has to have these words.
fn begins_with(stage: &mut Stage, cluster: &Cluster, words: &[&str]) -> Result<String> {
    let output = stage.quorate(&["check", "--all", "-f", &cluster.file])?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    stage.say(&text);
    let first = text.lines().next().unwrap_or_default();
    stage.check(
        &format!("`check` begins with {words:?}"),
        words.iter().all(|word| first.contains(word)),
    );
    Ok(text)
}

fn has_no_namespace(cluster: &Cluster) -> bool {
    cluster
        .as_admin("kubectl get ns -l quorate/check -o name")
        .is_ok_and(|found| found.is_empty())
}

/// Runs the scenario `check`.
pub fn pods(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let began = Instant::now();
    let text = begins_with(stage, cluster, &[": healthy"])?;
    stage.say(&format!("`check` took {:.1?}", began.elapsed()));
    let all = "passed: a new namespace, a new pod, the pod network, DNS, Services, logs, exec, tokens, the deletion";
    stage.check(
        "everything was tried",
        text.contains(all) && !text.contains("not checked"),
    );
    stage.check("nothing is left", has_no_namespace(cluster));

    let mut command = stage.command(&["check", "-f", &cluster.file]);
    let mut killed = command
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        .spawn()?;
    stage.wait("a check has begun", WITHIN, |_| !has_no_namespace(cluster));
    killed.kill()?;
    killed.wait()?;
    stage.wait("a killed check leaves nothing", WITHIN, |_| {
        has_no_namespace(cluster)
    });

    let hosts = &cluster.hosts;
    cluster.as_admin("kubectl taint node cp-2 own=x:NoSchedule")?;
    hosts.run("w-1", "nft 'add table ip own; add chain ip own in { type filter hook forward priority -10; }; add rule ip own in oifname cni0 meta length gt 1200 drop'")?;
    let text = begins_with(stage, cluster, &["w-1: ", "full packets are lost"])?;
    stage.check(
        "a taint is no failure",
        text.contains("not checked: a new pod on cp-2"),
    );
    stage.check("no firewall is blamed", !text.contains("firewall"));
    hosts.run("w-1", "nft delete table ip own")?;
    cluster.as_admin("kubectl taint node cp-2 own-")?;

    hosts.run("w-1", "echo 'net.ipv4.ip_forward = 0' >/etc/sysctl.d/99-hardening.conf; sysctl -qw net.ipv4.ip_forward=0")?;
    cluster.follow(stage, &["forwarding-off", "99-hardening.conf"], "apply")?;
    hosts.run("w-1", "rm /etc/sysctl.d/99-hardening.conf")?;
    gate(stage, cluster)
}

/// A maintenance command uses up the addresses for pods.
fn gate(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let range = cluster.as_admin("kubectl get node w-1 -o jsonpath={.spec.podCIDR}")?;
    let network = range.trim().trim_end_matches("0/24");
    let leak = format!(
        "while grep -qs QUORATE_CHEC[K] /proc/[0-9]*/environ; do sleep 1; done; sleep 3; cd {RESERVATIONS}; for i in $(seq 2 254); do test -e {network}$i || echo leaked >{network}$i; done"
    );
    cluster
        .hosts
        .run("w-1", &format!("echo '{leak}' >/root/leak"))?;
    let maintain = [
        "maintain",
        "w-1",
        "--yes",
        "-f",
        &cluster.file,
        "--",
        "sh",
        "/root/leak",
    ];
    let log = std::fs::File::create(stage.directory.join("gate.log"))?;
    stage.tell(NAME, Happened::ByHand);
    let mut running = stage
        .command(&maintain)
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    let text = |stage: &Stage| {
        std::fs::read_to_string(stage.directory.join("gate.log")).unwrap_or_default()
    };
    stage.wait("the gate holds the operation", WITHIN, |stage| {
        text(stage).contains("no IP addresses available")
    });
    stage.check(
        "the node stays drained",
        cluster
            .as_admin("kubectl get node w-1 | grep SchedulingDisabled")
            .is_ok(),
    );
    cluster.hosts.run(
        "w-1",
        &format!("grep -l leaked {RESERVATIONS}/* | xargs rm"),
    )?;
    let has_ended = running.wait()?.success();
    stage.say(&text(stage));
    stage.check("it goes on after the repair", has_ended);
    Ok(())
}

/// Runs the scenario `standbys`.
pub fn standbys(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let hosts = &cluster.hosts;
    let holder = cluster.as_admin(
        "kubectl -n kube-system get lease kube-scheduler -o jsonpath={.spec.holderIdentity}",
    )?;
    let standby = if holder.starts_with("cp-2") {
        "cp-3"
    } else {
        "cp-2"
    };
    // The scheduler starts with a certificate that expires soon, and its file gets a valid one again.
    hosts.run(standby, r#"cd /etc/kubernetes; cp scheduler.conf /root/
        printf 'apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: %s\n' $(kubeadm version -o short) >/run/kubeadm.yaml
        kubeadm kubeconfig user --config /run/kubeadm.yaml --client-name system:kube-scheduler --validity-period 30s >/root/short
        sed "s,^ *server:.*,$(grep server: /root/scheduler.conf)," /root/short >scheduler.conf
        old=$(grep -lx kube-scheduler /proc/[0-9]*/comm | cut -d/ -f3); kill $old
        while test -e /proc/$old || ! ss -ltn | grep -q :10259; do sleep 0.2; done; sleep 2; cat /root/scheduler.conf >scheduler.conf"#)?;
    cluster.follow(stage, &["cannot-take-over", "Unauthorized"], "certs renew")?;

    let corefile = |edit: &str| {
        cluster.as_admin(&format!(
        "kubectl -n kube-system get cm coredns -o yaml | sed '/last-applied/,+1d; {edit}' | kubectl replace -f -; kubectl -n kube-system delete pod -l k8s-app=kube-dns --wait=false"
    ))
    };
    corefile("s,forward . /etc/resolv.conf,forward . 127.0.0.1,")?;
    cluster.names(stage, &["coredns", "plugin/loop"])?;
    corefile("s,forward . 127.0.0.1,forward . /etc/resolv.conf,")?;

    hosts.run(
        "cp-3",
        "cd /etc/kubernetes/pki; rm sa.key sa.pub; kubeadm init phase certs sa
        kill -9 $(grep -lx kube-apiserver /proc/[0-9]*/comm | cut -d/ -f3)",
    )?;
    stage.wait("its API server is back", WITHIN, |stage| {
        cluster.assessment(stage).is_ok_and(|it| {
            it["unseen"] == serde_json::json!([]) && it["problems"][0]["code"] == "keys-differ"
        })
    });
    begins_with(stage, cluster, &["cp-3: ", "sa.key"])?;
    let text = said(&stage.quorate(&["check", "-o", "json", "-f", &cluster.file])?);
    stage.check("the tokens are tried", text.contains("rejects a token"));
    let refused = said(&stage.quorate(&["plan", "-f", &cluster.file])?);
    stage.check(
        "the refusal names the files",
        refused.contains("cp-3 has another sa.key and sa.pub"),
    );
    cluster.follow(stage, &["keys-differ"], "replace cp-3")?;

    hosts.run("cp-3", "kubeadm reset --force")?;
    cluster.follow(stage, &["cp-3"], "replace cp-3")
}

const POLICY: &str = "apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: { name: own }
spec:
  matchConstraints: { resourceRules: [{ apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods] }] }
  validations: [{ expression: \"!object.spec.containers[0].image.contains('pause')\", message: only approved images }]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: { name: own }
spec: { policyName: own, validationActions: [Deny] }";

const API_SERVICE: &str = "apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: { name: v1.own.example.org }
spec: { group: own.example.org, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: { namespace: default, name: gone } }";

/// Runs the scenario `check-obstacles`.
pub fn obstacles(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let kubectl = |verb: &str, objects: &str| {
        cluster.as_admin(&format!("kubectl {verb} -f - <<'END'\n{objects}\nEND"))
    };
    kubectl("create", POLICY)?;
    stage.wait("the policy is in effect", WITHIN, |_| {
        cluster
            .as_admin("kubectl run own --image pause --dry-run=server")
            .is_err()
    });
    let text = begins_with(stage, cluster, &[": healthy"])?;
    stage.check(
        "a policy is no failure",
        text.contains("not checked: a new pod") && text.contains("only approved images"),
    );
    kubectl("delete", POLICY)?;
    quota(stage, cluster)?;

    kubectl("create", API_SERVICE)?;
    let text = cluster.names(stage, &["api-unavailable", "own.example.org/v1"])?;
    stage.check(
        "the hint shows the API",
        text.contains("`kubectl get apiservices`")
            && cluster
                .as_admin("kubectl get apiservices | grep 'own.example.org.*False'")
                .is_ok(),
    );
    kubectl("delete", API_SERVICE)?;
    healthy(stage, &cluster.file, WITHIN)?;

    let edit = |command: &str| {
        cluster.hosts.run("cp-2", &format!("cd /etc/kubernetes; sed '{command}' manifests/kube-apiserver.yaml >edited; mv edited manifests/kube-apiserver.yaml"))
    };
    edit(r"/- kube-apiserver$/a\    - --disable-admission-plugins=LimitRanger")?;
    cluster.names(
        stage,
        &["flags-differ", "cp-2", "--disable-admission-plugins"],
    )?;
    edit("/LimitRanger/d")?;
    healthy(stage, &cluster.file, 2 * WITHIN).map(drop)
}

/// Each new namespace gets a quota. The controller managers are stopped until it has, because `check` waits for them.
fn quota(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let signal = |name: &str| {
        let script =
            format!("kill -{name} $(grep -lx kube-controller /proc/[0-9]*/comm | cut -d/ -f3)");
        CONTROL_PLANE
            .iter()
            .try_for_each(|node| cluster.hosts.run(node, &script).map(drop))
    };
    let mut command = stage.command(&["check", "-f", &cluster.file]);
    signal("STOP")?;
    let running = command.stdout(std::process::Stdio::piped()).spawn()?;
    let limit = "kubectl create quota own --hard pods=0 -n $(kubectl get ns -l quorate/check -o jsonpath='{.items[0].metadata.name}')";
    stage.wait("the namespace has a quota", WITHIN, |_| {
        cluster.as_admin(limit).is_ok()
    });
    signal("CONT")?;
    let text = said(&running.wait_with_output()?);
    stage.say(&text);
    let lines = Vec::from_iter(text.lines().filter(|line| line.contains("exceeded quota")));
    let is_excused = |line: &&str| line.starts_with("  not checked: a new pod");
    stage.check(
        "a quota is no failure",
        lines.len() == 4 && lines.iter().all(is_excused),
    );
    Ok(())
}
