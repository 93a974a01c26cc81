//! The nodes that this operator has ever added to a cluster, with the data to connect to them. A node that is no longer in the cluster
//! file still has to be reached, removed from the cluster and reset. Start at [`Known`].
//!
//! This only stores how to connect. Whether a host is a member or was reset is observed on the hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::ErrorKind,
};

use quorate_base::file;
use quorate_plan::{
    Goal, Intent, NodeName, Observation, Spec,
    observation::Power,
    spec::{Machine, Role},
};
use serde::{Deserialize, Serialize};

use crate::{
    cluster::ClusterFile, console::Console, exit::Exit, failure::Failure, show::json::API_VERSION,
    state::ClusterState,
};

const KIND: &str = "KnownMasters";

/// Nodes by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Known {
    api_version: String,
    kind: String,
    #[serde(rename = "masters")]
    control_plane_nodes: BTreeMap<NodeName, KnownNode>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    workers: BTreeMap<NodeName, Machine>,
    /// Workers that `apply` could not remove. Only commands that name them observe them again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    skipped_workers: BTreeSet<NodeName>,
}

/// A control-plane node and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct KnownNode {
    machine: Machine,
    /// The node was removed from the cluster without a reset, because its host did not respond. Only `repair`, and commands that name the node,
    /// observe it again. All others would have to wait for it.
    #[serde(default)]
    left: bool,
}

impl Default for Known {
    fn default() -> Self {
        Self {
            api_version: API_VERSION.into(),
            kind: KIND.into(),
            control_plane_nodes: BTreeMap::new(),
            workers: BTreeMap::new(),
            skipped_workers: BTreeSet::new(),
        }
    }
}

