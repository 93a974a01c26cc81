//! The advice of `quorate adopt` works as printed. Each of [`PARTS`] causes a problem on an existing cluster and does what the report says, with the
//! commands and values of the report. Then the cluster has to be healthy, and ready to convert without that finding.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{ADDRESS, Cluster, NAME, SUBNET};
use crate::{
    convert::conversion::{CONTROL_PLANE, balancer_hosts, cluster_file, file_of},
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, WORKERS},
        judge::{ETCDCTL, members},
        programs::ending,
        stage::{Stage, finish, said},
    },
};

/// The peer URL of a host that no longer exists.
const GONE: &str = "https://172.31.98.99:2380";

/// Nodes with a second address, which their kubelets report.
const SECOND_ADDRESSES: [(&str, &str); 2] =
    [(FIRST_NODE, "172.31.98.211"), (WORKERS[1], "172.31.98.212")];

/// The largest packet that passes from the control-plane node to a new one.
const PATH_MTU: usize = 1300;

/// Time limit for a condition. It covers a restart of etcd, and of the components that lose their leases meanwhile.
const WITHIN: Duration = Duration::from_secs(150);

/// Time limit for `quorate adopt` to report a repaired cluster as ready.
const READY_WITHIN: Duration = Duration::from_secs(45);

/// Embeds a certificate in `kubelet.conf` that is valid for three days, and restarts the kubelet with it.
const EMBED_CERTIFICATE: &str = "
cd /root; cp /etc/kubernetes/kubelet.conf kubelet.conf
user=$(kubectl --kubeconfig kubelet.conf config view -o jsonpath='{.users[0].name}')
echo extendedKeyUsage=clientAuth >first.ext
openssl req -new -newkey rsa:2048 -nodes -keyout first.key -subj /O=system:nodes/CN=$user -out first.csr
openssl x509 -req -in first.csr -CA /etc/kubernetes/pki/ca.crt -CAkey /etc/kubernetes/pki/ca.key -set_serial 2 -days 3 -extfile first.ext -out first.crt
kubectl --kubeconfig /etc/kubernetes/kubelet.conf config set-credentials $user --embed-certs --client-certificate first.crt --client-key first.key
systemctl restart kubelet
";

/// Writes manifests from the ConfigMap `kubeadm-config`, as `kubeadm upgrade` does.
const RENDER: &str = "
sed '/^---$/q' /root/kubeadm.yaml >/root/changed.yaml
kubectl -n kube-system get configmap kubeadm-config -o jsonpath='{.data.ClusterConfiguration}' >>/root/changed.yaml
kubeadm init phase control-plane controller-manager --config /root/changed.yaml
kubeadm init phase etcd local --config /root/changed.yaml
";

/// One problem.
struct Part {
    about: &'static str,
    /// Text that only the report's lines about this problem contain.
    finding: &'static str,
    /// Causes the problem and follows the advice.
    follow: fn(&mut Stage, &mut Owner<'_>) -> Result<()>,
}

/// The parts that disturb the cluster most come last.
const PARTS: &[Part] = &[
    Part {
        about: "a node that the cluster file leaves out",
        finding: "it is in the cluster, but not in the cluster file",
        follow: missing_node,
    },
    Part {
        about: "a learner whose host is gone",
        finding: " member remove ",
        follow: foreign_learner,
    },
    Part {
        about: "an annotation with dockershim's socket",
        finding: "kubectl annotate",
        follow: old_socket,
    },
    Part {
        about: "a certificate in kubelet.conf that expires soon",
        finding: "kubelet.conf of ",
        follow: embedded_certificate,
    },
    Part {
        about: "a wrong InternalIP",
        finding: "its InternalIP is",
        follow: wrong_address,
    },
    Part {
        about: "the node's own address in kubeadm-config",
        finding: "get their own address instead of",
        follow: own_address,
    },
    Part {
        about: "large packets that are lost",
        finding: "small packets pass, large ones are lost",
        follow: large_packets,
    },
];

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let foreign = &cluster.foreign;
    let hosts = &foreign.hosts;
    let mtu = hosts.run(
        FIRST_NODE,
        &format!(
            "ip -o link show dev {} | sed 's/.* mtu \\([0-9]*\\).*/\\1/'",
            device()
        ),
    )?;
    for part in PARTS {
        ensure!(!ending(), "it was interrupted");
        let mut owner = Owner {
            foreign,
            file: cluster_file(stage, hosts, NAME)?,
            finding: part.finding,
            reports: Vec::new(),
            undo: Vec::new(),
        };
        let outcome = (part.follow)(stage, &mut owner).and_then(|()| owner.fixed(stage));
        stage.check(
            &format!("the advice works for {}", part.about),
            outcome.is_ok(),
        );
        if let Err(error) = outcome {
            stage.say(&format!("{error:#}"));
            owner.give_up(stage);
        }
    }
    restore_network(hosts, mtu.trim())
}

