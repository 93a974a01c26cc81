//! What an operator wants: the cluster file, a goal, and the accepted risks.

pub mod claim;
mod goal;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use quorate_base::escape;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::goal::{Goal, GoalProfile, Observing};
use crate::{
    NodeName, Spec,
    primitives::name::NameError,
    refusal_table::code::RefusalCode,
    spec::{Cni, Machine, NetworkSpec, Role},
};

/// What an operator wants.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Intent {
    /// The cluster file.
    pub spec: Spec,
    /// The components to install, as the operator's machine read them.
    pub bundle: BundleRef,
    /// Hash of the `quorate` binary on the hosts. Units that run the binary contain the hash.
    pub binary: String,
    /// The same by processor, as `uname -m` names it, if the operator has several binaries. `binary` is the first of them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub binaries: BTreeMap<String, String>,
    /// The goal of the command.
    pub goal: Goal,
    /// Risks accepted by name and node.
    pub accepted: BTreeSet<Acceptance>,
    /// Machines of former control-plane nodes that are no longer in the file, if the operator's machine still knows how to reach them: from the file
    /// that was applied last, or from the provider's inventory. They are observed too, and reset when they leave the cluster. A machine in the file
    /// is never taken from this list.
    #[serde(rename = "retired")]
    pub removed_from_spec: BTreeMap<NodeName, Machine>,
    /// The same for workers. Only `apply` and `replace` have any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_workers: BTreeMap<NodeName, Machine>,
    /// The age recipients of the operator's own key. Backups use them if neither the cluster file nor the nodes name any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own_recipients: Vec<String>,
    /// Digest of the complete intent, if this is the short form that hosts store: see [`Intent::for_hosts`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole: Option<String>,
}

impl Intent {
    /// Every machine to observe: first those in the file with their roles, then those that left the file.
    pub fn machines(&self) -> impl Iterator<Item = (&NodeName, &Machine, Option<Role>)> {
        self.spec
            .machines()
            .map(|(node, machine, role)| (node, machine, Some(role)))
            .chain(
                self.removed_from_spec
                    .iter()
                    .chain(&self.removed_workers)
                    .filter(|(node, _)| self.spec.machine(node).is_none())
                    .map(|(node, machine)| (node, machine, None)),
            )
    }

    /// Whether an operator with the intent `other` may finish this operation. Everything has to be equal except the machines that left the file,
    /// the addresses from outside the network and the own key, which each operator's machine knows for itself.
    pub fn is_the_same_as(&self, other: &Self) -> bool {
        match (&self.whole, &other.whole) {
            (None, None) => self.lasting() == other.lasting(),
            (Some(_), _) | (_, Some(_)) => self.digest() == other.digest(),
        }
    }

    /// Whether any operator with the intent `other` may take the lock once this operation's operator is gone. A drill leaves nothing to finish.
    pub fn yields_to(&self, other: &Self) -> bool {
        self.goal == Goal::Drill || self.is_the_same_as(other)
    }

