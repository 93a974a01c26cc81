//! Claims the fence with the production code, [`fence::take`], on hosts that respond one by one. Start at [`Rules::claim`].
//!
//! A future cannot be copied into a state, but the responses that it has received can. So the model runs it again with all of them, until
//! it waits for the next one.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::Future as _,
    pin::pin,
    task::{Context, Poll, Waker},
};

use quorate_exec::{HostError, Hosts as Seam, Ticket, fence};
use quorate_plan::{
    Claim, Fence, HostState, NodeName, Request, Sealed, SecretTransfer, Seen,
    control_plane::certificates::{Question, Reply},
    guard::admit::Recipient,
    observation::{Fencing, HostReport},
    protocol::wire,
    refusal::{Refusal, RefusalCode},
};

use super::{
    engine::{Deed, Outcome, View},
    operator::identity,
    rules::Rules,
    state::{Hosts, Op, Phase, State},
};

impl Rules {
    /// The next host responds to the claim. After the last response, [`fence::take`] decides whether the claim succeeds. If it fails, the
    /// result contains the code of the first reason.
    pub(super) fn claim(&self, state: &State, op: usize) -> (State, Option<RefusalCode>) {
        let mut next = state.clone();
        if let Claiming::Waits { slot, fence } = self.claiming(state, op) {
            let own = state.operators[op];
            let deed = Deed::Claim {
                slot,
                op,
                run: own.run,
                intent: own.intent,
                fence,
            };
            let (world, outcome) = self.engine.deed(state.world, deed);
            next.world = world;
            let Phase::Claiming {
                ok,
                refused,
                silent,
            } = &mut next.operators[op].phase
            else {
                unreachable!("it is claiming")
            };
            let answered = match outcome {
                Outcome::Done | Outcome::Sealed(_) => ok,
                Outcome::Refused => refused,
                Outcome::Failed | Outcome::Gone => silent,
            };
            *answered = answered.with(slot);
        }
        // The last response decides the claim immediately.
        match self.claiming(&next, op) {
            Claiming::Waits { .. } => {}
            Claiming::Taken {
                fence,
                acknowledged,
            } => {
                let own = &mut next.operators[op];
                own.phase = Phase::Looking;
                own.fence = fence;
                own.acknowledged = acknowledged;
                own.view = View::default();
            }
            Claiming::Failed {
                fence,
                released,
                code,
            } => {
                let own = &mut next.operators[op];
                own.fence = fence;
                own.acknowledged = released;
                self.end(&mut next, op, false);
                return (next, code);
            }
        }
        (next, None)
    }

    fn hosts<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeName>) -> Hosts {
        nodes.into_iter().fold(Hosts::default(), |hosts, node| {
            hosts.with(self.engine.slot(node))
        })
    }

    /// The progress of the claim, from the production code with all responses so far.
    fn claiming(&self, state: &State, op: usize) -> Claiming {
        let own = &state.operators[op];
        self.engine.claiming(op, own, || self.ask_again(own, op))
    }

    fn ask_again(&self, own: &Op, op: usize) -> Claiming {
        let seen = self.engine.observation(&own.view);
        let gates = Gates {
            rules: self,
            phase: own.phase,
            asked: RefCell::default(),
            released: RefCell::default(),
        };
        let intent = &self.engine.intents[usize::from(own.intent)];
        let plan = self.engine.plans.get(own.approved);
        let operator = identity(op, own.run);
        let taken = {
            let taking = pin!(fence::take(&gates, &seen, intent, &plan, &operator));
            taking.poll(&mut Context::from_waker(Waker::noop()))
        };
        match taken {
            Poll::Ready(Ok(held)) => Claiming::Taken {
                fence: held.fence().0,
                acknowledged: self.hosts(&held.acknowledged()),
            },
            Poll::Ready(Err(refusals)) => {
                let released = gates.released.into_inner();
                Claiming::Failed {
                    fence: released.first().map_or(0, |(_, fence)| fence.0),
                    released: self.hosts(released.iter().map(|(node, _)| node)),
                    code: refusals.first().map(Refusal::code),
                }
            }
            Poll::Pending => {
                let asked = gates.asked.into_inner().into_iter().next();
                let (node, fence) = asked.expect("it waits for an answer");
                Claiming::Waits {
                    slot: self.engine.slot(&node),
                    fence: fence.0,
                }
            }
        }
    }
}

