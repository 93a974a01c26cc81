//! The goals of commands, and how operations differ by goal. Start at [`Goal::profile`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    num::NonZeroUsize,
};

use quorate_base::escape;
use serde::{Deserialize, Serialize};

use super::{Checkpoint, HostCommand};
use crate::{
    MemberId, NodeName,
    backup::BackupDescription,
    control_plane::{certificates::SignedCertificate, restore::Restore},
    spec::schedule::BackupSchedule,
};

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
        /// Whether the CAs are re-signed first.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        cas: bool,
    },
    /// All objects are encrypted with one key, and the API servers have no other. [`Goal::encrypt`] creates this.
    #[serde(rename_all = "camelCase")]
    Encrypt {
        /// The name of the key.
        key: String,
        /// Whether a configuration that the cluster's owner has written is replaced.
        takes_over: bool,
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
        flags: crate::control_plane::timers::TimerFlags,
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

/// What the code that all operations share has to know about a goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoalProfile {
    /// How hosts are observed.
    pub observing: Observing,
    /// Pods move, so cluster DNS may be on one node afterwards.
    pub moves_pods: bool,
    /// A failed run releases the lock, because other commands fix the cause. The hosts' own records keep out those that would do harm.
    pub unlocks_after_failure: bool,
    /// It may run while a restore keeps a control-plane node stopped. Restored members cannot start with expired certificates.
    pub runs_during_restore: bool,
    /// It may run while an upgrade is unfinished. `apply` would give nodes the components of its file in any order.
    pub runs_during_upgrade: bool,
    /// It needs components, or edits their configuration. So it is refused on a version that this program does not know.
    pub depends_on_version: bool,
}

/// How an operation observes hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observing {
    /// All at once.
    Plain,
    /// One control-plane node after the other, so that the others serve without a delay.
    InTurns,
    /// Also the clients that use a control-plane node's own address.
    OldAddress,
    /// Also what a later version of Kubernetes would lack.
    Compatibility,
}

impl Goal {
    /// Its row of the table, which a new goal has to fill in.
    #[rustfmt::skip]
    pub fn profile(&self) -> GoalProfile {
        use Observing::{Compatibility, InTurns, OldAddress, Plain};
        let (observing, moves_pods, unlocks_after_failure, runs_during_restore, runs_during_upgrade, depends_on_version) = match self {
            Self::Converge                          => (Plain,         false, false, false, false, true),
            Self::Replace { .. }                    => (Plain,         true,  false, false, true,  true),
            Self::Remove { .. }                     => (Plain,         true,  false, false, true,  true),
            Self::Repair                            => (Plain,         true,  false, false, true,  true),
            Self::Convert { pause_after: None }     => (OldAddress,    true,  false, false, false, true),
            Self::Convert { pause_after: Some(_) }  => (OldAddress,    false, false, false, false, true),
            Self::Unconvert                         => (OldAddress,    false, false, false, false, true),
            Self::RetireOldAddress { .. }           => (OldAddress,    false, false, false, true,  true),
            Self::KeepOldAddress                    => (Plain,         false, false, false, true,  false),
            Self::RenewCertificates { .. }          => (Plain,         false, false, true,  true,  false),
            Self::Encrypt { .. }                    => (Plain,         false, true,  false, false, true),
            Self::Reboot { .. }                     => (InTurns,       true,  false, false, true,  false),
            Self::Maintain { .. }                   => (InTurns,       true,  false, false, true,  false),
            Self::Defragment { .. }                 => (Plain,         false, true,  false, true,  false),
            Self::Tune { .. }                       => (Plain,         false, true,  false, true,  true),
            Self::Upgrade { .. }                    => (InTurns,       true,  true,  false, true,  true),
            Self::PlanUpgrade                       => (Compatibility, false, false, false, true,  true),
            Self::UpgradeEtcd { .. }                => (Plain,         false, true,  false, false, true),
            Self::Drill                             => (Plain,         false, false, false, true,  false),
            Self::ScheduleBackups { .. }            => (Plain,         false, false, false, true,  false),
            Self::Restore { .. }                    => (Plain,         true,  false, true,  true,  true),
        };
        GoalProfile { observing, moves_pods, unlocks_after_failure, runs_during_restore, runs_during_upgrade, depends_on_version }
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
            Self::Encrypt {
                takes_over: true, ..
            } => f.write_str("encryption rotate --take-over"),
            Self::Encrypt { .. } => f.write_str("encryption rotate"),
            Self::RenewCertificates {
                nodes,
                within_days,
                signed,
                cas,
            } => {
                f.write_str(if *cas {
                    "certs renew --ca"
                } else {
                    "certs renew"
                })?;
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
