//! Damages something at random on one node. Pods that owe nothing to Quorate show whether users are affected, and `check` has to agree. Start at
//! [`run`]. `QUORATE_DAMAGES` sets their number.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use super::cluster::{Cluster, NAME};
use crate::harness::stage::Stage;

const DAMAGES: usize = 10;

const NODES: [&str; 4] = ["cp-1", "cp-2", "cp-3", "w-1"];

const REBOOT_AFTER: Duration = Duration::from_secs(60);

/// The codes with which `check` says that users are affected.
const OUTAGES: [&str; 5] = [
    "no-sandbox",
    "pod-network-fails",
    "dns-fails",
    "check-fails",
    "forwarding-off",
];

/// Scripts that print what a host has of one kind. Each line has a command that damages it, a tab, and one that repairs it. All kernel settings below
/// `net` that a host can change belong to its own network namespace.
const KINDS: [(&str, &str); 7] = [
    (
        "file",
        r#"find /etc/cni /etc/containerd /etc/kubernetes /opt/cni/bin /run/flannel /usr/local/bin /var/lib/kubelet/pki /var/lib/kubelet/*.* ! -type d ! -name 'etcd.yaml' |
        awk '{ print "mv " $0 " /root/damaged\ttest -e " $0 " || mv /root/damaged " $0 }'"#,
    ),
    (
        "process",
        r#"for p in /proc/[0-9]*; do case $(cat $p/comm 2>/dev/null) in ''|ssh*|systemd*|sh|bash|sleep|cat|quorate-[0-9a-f]*) ;;
        *) printf 'kill -STOP %s # %s\tkill -CONT %s\n' ${p#/proc/} $(cat $p/comm) ${p#/proc/};; esac; done"#,
    ),
    (
        "rule",
        r#"nft list chains ip | awk '/^table/ { table = $3 } /chain/ { print "nft list chain ip " table " " $2 " >/root/chain; nft flush chain ip " table " " $2 "\tkill $(grep -lE \"^(kube-proxy|flanneld)$\" /proc/[0-9]*/comm | cut -d/ -f3)" }' | grep -v quorate"#,
    ),
    (
        "route",
        r#"ip route | grep -E 'flannel|cni' | sed 's/linkdown//' | awk '{ print "ip route del " $0 "\tip route replace " $0 }'"#,
    ),
    (
        "link",
        r#"for l in $(ls /sys/class/net | grep -E 'flannel|cni|veth'); do printf 'ip link set %s mtu 600\tip link set %s mtu %s\n' $l $l $(cat /sys/class/net/$l/mtu); done"#,
    ),
    (
        "setting",
        r#"for f in /proc/sys/net/ipv4/ip_forward /proc/sys/net/bridge/bridge-nf-call-iptables /proc/sys/net/ipv4/conf/cni0/* /proc/sys/net/ipv4/conf/flannel.1/*; do
        v=$(cat $f 2>/dev/null) && test -w $f && test "$v" = 1 && printf 'echo 0 >%s\techo 1 >%s\n' $f $f; done; true"#,
    ),
    (
        "object",
        r#"export KUBECONFIG=/etc/kubernetes/kubelet.conf; k="kubectl --kubeconfig $KUBECONFIG"; n=$(hostname)
        $k get node $n -o go-template='{{range $k, $v := .metadata.annotations}}{{$k}} {{$v}}{{"\n"}}{{end}}' |
        while read -r key value; do printf "%s annotate node %s %s-\t%s annotate --overwrite node %s %s='%s'\n" "$k" $n $key "$k" $n $key "$value"; done"#,
    ),
];

/// A pod that borrows its programs from the host, and returns a large page.
const POD: &str = r#"{ apiVersion: v1, kind: Pod, metadata: { name: NODE, labels: { user: NODE } }, spec: { terminationGracePeriodSeconds: 0, nodeName: NODE,
  containers: [{ name: c, image: IMAGE, command: [/usr/bin/perl, -MIO::Socket::INET, -e, "$s = IO::Socket::INET->new(LocalPort => 8080, Listen => 9); while ($c = $s->accept) { print $c q(x) x 20000; close $c }"],
    volumeMounts: [{ name: usr, mountPath: /usr }, { name: lib, mountPath: /lib }, { name: lib64, mountPath: /lib64 }] }],
  volumes: [{ name: usr, hostPath: { path: /usr } }, { name: lib, hostPath: { path: /usr/lib } }, { name: lib64, hostPath: { path: /usr/lib64 } }] } }"#;

