//! Changes to a world from outside. Start at [`Deed`].

use std::sync::Arc;

use quorate_plan::{Claim, Fence, Sealed, observation::Power};

use super::{
    super::{
        operator::identity,
        state::{Fault, Hosts, OPERATORS},
    },
    Engine,
};
use crate::{World, world::ActError};

/// A change to a world, whatever its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::model) enum Deed {
    /// An operator claims a host.
    Claim {
        slot: usize,
        op: usize,
        run: u8,
        intent: u8,
        fence: u64,
    },
    /// An operator's process ends, after it has released its claim on these hosts.
    End {
        op: usize,
        run: u8,
        fence: u64,
        release: Hosts,
    },
    /// The secret that a step needs is sealed for a host.
    Seal { slot: usize, turn: u32, fence: u64 },
    /// A fault.
    Strike { slot: usize, fault: Fault },
    /// A machine gets its power back.
    PowerOn { slot: usize },
    /// The network of a machine recovers.
    Rejoin { slot: usize },
    /// All operators' processes are gone, and every machine is switched on and connected.
    Quiet { runs: [u8; OPERATORS] },
}

/// The result of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model) enum Outcome {
    /// It is done.
    Done,
    /// The secret with this number is sealed.
    Sealed(u32),
    /// A host refused.
    Refused,
    /// The change failed.
    Failed,
    /// The machine does not run or does not respond.
    Gone,
}

impl From<ActError> for Outcome {
    fn from(error: ActError) -> Self {
        match error {
            ActError::Refused(_) => Self::Refused,
            ActError::NotYet(_) | ActError::Failed(_) => Self::Failed,
            ActError::Gone => Self::Gone,
        }
    }
}

impl Engine {
    /// The world after a change, and the result of the change.
    pub(in crate::model) fn deed(&self, number: u32, deed: Deed) -> (u32, Outcome) {
        self.deeds.get((number, deed), || {
            let mut world = self.world(number);
            let outcome = self.act(&mut world, deed);
            (self.put(number, world), outcome)
        })
    }

    fn act(&self, world: &mut World, deed: Deed) -> Outcome {
        match deed {
            Deed::Claim {
                slot,
                op,
                run,
                intent,
                fence,
            } => {
                let claim = Claim {
                    fence: Fence(fence),
                    operator: identity(op, run),
                    // The start time is only for people.
                    since: 0,
                    intent: self.intents[usize::from(intent)].clone(),
                };
                let answer = world.claim(&self.nodes[slot], &claim);
                answer.map_or_else(Outcome::from, |_fencing| Outcome::Done)
            }
            Deed::End {
                op,
                run,
                fence,
                release,
            } => {
                for slot in release.slots().filter(|slot| *slot < self.nodes.len()) {
                    // A host that does not respond keeps the claim of an operation that no operator continues.
                    let _ = world.release(&self.nodes[slot], Fence(fence));
                }
                world.hang_up(&identity(op, run));
                Outcome::Done
            }
            Deed::Seal { slot, turn, fence } => {
                let turn = self.turn(turn);
                let what = turn
                    .step
                    .secret_transfer
                    .as_ref()
                    .expect("it is handed over");
                let given = world
                    .recipient(&self.nodes[slot])
                    .and_then(|to| world.seal(Fence(fence), what, &to));
                match given {
                    Ok(Sealed(text)) => Outcome::Sealed(self.sealed.put(Arc::new(text))),
                    Err(error) => error.into(),
                }
            }
            Deed::Strike { slot, fault } => {
                let node = &self.nodes[slot];
                match fault {
                    Fault::PowerLoss => world.power_off(node),
                    Fault::Isolate => world.machine_mut(node).isolated = true,
                    Fault::Cut => world.cut(node),
                    Fault::Hide => world.machine_mut(node).unreachable = true,
                    Fault::Return => world.power_on(node),
                    Fault::LoseData => world.lose_etcd_data(node),
                    Fault::LoseDisk => world.lose_disk(node),
                    Fault::Alarm => world.raise_alarm(node, "NOSPACE"),
                    Fault::Kill
                    | Fault::Sleep
                    | Fault::DropReply
                    | Fault::StaleLook
                    | Fault::Silence => unreachable!("these are about operators"),
                }
                Outcome::Done
            }
            Deed::PowerOn { slot } => {
                world.power_on(&self.nodes[slot]);
                Outcome::Done
            }
            Deed::Rejoin { slot } => {
                world.heal(&self.nodes[slot]);
                Outcome::Done
            }
            Deed::Quiet { runs } => {
                for (op, run) in runs.into_iter().enumerate() {
                    world.hang_up(&identity(op, run));
                }
                for node in &self.nodes {
                    if world.machine(node).power == Power::Off && !self.is_dead(node) {
                        world.power_on(node);
                    }
                    if world.machine(node).isolated || world.machine(node).unreachable {
                        world.heal(node);
                    }
                }
                Outcome::Done
            }
        }
    }
}
