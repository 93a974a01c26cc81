//! Checks that share no code with Quorate: kubectl for the API, etcdctl on a control-plane node, and a listing of files. Start at [`Api`].

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{
    bare::Bare,
    stage::{Stage, said},
};

/// Runs etcdctl on a control-plane node, with that node's certificates. Official components have no etcdctl, so such hosts get one in
/// `/opt/judge`.
pub const ETCDCTL: &str = "PATH=$PATH:/opt/judge etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/kubernetes/pki/etcd/ca.crt \
                           --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key";

/// The API through the endpoint, with an administrator's kubeconfig on this machine.
pub struct Api {
    pub kubeconfig: PathBuf,
    /// Additional kubectl flags if this machine does not resolve the endpoint's name.
    flags: Vec<String>,
}

impl Api {
    /// Gets the kubeconfig with `quorate kubeconfig`. `endpoint`: name and address, if this machine does not resolve the name.
    pub fn of(stage: &mut Stage, file: &str, endpoint: Option<(&str, &str)>) -> Result<Self> {
        let kubeconfig = stage.directory.join("kubeconfig");
        let out = kubeconfig.display().to_string();
        stage.succeed(&["kubeconfig", "-f", file, "--force", "--out", &out])?;
        let flags = endpoint.map_or(vec![], |(name, address)| {
            vec![
                "--server".into(),
                format!("https://{address}:6443"),
                "--tls-server-name".into(),
                name.into(),
            ]
        });
        Ok(Self { kubeconfig, flags })
    }

    /// Gets a kubeconfig that connects to this address, and verifies the endpoint's name.
    pub fn through(stage: &mut Stage, file: &str, address: &str) -> Result<Self> {
        let kubeconfig = stage.directory.join("kubeconfig-through");
        let out = kubeconfig.display().to_string();
        let get = ["kubeconfig", "-f", file, "--force", "--out", &out];
        stage.succeed(&[&get[..], &["--endpoint-address", address]].concat())?;
        Ok(Self {
            kubeconfig,
            flags: Vec::new(),
        })
    }

    /// Runs kubectl.
    pub fn kubectl(&self, stage: &Stage, arguments: &[&str]) -> Result<String> {
        let all: Vec<&str> = self
            .flags
            .iter()
            .map(String::as_str)
            .chain(arguments.iter().copied())
            .collect();
        stage.kubectl(&self.kubeconfig, &all)
    }

    fn json(&self, stage: &Stage, arguments: &[&str]) -> Result<Value> {
        let text = self.kubectl(stage, &[arguments, &["-o", "json"]].concat())?;
        serde_json::from_str(&text).context("kubectl prints JSON")
    }

    /// Names of the nodes that are Ready.
    pub fn ready(&self, stage: &Stage) -> Result<BTreeSet<String>> {
        let nodes = self.json(stage, &["get", "nodes"])?;
        let nodes = nodes["items"].as_array().context("kubectl lists nodes")?;
        Ok(nodes
            .iter()
            .filter(|node| {
                let conditions = node["status"]["conditions"].as_array();
                conditions.is_some_and(|all| {
                    all.iter()
                        .any(|one| one["type"] == "Ready" && one["status"] == "True")
                })
            })
            .filter_map(|node| Some(node["metadata"]["name"].as_str()?.to_owned()))
            .collect())
    }

    /// Waits until a node that lost power is no longer Ready.
    pub fn misses(&self, stage: &mut Stage, node: &str) {
        stage.wait(
            &format!("{node} is missed by the others"),
            Duration::from_secs(120),
            |stage| self.ready(stage).is_ok_and(|ready| !ready.contains(node)),
        );
    }

    /// Addresses behind the `kubernetes` service.
    pub fn serving(&self, stage: &Stage) -> Result<BTreeSet<String>> {
        let slice = self.json(stage, &["get", "endpointslices", "kubernetes"])?;
        let endpoints = slice["endpoints"].as_array();
        Ok(endpoints
            .into_iter()
            .flatten()
            .flat_map(|one| one["addresses"].as_array().into_iter().flatten())
            .filter_map(|address| Some(address.as_str()?.to_owned()))
            .collect())
    }

    /// Checks that no Secret is left that is only needed for joining.
    pub fn no_join_secrets(&self, stage: &mut Stage) -> Result<()> {
        let names = ["-n", "kube-system", "get", "secrets", "-o", "name"];
        let secrets = self.kubectl(stage, &names)?;
        stage.check(
            "no bootstrap token and no certificate secret is left",
            !secrets.contains("bootstrap-token") && !secrets.contains("kubeadm-certs"),
        );
        Ok(())
    }

