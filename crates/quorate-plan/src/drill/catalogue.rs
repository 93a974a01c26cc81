//! Every fault, in one table.
//!
//! An entry: `Fault = "name", effect, default target, least seconds, "what happens to NODE", "expected outcome";`. The standard suite has this order.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Target;
use crate::{
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    spec::{Objective, Spec},
};
use Program::{ApiServer, Containerd, ControllerManager, Etcd, Kubelet, LoadBalancer, Scheduler};

macro_rules! faults {
    ($($Fault:ident = $name:literal, $effect:expr, $target:ident, $away_s:literal, $what:literal, $expected:literal;)*) => {
        /// A fault that a drill injects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase")]
        pub enum Fault {
            $(#[doc = $what] $Fault,)*
        }

        impl Fault {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$Fault,)*];

            /// Its name on the command line.
            pub fn name(self) -> &'static str {
                match self { $(Self::$Fault => $name,)* }
            }

            /// What is done.
            pub fn effect(self) -> Effect {
                match self { $(Self::$Fault => $effect,)* }
            }

            /// Its default target.
            pub fn target(self) -> Target {
                match self { $(Self::$Fault => Target::$target,)* }
            }

            /// How long it lasts at least, by default.
            pub fn away(self) -> Duration {
                Duration::from_secs(match self { $(Self::$Fault => $away_s,)* })
            }

            /// What happens to these nodes, as a part of a sentence.
            pub fn of(self, nodes: &str) -> String {
                match self { $(Self::$Fault => $what,)* }.replace("NODE", nodes)
            }

            /// How a sound cluster responds.
            pub fn expected(self) -> &'static str {
                match self { $(Self::$Fault => $expected,)* }
            }
        }
    };
}

faults! {
    KillEtcd = "kill-etcd", Effect::Kill(Etcd), Leader, 10, "kill of etcd on NODE",
        "Another member leads, and the kubelet restarts this one.";
    FreezeEtcd = "freeze-etcd", Effect::Freeze(Etcd), Leader, 15, "freeze of etcd on NODE",
        "Another member leads, and clients leave this API server.";
    KillApiServer = "kill-api-server", Effect::Kill(ApiServer), Follower, 5, "kill of the API server on NODE",
        "Clients reconnect to another one, and the kubelet restarts it.";
    FreezeApiServer = "freeze-api-server", Effect::Freeze(ApiServer), Leader, 15, "freeze of the API server on NODE",
        "The load balancer closes its connections.";
    KillControllerManager = "kill-controller-manager", Effect::Kill(ControllerManager), ControllerManager, 5, "kill of the controller manager on NODE",
        "New pods wait until its Lease expires.";
    FreezeControllerManager = "freeze-controller-manager", Effect::Freeze(ControllerManager), ControllerManager, 15, "freeze of the controller manager on NODE",
        "Another one takes the Lease, and this one restarts.";
    KillScheduler = "kill-scheduler", Effect::Kill(Scheduler), Scheduler, 5, "kill of the scheduler on NODE",
        "New pods wait until its Lease expires.";
    FreezeScheduler = "freeze-scheduler", Effect::Freeze(Scheduler), Scheduler, 15, "freeze of the scheduler on NODE",
        "Another one takes the Lease, and this one restarts.";
    KillKubelet = "kill-kubelet", Effect::Kill(Kubelet), Follower, 5, "kill of the kubelet on NODE",
        "Pods keep running, and systemd restarts it.";
    FreezeKubelet = "freeze-kubelet", Effect::Freeze(Kubelet), Follower, 15, "freeze of the kubelet on NODE",
        "Pods keep running, and clients notice nothing.";
    KillContainerd = "kill-containerd", Effect::Kill(Containerd), Follower, 5, "kill of containerd on NODE",
        "Pods keep running, and systemd restarts it.";
    FreezeContainerd = "freeze-containerd", Effect::Freeze(Containerd), Follower, 15, "freeze of containerd on NODE",
        "Pods keep running, and clients notice nothing.";
    KillLoadBalancer = "kill-load-balancer", Effect::Kill(LoadBalancer), Balancer, 5, "kill of the load balancer on NODE",
        "systemd restarts it, and clients reconnect.";
    FreezeLoadBalancer = "freeze-load-balancer", Effect::Freeze(LoadBalancer), Balancer, 15, "freeze of the load balancer on NODE",
        "systemd's watchdog restarts it, and clients reconnect.";
    SaturateCpu = "saturate-cpu", Effect::Saturate, Leader, 15, "saturated processors on NODE",
        "Requests are slower, but continue.";
    PacketLoss = "packet-loss", Effect::Drop(Traffic::Tenth), Leader, 15, "loss of 10 % of the packets from other nodes to NODE",
        "Requests are slower, but continue.";
    EtcdPartition = "etcd-partition", Effect::Drop(Traffic::EtcdPeers), Leader, 15, "loss of etcd's peer traffic on NODE",
        "Another member leads, and clients leave this API server.";
    OneWayPartition = "one-way-partition", Effect::Drop(Traffic::Incoming), Leader, 20, "loss of all packets from other nodes to NODE",
        "The others serve, and this node attracts no clients.";
    Isolate = "isolate", Effect::Drop(Traffic::All), Leader, 60, "isolation of NODE",
        "The others serve, and only this node becomes NotReady.";
    HolderLoss = "holder-loss", Effect::Drop(Traffic::All), Holder, 15, "isolation of NODE, which holds the endpoint's address",
        "The address moves to another node.";
    Reboot = "reboot", Effect::Reboot, Leader, 20, "forced reboot of NODE",
        "The others serve, and the node returns by itself.";
    PowerLoss = "power-loss", Effect::PowerOff(1), Leader, 20, "abrupt stop (disk cache kept) of NODE",
        "The others serve, and the node returns with its data.";
    Freeze = "freeze", Effect::FreezeHost, Leader, 20, "freeze of NODE",
        "The others serve, and the node returns no stale data.";
    PowerLossTwo = "power-loss-two", Effect::PowerOff(2), Leader, 10, "abrupt stop (disk cache kept) of NODE",
        "Without a quorum no write succeeds. None is lost.";
    PowerLossAll = "power-loss-all", Effect::PowerOff(usize::MAX), Leader, 10, "abrupt stop (disk cache kept) of NODE",
        "The control plane starts again, and no write is lost.";
    FullDisk = "full-disk", Effect::FullDisk, Leader, 15, "full disk of etcd on NODE",
        "The member fails, and returns when there is space.";
    EtcdQuota = "etcd-quota", Effect::Quota, Leader, 5, "alarm of etcd's quota on NODE",
        "Writes fail until the alarm is disarmed. None is lost.";
}

