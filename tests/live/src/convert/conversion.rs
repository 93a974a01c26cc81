//! Shared by the scenarios that convert clusters: the cluster file, the state before the conversion, and checks of a refused conversion. Start at
//! [`cluster_file`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::harness::{
    bare::Bare,
    foreign::{EMPTY_HOSTS, FIRST_NODE, Foreign, WORKERS},
    judge::{Api, members, voters},
    stage::{Stage, said, tail},
};

/// The control-plane nodes after the conversion. The first one exists before.
pub const CONTROL_PLANE: [&str; 3] = [FIRST_NODE, "cp-2", "cp-3"];

/// Accepts that clients still use the old address: this machine does.
pub const ACCEPT_OLD_ADDRESS: &str = "old-address-in-use=cp-1";

/// Pins the SSH host keys of all hosts.
pub fn trusted(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    pinned(stage, hosts, file, &names())
}

/// Pins the SSH host keys of these hosts.
pub fn pinned(stage: &mut Stage, hosts: &Bare, file: &str, whose: &[&str]) -> Result<()> {
    let prints = whose
        .iter()
        .map(|host| hosts.fingerprint(host))
        .collect::<Result<Vec<_>>>()?;
    let mut trust = vec!["trust", "-f", file];
    for print in &prints {
        trust.extend(["--expect", print]);
    }
    stage.succeed(&trust)?;
    Ok(())
}

/// The state of the cluster before the conversion.
pub struct Before {
    pods: BTreeMap<String, (String, u64)>,
    ready: BTreeMap<String, String>,
    for_joining: BTreeSet<String>,
}

impl Before {
    pub fn look(foreign: &Foreign) -> Result<Self> {
        Ok(Self {
            pods: pods(foreign)?,
            ready: ready_since(foreign)?,
            for_joining: for_joining(foreign)?,
        })
    }

    /// Checks that every existing node was Ready all the time, and that only pods were re-created that a conversion re-creates on purpose.
    pub fn unharmed(&self, stage: &mut Stage, foreign: &Foreign) -> Result<()> {
        self.unharmed_but(stage, foreign, &["kube-proxy-", "coredns-"])
    }

    /// Like [`Before::unharmed`]. `recreated` lists the name prefixes of pods that may be re-created.
    pub fn unharmed_but(
        &self,
        stage: &mut Stage,
        foreign: &Foreign,
        recreated: &[&str],
    ) -> Result<()> {
        let ready: BTreeMap<String, String> = ready_since(foreign)?
            .into_iter()
            .filter(|(node, _)| self.ready.contains_key(node))
            .collect();
        stage.check_eq("every node was Ready all the time", &ready, &self.ready);
        let now = pods(foreign)?;
        let mut gone = BTreeSet::new();
        let mut restarted = BTreeSet::new();
        for (uid, (name, restarts)) in &self.pods {
            match now.get(uid) {
                None if recreated.iter().any(|begin| name.starts_with(begin)) => {}
                None => drop(gone.insert(name)),
                Some((_, now)) if now != restarts => drop(restarted.insert(name)),
                Some(_) => {}
            }
        }
        stage.check_eq(
            &format!("no pod went but those of {recreated:?}"),
            &gone,
            &BTreeSet::new(),
        );
        stage.check_eq("no container was restarted", &restarted, &BTreeSet::new());
        stage.check_eq(
            "Secrets for joining are those of its owner",
            &for_joining(foreign)?,
            &self.for_joining,
        );
        Ok(())
    }
}

/// Checks that a conversion is refused with these codes. Returns its output.
pub fn refused(stage: &mut Stage, file: &str, codes: &[&str]) -> Result<String> {
    let output = stage.quorate(&["convert", "--yes", "-f", file])?;
    let words = said(&output);
    let all = codes.iter().all(|code| words.contains(code));
    stage.check_eq(
        &format!("a conversion is refused: {}", codes.join(", ")),
        &(output.status.code(), all),
        &(Some(3), true),
    );
    if !all {
        stage.say(&tail(&words, 40));
    }
    Ok(words)
}