impl Known {
    /// Reads the known nodes of a cluster.
    ///
    /// # Errors
    /// If the file cannot be read or is invalid, because removed hosts could then be missed.
    pub fn read(state: &ClusterState) -> Result<Self, Failure> {
        let path = state.control_plane_nodes();
        let doing = || {
            format!(
                "could not read the known control-plane nodes, `{}`",
                path.display()
            )
        };
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            result => result.map_err(|error| Failure::doing(Exit::Unexpected, doing(), &error))?,
        };
        let known: Self = serde_json::from_slice(text.as_bytes()).map_err(|error| {
            Failure::doing(Exit::Unexpected, doing(), &error).hint(
                "this file has the addresses of control-plane nodes that the cluster file no longer names: without it they are not reset",
            )
        })?;
        if known.api_version != API_VERSION || known.kind != KIND {
            return Err(Failure::new(
                Exit::Unexpected,
                format!("{}: it is {} {}", doing(), known.api_version, known.kind),
            ));
        }
        Ok(known)
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, state: &ClusterState) -> Result<(), Failure> {
        state.make()?;
        let path = state.control_plane_nodes();
        let mut text = serde_json::to_string_pretty(self).expect("plain data");
        text.push('\n');
        file::replace(&path, text.as_bytes(), 0o600).map_err(|error| {
            let doing = format!(
                "could not write the known control-plane nodes, `{}`",
                path.display()
            );
            Failure::doing(Exit::Unexpected, doing, &error)
        })
    }

    /// Deletes the file of a destroyed cluster.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn forget(state: &ClusterState) -> Result<(), Failure> {
        let path = state.control_plane_nodes();
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let doing = format!("could not remove `{}`", path.display());
                Err(Failure::doing(Exit::Unexpected, doing, &error))
            }
            _ => Ok(()),
        }
    }

    /// The control-plane nodes that this goal has to observe although they are not in the cluster file. A node is left out if a machine of the file
    /// has its address, because that machine then responds there.
    pub fn removed_from_spec(&self, spec: &Spec, goal: &Goal) -> BTreeMap<NodeName, Machine> {
        let looks_at_left = |node: &NodeName| match goal {
            Goal::Repair => true,
            Goal::Remove { node: named } | Goal::Replace { node: named, .. } => named == node,
            Goal::Converge
            | Goal::Convert { .. }
            | Goal::Unconvert
            | Goal::RetireOldAddress { .. }
            | Goal::KeepOldAddress
            | Goal::RenewCertificates { .. }
            | Goal::Reboot { .. }
            | Goal::Defragment { .. }
            | Goal::Encrypt { .. }
            | Goal::Drill
            | Goal::PlanUpgrade
            | Goal::UpgradeEtcd { .. }
            | Goal::Tune { .. }
            | Goal::Maintain { .. }
            | Goal::Upgrade { .. }
            | Goal::ScheduleBackups { .. }
            | Goal::Restore { .. } => false,
        };
        let is_removed =
            |node: &NodeName| matches!(goal, Goal::Remove { node: named } if named == node);
        self.control_plane_nodes
            .iter()
            .filter(|(node, control_plane_node)| !control_plane_node.left || looks_at_left(node))
            .map(|(node, control_plane_node)| (node, &control_plane_node.machine))
            .chain(self.workers.iter().filter(|(node, _)| is_removed(node)))
            .filter(|(node, machine)| spec.machine(node).is_none() && !has_address(spec, machine))
            .map(|(node, machine)| {
                // Terraform's address is newer than the recorded one.
                let mut machine = machine.clone();
                let current = spec.operator.leaving.get(&machine.address).copied();
                machine.ssh.address = current.or(machine.ssh.address);
                (node.clone(), machine)
            })
            .collect()
    }

    /// The workers that have left the cluster file, and that this goal removes.
    fn removed_workers(&self, spec: &Spec, goal: &Goal) -> BTreeMap<NodeName, Machine> {
        let is_meant = |node: &NodeName| match goal {
            Goal::Replace { node: named, .. } => named == node,
            goal => *goal == Goal::Converge && !self.skipped_workers.contains(node),
        };
        let mut workers = self.workers.clone();
        workers.retain(|node, machine| {
            is_meant(node) && spec.machine(node).is_none() && !has_address(spec, machine)
        });
        workers
    }

    /// Records all control-plane nodes of an intent before a run, so that they remain known whatever happens.
    pub fn begin(&mut self, intent: &Intent) {
        for (node, machine, role) in intent.machines() {
            match role {
                Some(Role::ControlPlane) => {
                    let machine = machine.clone();
                    let left = false;
                    self.forget_worker(node);
                    self.control_plane_nodes
                        .insert(node.clone(), KnownNode { machine, left });
                }
                None if self.workers.contains_key(node)
                    || intent.removed_workers.contains_key(node) => {}
                None => {
                    let machine = machine.clone();
                    self.control_plane_nodes
                        .entry(node.clone())
                        .or_insert(KnownNode {
                            machine,
                            left: false,
                        });
                }
                Some(Role::Worker) => {
                    self.workers.insert(node.clone(), machine.clone());
                    self.skipped_workers.remove(node);
                }
                Some(Role::Balancer) => {}
            }
        }
    }

    /// Updates the known nodes after a run that reached its goal, based on the last observation. Removes nodes that were reset, and marks those that
    /// did not respond.
    pub fn end(&mut self, intent: &Intent, seen: &Observation) {
        if let Goal::Remove { node } = &intent.goal {
            self.forget_worker(node);
        }
        for node in intent.removed_workers.keys() {
            let nodes = seen.api().ok().flatten().map(|api| api.nodes.get());
            let Some(Ok(nodes)) = nodes else { break };
            if nodes.contains_key(node) || matches!(last(seen, node), Last::Marked) {
                self.skipped_workers.insert(node.clone());
            } else {
                self.forget_worker(node);
            }
        }
        self.control_plane_nodes.retain(|node, control_plane_node| {
            if intent.spec.control_plane.contains_key(node) {
                return true;
            }
            let handled = match &intent.goal {
                Goal::Converge | Goal::Repair | Goal::Restore { .. } => {
                    intent.removed_from_spec.contains_key(node)
                }
                Goal::Convert { .. }
                | Goal::Unconvert
                | Goal::RetireOldAddress { .. }
                | Goal::KeepOldAddress
                | Goal::RenewCertificates { .. }
                | Goal::Reboot { .. }
                | Goal::Defragment { .. }
                | Goal::Encrypt { .. }
                | Goal::Drill
                | Goal::PlanUpgrade
                | Goal::UpgradeEtcd { .. }
                | Goal::Tune { .. }
                | Goal::Maintain { .. }
                | Goal::Upgrade { .. }
                | Goal::ScheduleBackups { .. } => false,
                Goal::Remove { node: named } | Goal::Replace { node: named, .. } => named == node,
            };
            // A worker or load balancer with this name or address has replaced the node.
            if intent.spec.machine(node).is_some()
                || has_address(&intent.spec, &control_plane_node.machine)
            {
                return false;
            }
            if !handled {
                return true;
            }
            match last(seen, node) {
                Last::OfNoCluster => false,
                Last::Marked => true,
                Last::Unknown => {
                    control_plane_node.left = true;
                    true
                }
            }
        });
    }

    fn forget_worker(&mut self, node: &NodeName) {
        self.workers.remove(node);
        self.skipped_workers.remove(node);
    }

    /// Nodes that were removed from the cluster without a reset, because they did not respond.
    pub fn left(&self) -> impl Iterator<Item = &NodeName> {
        let left = self
            .control_plane_nodes
            .iter()
            .filter(|(_, control_plane_node)| control_plane_node.left);
        left.map(|(node, _)| node)
    }
}

