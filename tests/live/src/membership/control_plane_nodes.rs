//! Changes and checks the control-plane nodes of a cluster of local hosts. Start at [`ControlPlaneNodes`].

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::{Api, members},
        leaving_node,
        stage::{Stage, said, tail},
    },
};

/// How long it may take to declare an unresponsive node dead: checks over ten seconds, a lease of twenty, and the delays of a busy machine.
const VERDICT_MAX: Duration = Duration::from_secs(120);

/// How long the `kubernetes` service and Node conditions may take to reflect a change.
pub(super) const SHOWS_MAX: Duration = Duration::from_secs(60);

/// Names exactly these control-plane nodes in a cluster file.
pub fn want(stage: &Stage, file: &str, control_plane_nodes: &[&str]) -> Result<()> {
    let path = stage.directory.join(file);
    let hosts: Vec<String> = control_plane_nodes
        .iter()
        .map(|name| format!("{{ name: {name} }}"))
        .collect();
    let wanted = format!("controlPlane: {{ hosts: [{}] }}", hosts.join(", "));
    let text: String = fs::read_to_string(&path)?
        .lines()
        .map(|line| {
            let line = if line.starts_with("controlPlane:") {
                wanted.as_str()
            } else {
                line
            };
            format!("{line}\n")
        })
        .collect();
    Ok(fs::write(&path, text)?)
}

/// Waits until Quorate has declared an unresponsive node dead. Only then does a dry run of `replace` succeed.
pub fn await_verdict(stage: &mut Stage, file: &str, node: &str, with: &str) {
    let mut last = String::new();
    let made = stage.wait(
        &format!("there is a plan to replace {node}, which does not answer"),
        VERDICT_MAX,
        |stage| {
            let plan = ["replace", node, "--with", with, "-n", "-f", file];
            stage.quorate(&plan).is_ok_and(|output| {
                last = said(&output);
                output.status.success()
            })
        },
    );
    if !made {
        stage.say(&tail(&last, 20));
    }
}

/// The status of the load balancer on `lb-1`.
pub fn balancer_status(hosts: &Bare) -> Result<Value> {
    let status = hosts.run(
        "lb-1",
        "$(readlink /proc/$(pgrep -o ^quorate-)/exe) lb status -o json",
    )?;
    Ok(serde_json::from_str(&status)?)
}

/// A cluster of local hosts whose control-plane nodes change.
pub struct ControlPlaneNodes {
    file: String,
    hosts: Bare,
    api: Api,
}

impl ControlPlaneNodes {
    /// Creates a cluster with three control-plane nodes and a worker.
    pub fn begin(stage: &mut Stage, name: &str, subnet: &str) -> Result<Self> {
        Self::begin_with(stage, name, subnet, "")
    }

    /// Like [`Self::begin`], with more lines in the cluster file.
    pub fn begin_with(stage: &mut Stage, name: &str, subnet: &str, lines: &str) -> Result<Self> {
        let file = stage.local_cluster(name, subnet, 3, 1)?;
        fs::write(&file, fs::read_to_string(&file)? + lines)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        Self::open(stage, name, file)
    }

    /// Opens and checks a new cluster with three control-plane nodes and a worker.
    pub(super) fn open(stage: &mut Stage, name: &str, file: String) -> Result<Self> {
        let control_plane_nodes = Self {
            hosts: Bare::open(name)?,
            api: Api::of(stage, &file, None)?,
            file,
        };
        control_plane_nodes.judge(stage, &["cp-1", "cp-2", "cp-3"])?;
        Ok(control_plane_nodes)
    }

    pub fn hosts(&self) -> &Bare {
        &self.hosts
    }

    pub fn file(&self) -> &str {
        &self.file
    }

    pub(super) fn api(&self) -> &Api {
        &self.api
    }

    /// Replaces a control-plane node with another one from the cluster file.
    pub fn replace(&self, stage: &mut Stage, node: &str, with: &str) -> Result<()> {
        stage.succeed(&["replace", node, "--with", with, "--yes", "-f", &self.file])?;
        Ok(())
    }

    /// Changes the control-plane nodes in the cluster file.
    pub fn want(&self, stage: &Stage, control_plane_nodes: &[&str]) -> Result<()> {
        want(stage, &self.file, control_plane_nodes)
    }