/// Checks that no other control-plane node has joined.
pub fn alone(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    let voters = voters(hosts, FIRST_NODE)?;
    stage.check_eq(
        "there is still one member (etcdctl)",
        &(members(hosts, FIRST_NODE)?.len(), voters),
        &(1, [FIRST_NODE.to_owned()].into()),
    );
    Ok(())
}

/// Checks that nothing is left to roll back.
pub fn nothing_to_undo(stage: &mut Stage, file: &str) -> Result<()> {
    let again = stage.succeed(&["convert", "--undo", "--yes", "-f", file])?;
    stage.check(
        "there is nothing more to take back",
        said(&again).to_lowercase().contains("nothing to do"),
    );
    Ok(())
}

/// The kubeconfig of an administrator who continues to use the old address.
pub fn old_kubeconfig(stage: &Stage, hosts: &Bare) -> Result<PathBuf> {
    let path = stage.directory.join("old.conf");
    fs::write(
        &path,
        hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?,
    )?;
    Ok(path)
}

/// A copy of that kubeconfig, switched to the endpoint with `quorate kubeconfig rewrite`.
pub fn new_kubeconfig(stage: &mut Stage, old: &Path, file: &str) -> Result<PathBuf> {
    let path = stage.directory.join("new.conf");
    fs::copy(old, &path)?;
    let name = path.display().to_string();
    stage.succeed(&["kubeconfig", "rewrite", &name, "-f", file])?;
    Ok(path)
}

/// The API's address on the endpoint's load balancer. This machine does not resolve the endpoint's name.
pub fn balancer(hosts: &Bare) -> Result<SocketAddr> {
    Ok(SocketAddr::new(hosts.address("lb-1")?.into(), 6443))
}

/// The endpoint's host name for a cluster.
pub fn endpoint(name: &str) -> String {
    format!("api.{name}.internal")
}

/// Connects to the API through the endpoint's load balancer, because this machine does not resolve the endpoint's name.
pub fn api(stage: &mut Stage, hosts: &Bare, file: &str, name: &str) -> Result<Api> {
    let address = hosts.address("lb-1")?.to_string();
    Api::of(stage, file, Some((&endpoint(name), &address)))
}

/// Names of all hosts.
pub fn names() -> Vec<&'static str> {
    let empty = EMPTY_HOSTS.iter().map(|(host, _)| *host);
    [FIRST_NODE]
        .into_iter()
        .chain(WORKERS)
        .chain(empty)
        .collect()
}

/// Writes the file of the converted cluster: three control-plane nodes behind a load balancer, with the name of [`endpoint`].
pub fn cluster_file(stage: &Stage, hosts: &Bare, name: &str) -> Result<String> {
    file_with(stage, hosts, name, &balancer_hosts(hosts)?, &CONTROL_PLANE)
}

/// The load balancer's hosts in the cluster file.
pub fn balancer_hosts(hosts: &Bare) -> Result<String> {
    let (address, key) = (hosts.address("lb-1")?, hosts.identity("lb-1")?);
    Ok(format!(
        "hosts: [{{ name: lb-1, address: {address}, identity: {} }}]",
        key.display()
    ))
}

/// Like [`cluster_file`], with these control-plane nodes and these settings of Quorate's load balancer.
pub fn file_with(
    stage: &Stage,
    hosts: &Bare,
    name: &str,
    balancer: &str,
    control_plane_nodes: &[&str],
) -> Result<String> {
    file_of(stage, hosts, name, balancer, control_plane_nodes, &WORKERS)
}

/// Like [`file_with`], with these workers.
pub fn file_of(
    stage: &Stage,
    hosts: &Bare,
    name: &str,
    balancer: &str,
    control_plane_nodes: &[&str],
    workers: &[&str],
) -> Result<String> {
    let line = |host: &str| -> Result<String> {
        let (address, key) = (hosts.address(host)?, hosts.identity(host)?);
        Ok(format!(
            "  - {{ name: {host}, address: {address}, identity: {} }}\n",
            key.display()
        ))
    };
    let mut text = format!(
        "apiVersion: quorate/v1\nname: {name}\nkubernetes: {}\n\
         endpoint:\n  host: {}\n  hostsFile: managed\n  balancer: {{ kind: quorate, {balancer} }}\n",
        stage.kubernetes(),
        endpoint(name),
    );
    text += "controlPlane:\n  hosts:\n";
    for host in control_plane_nodes {
        text += &line(host)?;
    }
    if !workers.is_empty() {
        text += "workers:\n  hosts:\n";
    }
    for host in workers {
        text += &line(host)?;
    }
    text += &format!(
        "network: {{ cni: none }}\nprovider: {{ kind: ssh, user: root }}\ncomponents: {{ source: bundle, path: {} }}\n",
        stage.bundle.display()
    );
    let file = stage.directory.join(format!("{name}.yaml"));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}