/// Adds the workers that have left the cluster file to an intent of `apply` or `replace`.
///
/// # Errors
/// If the file cannot be read.
pub fn add_removed_workers(cluster: &ClusterFile, intent: &mut Intent) -> Result<(), Failure> {
    let known = Known::read(&cluster.state())?;
    intent.removed_workers = known.removed_workers(&intent.spec, &intent.goal);
    Ok(())
}

/// Records how to connect to the control-plane nodes of an operation before it starts.
///
/// # Errors
/// If the file cannot be read or written.
pub fn remember(cluster: &ClusterFile, intent: &Intent) -> Result<(), Failure> {
    let state = cluster.state();
    let mut known = Known::read(&state)?;
    known.begin(intent);
    known.write(&state)
}

/// Removes hosts that were reset from the known nodes, after an operation has reached its goal. Warns about hosts that did not respond.
///
/// # Errors
/// If the file cannot be read or written.
pub fn forget_reset(
    cluster: &ClusterFile,
    intent: &Intent,
    seen: &Observation,
    console: &mut Console,
) -> Result<(), Failure> {
    let state = cluster.state();
    let mut known = Known::read(&state)?;
    let before = known.clone();
    known.begin(intent);
    known.end(intent, seen);
    if known != before {
        known.write(&state)?;
    }
    for node in known.skipped_workers.difference(&before.skipped_workers) {
        console.warn(format!(
            "{node} has left the cluster file, but could not be removed safely: run `quorate remove {node} -f {}`",
            crate::show::path_word(&cluster.path)
        ));
    }
    for node in known
        .left()
        .filter(|node| intent.removed_from_spec.contains_key(node))
    {
        if let Goal::Restore { .. } = intent.goal {
            console.warn(format!(
                "{node} still has the old data: reinstall it before it runs again"
            ));
            continue;
        }
        console.warn(format!(
            "{node} does not answer, so it was not reset: run `quorate repair -f {}` when it is back",
            crate::show::path_word(&cluster.path)
        ));
    }
    Ok(())
}

/// The last observed state of a host.
enum Last {
    /// The host was reset, or its machine is off.
    OfNoCluster,
    /// The host has the cluster's ownership marker.
    Marked,
    /// The host did not respond.
    Unknown,
}

fn last(seen: &Observation, node: &NodeName) -> Last {
    let view = seen.infra.get(node).and_then(|view| view.get().ok());
    match view.map(|view| view.power) {
        // Only local hosts report this. If one is started again, it is found as a running host.
        Some(Power::Absent | Power::Off) => return Last::OfNoCluster,
        Some(Power::Running | Power::Frozen) | None => {}
    }
    match seen.host(node).and_then(|facts| facts.mark.get()) {
        Ok(None) => Last::OfNoCluster,
        Ok(Some(_)) => Last::Marked,
        Err(_) => Last::Unknown,
    }
}