    /// Checks that the cluster has exactly these control-plane nodes, and no remains of others.
    pub fn judge(&self, stage: &mut Stage, control_plane_nodes: &[&str]) -> Result<()> {
        let names: BTreeSet<String> = control_plane_nodes
            .iter()
            .map(|name| (*name).to_owned())
            .collect();
        let addresses = control_plane_nodes
            .iter()
            .map(|host| Ok(self.hosts.address(host)?.to_string()))
            .collect::<Result<BTreeSet<_>>>()?;
        stage.wait("the `kubernetes` service follows", SHOWS_MAX, |stage| {
            self.api
                .serving(stage)
                .is_ok_and(|serving| serving == addresses)
        });
        healthy(stage, &self.file, SHOWS_MAX)?;
        self.api
            .whole(stage, &self.hosts, control_plane_nodes, &["w-1"])?;
        let all = members(&self.hosts, control_plane_nodes[0])?;
        stage.check_eq(
            "etcd has no other member (etcdctl)",
            &all.len(),
            &control_plane_nodes.len(),
        );
        let nodes = self.api.kubectl(stage, &["get", "nodes", "-o", "name"])?;
        stage.check_eq(
            "there is no other node (kubectl)",
            &nodes.lines().count(),
            &(control_plane_nodes.len() + 1),
        );
        // On a busy machine one health check of the load balancer may be late. So wait until it reports every node as up.
        let mut backends = BTreeSet::new();
        stage.wait(
            "the load balancer sees every control-plane node",
            SHOWS_MAX,
            |_| {
                backends = self.backends().unwrap_or_default();
                backends.is_superset(&names)
            },
        );
        stage.check_eq(
            "the load balancer has exactly the control-plane nodes as backends",
            &backends,
            &names,
        );
        let unbound = self.api.kubectl(
            stage,
            &[
                "get",
                "pods",
                "-A",
                "-o",
                "jsonpath={range .items[*]}{.spec.nodeName}{\"\\n\"}{end}",
            ],
        )?;
        let unexpected: Vec<&str> = unbound
            .lines()
            .filter(|node| !node.is_empty() && *node != "w-1" && !names.contains(*node))
            .collect();
        stage.check_eq(
            "no pod is bound to a node that is gone",
            &unexpected,
            &Vec::new(),
        );
        Ok(())
    }

    /// The backends to which the load balancer forwards, according to its status.
    fn backends(&self) -> Result<BTreeSet<String>> {
        let status = balancer_status(&self.hosts)?;
        let backends = status["backends"].as_array().into_iter().flatten();
        let sent_to = backends.filter(|one| one["leaving"] != true && one["state"] == "up");
        Ok(sent_to
            .filter_map(|one| Some(one["name"].as_str()?.to_owned()))
            .collect())
    }

    /// Checks that the host is off, and that nothing of the cluster is left on it.
    pub(super) fn judge_leaving_node(&self, stage: &mut Stage, host: &str) -> Result<()> {
        stage.check(
            &format!("{host} has left: its machine is off"),
            !self.hosts.holds(host, "true"),
        );
        self.hosts.power_on(host)?;
        leaving_node::judge(stage, &self.hosts, host);
        self.hosts.power_off(host)
    }

    /// Seconds from the removal of a member until its successor served, according to the last run's journal.
    pub fn exchange_s(&self, stage: &Stage) -> Result<f64> {
        let output = stage.quorate(&["journal", "show", "-o", "json", "-f", &self.file])?;
        let journal: Value = serde_json::from_slice(&output.stdout)?;
        let entries = journal["items"].as_array().context("it has entries")?;
        let at = |event: &str, what: &str| {
            let is_it = |entry: &&Value| {
                let told = &entry["event"];
                told["event"] == event && told["step"]["ensure"]["host"].get(what).is_some()
            };
            entries
                .iter()
                .find(is_it)
                .and_then(|entry| entry["at"].as_u64())
        };
        let begin = at("stepStarted", "memberGone").context("a member was removed")?;
        let end = at("stepStands", "serving").context("a node served")?;
        Ok(end.saturating_sub(begin) as f64 / 1000.0)
    }
}
