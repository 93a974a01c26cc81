//! Control-plane nodes are added, removed and replaced under load. kubectl and etcdctl check the cluster, and the removed hosts are checked, too.
//!
//! [`replaced`] replaces a dead node and then the healthy one that leads etcd. [`isolated`] replaces a node that is cut off and comes back.
//! [`counted`] kills a join halfway and rolls it back, runs two operators at the same time, and goes from three nodes to five and back.
//! [`broken_off`] kills every run at its next step.

use std::{
    collections::BTreeSet,
    fs,
    process::Child,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::{Api, leader, members},
        kill, leaving_node,
        load::Load,
        stage::{Stage, said, tail},
    },
};

const KILLS_MIN: usize = 5;

const SWAP: &str = "live-swap";

/// How long it may take to declare an unresponsive node dead: checks over ten seconds, a lease of twenty, and the delays of a busy machine.
const VERDICT_MAX: Duration = Duration::from_secs(120);

/// How long the `kubernetes` service and Node conditions may take to reflect a change.
const SHOWS_MAX: Duration = Duration::from_secs(60);

/// Replaces a dead control-plane node, and then the healthy one that leads etcd.
pub fn replaced(stage: &mut Stage) -> Result<()> {
    let control_plane_nodes = ControlPlaneNodes::begin(stage, SWAP, "172.31.65.0/24")?;
    let load = Load::start(&stage.directory.join("kubeconfig"))?;
    let parts = control_plane_nodes.replace_two(stage, &load)?;
    load.finish(stage, &parts)?;
    control_plane_nodes.api.no_join_secrets(stage)?;
    control_plane_nodes.nothing_to_do(stage)
}

/// Replaces a control-plane node that is cut off and comes back later.
pub fn isolated(stage: &mut Stage) -> Result<()> {
    let control_plane_nodes = ControlPlaneNodes::begin(stage, SWAP, "172.31.65.0/24")?;
    let load = Load::start(&stage.directory.join("kubeconfig"))?;
    let parts = control_plane_nodes.replace_isolated(stage, &load)?;
    load.finish(stage, &parts)?;
    control_plane_nodes.api.no_join_secrets(stage)?;
    control_plane_nodes.nothing_to_do(stage)
}

/// Goes from three control-plane nodes to five and back, with an interrupted join and two operators at the same time.
pub fn counted(stage: &mut Stage) -> Result<()> {
    let control_plane_nodes = ControlPlaneNodes::begin(stage, "live-count", "172.31.66.0/24")?;
    let load = Load::start(&stage.directory.join("kubeconfig"))?;
    let parts = control_plane_nodes.grow_and_shrink(stage, &load)?;
    load.finish(stage, &parts)?;
    control_plane_nodes.api.no_join_secrets(stage)?;
    control_plane_nodes.nothing_to_do(stage)
}

/// Replaces a control-plane node, and goes to five and back. Every run of `apply` is killed at its next step.
pub fn broken_off(stage: &mut Stage) -> Result<()> {
    let control_plane_nodes = ControlPlaneNodes::begin(stage, "live-break", "172.31.67.0/24")?;
    // Seven hosts and a run that observes them all the time leave two cores no room for the full load.
    let kubeconfig = stage.directory.join("kubeconfig");
    let load = Load::start_half(&kubeconfig, None, crate::harness::load::NAMESPACE)?;
    let mut parts = Parts::new();
    let mut kills = 0;
    for (part, wanted) in [
        (
            "a control-plane node is exchanged",
            &["cp-1", "cp-2", "cp-4"][..],
        ),
        (
            "three become five",
            &["cp-1", "cp-2", "cp-4", "cp-5", "cp-6"],
        ),
        ("five become three", &["cp-4", "cp-5", "cp-6"]),
    ] {
        parts.push((part, load.now()));
        control_plane_nodes.want(stage, wanted)?;
        let killed = kill::until_done(
            stage,
            &["apply", "--yes", "-f", &control_plane_nodes.file],
            5,
        )?;
        stage.say(&format!("{part}: {killed} runs were killed"));
        kills += killed;
        control_plane_nodes.judge(stage, wanted)?;
    }
    stage.check(
        &format!("there were at least {} kills (seen {kills})", KILLS_MIN),
        kills >= KILLS_MIN,
    );
    for gone in ["cp-1", "cp-2", "cp-3"] {
        control_plane_nodes.judge_leaving_node(stage, gone)?;
    }
    load.finish(stage, &parts)?;
    control_plane_nodes.api.no_join_secrets(stage)?;
    control_plane_nodes.nothing_to_do(stage)
}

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