/// Whether a user can start a pod on that node, and use it together with pods on all others, through every API server that gets requests.
fn works(stage: &Stage, cluster: &Cluster, node: &str) -> Result<bool> {
    let image = stage.image("pause")?;
    let pods = NODES.map(|name| POD.replace("NODE", name).replace("IMAGE", image));
    let others = Vec::from_iter(NODES.into_iter().filter(|other| *other != node));
    let script = format!(
        r#"k="timeout 30 kubectl --server https://{first}:6443"
        $k delete pod,service -l user --force >/dev/null 2>&1
        $k create -f - <<'END'
{pods}
END
        $k expose pod cp-1 --port 8080; $k wait --for condition=Ready --timeout 20s pod -l user
        for server in https://{first}:6443 https://{last}:6443; do
          if $k --server $server --request-timeout 3s get --raw /readyz; then $k --server $server logs {node}; fi
        done
        address() {{ $k get pod $1 -o jsonpath={{.status.podIP}}; }}
        page() {{ for try in 1 2 3; do $k exec $1 -- /usr/bin/timeout 3 /usr/bin/bash -c "test \$(/usr/bin/wc -c </dev/tcp/$2/8080) = 20000" && return; done; false; }}
        for other in {others}; do page {node} $(address $other); page $other $(address {node}); done
        page {node} cp-1.default.svc.cluster.local."#,
        first = cluster.hosts.address("cp-1")?,
        last = cluster.hosts.address("cp-3")?,
        pods = pods.map(|pod| format!("---\n{pod}")).join("\n"),
        others = others.join(" "),
    );
    Ok(cluster.as_admin(&script).is_ok())
}

/// Waits until a repaired node is as before. Some damage outlasts its repair, such as a rule that its owner only writes at boot, so the node may reboot.
fn recover(stage: &mut Stage, cluster: &Cluster, node: &str, worked: bool) -> Result<()> {
    let is_well = |stage: &Stage| {
        let is_healthy = cluster
            .assessment(stage)
            .is_ok_and(|it| it["health"] == "healthy");
        is_healthy && (worked || works(stage, cluster, node).unwrap_or(false))
    };
    let began = Instant::now();
    while began.elapsed() < REBOOT_AFTER {
        if is_well(stage) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    cluster.hosts.power_off(node)?;
    cluster.hosts.power_on(node)?;
    let has_recovered = stage.wait(
        "the node recovers after a reboot",
        Duration::from_secs(180),
        is_well,
    );
    anyhow::ensure!(has_recovered, "{node} is still damaged");
    Ok(())
}

/// Runs the scenario `random-damage`.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let count = std::env::var("QUORATE_DAMAGES").map_or(Ok(DAMAGES), |text| text.parse())?;
    let mut counts = BTreeMap::<&str, usize>::new();
    for node in ["cp-3", "w-1"] {
        let is_working = works(stage, cluster, node)?;
        anyhow::ensure!(
            is_working,
            "the pods do not work on {node} without any damage"
        );
    }
    for _ in 0..count {
        let (node, (kind, script)) = (
            ["cp-3", "w-1"][stage.random(2)],
            KINDS[stage.random(KINDS.len())],
        );
        let found = cluster.hosts.run(node, script)?;
        let all = Vec::from_iter(found.lines().filter_map(|line| line.split_once('\t')));
        anyhow::ensure!(!all.is_empty(), "{node} has no {kind}");
        let (damage, repair) = all[stage.random(all.len())];
        stage.tell(NAME, Happened::ByHand);
        // What it names may have ended meanwhile.
        let is_damaged = cluster.hosts.holds(node, damage);
        let worked = works(stage, cluster, node)?;
        let output = stage.quorate(&["check", "-o", "json", "-f", &cluster.file])?;
        let assessment = serde_json::from_slice::<Value>(&output.stdout)?["assessment"].take();
        let problems = assessment["problems"]
            .as_array()
            .context("it has no problems")?;
        let first = problems
            .first()
            .or(assessment["unseen"].get(0))
            .map(Value::to_string)
            .unwrap_or_default();
        let has_outage = problems
            .iter()
            .any(|one| OUTAGES.iter().any(|code| one["code"] == *code));
        let is_right = if worked {
            !has_outage
        } else {
            first.contains(node)
        };
        // Kubernetes repairs some damage by itself, and other damage only shows after a while.
        let has_changed = !is_right && works(stage, cluster, node)? != worked;
        let verdict = match (is_damaged && !has_changed, worked) {
            (false, _) => "undecided",
            (true, true) => "harmless",
            (true, false) => "harmful",
        };
        *counts.entry(verdict).or_default() += 1;
        stage.check(
            &format!("{verdict}: {node}: {damage}: {first}"),
            is_right || has_changed,
        );
        cluster.hosts.holds(node, repair);
        recover(stage, cluster, node, worked)?;
    }
    stage.say(&format!("damages: {counts:?}"));
    cluster
        .as_admin("kubectl delete pod,service -l user --force")
        .map(drop)
}