/// The cluster's owner during one part.
struct Owner<'a> {
    foreign: &'a Foreign,
    file: String,
    finding: &'static str,
    /// What `quorate adopt` has printed.
    reports: Vec<String>,
    /// Hosts and scripts that remove the problem if the part fails, so that later parts can pass.
    undo: Vec<(&'static str, String)>,
}

impl Owner<'_> {
    /// Runs `quorate adopt`. Returns whether the cluster is ready, and the lines with the finding.
    fn adopt(&mut self, stage: &Stage) -> Result<(bool, String)> {
        let output = stage.quorate(&["adopt", &self.file])?;
        let words = said(&output);
        let lines = words.lines().filter(|line| line.contains(self.finding));
        let lines = lines.collect::<Vec<_>>().join("\n");
        self.reports.push(words);
        Ok((output.status.success(), lines))
    }

    /// The lines with the finding, which has to be reported.
    fn advice(&mut self, stage: &Stage) -> Result<String> {
        let (_, lines) = self.adopt(stage)?;
        ensure!(!lines.is_empty(), "the report lacks `{}`", self.finding);
        stage.say(&lines);
        Ok(lines)
    }

    /// Checks that the cluster is healthy, and ready to convert without the finding.
    fn fixed(&mut self, stage: &mut Stage) -> Result<()> {
        healthy(stage, self.foreign)?;
        // The API shows the status of pods with a delay, so a component may still be restarting.
        let until = Instant::now() + READY_WITHIN;
        loop {
            let (ready, lines) = self.adopt(stage)?;
            ensure!(lines.is_empty(), "the finding is still reported");
            if ready {
                return Ok(());
            }
            ensure!(
                Instant::now() < until && !ending(),
                "the finding is gone, but the cluster is not ready"
            );
            stage.say(&self.reports.pop().unwrap_or_default());
        }
    }

    /// Prints the reports and the state of the cluster, and removes the problem.
    fn give_up(&self, stage: &mut Stage) {
        for report in &self.reports {
            stage.say(&format!("`quorate adopt` said:\n{report}"));
        }
        let list = "kubectl --request-timeout=10s get nodes,pods -A -o wide";
        let state = self.foreign.on_first_node(list);
        stage.say(&state.unwrap_or_else(|error| format!("{error:#}")));
        for (host, script) in &self.undo {
            if let Err(error) = self.foreign.hosts.run(host, script) {
                stage.say(&format!("{error:#}"));
            }
        }
        if let Err(error) = healthy(stage, self.foreign) {
            stage.say(&format!("{error:#}"));
        }
    }
}

/// Waits until a script succeeds on the control-plane node.
fn until(stage: &mut Stage, foreign: &Foreign, what: &str, script: &str) -> Result<()> {
    let mut last = Ok(());
    stage.wait(what, WITHIN, |_| {
        last = foreign.on_first_node(script).map(drop);
        last.is_ok()
    });
    last
}

/// Waits until the API, the nodes and the pods work. A node stays Ready for a while without its kubelet, so each has to renew its lease first.
fn healthy(stage: &mut Stage, foreign: &Foreign) -> Result<()> {
    let since = foreign.on_first_node("date +%s")?;
    let renewed = format!(
        "kubectl --request-timeout=5s get --raw /readyz
         renewals=$(kubectl -n kube-node-lease get leases -o jsonpath='{{.items[*].spec.renewTime}}')
         for at in $renewals; do test $(date -d $at +%s) -gt {}; done",
        since.trim()
    );
    until(
        stage,
        foreign,
        "the API is ready, and every kubelet renews its lease",
        &renewed,
    )?;
    let runs = stage.wait("the nodes are Ready, and all pods run", WITHIN, |_| {
        foreign.runs().unwrap_or(false)
    });
    ensure!(runs, "the cluster is not healthy");
    Ok(())
}

/// The first command of the advice.
fn command(advice: &str) -> Result<&str> {
    between(advice, "`", "`")
}

/// The text after the first `start`, up to the next `end`.
fn between<'a>(advice: &'a str, start: &str, end: &str) -> Result<&'a str> {
    advice
        .split_once(start)
        .and_then(|(_, rest)| rest.split_once(end))
        .map(|(text, _)| text)
        .with_context(|| format!("the advice has nothing between {start:?} and {end:?}"))
}

