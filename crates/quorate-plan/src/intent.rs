//! What an operator wants: the cluster file, a goal, and the accepted risks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    num::NonZeroUsize,
    str::FromStr,
};

use quorate_base::escape;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    MemberId, NodeName, Spec,
    backup::BackupDescription,
    certificates::SignedCertificate,
    name::NameError,
    refusal_code::RefusalCode,
    restore::Restore,
    schedule::BackupSchedule,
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

    /// Whether an operator with the intent `other` may finish this operation. Everything has to be equal except the machines that left the file
    /// and the own key, which each operator's machine knows for itself.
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
        (spec, bundle, binary, goal, accepted)
    }

    fn digest(&self) -> String {
        let whole = self.whole.clone();
        whole.unwrap_or_else(|| crate::digest::digest(&self.lasting()))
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
                drill: Default::default(),
            },
            bundle: bundle.clone(),
            binary: binary.clone(),
            binaries: binaries.clone(),
            goal,
            accepted: accepted.clone(),
            removed_from_spec: removed_from_spec.clone(),
            removed_workers: BTreeMap::new(),
            own_recipients: own_recipients.clone(),
            whole: Some(self.digest()),
        }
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

/// The goal of a command. Each goal has its own file in [`crate::planner`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Goal {
    /// The cluster matches its file: missing control-plane nodes join, and members and workers that the file no longer names are removed.
    Converge,
    /// One node is replaced, and nothing else is changed. [`Goal::replace`] creates this, because it looks up the member.
    Replace {
        /// The node to replace.
        node: NodeName,
        /// The new host. The file names it, and no longer names `node`. `None`: the same host joins again after a reset.
        with: Option<NodeName>,
        /// The member to remove. Without its ID, the old and the new member of the same host could not be distinguished. `None`: the host has no
        /// member any more.
        member: Option<MemberId>,
        /// The UID of the Node to delete, for the same reason, if a worker joins again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        uid: Option<String>,
    },
    /// One member that the file no longer names is removed, and nothing else is changed.
    Remove {
        /// The node to remove.
        node: NodeName,
    },
    /// Interrupted operations are rolled back, and what they left behind is deleted. No node joins.
    Repair,
    /// A cluster that another tool created with one control-plane node gets the endpoint and the control-plane nodes in the file.
    Convert {
        /// Where to pause. `None`: the conversion does not pause.
        pause_after: Option<Checkpoint>,
    },
    /// A conversion is rolled back. This is possible while a single control-plane node votes.
    Unconvert,
    /// Clients outside the cluster are refused at the address that the cluster had before its endpoint, once none of them has connected for a given
    /// time.
    RetireOldAddress {
        /// The time without such a connection, in seconds.
        quiet_for_s: u64,
    },
    /// All clients may use that address again.
    KeepOldAddress,
    /// Certificates of control-plane nodes are renewed if they expire soon.
    #[serde(rename_all = "camelCase")]
    RenewCertificates {
        /// The nodes. Empty: all control-plane nodes.
        nodes: BTreeSet<NodeName>,
        /// A certificate that expires within this many days is renewed.
        within_days: u32,
        /// Certificates of an external CA, by node and file. If there are any, they are installed instead, whenever the current ones expire.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        signed: BTreeMap<NodeName, BTreeMap<String, SignedCertificate>>,
    },
    /// Nodes are rebooted, one after the other. [`Goal::reboot`] creates this, because it looks up the boot IDs.
    Reboot {
        /// The boot ID that each node had when the operator asked for it. A node with another one has booted since.
        boots: BTreeMap<NodeName, String>,
        /// Number of workers at a time.
        #[serde(default = "one")]
        parallel: NonZeroUsize,
    },
    /// A command runs on nodes, one after the other. [`Goal::maintain`] creates this.
    Maintain {
        /// The nodes, as in [`Goal::Reboot`].
        boots: BTreeMap<NodeName, String>,
        /// Number of workers at a time.
        parallel: NonZeroUsize,
        /// The command.
        command: HostCommand,
        /// Whether each node reboots after it.
        reboot: bool,
    },
    /// etcd's members free unused space, one after the other. [`Goal::defragment`] creates this.
    Defragment {
        /// Distinguishes it from earlier defragmentations.
        id: String,
        /// The node that comes last, because it led etcd at the beginning.
        last: Option<NodeName>,
        /// Whether the history is discarded first.
        compact: bool,
    },
    /// The control-plane nodes run with these timers, and all nodes with the settings of the file.
    Tune {
        /// The flags that set them.
        flags: crate::timers::TimerFlags,
    },
    /// All nodes run the Kubernetes version of the file.
    #[serde(rename_all = "camelCase")]
    Upgrade {
        /// The node after which to pause: after the static pods of a control-plane node, or the kubelet of a worker.
        pause_after: Option<NodeName>,
        /// Number of workers at a time.
        parallel: NonZeroUsize,
        /// Certificates are not renewed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_certificates: bool,
    },
    /// The route of an upgrade is found. This goal only selects what is observed, and has no steps.
    PlanUpgrade,
    /// All members run another patch release of etcd.
    UpgradeEtcd {
        /// Its image.
        image: String,
    },
    /// Faults are injected and reverted, see [`crate::drill`]. This goal only names the lock, and has no steps.
    Drill,
    /// All control-plane nodes take backups.
    ScheduleBackups {
        /// `None`: they stop.
        schedule: Option<BackupSchedule>,
    },
    /// All control-plane nodes of the file get the data of a backup.
    Restore {
        /// The attempt, new or continued.
        restore: Box<Restore>,
        /// The backup.
        backup: Box<BackupDescription>,
    },
}