/// What a fault does to its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// SIGKILL.
    Kill(Program),
    /// SIGSTOP.
    Freeze(Program),
    /// Packets are dropped, except those of SSH.
    Drop(Traffic),
    /// Busy loops run on all processors.
    Saturate,
    /// The host restarts without stopping its services.
    Reboot,
    /// etcd cannot write to its folder.
    FullDisk,
    /// The member raises the alarm NOSPACE, as it does at its quota.
    Quota,
    /// Up to this many hosts stop: the target, and further control-plane nodes.
    PowerOff(usize),
    /// Every process of the host pauses. The kernel still acknowledges packets.
    FreezeHost,
}

/// A process on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the programs")]
pub enum Program {
    Etcd,
    ApiServer,
    ControllerManager,
    Scheduler,
    Kubelet,
    Containerd,
    LoadBalancer,
}

impl Program {
    /// The name of its static pod or unit.
    pub fn name(self) -> &'static str {
        match self {
            Etcd => "etcd",
            ApiServer => API_SERVER,
            ControllerManager => CONTROLLER_MANAGER,
            Scheduler => SCHEDULER,
            Kubelet => "kubelet",
            Containerd => "containerd",
            LoadBalancer => "quorate-lb",
        }
    }

    /// Whether systemd starts it.
    pub fn is_unit(self) -> bool {
        matches!(self, Kubelet | Containerd | LoadBalancer)
    }
}

/// Which packets are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Those from and to the cluster's other hosts, and the API's clients.
    All,
    /// Those from the other hosts.
    Incoming,
    /// A random tenth of those.
    Tenth,
    /// Those between etcd's members.
    EtcdPeers,
}

impl Fault {
    /// Whether it is only possible, or only safe, on local hosts.
    pub fn needs_local_hosts(self) -> bool {
        match self.effect() {
            Effect::FullDisk | Effect::Quota | Effect::PowerOff(_) | Effect::FreezeHost => true,
            Effect::Kill(_)
            | Effect::Freeze(_)
            | Effect::Drop(_)
            | Effect::Saturate
            | Effect::Reboot => false,
        }
    }

    /// Whether the standard suite has it.
    pub fn is_standard(self) -> bool {
        !self.needs_local_hosts() && self.effect() != Effect::Reboot
    }

    /// Whether it is meant to stop all writes of this cluster.
    pub fn is_outage(self, spec: &Spec) -> bool {
        match self.effect() {
            Effect::PowerOff(hosts) => {
                hosts
                    > crate::primitives::votes::tolerance(
                        spec.control_plane.len(),
                        spec.control_plane.len(),
                    )
                    .max(1)
            }
            effect => effect == Effect::Quota,
        }
    }

    /// The limit of an objective for this fault.
    pub fn limit(self, objective: Objective, spec: &Spec) -> Duration {
        let default_s = match objective {
            Objective::Healthy => 300,
            Objective::NewPod => 60,
            Objective::DnsGap => 10,
            // Health checks notice a host that is silent sooner than one that half works.
            _ if matches!(self, Self::PowerLoss | Self::Freeze) => 5,
            _ => 10,
        };
        spec.drill
            .limits
            .get(&objective)
            .copied()
            .unwrap_or(Duration::from_secs(default_s))
    }
}
