//! Faults, and the effect of an operator at which each happens. Start at [`Script`].

use std::{collections::BTreeMap, time::Duration};

use quorate_plan::NodeName;

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The operator's process ends before it sends the request.
    KillBefore,
    /// The process ends while the host executes the request.
    KillDuring,
    /// The process ends when the host has completed the request, before it receives the response.
    KillAfter,
    /// The operator's machine is suspended before it sends the request, until a test resumes it.
    Sleep,
    /// The effect happens, but the response is lost.
    DropReply,
    /// The host of the request does not respond to operators for that long. It continues its task.
    Silence(Duration),
    /// A machine loses power for that long.
    PowerLoss(NodeName, Duration),
    /// A machine is disconnected from its peers for that long.
    Isolate(NodeName, Duration),
    /// Every process of a machine stops for that long.
    Freeze(NodeName, Duration),
    /// The etcd member of a machine becomes the leader.
    Elect(NodeName),
    /// For that long, observations of a machine return its state at the time of the fault.
    Stale(NodeName, Duration),
    /// A machine reboots, and the volume with etcd's data is missing. The fault has no effect if a majority would lose its data: Quorate promises
    /// nothing in that case.
    LoseData(NodeName),
    /// A machine is reinstalled and empty, whatever data is lost with it.
    Reinstall(NodeName),
}

/// Faults of one operator's run. An effect is anything that the run requests from hosts or the provider, including claims and sealed secrets. A fault
/// is assigned to the number of an effect, from 1, or to the first effect whose text contains some words.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Script {
    /// Faults by the number of the effect.
    pub at: BTreeMap<u64, Vec<Fault>>,
    /// Faults by words in the effect.
    pub on: Vec<(String, Fault)>,
}

impl Script {
    /// No faults.
    pub fn none() -> Self {
        Self::default()
    }

    /// One fault at the effect with that number.
    pub fn at(effect: u64, fault: Fault) -> Self {
        Self {
            at: [(effect, vec![fault])].into(),
            on: Vec::new(),
        }
    }

    /// One fault at the first effect that contains these words, such as `cp-1: etcd has a learner for cp-2`.
    pub fn on(words: &str, fault: Fault) -> Self {
        Self {
            at: BTreeMap::new(),
            on: vec![(words.to_owned(), fault)],
        }
    }

    /// Returns the faults for this effect. Each fault happens once.
    pub(super) fn take(&mut self, effect: u64, line: &str) -> Vec<Fault> {
        let mut faults = self.at.remove(&effect).unwrap_or_default();
        let (now, later) = std::mem::take(&mut self.on)
            .into_iter()
            .partition(|(words, _)| line.contains(words.as_str()));
        self.on = later;
        faults.extend(
            Vec::from_iter(now)
                .into_iter()
                .map(|(_, fault): (String, Fault)| fault),
        );
        faults
    }
}