fn one() -> NonZeroUsize {
    NonZeroUsize::MIN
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

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Converge => f.write_str("apply"),
            Self::Replace {
                node,
                with: Some(with),
                ..
            } => write!(f, "replace {node} --with {with}"),
            Self::Replace { node, .. } => write!(f, "replace {node}"),
            Self::Remove { node } => write!(f, "remove {node}"),
            Self::Drill => f.write_str("drill"),
            Self::PlanUpgrade => f.write_str("upgrade --plan-only"),
            Self::UpgradeEtcd { image } => {
                write!(f, "etcd upgrade --image {}", escape::line(image))
            }
            Self::Repair => f.write_str("repair"),
            Self::Convert { pause_after: None } => f.write_str("convert"),
            Self::Convert {
                pause_after: Some(checkpoint),
            } => write!(f, "convert --pause-after {checkpoint}"),
            Self::Unconvert => f.write_str("convert --undo"),
            Self::RetireOldAddress { quiet_for_s } => {
                write!(
                    f,
                    "convert --retire-old-endpoint --quiet-for {quiet_for_s}s"
                )
            }
            Self::Defragment { compact: true, .. } => f.write_str("etcd defrag --compact"),
            Self::Defragment { .. } => f.write_str("etcd defrag"),
            Self::Tune { .. } => f.write_str("tune"),
            Self::KeepOldAddress => f.write_str("convert --keep-old-endpoint"),
            Self::Restore { restore, .. } if restore.recovers => f.write_str("recover"),
            Self::Restore { .. } => f.write_str("restore"),
            Self::ScheduleBackups { schedule: None } => f.write_str("backup schedule --off"),
            Self::ScheduleBackups { .. } => f.write_str("backup schedule"),
            Self::Reboot { boots, parallel } => {
                f.write_str("reboot")?;
                boots.keys().try_for_each(|node| write!(f, " {node}"))?;
                write_parallel(f, *parallel)
            }
            Self::Maintain {
                boots,
                parallel,
                command,
                reboot,
            } => {
                f.write_str(if *reboot {
                    "maintain --reboot"
                } else {
                    "maintain"
                })?;
                boots.keys().try_for_each(|node| write!(f, " {node}"))?;
                write_parallel(f, *parallel)?;
                write!(f, " --timeout {}s -- {command}", command.timeout_s)
            }
            Self::Upgrade {
                pause_after,
                parallel,
                keeps_certificates,
            } => {
                f.write_str("upgrade")?;
                if *keeps_certificates {
                    f.write_str(" --keep-certificates")?;
                }
                pause_after
                    .iter()
                    .try_for_each(|node| write!(f, " --pause-after {node}"))?;
                write_parallel(f, *parallel)
            }
            Self::RenewCertificates {
                nodes,
                within_days,
                signed,
            } => {
                f.write_str("certs renew")?;
                for node in nodes {
                    write!(f, " {node}")?;
                }
                match signed.is_empty() {
                    true => write!(f, " --expiring-within {within_days}"),
                    false => f.write_str(" --signed DIR"),
                }
            }
        }
    }
}

fn write_parallel(f: &mut fmt::Formatter<'_>, parallel: NonZeroUsize) -> fmt::Result {
    match parallel.get() {
        1 => Ok(()),
        more => write!(f, " --parallel {more}"),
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
