//! Executes a plan step by step, without the runner and without faults, to test properties of plans. Start at [`take`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_plan::{
    Change, Claim, Ensure, Fence, HostState, InfraState, Intent, NodeName, Observation, Place,
    Plan, Request, SecretTransfer, Seen, Stage, Step, permit_infra, protocol::wire::Outcome,
};

use crate::{World, fixture::operator, world::ActError};

/// Maximum number of ticks for one step: more than a new learner and the 5 s of a newly connected voter take together.
const TICKS_MAX: u32 = 60;

/// Requests one step with the fencing token `fence`, waits until its host has completed it, and lets the world come to rest. Returns `None` for a
/// step of the provider.
///
/// # Errors
/// The error that the host returns.
pub fn take(
    world: &mut World,
    intent: &Intent,
    step: &Step,
    change: Option<&Change>,
    fence: Fence,
) -> Result<Option<Outcome>, ActError> {
    match request(world, intent, step, change, fence)? {
        Some((node, request)) => act(world, &node, &request).map(Some),
        None => Ok(None),
    }
}

/// The request of a step, with all secrets from other hosts. A step of the provider is executed immediately instead.
///
/// # Errors
/// The error of the host that seals a secret.
pub fn request(
    world: &mut World,
    intent: &Intent,
    step: &Step,
    change: Option<&Change>,
    fence: Fence,
) -> Result<Option<(NodeName, Request)>, ActError> {
    let (node, ensure) = match (&step.ensure, &step.on) {
        (Ensure::Infra(infra), _) => {
            match infra {
                InfraState::Machine { node, .. } => world.provide(node),
                InfraState::MachineOff { node } => world.power_off(node),
                InfraState::Target { node, .. } => {
                    permit_infra(&world.observe(intent), infra)?;
                    world.register(node);
                }
                InfraState::TargetRemoved { node, .. } => {
                    permit_infra(&world.observe(intent), infra)?;
                    world.deregister(node);
                }
            }
            world.settle();
            return Ok(None);
        }
        (Ensure::Host(ensure), Place::Host(node)) => (node, ensure),
        (Ensure::Host(_), Place::Operator) => unreachable!("a host's step on no host"),
    };
    let mut claimed = vec![node];
    claimed.extend(step.secret_transfer.as_ref().map(SecretTransfer::from));
    for host in claimed {
        let claim = Claim {
            fence,
            operator: operator(0),
            since: 0,
            intent: intent.clone(),
        };
        world.claim(host, &claim)?;
    }
    let mut sealed = Vec::new();
    if let Some(secret_transfer) = &step.secret_transfer {
        let recipient = world.recipient(node)?;
        sealed.push(world.seal(fence, secret_transfer, &recipient)?);
    }
    let request = Request {
        fence,
        ensure: ensure.clone(),
        change: change.cloned(),
        sealed,
        receipt: None,
        accepted: BTreeSet::new(),
        peer_observations: aged(world.observe(intent), Duration::from_millis(50)),
    };
    Ok(Some((node.clone(), request)))
}

/// The same observation, older by that time.
pub fn aged(mut seen: Observation, by: Duration) -> Observation {
    fn add<T>(seen: &mut BTreeMap<NodeName, Seen<T>>, by: Duration) {
        for seen in seen.values_mut() {
            match seen {
                Seen::Known { age, .. } => *age += by,
                Seen::Unknown(_) => {}
            }
        }
    }
    add(&mut seen.hosts, by);
    add(&mut seen.etcd, by);
    add(&mut seen.api, by);
    add(&mut seen.infra, by);
    add(&mut seen.targets, by);
    seen
}

/// Sends a request, continues until the host has completed it, and lets the world come to rest.
///
/// # Errors
/// The error that the host returns.
pub fn act(world: &mut World, node: &NodeName, request: &Request) -> Result<Outcome, ActError> {
    let accepted = world.accept(node, request)?;
    for _ in 0..TICKS_MAX {
        match world.execute(node, &accepted) {
            Err(ActError::NotYet(_)) => {
                world.tick();
            }
            Ok(outcome) => {
                world.settle();
                return Ok(outcome);
            }
            Err(error) => return Err(error),
        }
    }
    world.execute(node, &accepted)
}

/// A step and the change of its stage.
pub type Turn<'a> = (&'a Step, Option<&'a Change>);

/// The steps of a stage in one queue for each place. A place executes its steps in order, and all places work in parallel.
pub fn lanes(stage: &Stage) -> Vec<Vec<Turn<'_>>> {
    let mut lanes: Vec<(String, Vec<Turn<'_>>)> = Vec::new();
    for step in &stage.steps {
        let place = match &step.ensure {
            Ensure::Infra(infra) => infra.node().to_string(),
            Ensure::Host(_) => step.on.to_string(),
        };
        let turn = (step, stage.change.as_ref());
        match lanes.iter_mut().find(|(lane, _)| *lane == place) {
            Some((_, turns)) => turns.push(turn),
            None => lanes.push((place, vec![turn])),
        }
    }
    lanes.into_iter().map(|(_, turns)| turns).collect()
}

/// All steps of a plan in the order of its stages. Within a stage, the places take turns, as they work in parallel. If one initial member executed
/// all its steps first, it would wait for the others forever.
pub fn turns(plan: &Plan) -> Vec<Turn<'_>> {
    let mut turns = Vec::new();
    for stage in &plan.stages {
        let mut lanes: Vec<_> = lanes(stage).into_iter().map(Vec::into_iter).collect();
        let before = turns.len();
        while turns.len() < before + stage.steps.len() {
            turns.extend(lanes.iter_mut().filter_map(Iterator::next));
        }
    }
    turns
}

/// The title of the stage in which the initial members start.
const BOOTSTRAP_STAGE: &str = "Bootstrap the control plane";

/// A world in the middle of its bootstrap: all control-plane nodes have the certificate authorities, and these have started.
///
/// # Panics
/// If the intent's first plan has no bootstrap, or a step fails.
pub fn bootstrapped_by(intent: &Intent, started: &[NodeName]) -> World {
    let mut world = World::new(&intent.spec);
    let mut planned = quorate_plan::plan(intent, &world.observe(intent)).plan;
    let bootstraps = planned
        .stages
        .iter()
        .position(|stage| stage.title == BOOTSTRAP_STAGE)
        .expect("a plan that founds");
    planned.stages.truncate(bootstraps + 1);
    let starts = |step: &Step| match (&step.on, &step.ensure) {
        // A single initial member would wait for the others forever.
        (_, Ensure::Host(HostState::Serving(_))) => false,
        (Place::Host(node), _) => started.contains(node),
        (Place::Operator, _) => false,
    };
    planned.stages[bootstraps].steps.retain(starts);
    for (step, change) in turns(&planned) {
        take(&mut world, intent, step, change, Fence(1))
            .unwrap_or_else(|error| panic!("{}: {error:?}", crate::render::step(step)));
    }
    // The operator that executed the steps so far has disconnected.
    let nodes: Vec<NodeName> = world.machines.keys().cloned().collect();
    for node in nodes {
        world.machine_mut(&node).memory.connected = false;
    }
    world
}