/// The progress of a claim.
#[derive(Clone, Copy, Debug)]
pub(super) enum Claiming {
    /// The claim succeeded.
    Taken { fence: u64, acknowledged: Hosts },
    /// The claim failed. It was released on these hosts.
    Failed {
        fence: u64,
        released: Hosts,
        code: Option<RefusalCode>,
    },
    /// This host has to respond first.
    Waits { slot: usize, fence: u64 },
}

/// The hosts for [`fence::take`]: each repeats the response that it has already given.
struct Gates<'a> {
    rules: &'a Rules,
    phase: Phase,
    asked: RefCell<Vec<(NodeName, Fence)>>,
    released: RefCell<Vec<(NodeName, Fence)>>,
}

impl Seam for Gates<'_> {
    async fn report(&self, _on: &NodeName) -> Seen<HostReport> {
        unreachable!("a fence is taken without a look")
    }

    async fn check(
        &self,
        _on: &NodeName,
        _call: quorate_plan::protocol::check::CheckCall,
    ) -> Result<quorate_plan::protocol::check::CheckReply, HostError> {
        unreachable!("taking the lock checks nothing")
    }

    async fn probe(
        &self,
        _on: &NodeName,
        _question: quorate_plan::protocol::wire::PortQuestion,
    ) -> Result<Vec<quorate_plan::spec::ports::Probe>, HostError> {
        Ok(Vec::new())
    }

    async fn ask_about_images(
        &self,
        _on: &NodeName,
        _question: wire::ImageQuestion,
    ) -> Seen<BTreeMap<String, String>> {
        unreachable!("a fence is taken without a look")
    }

    async fn logs(&self, _on: &NodeName) -> Result<BTreeMap<String, String>, HostError> {
        unreachable!("taking the lock reads no logs")
    }

    async fn certificates(&self, _on: &NodeName, _question: &Question) -> Result<Reply, HostError> {
        unreachable!("a fence is taken without a look")
    }

    async fn claim(&self, on: &NodeName, claim: &Claim) -> Result<Fencing, HostError> {
        let Phase::Claiming {
            ok,
            refused,
            silent,
        } = self.phase
        else {
            unreachable!("only who is claiming asks")
        };
        let slot = self.rules.engine.slot(on);
        let node = on.clone();
        if ok.has(slot) {
            return Ok(Fencing {
                highest: claim.fence,
                claim: Some(claim.clone()),
                connected: true,
            });
        }
        if refused.has(slot) {
            let refusal = Refusal::LockLost {
                token: claim.fence,
                highest: claim.fence.next(),
                holder: "another".into(),
            };
            let refusal = Box::new(refusal);
            return Err(HostError::Refused { node, refusal });
        }
        if silent.has(slot) {
            let detail = "no answer".into();
            return Err(HostError::Unreachable { node, detail });
        }
        self.asked.borrow_mut().push((node, claim.fence));
        std::future::pending().await
    }

    async fn release(&self, on: &NodeName, fence: Fence) -> Result<(), HostError> {
        self.released.borrow_mut().push((on.clone(), fence));
        Ok(())
    }

    async fn recipient(&self, _on: &NodeName) -> Result<Recipient, HostError> {
        unreachable!("a fence is taken before anything is handed over")
    }

    async fn ticket(&self, _on: &NodeName, _ensure: &HostState) -> Result<Ticket, HostError> {
        unreachable!("a fence is taken before anything is handed over")
    }

    async fn seal(
        &self,
        _fence: Fence,
        _what: &SecretTransfer,
        _to: &Recipient,
    ) -> Result<Sealed, HostError> {
        unreachable!("a fence is taken before anything is handed over")
    }

    async fn hold_writes(
        &self,
        _on: &NodeName,
        _fence: Fence,
        _leader: quorate_plan::MemberId,
    ) -> Result<(), HostError> {
        unreachable!("a fence is taken before any step")
    }

    async fn ensure(
        &self,
        _on: &NodeName,
        _request: Request,
        _progress: &mut dyn FnMut(String),
    ) -> Result<wire::Outcome, HostError> {
        unreachable!("a fence is taken before anything is asked for")
    }
}