fn has_address(spec: &Spec, machine: &Machine) -> bool {
    spec.machines()
        .any(|(_, other, _)| other.address == machine.address)
}

#[cfg(test)]
mod tests {
    use quorate_plan::{
        Missing, Seen,
        observation::{HostFacts, HostMark, HostReport},
        spec,
    };

    use super::*;
    use crate::state::Directories;

    fn spec(control_plane_nodes: &[(&str, u8)]) -> Spec {
        let hosts: Vec<String> = control_plane_nodes
            .iter()
            .map(|(name, n)| format!("{{ name: {name}, address: 10.0.0.{n} }}"))
            .collect();
        let text = format!(
            "apiVersion: quorate/v1\nname: demo\ncontrolPlane: {{ hosts: [{}] }}\n\
             endpoint: {{ host: api.example.org, balancer: {{ kind: external }} }}\nprovider: {{ kind: ssh }}\n",
            hosts.join(", ")
        );
        match spec::parse(&text, "cluster.yaml") {
            Ok((spec, _)) => spec,
            Err(found) => panic!("{found:?}"),
        }
    }

    fn intent(spec: Spec, goal: Goal, known: &Known) -> Intent {
        Intent {
            removed_from_spec: known.removed_from_spec(&spec, &goal),
            bundle: quorate_plan::intent::BundleRef {
                id: String::new(),
                kubernetes: spec.kubernetes.clone(),
                images: [].into(),
            },
            spec,
            binary: String::new(),
            goal,
            accepted: [].into(),
            removed_workers: [].into(),
            own_recipients: Vec::new(),
            binaries: [].into(),
            whole: None,
        }
    }

    fn node(name: &str) -> NodeName {
        name.parse().unwrap()
    }

    fn names(removed_from_spec: &BTreeMap<NodeName, Machine>) -> Vec<&str> {
        removed_from_spec.keys().map(NodeName::as_str).collect()
    }

    /// An observation of a host with or without an ownership marker. `None`: the host does not respond.
    fn seen(name: &str, marked: Option<bool>) -> Observation {
        let mut seen = Observation::default();
        let report = match marked {
            None => Seen::Unknown(Missing::not_looked(name)),
            Some(marked) => {
                let mut facts = HostFacts::empty(&node(name));
                facts.mark = Seen::now(marked.then(|| HostMark {
                    cluster: "demo".parse().unwrap(),
                    node: node(name),
                    disposable: false,
                }));
                Seen::now(HostReport {
                    facts,
                    etcd: Seen::now(None),
                    api: Seen::now(None),
                })
            }
        };
        seen.record(&node(name), report);
        seen
    }

    const THREE: [(&str, u8); 3] = [("cp-1", 1), ("cp-2", 2), ("cp-3", 3)];
    const OTHER: [(&str, u8); 3] = [("cp-1", 1), ("cp-2", 2), ("cp-4", 4)];

    #[test]
    fn what_left_the_file_is_known_until_it_was_reset() {
        let mut known = Known::default();
        let first = intent(spec(&THREE), Goal::Converge, &known);
        assert!(first.removed_from_spec.is_empty());
        known.begin(&first);
        known.end(&first, &Observation::default());

        let second = intent(spec(&OTHER), Goal::Converge, &known);
        assert_eq!(names(&second.removed_from_spec), ["cp-3"]);
        // If the run is killed halfway, all four nodes remain known.
        known.begin(&second);
        let again = intent(spec(&OTHER), Goal::Converge, &known);
        assert_eq!(again.removed_from_spec, second.removed_from_spec);
        // The run is complete, but the host still has the marker, so it is observed again.
        known.end(&again, &seen("cp-3", Some(true)));
        assert_eq!(
            names(&known.removed_from_spec(&spec(&OTHER), &Goal::Converge)),
            ["cp-3"]
        );
        known.end(&again, &seen("cp-3", Some(false)));
        assert!(
            known
                .removed_from_spec(&spec(&OTHER), &Goal::Repair)
                .is_empty()
        );
    }

