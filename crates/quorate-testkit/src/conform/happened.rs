//! Manual changes to machines between two runs, which no journal records. Start at [`Happened`].

use quorate_plan::{Ensure, NodeName, Place, Step};

use super::Left;
use crate::World;

/// An event that affected machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Happened {
    /// A machine was destroyed, with everything on it. A provider's machine is gone until the provider re-creates it.
    Destroyed(NodeName),
    /// A machine lost all its connections, to the other machines and to the operator. It kept running.
    CutOff(NodeName),
    /// A machine lost power, and stays off.
    PoweredOff(NodeName),
    /// The upgrade of a control-plane node has failed, and etcd did not start after the rollback.
    RollbackFailed(NodeName),
    /// The sandbox image of a node was deleted.
    SandboxImageDeleted(NodeName),
    /// All machines are connected again.
    Healed,
    /// An operator changed the cluster manually, with tools that write no journal. Its state is unknown from then on.
    ByHand,
    /// All machines were destroyed, and later others with the same names were created. The next run starts from nothing.
    AllDestroyed,
}

/// An event with its time.
#[derive(Clone, Debug)]
pub struct Dated {
    /// UTC by the operator's clock, in milliseconds since 1970, as in journals.
    pub at_ms: u64,
    /// The event.
    pub what: Happened,
}

impl Happened {
    /// Applies the event to what the earlier runs left.
    pub(super) fn to(&self, mut left: Left) -> Left {
        match self {
            Self::Destroyed(node) => {
                left.unfinished.retain(|step| !on(step, node));
                each(&mut left.worlds, |world| world.lose_disk(node));
            }
            Self::CutOff(node) => each(&mut left.worlds, |world| world.cut(node)),
            Self::PoweredOff(node) => {
                left.unfinished.retain(|step| !on(step, node));
                each(&mut left.worlds, |world| world.power_off(node));
            }
            Self::RollbackFailed(node) => {
                left.unfinished.retain(|step| !on(step, node));
                each(&mut left.worlds, |world| world.fail_rollback(node));
            }
            Self::SandboxImageDeleted(node) => {
                each(&mut left.worlds, |world| world.delete_image(node, "pause"));
            }
            Self::Healed => each(&mut left.worlds, |world| {
                let nodes: Vec<NodeName> = world.machines.keys().cloned().collect();
                for node in &nodes {
                    world.heal(node);
                }
            }),
            Self::ByHand => left.worlds.clear(),
            Self::AllDestroyed => left = Left::default(),
        }
        left
    }
}

fn each(worlds: &mut [World], befalls: impl Fn(&mut World)) {
    for world in worlds {
        befalls(world);
        world.settle();
    }
}

/// Whether a step runs on that machine.
fn on(step: &Step, node: &NodeName) -> bool {
    matches!(step.ensure, Ensure::Host(_)) && step.on == Place::Host(node.clone())
}
