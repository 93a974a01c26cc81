//! Prepares requests that another program relays to the hosts, such as a configuration management tool. [`next`] returns the next requests of an
//! operation. [`provide`] executes the next steps that cannot be relayed: changes of cloud load balancer targets, and stages that are [`is_direct`].
//!
//! A round has one step for each host of a stage, because the next step of a host only starts after its current one was seen to be complete. The
//! safety checks are the same as in a run: plan again, check the guard for the stage, take the lock on the host, and encrypt secrets for it. A host
//! derives the age of the evidence from the ticket that it issued.

use std::time::Duration;

use quorate_base::escape;
use quorate_plan::{
    Claim, Ensure, Event, HostState, NodeName, Observation, Place, Request, Sealed, Spec, Stage,
    Status, Step, admit,
    observation::Fencing,
    plan,
    plan::next::{self, Hold, Next},
    protocol::{event::Verdict, wire::RelayedRequest},
    state::Difference,
};
use tokio::time::{Instant, sleep};

use crate::{
    consider::arriving_max,
    fence::HeldLock,
    hold::{ended, lasts, refused},
    observe::TimedObservation,
    pace,
    run::act_on,
    seam::{Environment, HostError, Hosts, Infra, Ticket},
    side_by_side::side_by_side,
};

/// The requests that have to be relayed next.
#[derive(Clone, Debug)]
pub struct Round {
    /// The current stage.
    pub stage: Stage,
    /// The number of steps left, including those of this round.
    pub left: usize,
    /// The first open step of each host of the stage.
    pub asked: Vec<Asked>,
    /// Open steps that cannot be relayed. [`provide`] executes them.
    pub provider: Vec<Open>,
    /// The observations that all requests of this round share. They are not part of the single requests, see [`Round::whole`].
    pub peer_observations: Observation,
}

impl Round {
    /// The complete request for a host, including the observations.
    pub fn whole(&self, asked: &Asked) -> RelayedRequest {
        let mut relayed = asked.relayed.clone();
        relayed.request.peer_observations = self.peer_observations.clone();
        relayed
    }
}

/// A step whose end state is not reached.
#[derive(Clone, Debug)]
pub struct Open {
    /// The step.
    pub step: Step,
    /// The current differences from the end state, as far as the observation shows them.
    pub differences: Vec<Difference>,
}

/// A step for one host.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The host.
    pub on: NodeName,
    /// The step.
    pub step: Step,
    /// The current differences from the end state, as far as the observation shows them.
    pub differences: Vec<Difference>,
    /// Hash of the binary that has to execute the request there.
    pub binary: String,
    /// The request, without the observations of the round.
    pub relayed: RelayedRequest,
}

/// Whether the operator's machine executes this stage itself, as in a run. A relay cannot tell a host that reboots from one that has failed, and its
/// inventory lacks hosts that have left the cluster file. An operator's command may end the connection too.
pub fn is_direct(stage: &Stage, spec: &Spec) -> bool {
    stage
        .steps
        .iter()
        .any(|step| match (&step.ensure, &step.on) {
            (Ensure::Host(HostState::Rebooted(_) | HostState::Maintained(_)), _) => true,
            (Ensure::Host(_), Place::Host(node)) => spec.machine(node).is_none(),
            (Ensure::Host(_), Place::Operator) | (Ensure::Infra(_), _) => false,
        })
}

