//! A step: an end state on one machine, and why it is needed. Hosts execute their steps in `quorate-node` (`ensure/`), and the provider its own.
//! Executing a step again changes nothing. [`crate::state`] has all decisions about end states.
//!
//! No step contains a secret. Secrets travel as [`crate::Sealed`], and the step's [`SecretTransfer`] names them.

mod text;

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    NodeName, Observation,
    primitives::address::Peer,
    state::{Evidence, HostState, InfraState, Status},
};

/// An end state that one machine has to reach.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// Where the step is executed.
    pub on: Place,
    /// The end state.
    pub ensure: Ensure,
    /// Data that another host has to provide, encrypted.
    #[serde(rename = "handover")]
    pub secret_transfer: Option<SecretTransfer>,
    /// Why it is in the plan.
    pub because: Reason,
}

/// Where a step is executed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Place {
    /// The operator's machine.
    Operator,
    /// A machine of the cluster.
    Host(NodeName),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator => f.pad("this machine"),
            Self::Host(node) => node.fmt(f),
        }
    }
}

/// An end state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::large_enum_variant, reason = "nearly all steps are on hosts")]
pub enum Ensure {
    /// Of a host, reached by the `quorate` binary on it.
    Host(HostState),
    /// Of the provider, reached from the operator's machine.
    Infra(InfraState),
}

/// Data that one host provides to another, encrypted for the receiver. The operator's machine only relays the encrypted data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SecretTransfer {
    /// The CA set with its private keys, for a control-plane node.
    CaSet {
        /// The host that provides it.
        from: NodeName,
    },
    /// The cluster CA's certificate, for a load balancer.
    ClusterCa {
        /// The host that provides it.
        from: NodeName,
    },
    /// A bootstrap token that is valid for 15 minutes, created for one worker, with the CA's hash.
    JoinToken {
        /// The host that creates it.
        from: NodeName,
    },
    /// The encryption configuration that Quorate manages, with its keys.
    EncryptionKeys {
        /// The host that provides it.
        from: NodeName,
    },
    /// A new key with a serving certificate, for the kubelet of a worker.
    KubeletCertificate {
        /// The host that signs it.
        from: NodeName,
        /// The worker.
        node: Peer,
    },
    /// The URLs of the monitor, if the operator's machine does not have them.
    AlertUrls {
        /// The host that provides them.
        from: NodeName,
    },
}

impl SecretTransfer {
    /// The host that provides the data.
    pub fn from(&self) -> &NodeName {
        match self {
            Self::CaSet { from }
            | Self::ClusterCa { from }
            | Self::JoinToken { from }
            | Self::EncryptionKeys { from }
            | Self::KubeletCertificate { from, .. }
            | Self::AlertUrls { from } => from,
        }
    }
}

/// Why a step is in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reason {
    /// The cluster file names the machine, but it does not exist or does not run.
    Wanted,
    /// Later steps on this host need it.
    Prerequisite,
    /// The serving host has other components than those in the cluster file.
    Outdated,
    /// A file, package or unit of the components differs on the host, although the cluster file has not changed.
    Altered,
    /// The host had it, and needs it now or at its next boot.
    Lost,
    /// An operation was not finished.
    Unfinished,
    /// An operator asked for it.
    Asked,
    /// The host's certificates expire soon.
    Expires,
    /// The host is one of those that bootstrap the cluster.
    #[serde(rename = "founds")]
    Bootstraps,
    /// The bootstrap failed before the cluster served any client. It is restarted once.
    #[serde(rename = "foundsAgain")]
    BootstrapsAgain,
    /// The host joins the control plane.
    Joins,
    /// The host's own `/readyz` is ok, or will be after the steps before.
    Ready,
    /// The cluster does not have it yet.
    ClusterLacks,
    /// The cluster file names the worker, but it is not in the cluster.
    WorkerWanted,
    /// It is no longer needed.
    NoLongerNeeded,
    /// An empty cluster must never replace the host's data.
    Protects,
    /// A joining node with other settings than its peers would serve wrong answers immediately.
    Compares,
    /// The cluster file no longer names the member.
    Unwanted,
    /// The operator asked to replace it.
    Replaced,
    /// Its upgrade has failed, and its etcd member could not be rolled back.
    NotRolledBack,
    /// Several observations show that it is dead: see [`crate::derived::health`].
    Dead,
    /// The address of its host is unknown, so it is removed from the cluster without a reset.
    Unreached,
    /// An operator accepted by name that it may not be dead.
    Accepted,
    /// A removed node or a failed join left it behind.
    LeftBehind,
    /// All clients have to reach the cluster at the endpoint.
    Converts,
    /// A rollback needs the original settings.
    Keeps,
    /// The conversion is rolled back.
    TakenBack,
    /// The cluster is restored from a backup.
    Restores,
    /// The cluster has a backup schedule.
    BacksUp,
    /// The cluster has these settings for its monitoring.
    Monitors,
    /// The cluster has encryption at rest, signed certificates for kubelets, or hardening.
    Secures,
}

impl Step {
    /// Whether the end state of this step is reached, according to the observation.
    pub fn status(&self, seen: &Observation) -> Status {
        let differences = match (&self.ensure, &self.on) {
            (Ensure::Infra(infra), _) => infra.differences(seen),
            (Ensure::Host(host), Place::Host(node)) => host.differences(node, seen),
            (Ensure::Host(_), Place::Operator) => {
                unreachable!("the planner puts host steps on hosts")
            }
        };
        match differences {
            Ok(none) if none.is_empty() => Status::Reached(Evidence(self.ensure.to_string())),
            Ok(some) => Status::Differs(some),
            Err(missing) => Status::Unknown(missing),
        }
    }

    /// A step on a host that needs no data from another host.
    pub fn on_host(on: &NodeName, ensure: HostState, because: Reason) -> Self {
        Self {
            on: Place::Host(on.clone()),
            ensure: Ensure::Host(ensure),
            secret_transfer: None,
            because,
        }
    }
}

impl Ensure {
    /// Whether the step only waits, without any action.
    pub fn only_waits(&self) -> bool {
        matches!(self, Self::Host(HostState::Serving(_)))
    }

    /// Time limit, sized for a slow machine. After it, the run stops and reports what still differs.
    pub fn limit(&self) -> Duration {
        Duration::from_secs(match self {
            Self::Infra(infra) => infra.limit_s(),
            Self::Host(host) => host.profile().limit_s,
        })
    }
}

/// The first difference between a new plan and the approved one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanChange {
    /// The title of the stage.
    pub stage: String,
    /// The step that was not approved, or that is out of order.
    pub step: Option<Box<Step>>,
}

impl PlanChange {
    /// Whether the step only waits, so that the difference may disappear by itself.
    pub fn only_waits(&self) -> bool {
        let step = self.step.as_ref();
        step.is_some_and(|step| step.ensure.only_waits())
    }
}

impl fmt::Display for PlanChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.step {
            Some(step) => write!(f, "`{}`: on {}: {}", self.stage, step.on, step.ensure),
            None => write!(f, "`{}`", self.stage),
        }
    }
}
