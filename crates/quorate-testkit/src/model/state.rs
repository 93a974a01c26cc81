//! A state of the model, and the actions that may come next. Start at [`State`].
//!
//! Worlds, observations, plans and tasks are stored as numbers, which belong to the [`super::engine::Engine`] that assigned them.

use super::engine::{HOSTS_MAX, View};

/// Number of operators in a model.
pub const OPERATORS: usize = 2;

/// No operator waits for the end of a task: the process that requested it has ended.
pub(super) const NOBODY: u8 = u8::MAX;

/// Everything that exists at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The world, in its canonical form.
    pub world: u32,
    /// The task that each host is executing.
    pub tasks: [RunningTask; HOSTS_MAX],
    /// The operators.
    pub operators: [Op; OPERATORS],
    /// How often each kind of fault has happened.
    pub spent: [u8; FAULTS],
    /// The rule that was broken on the path to this state. Nothing happens after that.
    pub broken: Option<Broken>,
}

impl State {
    /// Whether a fault has hit a host on the path to this state.
    pub fn struck(&self) -> bool {
        Fault::OF_HOSTS
            .iter()
            .any(|fault| self.spent[*fault as usize] > 0)
    }

    /// Whether data has been lost on the path to this state.
    pub fn lost(&self) -> bool {
        self.spent[Fault::LoseData as usize] + self.spent[Fault::LoseDisk as usize] > 0
    }
}

/// A task that a host has accepted. The host executes it whatever happens to the operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RunningTask {
    /// Its number. 0: the host has no task.
    pub task: u32,
    /// The operator that waits for its end.
    pub by: u8,
    /// The membership for which its change was permitted. 0: the task changes no membership.
    pub permitted: u16,
}

impl RunningTask {
    /// Whether that operator waits for its end.
    pub fn awaited_by(self, op: usize) -> bool {
        self.task != 0 && usize::from(self.by) == op
    }
}

/// An operator's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Op {
    /// Its progress.
    pub phase: Phase,
    /// Number of runs started so far.
    pub run: u8,
    /// The index of its intent.
    pub intent: u8,
    /// It has requested an effect.
    pub acted: bool,
    /// The approved plan.
    pub approved: u32,
    /// The fencing token. 0: not claimed yet.
    pub fence: u64,
    /// Hosts that acknowledged the token.
    pub acknowledged: Hosts,
    /// The stage that it executes.
    pub stage: u32,
    /// Number of satisfied steps in each host's queue for this stage.
    pub stood: [u8; HOSTS_MAX],
    /// Hosts that have executed their next step, which no observation has shown as satisfied yet.
    pub made: Hosts,
    /// Hosts that did not respond to the latest observation.
    pub unanswered: Hosts,
    /// The latest observation.
    pub view: View,
}

/// The progress of an operator's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Phase {
    /// No process runs.
    #[default]
    Away,
    /// A plan is approved. The run has not started.
    Approved,
    /// It claims the fence. Each host has acknowledged, refused or not responded so far.
    Claiming {
        /// Acknowledged.
        ok: Hosts,
        /// They refused.
        refused: Hosts,
        /// They did not respond.
        silent: Hosts,
    },
    /// It observes and plans again.
    Looking,
    /// It executes a stage.
    Acting,
}

/// A set of hosts, one bit for each position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hosts(pub u8);

impl Hosts {
    /// Every host.
    pub const ALL: Self = Self(u8::MAX);

    /// Whether a host is in the set.
    pub fn has(self, slot: usize) -> bool {
        self.0 & (1 << slot) != 0
    }

    /// Adds a host.
    #[must_use]
    pub fn with(self, slot: usize) -> Self {
        Self(self.0 | (1 << slot))
    }

    /// Removes a host.
    #[must_use]
    pub fn without(self, slot: usize) -> Self {
        Self(self.0 & !(1 << slot))
    }

    /// The positions of the hosts.
    pub fn slots(self) -> impl Iterator<Item = usize> {
        (0..8).filter(move |slot| self.has(*slot))
    }
}

/// A kind of fault. How often each may happen is in [`super::Bounds`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Fault {
    /// An operator's process ends.
    Kill,
    /// An operator's machine sleeps: hosts see its connections close, and later it continues.
    Sleep,
    /// The response of a host is lost.
    DropReply,
    /// An observation contains the previous state of one host.
    StaleLook,
    /// An observation lacks one host.
    Silence,
    /// A machine loses power until it is switched on.
    PowerLoss,
    /// A machine is disconnected from its peers, but not from the operator, until the network recovers.
    Isolate,
    /// A machine is disconnected from its peers and the operators, until the network recovers.
    Cut,
    /// The operators cannot reach a machine, but its peers can, until the network recovers.
    Hide,
    /// A machine boots without etcd's data.
    LoseData,
    /// A machine is replaced by an empty one.
    LoseDisk,
    /// etcd on a machine raises an alarm.
    Alarm,
    /// A machine that was off from the start gets power.
    Return,
}