    /// The parts that have to be equal if another operator finishes the operation.
    fn lasting(&self) -> impl PartialEq + Serialize + '_ {
        let Self {
            spec,
            bundle,
            binary,
            binaries: _,
            goal,
            accepted,
            removed_from_spec: _,
            removed_workers: _,
            own_recipients: _,
            whole: _,
        } = self;
        (spec.as_hosts_see_it(), bundle, binary, goal, accepted)
    }

    fn digest(&self) -> String {
        let whole = self.whole.clone();
        whole.unwrap_or_else(|| crate::primitives::digest::digest(&self.lasting()))
    }

    /// The short form that hosts store, and return with every observation. It has no workers, no settings and no manifest of the pod network. No
    /// host needs these, and they are the largest part of a large cluster's file. A digest identifies the complete intent.
    #[must_use]
    pub fn for_hosts(&self) -> Self {
        let Self {
            spec,
            bundle,
            binary,
            binaries,
            goal,
            accepted,
            removed_from_spec,
            removed_workers: _,
            own_recipients,
            whole: _,
        } = self;
        let mut removed_from_spec = removed_from_spec.clone();
        for machine in removed_from_spec.values_mut() {
            machine.ssh.address = None;
        }
        let cni = match &spec.network.cni {
            Cni::Manifest { file, .. } => Cni::Manifest {
                file: file.clone(),
                text: String::new(),
            },
            other @ (Cni::Flannel | Cni::None) => other.clone(),
        };
        let mut goal = goal.clone();
        if let Goal::RenewCertificates { signed, .. } = &mut goal {
            // Each host gets its certificates with its step.
            signed.values_mut().for_each(BTreeMap::clear);
        }
        if let Goal::Restore { backup, .. } = &mut goal {
            backup.layout = None;
        }
        Self {
            spec: Spec {
                name: spec.name.clone(),
                kubernetes: spec.kubernetes.clone(),
                endpoint: spec.endpoint.clone(),
                balancer: spec.balancer.clone(),
                hosts_file: spec.hosts_file,
                control_plane: spec.control_plane.clone(),
                bring_up: spec.bring_up,
                workers: BTreeMap::new(),
                network: NetworkSpec {
                    cni,
                    without_kube_proxy: spec.network.without_kube_proxy,
                    open_ports_for: Vec::new(),
                    pods: spec.network.pods.clone(),
                    services: spec.network.services.clone(),
                },
                provider: spec.provider.clone(),
                bundle: spec.bundle.clone(),
                packages: spec.packages.clone(),
                installs_nothing: spec.installs_nothing,
                timers: spec.timers,
                settings: Default::default(),
                backups: spec.backups.clone(),
                monitoring: Default::default(),
                drill: Default::default(),
                operator: Default::default(),
            }
            .as_hosts_see_it(),
            bundle: bundle.clone(),
            binary: binary.clone(),
            binaries: binaries.clone(),
            goal,
            accepted: accepted.clone(),
            removed_from_spec,
            removed_workers: BTreeMap::new(),
            own_recipients: own_recipients.clone(),
            whole: Some(self.digest()),
        }
    }

    /// Whether the operator has accepted a risk for that node.
    pub fn accepts(&self, risk: RefusalCode, node: &NodeName) -> bool {
        let node = node.clone();
        self.accepted.contains(&Acceptance { risk, node })
    }

    /// The machine with that name, in the file or among those that left it.
    pub fn machine(&self, node: &NodeName) -> Option<&Machine> {
        self.spec
            .machine(node)
            .or_else(|| self.removed_from_spec.get(node))
            .or_else(|| self.removed_workers.get(node))
    }
}

/// A bundle, identified by its content: the ID covers every byte.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BundleRef {
    /// SHA-256 of its `manifest.json`, hex. Empty: there is no bundle, and containerd pulls the images.
    pub id: String,
    /// Kubernetes version, without `v`.
    pub kubernetes: String,
    /// Image references by role: `kube-apiserver`, `kube-controller-manager`, `kube-scheduler`, `kube-proxy`, `etcd`, `coredns`,
    /// `pause`, `flannel`, and for official components `flannel-cni-plugin`.
    pub images: BTreeMap<String, String>,
}

/// An operator's command for hosts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostCommand {
    /// Distinguishes it from earlier uses of the same command.
    pub id: String,
    /// The program and its arguments.
    pub words: Vec<String>,
    /// Its time limit on each host.
    pub timeout_s: u64,
}