    /// Checks that exactly these nodes are Ready, and that exactly the control-plane nodes are started etcd voters and addresses of the `kubernetes`
    /// service.
    pub fn whole(
        &self,
        stage: &mut Stage,
        hosts: &Bare,
        control_plane_nodes: &[&str],
        workers: &[&str],
    ) -> Result<()> {
        let names = |groups: &[&[&str]]| -> BTreeSet<String> {
            groups
                .concat()
                .iter()
                .map(|one| (*one).to_owned())
                .collect()
        };
        let ready = self.ready(stage)?;
        stage.check_eq(
            "all nodes are Ready (kubectl)",
            &ready,
            &names(&[control_plane_nodes, workers]),
        );
        let voters = voters(hosts, control_plane_nodes[0])?;
        stage.check_eq(
            "every control-plane node is a started voter (etcdctl)",
            &voters,
            &names(&[control_plane_nodes]),
        );
        let addresses = control_plane_nodes
            .iter()
            .map(|host| Ok(hosts.address(host)?.to_string()))
            .collect::<Result<BTreeSet<_>>>()?;
        let serving = self.serving(stage)?;
        stage.check_eq(
            "the `kubernetes` service has every control-plane node's address",
            &serving,
            &addresses,
        );
        Ok(())
    }
}

/// A member in the output of `etcdctl member list`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// In hexadecimal.
    pub id: String,
    pub started: bool,
    pub name: String,
    pub learner: bool,
}

/// All etcd members, according to one host.
pub fn members(hosts: &Bare, on: &str) -> Result<BTreeSet<Member>> {
    let list = hosts.run(on, &format!("{ETCDCTL} member list"))?;
    list.lines()
        .map(|line| {
            let cells: Vec<&str> = line.split(", ").collect();
            let [id, state, name, .., learner] = cells[..] else {
                anyhow::bail!("etcdctl prints `{line}`");
            };
            Ok(Member {
                id: id.to_owned(),
                started: state == "started",
                name: name.to_owned(),
                learner: learner.trim() == "true",
            })
        })
        .collect()
}

/// Names of the started voters, according to one host.
pub fn voters(hosts: &Bare, on: &str) -> Result<BTreeSet<String>> {
    Ok(members(hosts, on)?
        .into_iter()
        .filter(|member| member.started && !member.learner)
        .map(|member| member.name)
        .collect())
}

/// The control-plane node whose etcd member is the leader.
pub fn leader(hosts: &Bare, control_plane_nodes: &[&str]) -> Result<String> {
    for control_plane_node in control_plane_nodes {
        let status = hosts.run(
            control_plane_node,
            &format!("{ETCDCTL} endpoint status -w json"),
        )?;
        let status: Value = serde_json::from_str(&status)?;
        let status = &status[0]["Status"];
        if status["leader"] == status["header"]["member_id"] {
            return Ok((*control_plane_node).to_owned());
        }
    }
    anyhow::bail!("none of {control_plane_nodes:?} leads etcd")
}

/// Lists every file on these hosts that Quorate, kubeadm or an administrator could have changed, with its size and time.
///
/// Left out are files that change without an operation on the cluster: runtime state of programs and the monitor, Quorate's lock, and the binary that Quorate copies
/// to a host to check it.
pub fn listings(hosts: &Bare, on: &[&str]) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for host in on {
        let said = hosts.run(
            host,
            "find /etc /var/lib /usr/local /opt /root /home -xdev \\( \
             -path /var/lib/systemd -o -path /var/lib/sudo -o -path /var/lib/private -o -path /var/lib/dbus \
             -o -path /var/lib/kubelet/pods -o -path /var/lib/kubelet/plugins -o -path /var/lib/etcd -o -path /var/lib/quorate/bin \
             -o -path /var/lib/containerd -o -path /var/lib/cni \
             -o -name fence.json -o -name '*monitor-state*' -o -path '/var/lib/kubelet/*_state' \
             -o -path /var/lib/kubelet/device-plugins -o -path /var/lib/kubelet/checkpoints -o -name ld.so.cache \\) \
             -prune -o \\( -type f -o -type l \\) -printf '%p %s %T@ %m %U\\n'",
        )?;
        all.extend(said.lines().map(|line| format!("{host}: {line}")));
    }
    Ok(all)
}

/// Checks that two listings are equal, and prints the differences.
pub fn same(stage: &mut Stage, what: &str, after: &BTreeSet<String>, before: &BTreeSet<String>) {
    stage.check(what, after == before);
    let (new, gone) = (after.difference(before), before.difference(after));
    let lines = new
        .map(|line| format!("+ {line}"))
        .chain(gone.map(|line| format!("- {line}")));
    for line in lines.take(20) {
        stage.say(&format!("        {line}"));
    }
}

/// Checks that these nodes reach the API and cluster DNS at the addresses of their Services. Ten responses in a row show that no endpoint is dead.
pub fn reach_services(stage: &mut Stage, hosts: &Bare, nodes: &[&str]) {
    // Cilium's Services only work for processes in the host's cgroups.
    let script = "systemd-run --quiet --pipe --wait sh -ec 'for _ in 1 2 3 4 5 6 7 8 9 10; do
        curl -sfk -m 3 https://10.96.0.1/healthz; curl -sf -m 3 -o /dev/null http://10.96.0.10:9153/metrics
    done'";
    for node in nodes {
        let what = format!("{node} reaches the Services of the API and of cluster DNS");
        stage.wait(&what, Duration::from_secs(240), |_| {
            hosts.holds(node, script)
        });
    }
}

/// Checks that a command finds nothing to do.
pub fn has_nothing_to_do(stage: &mut Stage, command: &[&str]) -> Result<()> {
    let again = said(&stage.succeed(command)?).to_lowercase();
    let what = format!("`{}` has nothing to do", command[0]);
    stage.check(&what, again.contains("nothing to do"));
    Ok(())
}