fn missing_node(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    let hosts = &foreign.hosts;
    let balancer = balancer_hosts(hosts)?;
    owner.file = file_of(stage, hosts, NAME, &balancer, &CONTROL_PLANE, &[WORKERS[1]])?;
    let advice = owner.advice(stage)?;
    let node = between(&advice, "]: node ", ": ")?;
    owner.file = file_of(
        stage,
        hosts,
        NAME,
        &balancer,
        &CONTROL_PLANE,
        &[WORKERS[1], node],
    )?;
    Ok(())
}

fn foreign_learner(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    foreign.on_first_node(&format!(
        "{ETCDCTL} member add gone --learner --peer-urls={GONE}"
    ))?;
    let all = members(&foreign.hosts, FIRST_NODE)?;
    let learner = all.iter().find(|member| member.learner);
    let id = &learner.context("etcd lists no learner")?.id;
    owner
        .undo
        .push((FIRST_NODE, format!("{ETCDCTL} member remove {id}")));

    foreign.on_first_node(command(&owner.advice(stage)?)?)?;
    let left = members(&foreign.hosts, FIRST_NODE)?.len();
    ensure!(left == 1, "etcd has {left} members");
    Ok(())
}

fn old_socket(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    let key = "kubeadm.alpha.kubernetes.io/cri-socket";
    foreign.on_first_node(&format!(
        "kubectl annotate node {FIRST_NODE} --overwrite {key}=/var/run/dockershim.sock"
    ))?;

    let advice = owner.advice(stage)?;
    let annotate = advice.split('`').find(|part| part.starts_with("kubectl "));
    foreign.on_first_node(annotate.context("the advice has no command")?)?;
    // The runtime responds at the annotated socket.
    foreign.on_first_node(&format!(
        "socket=$(kubectl get node {FIRST_NODE} -o jsonpath='{{.metadata.annotations.{}}}')
         ctr --address \"${{socket#unix://}}\" version",
        key.replace('.', "\\.")
    ))?;
    Ok(())
}

fn embedded_certificate(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    let undo = "cp /root/kubelet.conf /etc/kubernetes/; systemctl restart kubelet";
    owner.undo.push((FIRST_NODE, undo.to_owned()));
    foreign.on_first_node(EMBED_CERTIFICATE)?;
    healthy(stage, foreign)?;

    let advice = owner.advice(stage)?;
    let node = between(&advice, "kubelet.conf of ", ": ")?;
    let invocation = "systemctl show --property InvocationID kubelet";
    let before = foreign.hosts.run(node, invocation)?;
    foreign.hosts.run(node, command(&advice)?)?;
    let after = foreign.hosts.run(node, invocation)?;
    ensure!(after != before, "the kubelet did not restart");
    // A running kubelet takes its certificate from its own folder, so its lease does not show that the file works.
    foreign.on_first_node(&format!(
        "kubectl --kubeconfig /etc/kubernetes/kubelet.conf get node {node}"
    ))?;
    Ok(())
}

fn wrong_address(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    let hosts = &foreign.hosts;
    for (node, second) in SECOND_ADDRESSES {
        let undo = "cp /root/kubelet /etc/default/; systemctl restart kubelet";
        owner.undo.push((node, undo.to_owned()));
        let script = format!(
            "cp /etc/default/kubelet /root/; ip address add {second}/32 dev lo
             sed -i 's/--node-ip=[^ ]*/--node-ip={second}/' /etc/default/kubelet; systemctl restart kubelet"
        );
        hosts.run(node, &script)?;
        has_address(stage, foreign, node, second)?;
    }

    let advice = owner.advice(stage)?;
    for line in advice.lines() {
        let node = between(line, "]: node ", ": ")?;
        let argument = between(line, ", add ", " to ")?;
        let variable = between(line, " to ", " in ")?;
        let file = between(line, " in ", " there")?;
        hosts.run(
            node,
            &format!("sed -i '/^{variable}=/s/$/ {argument}/' {file}"),
        )?;
        hosts.run(node, command(line)?)?;
        has_address(stage, foreign, node, &hosts.address(node)?.to_string())?;
    }
    Ok(())
}

fn has_address(stage: &mut Stage, foreign: &Foreign, node: &str, address: &str) -> Result<()> {
    let script = format!(
        "kubectl get node {node} -o jsonpath='{{.status.addresses[?(@.type==\"InternalIP\")].address}}' | grep -Fx {address}"
    );
    until(
        stage,
        foreign,
        &format!("the InternalIP of {node} is {address}"),
        &script,
    )
}

