//! Requests that another program relays to the hosts, such as an Ansible play. Executed round by round, they lead to the same state as a run. They
//! can be abandoned after any round and continued by the next operator. No request is created for a step that would cost the quorum.

use std::{collections::BTreeSet, num::NonZeroUsize};

use quorate_exec::{
    Environment, Hosts as _, Purpose, consider, fence,
    fence::HeldLock,
    relayed::{self, Round},
};
use quorate_plan::{
    Event, Goal, HostState, Intent, Operator,
    intent::{Checkpoint, HostCommand},
    plan,
    protocol::event::Verdict,
    spec::BringUp,
};
use quorate_testkit::{
    World,
    drive::apply,
    fixture::{Cluster, node, operator},
    memory::{MemoryHosts, MemoryInfra, Script, Shared},
    render,
};

/// More rounds than any test needs. Even one round for each step of a host would be far fewer.
const ROUNDS_MAX: usize = 200;

type Seam = Environment<MemoryHosts, MemoryInfra>;

fn given() -> Cluster {
    Cluster {
        local: false,
        bring_up: BringUp::OneByOne,
        workers: 1,
        ..Cluster::default()
    }
}

/// The provider manages the targets of this load balancer.
fn behind_nlb() -> Cluster {
    Cluster {
        nlb: true,
        ..given()
    }
}

/// The control-plane nodes balance the load themselves.
fn behind_a_shared_address() -> Cluster {
    Cluster {
        shared: true,
        balancers: 0,
        ..given()
    }
}

async fn taken(seams: &Seam, intent: &Intent, operator: &Operator) -> HeldLock {
    let (seen, planning) = consider(seams, intent, Purpose::Run, &mut |_, _| {}).await;
    assert_eq!(planning.refused, []);
    fence::take(&seams.hosts, &seen, intent, &planning.plan, operator)
        .await
        .unwrap()
}

/// Relays one round like an Ansible play: each host gets its own request.
async fn hand_over(seams: &Seam, round: &Round) {
    let mut asked = BTreeSet::new();
    for one in &round.asked {
        assert!(
            asked.insert(&one.on),
            "{} is asked twice in a round",
            one.on
        );
        assert!(!one.differences.is_empty(), "{} stands", one.step.ensure);
        let request = round.whole(one).request;
        assert!(
            !matches!(
                request.ensure,
                HostState::Rebooted(_) | HostState::Maintained(_)
            ),
            "a relay would lose its connection"
        );
        seams
            .hosts
            .ensure(&one.on, request, &mut drop)
            .await
            .unwrap_or_else(|error| panic!("{}: {}: {error}", one.on, one.step.ensure));
    }
}

/// Executes the provider's steps of a round, after the hosts have executed theirs.
async fn provided(seams: &Seam, held: &HeldLock, round: &Round) {
    let open = &round.provider;
    assert!(open.iter().all(|one| !one.differences.is_empty()));
    let steps = relayed::provide(seams, held.claim(), &mut |_| {}).await;
    let expected = match relayed::is_direct(&round.stage, &held.claim().intent.spec) {
        true => round.stage.steps.len(),
        false => open.len(),
    };
    assert_eq!(steps, Ok(expected), "{}", round.stage.title);
}

/// Executes at most `rounds_max` rounds until nothing is left to do. Returns the number of rounds.
async fn play(shared: &Shared, intent: &Intent, run: u32, rounds_max: usize) -> usize {
    let (seams, handle) = shared.operator(operator(run), Script::none());
    let held = taken(&seams, intent, &operator(run)).await;
    for number in 0..rounds_max {
        let Some(round) = relayed::next(&seams, held.claim()).await.unwrap() else {
            let kept = held.release(&seams.hosts).await;
            assert!(kept.is_empty(), "{kept:?}");
            handle.kill();
            return number;
        };
        let nothing = round.asked.is_empty() && round.provider.is_empty();
        assert!(!nothing, "{}", round.stage.title);
        for one in &round.asked {
            assert!(
                intent.spec.machine(&one.on).is_some(),
                "no inventory has {}",
                one.on
            );
        }
        hand_over(&seams, &round).await;
        if !round.provider.is_empty() {
            provided(&seams, &held, &round).await;
        }
        assert_eq!(shared.violations(), Vec::<String>::new());
    }
    handle.kill();
    rounds_max
}