impl HostCommand {
    /// Checks that the words name a program. Hosts pass them to `env`, which takes leading words with `=` for variables, and succeeds if no other follows.
    ///
    /// # Errors
    /// Why they do not, and what to write instead.
    pub fn check(words: &[String]) -> Result<(), String> {
        let is_variable = |word: &&String| {
            word.split_once('=')
                .is_some_and(|(name, _)| !name.contains(|c: char| c == '/' || c.is_whitespace()))
        };
        let is_program = |word: &String| {
            !["", "-"].contains(&word.as_str())
                && !word.contains('=')
                && (word.starts_with('/') || !word.contains(char::is_whitespace))
        };
        if words
            .iter()
            .find(|word| !is_variable(word))
            .is_some_and(is_program)
        {
            return Ok(());
        }
        let script = escape::shell_word(&words.join(" "));
        Err(format!(
            "the command does not begin with a program, and no shell splits it\nhint: write each word as an argument, or run `sh -c {}`",
            escape::line(&script)
        ))
    }
}

impl fmt::Display for HostCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |word: &str| {
            !word.is_empty()
                && word
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_./=:,+".contains(&byte))
        };
        let quoted = |word: &String| match is_plain(word) {
            true => word.clone(),
            false => format!("'{}'", word.replace('\'', r#"'"'"'"#)),
        };
        f.write_str(&escape::line(
            &self.words.iter().map(quoted).collect::<Vec<_>>().join(" "),
        ))
    }
}

/// Where a conversion can pause: after each part that comes before the first join. It cannot pause later, because the cluster must not stay with two
/// voters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Landmark")]
pub enum Checkpoint {
    /// All hosts are prepared and the backups are complete. Nothing in the cluster has changed.
    Backup,
    /// The control-plane node serves a certificate with all names.
    Certificate,
    /// kubeadm's configuration contains the endpoint.
    Configuration,
    /// `cluster-info` points to the endpoint.
    ClusterInfo,
    /// kube-proxy of every node is connected to the endpoint.
    KubeProxy,
    /// All kubeconfigs on the hosts point to the endpoint.
    Kubeconfigs,
}

impl Checkpoint {
    /// All of them, in the order in which a conversion reaches them.
    pub const ALL: [Self; 6] = [
        Self::Backup,
        Self::Certificate,
        Self::Configuration,
        Self::ClusterInfo,
        Self::KubeProxy,
        Self::Kubeconfigs,
    ];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Certificate => "certificate",
            Self::Configuration => "configuration",
            Self::ClusterInfo => "cluster-info",
            Self::KubeProxy => "kube-proxy",
            Self::Kubeconfigs => "kubeconfigs",
        }
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text does not name a place where a conversion can pause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a conversion does not pause there: expected one of backup, certificate, configuration, cluster-info, kube-proxy, kubeconfigs; after the first join etcd has two voters and no fault tolerance"
)]
pub struct CheckpointError;

impl FromStr for Checkpoint {
    type Err = CheckpointError;
    fn from_str(raw: &str) -> Result<Self, CheckpointError> {
        let mut all = Self::ALL.into_iter();
        all.find(|one| one.name() == raw).ok_or(CheckpointError)
    }
}

/// One refusal that an operator accepts for one node: `--accept RISK=NODE`. There is no general `--force`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Acceptance {
    /// The refusal.
    pub risk: RefusalCode,
    /// The node for which it is accepted.
    pub node: NodeName,
}

/// Why an acceptance is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcceptanceError {
    /// The text has another form, or does not name a risk that can be accepted.
    #[error(
        "`{raw}` accepts nothing: expected RISK=NODE, as in `clock-differs=cp-2`; `quorate explain` lists the risks that can be accepted"
    )]
    Nothing {
        /// The given text, escaped.
        raw: String,
    },
    /// The name is not valid for a node.
    #[error(transparent)]
    Node(#[from] NameError),
}

impl FromStr for Acceptance {
    type Err = AcceptanceError;
    fn from_str(raw: &str) -> Result<Self, AcceptanceError> {
        let error = || AcceptanceError::Nothing {
            raw: escape::value(raw, 80),
        };
        let (risk, node) = raw.split_once('=').ok_or_else(error)?;
        let risk = RefusalCode::parse(risk)
            .filter(|code| code.acceptable())
            .ok_or_else(error)?;
        Ok(Self {
            risk,
            node: node.parse()?,
        })
    }
}
