//! End states of machines and load balancer targets. The operator's machine reaches them through the provider.

use std::{fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Difference, Differences};
use crate::{
    NodeName, Observation,
    observation::{Power, Target},
    primitives::seen::Missing,
};

/// An end state that the operator's machine reaches through the provider.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum InfraState {
    /// The machine exists, runs and accepts SSH connections.
    Machine {
        /// The machine's node name.
        node: NodeName,
        /// Its address.
        address: IpAddr,
    },
    /// The machine is off. Its disks are kept until the operator destroys it.
    MachineOff {
        /// The machine's node name.
        node: NodeName,
    },
    /// The cloud load balancer forwards to that control-plane node: its target is registered and healthy.
    Target {
        /// The control-plane node.
        node: NodeName,
        /// The ID of its instance.
        instance: String,
    },
    /// The cloud load balancer has no target for that node: the target was drained and deregistered.
    #[serde(rename = "targetGone")]
    TargetRemoved {
        /// The control-plane node.
        node: NodeName,
        /// The ID of its instance.
        instance: String,
    },
}

impl InfraState {
    /// The node that the end state is about.
    pub fn node(&self) -> &NodeName {
        match self {
            Self::Machine { node, .. }
            | Self::MachineOff { node }
            | Self::Target { node, .. }
            | Self::TargetRemoved { node, .. } => node,
        }
    }

    /// Whether the end state is about a target of the cloud load balancer. If not, it is about a machine.
    pub fn is_about_target(&self) -> bool {
        match self {
            Self::Target { .. } | Self::TargetRemoved { .. } => true,
            Self::Machine { .. } | Self::MachineOff { .. } => false,
        }
    }

    /// Time limit in seconds. After it, the run stops.
    pub(crate) fn limit_s(&self) -> u64 {
        match self {
            Self::Machine { .. } => 900,
            Self::MachineOff { .. } => 60,
            // Registering a target takes three to five minutes. Deregistering takes as long, including the deregistration delay.
            Self::Target { .. } | Self::TargetRemoved { .. } => 600,
        }
    }

    /// Settings that `plan -v` shows below the sentence.
    pub fn details(&self) -> Vec<String> {
        vec![match self {
            Self::Machine { address, .. } => format!("address {address}"),
            Self::MachineOff { node } => {
                format!("`quorate local destroy {node}` removes it with its disks")
            }
            Self::Target { instance, .. } | Self::TargetRemoved { instance, .. } => {
                format!("instance {instance}, registered through AWS's API from this machine")
            }
        }]
    }

    /// Returns everything that differs from the end state. An empty list means that it is reached.
    ///
    /// # Errors
    /// [`Missing`] if the facts that decide it were not observed.
    pub(crate) fn differences(&self, seen: &Observation) -> Result<Vec<Difference>, Missing> {
        let mut found = Differences::default();
        match self {
            Self::Machine { node, .. } => match power(node, seen)? {
                Power::Running => {}
                Power::Absent => found.note("machine", "running", "not created yet"),
                Power::Off => found.note("machine", "running", "off"),
                Power::Frozen => found.note("machine", "running", "frozen"),
            },
            Self::MachineOff { node } => match power(node, seen)? {
                Power::Off | Power::Absent => {}
                Power::Running => found.note("machine", "off", "running"),
                Power::Frozen => found.note("machine", "off", "frozen"),
            },
            Self::Target { node, instance } => match seen.target(node)? {
                Target::Healthy => {}
                other @ (Target::Absent | Target::Unhealthy { .. } | Target::Draining) => {
                    found.note(format_args!("target {node} ({instance})"), "healthy", other);
                }
            },
            Self::TargetRemoved { node, instance } => match seen.target(node)? {
                Target::Absent => {}
                // A draining target still receives connections.
                other @ (Target::Healthy | Target::Unhealthy { .. } | Target::Draining) => {
                    found.note(
                        format_args!("target {node} ({instance})"),
                        "not registered",
                        other,
                    );
                }
            },
        }
        Ok(found.0)
    }
}

fn power(node: &NodeName, seen: &Observation) -> Result<Power, Missing> {
    match seen.infra.get(node) {
        Some(view) => Ok(view.get()?.power),
        None => Err(Missing::not_looked(format!("the machine of {node}"))),
    }
}

impl fmt::Display for InfraState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Machine { address, .. } => {
                write!(f, "machine at {address} runs and answers SSH")
            }
            Self::MachineOff { .. } => f.write_str("machine is off; its disks are kept"),
            Self::Target { node, .. } => write!(f, "target {node} is registered and healthy"),
            Self::TargetRemoved { node, .. } => {
                write!(f, "target {node} is drained and no longer registered")
            }
        }
    }
}