async fn by_a_run(cluster: Cluster) -> String {
    let shared = Shared::new(World::new(&cluster.spec()));
    let run = apply(&shared, &cluster.intent(), operator(9), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    render::lasting(&shared.world())
}

#[tokio::test(start_paused = true)]
async fn rounds_lead_where_a_run_leads() {
    for cluster in [
        given(),
        Cluster {
            local: false,
            ..Cluster::default()
        },
        behind_nlb(),
        behind_a_shared_address(),
    ] {
        let shared = Shared::new(World::new(&cluster.spec()));
        let rounds = play(&shared, &cluster.intent(), 1, ROUNDS_MAX).await;
        assert!(rounds < ROUNDS_MAX);
        shared.rest().await;
        let expected = by_a_run(cluster).await;
        let difference = render::first_difference(&expected, &render::lasting(&shared.world()));
        assert_eq!(difference, None, "{}", shared.log().join("\n"));
        // Another operator's plan is empty too.
        let run = apply(&shared, &cluster.intent(), operator(2), Script::none()).await;
        assert_eq!((run.verdict, run.effects), (Some(Verdict::Done), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_play_that_is_given_up_at_any_round_is_taken_up() {
    let cluster = given();
    let expected = by_a_run(cluster).await;
    let shared = Shared::new(World::new(&cluster.spec()));
    let whole = play(&shared, &cluster.intent(), 1, ROUNDS_MAX).await;
    // In most rounds the hosts are prepared in parallel. Every second round is enough to cover each kind.
    for rounds in (1..whole).step_by(2) {
        let shared = Shared::new(World::new(&cluster.spec()));
        let first = play(&shared, &cluster.intent(), 1, rounds).await;
        assert_eq!(first, rounds);
        play(&shared, &cluster.intent(), 2, ROUNDS_MAX).await;
        shared.rest().await;
        let difference = render::first_difference(&expected, &render::lasting(&shared.world()));
        assert_eq!(difference, None, "given up after {rounds} rounds");
    }
}

#[tokio::test(start_paused = true)]
async fn a_superseded_play_is_told_and_hands_nothing_over() {
    let cluster = given();
    let intent = cluster.intent();
    let shared = Shared::new(World::new(&cluster.spec()));
    let (seams, handle) = shared.operator(operator(1), Script::none());
    let held = taken(&seams, &intent, &operator(1)).await;
    let round = relayed::next(&seams, held.claim()).await.unwrap().unwrap();
    hand_over(&seams, &round).await;
    handle.kill();
    // The same person continues in another shell.
    let (others, _other) = shared.operator(operator(2), Script::none());
    let _others_now = taken(&others, &intent, &operator(2)).await;
    let (seams, _again) = shared.operator(operator(1), Script::none());
    match relayed::next(&seams, held.claim()).await {
        Err(Verdict::Refused { refusals }) => assert!(
            refusals
                .iter()
                .all(|refusal| refusal.to_string().contains("this operation has 1")),
            "{refusals:?}"
        ),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_control_plane_node_down_no_join_is_asked_for() {
    let three = Cluster {
        workers: 0,
        ..given()
    };
    let shared = Shared::new(World::new(&three.spec()));
    play(&shared, &three.intent(), 1, ROUNDS_MAX).await;
    shared.rest().await;
    let five = Cluster {
        control_plane_nodes: 5,
        ..three
    };
    shared.change(|world| world.know(&five.spec()));
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let held = taken(&seams, &five.intent(), &operator(2)).await;
    shared.change(|world| world.power_off(&node("cp-3")));
    let before = shared.effects();
    let next = relayed::next(&seams, held.claim()).await;
    assert!(
        matches!(next, Err(Verdict::Unknown { .. } | Verdict::Refused { .. })),
        "{next:?}"
    );
    assert_eq!(shared.effects(), before, "nobody was asked for anything");
}

/// Executes rounds until one has a step for the provider.
async fn until_provider(seams: &Seam, held: &HeldLock) -> Round {
    for _ in 0..ROUNDS_MAX {
        let round = relayed::next(seams, held.claim()).await.unwrap().unwrap();
        if !round.provider.is_empty() {
            return round;
        }
        let early = relayed::provide(seams, held.claim(), &mut |_| {}).await;
        assert_eq!(early, Ok(0), "{}: hosts have to act", round.stage.title);
        hand_over(seams, &round).await;
    }
    panic!("the provider is asked for nothing");
}

#[tokio::test(start_paused = true)]
async fn a_target_is_waited_for_and_told() {
    let cluster = behind_nlb();
    let mut world = World::new(&cluster.spec());
    world.nlb.as_mut().expect("a cloud's").slow_ms = 180_000;
    let shared = Shared::new(world);
    let (seams, _handle) = shared.operator(operator(1), Script::none());
    let held = taken(&seams, &cluster.intent(), &operator(1)).await;
    let round = until_provider(&seams, &held).await;
    let mut lines = Vec::new();
    let steps = relayed::provide(&seams, held.claim(), &mut |event| {
        if let Event::StepProgress { line, .. } = event {
            lines.push(line);
        }
    })
    .await;
    assert_eq!(steps, Ok(round.provider.len()));
    assert!((15..=30).contains(&lines.len()), "{lines:?}");
    let healthy = shared.world().healthy_targets();
    assert_eq!(healthy.len(), round.provider.len());
    assert_eq!(shared.violations(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_superseded_play_asks_the_provider_for_nothing() {
    let cluster = behind_nlb();
    let intent = cluster.intent();
    let shared = Shared::new(World::new(&cluster.spec()));
    let (seams, handle) = shared.operator(operator(1), Script::none());
    let held = taken(&seams, &intent, &operator(1)).await;
    until_provider(&seams, &held).await;
    handle.kill();
    let (others, _other) = shared.operator(operator(2), Script::none());
    let _others_now = taken(&others, &intent, &operator(2)).await;
    let (seams, _again) = shared.operator(operator(1), Script::none());
    match relayed::provide(&seams, held.claim(), &mut |_| {}).await {
        Err(Verdict::Refused { refusals }) => assert!(
            refusals
                .iter()
                .all(|refusal| refusal.to_string().contains("this operation has 1")),
            "{refusals:?}"
        ),
        other => panic!("{other:?}"),
    }
    assert_eq!(shared.world().healthy_targets(), BTreeSet::new());
}

/// An existing cluster with one control-plane node and a worker, and the intent to have three control-plane nodes, which may share an address.
async fn existing_cluster(to_share: bool) -> (Shared, Intent) {
    let one = Cluster {
        control_plane_nodes: 1,
        flannel: false,
        ..given()
    };
    let shared = Shared::new(World::new(&one.spec()));
    let run = apply(&shared, &one.intent(), operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    let mut three = Cluster {
        control_plane_nodes: 3,
        ..one
    };
    if to_share {
        (three.shared, three.balancers) = (true, 0);
    }
    shared.change(|world| {
        world.existing_cluster();
        world.know(&three.spec());
    });
    let intent = Intent {
        goal: Goal::Convert { pause_after: None },
        ..three.intent()
    };
    (shared, intent)
}

#[tokio::test(start_paused = true)]
async fn rounds_convert_as_a_run_does() {
    for to_share in [false, true] {
        let (shared, intent) = existing_cluster(to_share).await;
        let run = apply(&shared, &intent, operator(2), Script::none()).await;
        assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
        shared.rest().await;
        let expected = render::lasting(&shared.world());

        let (shared, intent) = existing_cluster(to_share).await;
        let rounds = play(&shared, &intent, 2, ROUNDS_MAX).await;
        assert!(rounds < ROUNDS_MAX);
        shared.rest().await;
        let difference = render::first_difference(&expected, &render::lasting(&shared.world()));
        assert_eq!(difference, None, "{}", shared.log().join("\n"));
        assert_eq!(shared.world().ready().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn rounds_take_a_conversion_back() {
    let (shared, intent) = existing_cluster(false).await;
    let convert = Intent {
        goal: Goal::Convert {
            pause_after: Some(Checkpoint::Kubeconfigs),
        },
        ..intent.clone()
    };
    let there = play(&shared, &convert, 2, ROUNDS_MAX).await;
    let undo = Intent {
        goal: Goal::Unconvert,
        ..intent
    };
    let back = play(&shared, &undo, 3, ROUNDS_MAX).await;
    assert!(there < ROUNDS_MAX && back < ROUNDS_MAX);
    assert!(back > 0, "there is something to take back");
    let run = apply(&shared, &undo, operator(4), Script::none()).await;
    assert_eq!((run.verdict, run.effects), (Some(Verdict::Done), 0));
}

async fn running(cluster: Cluster) -> (Shared, Intent) {
    let shared = Shared::new(World::new(&cluster.spec()));
    let run = apply(&shared, &cluster.intent(), operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    (shared, cluster.intent())
}

/// Plays to the end, which takes at least one round, and checks that the goal is reached.
pub(crate) async fn play_all(shared: &Shared, intent: &Intent, run: u32) {
    let rounds = play(shared, intent, run, ROUNDS_MAX).await;
    assert!((1..ROUNDS_MAX).contains(&rounds), "{rounds} rounds");
    shared.rest().await;
    let planning = plan(intent, &shared.world().observe(intent));
    assert_eq!(planning.refused, []);
    assert_eq!(planning.plan.stages, []);
}

#[tokio::test(start_paused = true)]
async fn rounds_maintain_and_reboot_all_nodes() {
    for cluster in [given(), behind_nlb(), behind_a_shared_address()] {
        let (shared, mut intent) = running(cluster).await;
        let nodes = ["cp-1", "cp-2", "cp-3", "w-1"].map(node).into();
        let command = HostCommand {
            id: "first".into(),
            words: vec!["true".into()],
            timeout_s: 60,
        };
        let seen = shared.world().observe(&intent);
        intent.goal = Goal::maintain(&nodes, NonZeroUsize::MIN, command, true, &seen).unwrap();
        // The first play is given up while a node is out of service.
        assert_eq!(play(&shared, &intent, 2, 3).await, 3);
        play_all(&shared, &intent, 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rounds_remove_a_worker_that_left_the_file() {
    let (shared, mut intent) = running(given()).await;
    intent.removed_from_spec = std::mem::take(&mut intent.spec.workers);
    intent.goal = Goal::Remove { node: node("w-1") };
    play_all(&shared, &intent, 2).await;
}

#[tokio::test(start_paused = true)]
async fn rounds_remove_control_plane_nodes_that_left_the_file() {
    let five = Cluster {
        control_plane_nodes: 5,
        ..given()
    };
    let (shared, _) = running(five).await;
    play_all(&shared, &given().intent_after(&five), 2).await;
    assert_eq!(shared.world().ready().len(), 3);
}