/// Number of kinds of faults.
pub const FAULTS: usize = 13;

impl Fault {
    /// All kinds.
    pub const ALL: [Self; FAULTS] = [
        Self::Kill,
        Self::Sleep,
        Self::DropReply,
        Self::StaleLook,
        Self::Silence,
        Self::PowerLoss,
        Self::Isolate,
        Self::Cut,
        Self::Hide,
        Self::LoseData,
        Self::LoseDisk,
        Self::Alarm,
        Self::Return,
    ];

    /// Faults after which a host may differ from what was observed a moment ago.
    pub const OF_HOSTS: [Self; 7] = [
        Self::PowerLoss,
        Self::Isolate,
        Self::Cut,
        Self::Hide,
        Self::LoseData,
        Self::LoseDisk,
        Self::Return,
    ];

    /// Its name, as on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Sleep => "sleep",
            Self::DropReply => "drop-reply",
            Self::StaleLook => "stale-look",
            Self::Silence => "silence",
            Self::PowerLoss => "power-loss",
            Self::Isolate => "isolate",
            Self::Cut => "cut",
            Self::Hide => "hide",
            Self::LoseData => "lose-data",
            Self::LoseDisk => "lose-disk",
            Self::Alarm => "alarm",
            Self::Return => "return",
        }
    }
}

/// An event in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// An operator observes, plans and approves.
    Begin {
        /// The operator.
        op: usize,
        /// Its intent.
        intent: u8,
    },
    /// A run starts: it observes again and claims the fence.
    Fence {
        /// The operator.
        op: usize,
    },
    /// The next host responds to the claim.
    Claim {
        /// The operator.
        op: usize,
    },
    /// An operator observes everything.
    Look {
        /// The operator.
        op: usize,
    },
    /// An operator observes everything, but the report of one host is old or missing.
    BadLook {
        /// The operator.
        op: usize,
        /// The host.
        slot: usize,
        /// [`Fault::StaleLook`] or [`Fault::Silence`].
        fault: Fault,
    },
    /// An operator requests the next step from a host.
    Ask {
        /// The operator.
        op: usize,
        /// The host.
        slot: usize,
    },
    /// A host continues its task.
    Work {
        /// The host.
        slot: usize,
    },
    /// A host gives up its task, which took too long.
    Expire {
        /// The host.
        slot: usize,
    },
    /// An operator gives up: it can do nothing, and waiting did not help.
    GiveUp {
        /// The operator.
        op: usize,
    },
    /// One tick of the world.
    Tick,
    /// A fault hits an operator's process.
    Befalls {
        /// The operator.
        op: usize,
        /// [`Fault::Kill`] or [`Fault::Sleep`].
        fault: Fault,
    },
    /// A fault hits a host.
    Fault {
        /// The host.
        slot: usize,
        /// The fault.
        fault: Fault,
    },
    /// A machine gets its power back.
    PowerOn {
        /// The host.
        slot: usize,
    },
    /// The network of a machine recovers.
    Rejoin {
        /// The host.
        slot: usize,
    },
    /// An operator continues alone, without faults, to the end of its stage or of what comes before the first one. It reaches only states
    /// that the other actions reach as well, but makes stories short.
    Stride {
        /// The operator.
        op: usize,
    },
    /// The world ticks until nothing changes any more.
    Settle,
}

/// The rule that was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Broken {
    /// An invariant of all worlds, see [`crate::invariant::violations`].
    World,
    /// An effect cost etcd its quorum.
    CostQuorum,
    /// A load balancer got a backend that was not ready.
    BackendNotReady,
    /// A serving control-plane node was stopped or removed while a load balancer still forwarded to it.
    NotDrained,
    /// The leader was removed although other members could have led.
    LeaderRemoved,
    /// A healthy voter was removed that the cluster still needed.
    Unspared,
    /// A host started a task for a superseded fencing token.
    Superseded,
    /// The membership had changed between permit and effect.
    StalePermit,
    /// A change began while another one was in flight.
    TwoChanges,
    /// A control-plane node was interrupted while another one was out of service.
    TwoInterrupted,
    /// A kubelet became newer than an API server.
    Skewed,
    /// A change began while an alarm was raised.
    AlarmIgnored,
    /// The data of a voter was removed.
    LostVoter,
    /// A load balancer was left without any control-plane node that serves.
    NobodyServes,
    /// The lint found a problem in a plan that was about to be approved.
    Lint,
    /// A run reported success, but the cluster does not match the cluster file.
    NotDone,
    /// With no more faults, a run does not come to an end.
    NoEnd,
}