    #[test]
    fn one_that_did_not_answer_is_put_by_for_repair() {
        let mut known = Known::default();
        known.begin(&intent(spec(&THREE), Goal::Converge, &known));
        let swap = intent(spec(&OTHER), Goal::Converge, &known);
        known.begin(&swap);
        known.end(&swap, &seen("cp-3", None));
        assert_eq!(known.left().collect::<Vec<_>>(), [&node("cp-3")]);
        assert!(
            known
                .removed_from_spec(&spec(&OTHER), &Goal::Converge)
                .is_empty()
        );
        assert_eq!(
            names(&known.removed_from_spec(&spec(&OTHER), &Goal::Repair)),
            ["cp-3"]
        );
        let remove = Goal::Remove { node: node("cp-3") };
        assert_eq!(
            names(&known.removed_from_spec(&spec(&OTHER), &remove)),
            ["cp-3"]
        );
        // The host is back and was reset.
        let repair = intent(spec(&OTHER), Goal::Repair, &known);
        known.begin(&repair);
        known.end(&repair, &seen("cp-3", Some(false)));
        assert_eq!(known.left().count(), 0);
    }

    #[test]
    fn another_goal_forgets_nobody_else() {
        let mut known = Known::default();
        known.begin(&intent(
            spec(&[THREE.as_slice(), &[("cp-4", 4), ("cp-5", 5)]].concat()),
            Goal::Converge,
            &known,
        ));
        let remove = Goal::Remove { node: node("cp-5") };
        let one = intent(spec(&THREE), remove, &known);
        assert_eq!(names(&one.removed_from_spec), ["cp-4", "cp-5"]);
        known.end(&one, &seen("cp-5", Some(false)));
        assert_eq!(
            names(&known.removed_from_spec(&spec(&THREE), &Goal::Converge)),
            ["cp-4"]
        );
    }

    #[test]
    fn a_node_that_leaves_is_reached_at_its_newest_ssh_address() {
        let (recorded, current) = ([203, 0, 113, 3].into(), [198, 51, 100, 3].into());
        let (mut known, mut before, mut after) = (Known::default(), spec(&THREE), spec(&OTHER));
        let leaving = before.control_plane.get_mut(&node("cp-3")).unwrap();
        leaving.ssh.address = Some(recorded);
        known.begin(&intent(before, Goal::Converge, &known));
        let address = |spec: &Spec| {
            known.removed_from_spec(spec, &Goal::Converge)[&node("cp-3")].ssh_address()
        };
        assert_eq!(address(&after), recorded);
        after.operator.leaving = [([10, 0, 0, 3].into(), current)].into();
        assert_eq!(address(&after), current);
    }

    #[test]
    fn an_address_is_one_machines() {
        let mut known = Known::default();
        known.begin(&intent(spec(&THREE), Goal::Converge, &known));
        // The same machine, reinstalled with another name.
        let renamed = spec(&[("cp-1", 1), ("cp-2", 2), ("cp-4", 3)]);
        assert!(
            known
                .removed_from_spec(&renamed, &Goal::Converge)
                .is_empty()
        );
    }

    #[test]
    fn it_is_kept_whole_and_private() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let state = Directories::below(folder.path()).cluster(&"demo".parse().unwrap());
        assert_eq!(Known::read(&state).unwrap(), Known::default());
        let mut known = Known::default();
        known.begin(&intent(spec(&THREE), Goal::Converge, &known));
        known.write(&state).unwrap();
        assert_eq!(Known::read(&state).unwrap(), known);
        let mode = fs::metadata(state.control_plane_nodes())
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        Known::forget(&state).unwrap();
        Known::forget(&state).unwrap();
        assert_eq!(Known::read(&state).unwrap(), Known::default());
        for bad in [
            "{",
            "{\"apiVersion\":\"quorate/v9\",\"kind\":\"KnownMasters\",\"masters\":{}}",
        ] {
            fs::write(state.control_plane_nodes(), bad).unwrap();
            assert_eq!(Known::read(&state).unwrap_err().exit, Exit::Unexpected);
        }
    }
}