/// Returns the next round of the operation whose lock `claim` describes, or `None` if nothing is left to do.
///
/// Waits for a limited time while hosts boot, or while the control plane restarts after the previous round.
///
/// # Errors
/// The reason why there is no next round.
pub async fn next<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    claim: &Claim,
) -> Result<Option<Round>, Verdict> {
    let intent = &claim.intent;
    let Some((Next { stage, left }, firsts, observed)) = open_stage(world, claim).await? else {
        return Ok(None);
    };
    let held = HeldLock::again(claim.clone());
    let mut provider = Vec::new();
    let mut by_host = Vec::new();
    let direct = is_direct(&stage, &intent.spec);
    for (node, step) in firsts {
        match &step.ensure {
            Ensure::Host(ensure) if !direct => by_host.push((node, ensure.clone(), step)),
            Ensure::Host(_) | Ensure::Infra(_) => provider.push(of_provider(step)?),
        }
    }
    let tickets = side_by_side(
        by_host
            .iter()
            .map(|(node, ensure, step)| ticket(&world.hosts, &held, node, ensure, step)),
    )
    .await;
    // Observe again for a membership change: a ticket must be older than the evidence, and the evidence must not age while tickets are issued.
    let mut observed = match stage.change {
        Some(_) => TimedObservation::look(world, intent).await,
        None => observed,
    };
    let seen = observed.now();
    let mut asked = Vec::new();
    for ((node, ensure, step), ticket) in by_host.into_iter().zip(tickets) {
        let (ticket, sealed) = ticket.map_err(|error| verdict(&step, error))?;
        asked.push(Asked {
            differences: open(&step, seen),
            binary: intent.binary_for(&node, seen).to_owned(),
            relayed: RelayedRequest {
                ticket: ticket.recipient,
                request: Request {
                    receipt: ticket.receipt,
                    ..request(claim, &stage, &ensure, sealed)
                },
                peer_observations: None,
            },
            on: node,
            step,
        });
    }
    let provider = provider
        .into_iter()
        .map(|step| Open {
            differences: open(&step, seen),
            step,
        })
        .collect();
    let ensures = asked.iter().map(|asked| &asked.relayed.request.ensure);
    let peer_observations = seen.peer_observations(&intent.spec, stage.change.as_ref(), ensures);
    Ok(Some(Round {
        stage,
        left,
        asked,
        provider,
        peer_observations,
    }))
}

/// Executes the next steps of the operation that cannot be relayed, and waits until they are complete, which takes minutes. These are changes of
/// cloud load balancer targets, or a whole stage that [`is_direct`]. Returns the number of steps, which is 0 if hosts have to act first.
///
/// Uses the same code as a run: right before each request to the cloud, the guard checks it and the hosts confirm the lock.
///
/// # Errors
/// The reason why a step is not complete.
pub async fn provide<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    claim: &Claim,
    emit: &mut dyn FnMut(Event),
) -> Result<usize, Verdict> {
    let Some((next, firsts, mut observed)) = open_stage(world, claim).await? else {
        return Ok(0);
    };
    let steps: Vec<Step> = if is_direct(&next.stage, &claim.intent.spec) {
        next.stage.steps.clone()
    } else {
        let steps = firsts.into_iter().map(|(_, step)| step);
        steps
            .filter(|step| matches!(step.ensure, Ensure::Infra(_)))
            .collect()
    };
    let steps = steps
        .into_iter()
        .map(of_provider)
        .collect::<Result<_, _>>()?;
    let stage = Stage {
        steps,
        ..next.stage
    };
    if stage.steps.is_empty() {
        return Ok(0);
    }
    let held = HeldLock::again(claim.clone());
    held.on_control_plane(&world.hosts, observed.now())
        .await
        .map_err(|refusal| refused(vec![refusal]))?;
    act_on(&stage, observed, &claim.intent, world, &held, emit).await?;
    Ok(stage.steps.len())
}

/// Accepts steps for which a request to a host or the provider is enough. Only a run creates machines, because it observes them while they boot.
fn of_provider(step: Step) -> Result<Step, Verdict> {
    match &step.ensure {
        Ensure::Infra(infra) if !infra.is_about_target() => Err(failed(
            &step,
            "only `quorate apply` creates and stops machines".into(),
        )),
        Ensure::Infra(_) | Ensure::Host(_) => Ok(step),
    }
}

/// The differences from a step's end state, as far as they can be seen. Missing information counts as a difference.
pub fn open(step: &Step, seen: &Observation) -> Vec<Difference> {
    match step.status(seen) {
        Status::Reached(_) => Vec::new(),
        Status::Differs(differences) => differences,
        Status::Unknown(missing) => vec![Difference(missing.to_string())],
    }
}

/// Prepares a host for one request: takes the lock there, gets its ticket, and lets other hosts encrypt secrets for it.
async fn ticket<H: Hosts>(
    hosts: &H,
    held: &HeldLock,
    node: &NodeName,
    ensure: &HostState,
    step: &Step,
) -> Result<(Ticket, Vec<Sealed>), HostError> {
    held.on(hosts, node).await?;
    let ticket = hosts.ticket(node, ensure).await?;
    let mut sealed = Vec::new();
    if let Some(secret_transfer) = &step.secret_transfer {
        held.on(hosts, secret_transfer.from()).await?;
        let to = &ticket.recipient;
        sealed.push(hosts.seal(held.fence(), secret_transfer, to).await?);
    }
    Ok((ticket, sealed))
}