/// The cluster was created with this problem.
fn own_address(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    foreign.on_first_node("cp -r /etc/kubernetes/manifests /root/")?;
    let undo = "cp /root/manifests/* /etc/kubernetes/manifests/";
    owner.undo.push((FIRST_NODE, undo.to_owned()));

    let advice = owner.advice(stage)?;
    let any = between(&advice, ", set ", " there as the only address")?;
    for place in between(&advice, " in ", ";")?.split(", ") {
        let (_, name) = place.split_once(' ').context("no argument is named")?;
        let value = match name {
            "listen-metrics-urls" => format!("http://{any}:2381"),
            _ => any.to_owned(),
        };
        foreign.on_first_node(&format!(
            "kubectl -n kube-system get configmap kubeadm-config -o yaml |
             sed '/name: {name}$/{{n;s|value: .*|value: {value}|}}' | kubectl replace -f -"
        ))?;
    }
    foreign.on_first_node(RENDER)?;
    // Before the change, neither listened at 127.0.0.2.
    let respond = format!(
        "for at in 127.0.0.2 {ADDRESS}; do curl -sSf -m 5 http://$at:2381/health; curl -sSfk -m 5 https://$at:10257/healthz; done"
    );
    until(
        stage,
        foreign,
        "etcd's metrics and the controller manager respond at every address",
        &respond,
    )
}

/// A shell expression for a host's network interface.
fn device() -> String {
    format!("$(ip -o route show {SUBNET} | sed 's/.* dev \\([^ ]*\\).*/\\1/;q')")
}

/// Undoes [`large_packets`]. The other hosts have the original MTU, and a virtual link drops what exceeds the receiver's.
fn restore_network(hosts: &Bare, mtu: &str) -> Result<()> {
    let (new, device) = (CONTROL_PLANE[1], device());
    hosts.run(new, "nft delete table ip mtu")?;
    for host in [FIRST_NODE, new] {
        hosts.run(host, &format!("ip link set dev {device} mtu {mtu}"))?;
    }
    hosts.run(FIRST_NODE, &format!("ethtool -K {device} tso on gso on"))?;
    Ok(())
}

/// The rule that drops the packets stays until [`restore_network`].
fn large_packets(stage: &mut Stage, owner: &mut Owner<'_>) -> Result<()> {
    let foreign = owner.foreign;
    let hosts = &foreign.hosts;
    let new = CONTROL_PLANE[1];
    let device = device();
    // With offloading, a virtual link carries several TCP segments as one packet, which the rule would drop at any MTU.
    hosts.run(FIRST_NODE, &format!("ethtool -K {device} tso off gso off"))?;
    let rule = format!(
        "nft add table ip mtu; nft 'add chain ip mtu in {{ type filter hook input priority 0; }}'
         nft add rule ip mtu in ip saddr {ADDRESS} ip length gt {PATH_MTU} drop"
    );
    hosts.run(new, &rule)?;
    let request = format!("curl -sSfk -m 5 https://{ADDRESS}:6443/readyz");
    ensure!(!hosts.holds(new, &request), "a TLS handshake still passes");

    let advice = owner.advice(stage)?;
    let ping = command(&advice)?;
    let (from, to) = (
        between(&advice, "` on ", " ")?,
        between(&advice, " to ", ",")?,
    );
    let printed: usize = between(ping, "-s ", " ")?.parse()?;
    let headers: usize = between(&advice, " plus ", " ")?.parse()?;
    let answered = (0..=printed).rev().step_by(50).find(|size| {
        let once = format!("-c 1 -W 2 -s {size}");
        hosts.holds(from, &ping.replace(&format!("-s {printed}"), &once))
    });
    let mtu = answered.context("no ping is answered")? + headers;
    ensure!(mtu == PATH_MTU, "the advice gives an MTU of {mtu}");
    for host in [from, to] {
        hosts.run(host, &format!("ip link set dev {device} mtu {mtu}"))?;
    }
    hosts.run(new, &request)?;
    // Quorate keeps SSH connections for a minute. They still use the old segment size, and a virtual link drops what exceeds the receiver's MTU.
    close_ssh_connections(stage)?;
    let idle = "test -z \"$(ss -Htn state established sport = :22)\"";
    let closed = stage.wait("earlier SSH connections have ended", WITHIN, |_| {
        hosts.holds(from, idle) && hosts.holds(to, idle)
    });
    ensure!(closed, "an SSH connection stays open");
    Ok(())
}

/// Closes the SSH connections that this chain's runs of Quorate have kept. One that has just expired is no error.
fn close_ssh_connections(stage: &Stage) -> Result<()> {
    for socket in fs::read_dir(stage.directory.join("run/quorate"))? {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "/dev/null", "-O", "exit", "-S"]);
        // The socket selects the connection. `ssh` only requires that a host is named.
        finish(ssh.arg(socket?.path()).arg(ADDRESS))?;
    }
    Ok(())
}