/// Everything on the hosts and in the cluster that a conversion changes and `--undo` restores.
pub fn kept(foreign: &Foreign) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for host in [FIRST_NODE].into_iter().chain(WORKERS) {
        all.extend(files(&foreign.hosts, host)?);
    }
    for (namespace, name, key) in [
        ("kube-system", "kubeadm-config", "ClusterConfiguration"),
        ("kube-system", "kubelet-config", "kubelet"),
        ("kube-system", "kube-proxy", "kubeconfig\\.conf"),
        ("kube-public", "cluster-info", "kubeconfig"),
    ] {
        let text = foreign.on_first_node(&format!(
            "kubectl -n {namespace} get configmap {name} -o jsonpath='{{.data.{key}}}'"
        ))?;
        all.extend(text.lines().map(|line| format!("{name}: {line}")));
    }
    Ok(all)
}

/// Hashes and permissions of a host's files, without kubectl's discovery cache.
fn files(hosts: &Bare, host: &str) -> Result<BTreeSet<String>> {
    let said = hosts.run(
        host,
        "for file in $(find /etc/kubernetes /root/.kube /var/lib/kubelet/config.yaml /var/lib/kubelet/kubeadm-flags.env -type f ! -path '/root/.kube/cache/*'); do
           echo $(sha256sum $file) $(stat -c '%a %U %G' $file)
         done 2>/dev/null",
    );
    Ok(said?
        .lines()
        .map(|line| format!("{host}: {line}"))
        .collect())
}

/// Pods by UID, with their names and the number of container restarts.
fn pods(foreign: &Foreign) -> Result<BTreeMap<String, (String, u64)>> {
    let list = json(foreign, "get pods -A")?;
    let mut found = BTreeMap::new();
    for pod in list["items"].as_array().context("kubectl lists pods")? {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let statuses = pod["status"]["containerStatuses"].as_array();
        let restarts = statuses
            .into_iter()
            .flatten()
            .filter_map(|status| status["restartCount"].as_u64())
            .sum();
        let name = text(&pod["metadata"]["name"]);
        found.insert(text(&pod["metadata"]["uid"]), (name, restarts));
    }
    Ok(found)
}

/// Names of the bootstrap tokens and of the Secret with uploaded certificates.
fn for_joining(foreign: &Foreign) -> Result<BTreeSet<String>> {
    let names = foreign.on_first_node("kubectl -n kube-system get secrets -o name")?;
    let joins = |name: &&str| name.contains("bootstrap-token") || name.contains("kubeadm-certs");
    Ok(names.lines().filter(joins).map(str::to_owned).collect())
}

/// The time since when each node is Ready.
fn ready_since(foreign: &Foreign) -> Result<BTreeMap<String, String>> {
    let list = json(foreign, "get nodes")?;
    let mut found = BTreeMap::new();
    for node in list["items"].as_array().context("kubectl lists nodes")? {
        let conditions = node["status"]["conditions"].as_array();
        let since = conditions
            .into_iter()
            .flatten()
            .find(|one| one["type"] == "Ready" && one["status"] == "True")
            .and_then(|one| one["lastTransitionTime"].as_str());
        let name = node["metadata"]["name"].as_str().unwrap_or_default();
        found.insert(name.to_owned(), since.unwrap_or("not Ready").to_owned());
    }
    Ok(found)
}

fn json(foreign: &Foreign, arguments: &str) -> Result<Value> {
    let text = foreign.on_first_node(&format!("kubectl {arguments} -o json"))?;
    serde_json::from_str(&text).context("kubectl prints JSON")
}