/// The first open step of each host of a stage.
type Firsts = Vec<(NodeName, Step)>;

/// Observes and plans until a stage can be executed, nothing is left, or neither is going to happen.
async fn open_stage<H: Hosts, I: Infra>(
    world: &Environment<H, I>,
    claim: &Claim,
) -> Result<Option<(Next, Firsts, TimedObservation)>, Verdict> {
    let since = Instant::now();
    let mut pause = pace::LOOK_PAUSE_MIN;
    loop {
        let mut observed = TimedObservation::look(world, &claim.intent).await;
        let hold = match judge(claim, observed.now()) {
            Ok(None) => return Ok(None),
            Ok(Some((next, firsts))) => return Ok(Some((next, firsts, observed))),
            Err(hold) => hold,
        };
        // The previous round may have changed the cluster a moment ago.
        let patience = match &hold {
            Hold::Refused(refusals) if refusals.iter().any(quorate_plan::Refusal::is_permanent) => {
                Duration::ZERO
            }
            Hold::Refused(refusals) if lasts(refusals, observed.now()) => pace::LASTING_MAX,
            Hold::Refused(_) | Hold::PlanChanged(_) | Hold::More(_) => pace::SETTLING_MAX,
            Hold::Waiting(_) => arriving_max(observed.now()).max(pace::SETTLING_MAX),
        };
        if since.elapsed() >= patience {
            return Err(ended(hold));
        }
        sleep(pause).await;
        pause = pace::longer(pause);
    }
}

/// Returns the next stage, if no host would refuse its steps according to this observation.
fn judge(claim: &Claim, seen: &Observation) -> Result<Option<(Next, Firsts)>, Hold> {
    let planning = plan(&claim.intent, seen);
    // Every round is planned again. There is no approved plan.
    let Some(next) = next::next(&planning, None, &claim.intent, seen)? else {
        return Ok(None);
    };
    let mut firsts = Firsts::new();
    for step in &next.stage.steps {
        let node = match (&step.on, &step.ensure) {
            (_, Ensure::Infra(infra)) => infra.node(),
            (Place::Host(node), Ensure::Host(_)) => node,
            (Place::Operator, Ensure::Host(_)) => {
                unreachable!("the planner puts host steps on hosts")
            }
        };
        let queued = firsts.iter().any(|(other, _)| other == node);
        if !queued && !matches!(step.status(seen), Status::Reached(_)) {
            firsts.push((node.clone(), step.clone()));
        }
    }
    admitted(claim, &next.stage, &firsts, seen)?;
    Ok(Some((next, firsts)))
}

/// Checks the steps as the hosts will do, based on their own observations. This avoids requests that a host would refuse.
fn admitted(
    claim: &Claim,
    stage: &Stage,
    firsts: &[(NodeName, Step)],
    seen: &Observation,
) -> Result<(), Hold> {
    let fencing = Fencing {
        highest: claim.fence,
        claim: Some(claim.clone()),
        connected: false,
    };
    for (_, step) in firsts {
        if let Ensure::Host(ensure) = &step.ensure {
            let request = request(claim, stage, ensure, Vec::new());
            let _admitted =
                admit(request, &fencing, seen).map_err(|refusal| Hold::Refused(vec![refusal]))?;
        }
    }
    Ok(())
}

fn request(claim: &Claim, stage: &Stage, ensure: &HostState, sealed: Vec<Sealed>) -> Request {
    Request {
        fence: claim.fence,
        ensure: ensure.clone(),
        change: stage.change.clone(),
        sealed,
        receipt: None,
        accepted: claim.intent.accepted.clone(),
        peer_observations: Observation::default(),
    }
}

fn verdict(step: &Step, error: HostError) -> Verdict {
    match error {
        HostError::Refused { refusal, .. } => refused(vec![*refusal]),
        HostError::Failed { error, .. } => failed(step, escape::text(&error)),
        HostError::Busy { .. } | HostError::Unreachable { .. } => Verdict::Unknown {
            missing: vec![escape::line(&error.to_string())],
        },
    }
}

fn failed(step: &Step, error: String) -> Verdict {
    Verdict::Failed {
        step: Box::new(step.clone()),
        error,
    }
}