type Parts = Vec<(&'static str, crate::harness::load::Moment)>;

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

    /// Replaces a control-plane node with another one from the cluster file.
    pub fn replace(&self, stage: &mut Stage, node: &str, with: &str) -> Result<()> {
        stage.succeed(&["replace", node, "--with", with, "--yes", "-f", &self.file])?;
        Ok(())
    }

    fn replace_two(&self, stage: &mut Stage, load: &Load) -> Result<Parts> {
        let mut parts = Parts::new();
        let mut there = vec!["cp-1", "cp-2", "cp-3"];

        // Power off a node that is not the etcd leader.
        let leading = leader(&self.hosts, &there)?;
        let dead = *there.iter().find(|one| **one != leading).context("three")?;
        parts.push(("a dead control-plane node is replaced", load.now()));
        self.hosts.power_off(dead)?;
        swap(&mut there, dead, "cp-4");
        self.want(stage, &there)?;
        await_verdict(stage, &self.file, dead, "cp-4");
        let began = Instant::now();
        let file = &self.file;
        stage.succeed(&["replace", dead, "--with", "cp-4", "--yes", "-f", file])?;
        stage.say(&format!(
            "{dead} was replaced in {:.1} s, machine, images and all looks included; from the removal to a serving successor {:.1} s",
            began.elapsed().as_secs_f64(),
            self.exchange_s(stage)?
        ));
        self.judge(stage, &there)?;

        // Replace the healthy etcd leader.
        let leading = leader(&self.hosts, &there)?;
        let leads = *there
            .iter()
            .find(|one| **one == leading)
            .context("it is one of them")?;
        parts.push(("the healthy leader is replaced", load.now()));
        swap(&mut there, leads, "cp-5");
        self.want(stage, &there)?;
        stage.succeed(&["replace", leads, "--with", "cp-5", "--yes", "-f", file])?;
        self.judge(stage, &there)?;
        self.judge_leaving_node(stage, leads)?;
        Ok(parts)
    }

    fn replace_isolated(&self, stage: &mut Stage, load: &Load) -> Result<Parts> {
        let mut parts = Parts::new();
        let mut there = vec!["cp-1", "cp-2", "cp-3"];
        let file = &self.file;
        let leading = leader(&self.hosts, &there)?;
        let cut = *there.iter().find(|one| **one != leading).context("three")?;
        parts.push((
            "a control-plane node that is cut off is replaced",
            load.now(),
        ));
        self.hosts.cut_off(cut)?;
        stage.tell(SWAP, Happened::CutOff(cut.parse()?));
        swap(&mut there, cut, "cp-4");
        self.want(stage, &there)?;
        await_verdict(stage, &self.file, cut, "cp-4");
        stage.succeed(&["replace", cut, "--with", "cp-4", "--yes", "-f", file])?;
        self.judge(stage, &there)?;
        parts.push(("it comes back", load.now()));
        self.hosts.heal()?;
        stage.tell(SWAP, Happened::Healed);
        stage.wait(
            &format!("{cut} is back, and its etcd has ended"),
            SHOWS_MAX,
            |_| self.hosts.holds(cut, "! pgrep -x etcd"),
        );
        self.judge(stage, &there)?;
        stage.succeed(&["repair", "--yes", "-f", file])?;
        self.judge(stage, &there)?;
        self.judge_leaving_node(stage, cut)?;
        Ok(parts)
    }

    fn grow_and_shrink(&self, stage: &mut Stage, load: &Load) -> Result<Parts> {
        let mut parts = Parts::new();
        let three = ["cp-1", "cp-2", "cp-3"];
        let five = ["cp-1", "cp-2", "cp-3", "cp-4", "cp-5"];
        let file = self.file.as_str();

        parts.push(("a join is killed half way and rolled back", load.now()));
        self.want(stage, &five)?;
        kill::when_learner(stage, &self.hosts, &["apply", "--yes", "-f", &self.file])?;
        let learners = members(&self.hosts, "cp-1")?;
        stage.check_eq(
            "the killed join has left a learner (etcdctl)",
            &learners.iter().filter(|member| member.learner).count(),
            &1,
        );
        self.want(stage, &three)?;
        let refused = stage.quorate(&["apply", "--yes", "-f", file])?;
        stage.check_eq("apply refuses beside it", &refused.status.code(), &Some(3));
        stage.check(
            "and says why",
            said(&refused).contains("learner-present")
                || said(&refused).contains("member-unstarted"),
        );
        stage.succeed(&["repair", "--yes", "-f", file])?;
        self.judge(stage, &three)?;

        parts.push(("three become five, with two operators", load.now()));
        self.want(stage, &five)?;
        self.two_at_once(stage)?;
        self.judge(stage, &five)?;

        parts.push(("five become three", load.now()));
        self.want(stage, &three)?;
        stage.succeed(&["apply", "--yes", "-f", file])?;
        self.judge(stage, &three)?;
        for gone in ["cp-4", "cp-5"] {
            self.judge_leaving_node(stage, gone)?;
            stage.succeed(&["local", "destroy", gone, "--yes", "-f", file])?;
        }
        Ok(parts)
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
    fn judge_leaving_node(&self, stage: &mut Stage, host: &str) -> Result<()> {
        stage.check(
            &format!("{host} has left: its machine is off"),
            !self.hosts.holds(host, "true"),
        );
        self.hosts.power_on(host)?;
        leaving_node::judge(stage, &self.hosts, host);
        self.hosts.power_off(host)
    }

    /// Two operators apply the same file at the same moment. One succeeds, the other is refused.
    fn two_at_once(&self, stage: &mut Stage) -> Result<()> {
        let mut both = [self.apply(stage, "one")?, self.apply(stage, "two")?];
        let mut codes = Vec::new();
        for child in &mut both {
            codes.push(child.wait()?.code());
        }
        codes.sort_unstable();
        let said: Vec<String> = ["one", "two"]
            .iter()
            .map(|name| fs::read_to_string(log(stage, name)).unwrap_or_default())
            .collect();
        stage.check(
            &format!("of two operators at once one succeeds and one is refused (seen {codes:?})"),
            codes == [Some(0), Some(3)],
        );
        // `lock-lost` is returned if both request the lock at the same moment.
        let told = ["operation-in-progress", "lock-lost"]
            .iter()
            .any(|code| said.iter().any(|text| text.contains(code)));
        stage.check("the refused one is told by whom", told);
        if codes != [Some(0), Some(3)] || !told {
            for text in said {
                stage.say(&tail(&text, 20));
            }
        }
        Ok(())
    }

    fn apply(&self, stage: &Stage, name: &str) -> Result<Child> {
        let log = fs::File::create(log(stage, name))?;
        Ok(stage
            .command(&["apply", "--yes", "-f", &self.file])
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?)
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
        let end = at("stepStands", "serving").context("somebody served")?;
        Ok(end.saturating_sub(begin) as f64 / 1000.0)
    }

    fn nothing_to_do(&self, stage: &mut Stage) -> Result<()> {
        let again = stage.succeed(&["apply", "--yes", "-f", &self.file])?;
        stage.check(
            "apply has nothing to do",
            said(&again).to_lowercase().contains("nothing to do"),
        );
        Ok(())
    }
}

fn log(stage: &Stage, name: &str) -> std::path::PathBuf {
    stage.directory.join(format!("apply-{name}.log"))
}

fn swap<'a>(control_plane_nodes: &mut [&'a str], old: &str, new: &'a str) {
    for control_plane_node in control_plane_nodes.iter_mut() {
        if *control_plane_node == old {
            *control_plane_node = new;
        }
    }
}
