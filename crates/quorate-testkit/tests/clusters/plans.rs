//! Plans as text, and the property on which everything depends: after any prefix of a plan, planning again returns exactly the rest.

use crate::golden;

use std::collections::BTreeSet;

use quorate_plan::{
    Ensure, Fence, Goal, HostState, InfraState, Intent, NodeName, Observation, Place, Plan,
    Planning, Status, Step, plan, plan::lint::lint, spec::BringUp, state,
};
use quorate_testkit::{
    World,
    fixture::{Cluster, node},
    render,
    rng::Rng,
    walk::{act, bootstrapped_by, lanes, request, take, turns},
    world::ActError,
};

const FENCE: Fence = Fence(1);

/// Plans, and checks that the planner refuses nothing and waits for nothing, and that the lint finds nothing.
fn planned(intent: &Intent, world: &World) -> Plan {
    let seen = world.observe(intent);
    let Planning {
        plan,
        waiting,
        refused,
    } = plan(intent, &seen);
    assert_eq!(refused, [], "refused on the way\n{}", render::plan(&plan));
    assert_eq!(waiting, [], "waited for on the way");
    assert_eq!(lint(&plan, &seen), [], "{}", render::plan(&plan));
    plan
}

/// A world in which that cluster file was applied.
fn grown(intent: &Intent) -> World {
    let mut world = World::new(&intent.spec);
    finish(&mut world, intent);
    world
}

/// Executes a plan completely.
fn finish(world: &mut World, intent: &Intent) {
    let plan = planned(intent, world);
    for (step, change) in turns(&plan) {
        take(world, intent, step, change, FENCE)
            .unwrap_or_else(|error| panic!("{}: {error:?}", render::step(step)));
    }
    let left = planned(intent, world);
    assert!(left.is_empty(), "left over:\n{}", render::plan(&left));
}

/// A cluster whose third control-plane node died a while ago, and the cluster file that replaces it by another host.
fn dead_for(before: Cluster, then: Cluster) -> (World, Intent) {
    let mut world = grown(&before.intent());
    let intent = then.intent_after(&before);
    world.know(&intent.spec);
    dies(&mut world, "cp-3");
    (world, intent)
}

/// Cuts the power of a host, and waits until all others have noticed.
fn dies(world: &mut World, name: &str) {
    world.power_off(&node(name));
    world.settle();
    world.now_ms += 60_000;
}

/// The intent with a goal that depends on the observed cluster.
fn wants(
    world: &World,
    intent: Intent,
    goal: impl FnOnce(&Intent, &Observation) -> Goal,
) -> Intent {
    let goal = goal(&intent, &world.observe(&intent));
    Intent { goal, ..intent }
}

fn replaces(name: &str) -> impl FnOnce(&Intent, &Observation) -> Goal {
    move |intent, seen| {
        Goal::replace(intent, node(name), None, seen).expect("etcd tells of its members")
    }
}

/// Situations in which a host is re-created under the same name: most steps have to be executed again for it.
fn recreated() -> Vec<(&'static str, World, Intent)> {
    let cluster = Cluster {
        local: false,
        ..Cluster::default()
    };
    let healthy = grown(&cluster.intent());
    let mut reinstalled = healthy.clone();
    reinstalled.lose_disk(&node("cp-2"));
    reinstalled.settle();
    reinstalled.now_ms += 60_000;
    let mut emptied = healthy.clone();
    emptied.lose_etcd_data(&node("cp-3"));
    emptied.settle();
    let shared = Cluster {
        shared: true,
        ..cluster
    };
    let sharing = grown(&shared.intent());
    let in_place = wants(&sharing, shared.intent(), replaces("cp-2"));
    let bootstraps = [
        ("late-initial-member", &["cp-1", "cp-2"][..], &["cp-3"][..]),
        ("late-first-initial-member", &["cp-2", "cp-3"], &["cp-1"]),
        ("bootstrap-again", &["cp-2"], &["cp-1", "cp-3"]),
    ]
    .map(|(situation, started, lost)| {
        let started: Vec<NodeName> = started.iter().map(|name| node(name)).collect();
        let mut world = bootstrapped_by(&cluster.intent(), &started);
        for name in lost {
            world.lose_disk(&node(name));
        }
        world.settle();
        (situation, world, cluster.intent())
    });
    [
        ("re-created-healthy", healthy, "cp-2"),
        ("re-created-the-leader", grown(&cluster.intent()), "cp-1"),
        ("re-created-reinstalled", reinstalled, "cp-2"),
        ("re-created-emptied", emptied, "cp-3"),
    ]
    .into_iter()
    .map(|(situation, world, name)| {
        let intent = wants(&world, cluster.intent(), replaces(name));
        (situation, world, intent)
    })
    .chain([("shared-re-created", sharing, in_place)])
    .chain(bootstraps)
    .collect()
}

/// Situations for the other verbs.
fn verbs() -> Vec<(&'static str, World, Intent)> {
    let three = Cluster::default();
    let swapped = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..three
    };
    let by_another = |_: &Intent, _: &Observation| Goal::Replace {
        node: node("cp-3"),
        with: Some(node("cp-4")),
        member: None,
        uid: None,
    };
    let removes = |_: &Intent, _: &Observation| Goal::Remove { node: node("cp-3") };
    let healthy = {
        let mut world = grown(&three.intent());
        world.know(&swapped.spec());
        world
    };
    let (dead, dead_intent) = dead_for(three, swapped);
    // Four voters: a replacement was interrupted after the new node had joined.
    let four = {
        let intent = swapped.intent_after(&three);
        let mut world = healthy.clone();
        let plan = planned(&intent, &world);
        let comes = turns(&plan).into_iter().take_while(|(_, change)| {
            !matches!(change, Some(quorate_plan::Change::RemoveMember { .. }))
        });
        for (step, change) in comes {
            take(&mut world, &intent, step, change, FENCE).expect("it joins");
        }
        world
    };
    let mut rubbish = healthy.clone();
    {
        let first = node("cp-1");
        let kube = rubbish.kube_mut(&first).expect("it is ready");
        kube.uploaded_certs = true;
        kube.tokens.insert("t00009".into());
        kube.stale_endpoints
            .insert("10.0.0.77".parse().expect("an address"));
        let gone = quorate_plan::observation::Node {
            other_flannel_address: None,
            other_calico_address: None,
            settings: Default::default(),
            has_other_zone: false,
            ready: false,
            reason: "Kubelet stopped posting node status.".into(),
            pressures: BTreeSet::new(),
            control_plane: true,
            tainted: true,
            kubelet: "1.35.4".into(),
            addresses: ["10.0.0.88".parse().expect("an address")].into(),
            heartbeat: None,
            uid: String::new(),
        };
        kube.nodes.insert(node("cp-9"), gone);
        kube.silent_since.insert(node("cp-9"), 0);
        let balancer = &mut rubbish.machine_mut(&node("lb-1")).disk.balancer;
        let backends = &mut balancer.as_mut().expect("it is there").backends;
        backends.insert(node("cp-8"), "10.0.0.66:6443".parse().expect("an address"));
        rubbish.settle();
    }
    let repairs = |_: &Intent, _: &Observation| Goal::Repair;
    [
        (
            "replace-healthy",
            healthy.clone(),
            wants(&healthy, swapped.intent_after(&three), by_another),
        ),
        (
            "replace-dead",
            dead.clone(),
            wants(&dead, dead_intent, by_another),
        ),
        (
            "remove-one-of-four",
            four.clone(),
            wants(&four, swapped.intent_after(&three), removes),
        ),
        (
            "repair-rubbish",
            rubbish.clone(),
            wants(&rubbish, three.intent(), repairs),
        ),
        (
            "repair-nothing",
            healthy.clone(),
            wants(&healthy, three.intent(), repairs),
        ),
    ]
    .into()
}

/// The situations in which every property is tested: the world, and the intent.
fn situations() -> Vec<(&'static str, World, Intent)> {
    let together = Cluster::default();
    let one_by_one = Cluster {
        bring_up: BringUp::OneByOne,
        ..together
    };
    let single = Cluster {
        control_plane_nodes: 1,
        ..together
    };
    let with_worker = Cluster {
        workers: 1,
        ..together
    };
    let whole = Cluster {
        workers: 2,
        balancers: 2,
        ..one_by_one
    };
    let given = Cluster {
        local: false,
        balancers: 0,
        workers: 1,
        flannel: false,
        ..together
    };
    let nlb = Cluster {
        local: false,
        nlb: true,
        ..one_by_one
    };
    let shared = Cluster {
        shared: true,
        ..together
    };
    let shared_single = Cluster {
        control_plane_nodes: 1,
        ..shared
    };
    let shared_five = Cluster {
        control_plane_nodes: 5,
        ..shared
    };
    let shared_swapped = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..shared
    };
    let shared_one_by_one = Cluster {
        shared: true,
        workers: 1,
        ..one_by_one
    };
    let five = Cluster {
        control_plane_nodes: 5,
        ..together
    };
    let swapped = Cluster {
        swaps: [(3, 4), (0, 0)],
        ..together
    };
    let two_swapped = Cluster {
        swaps: [(2, 5), (3, 4)],
        ..together
    };
    let first_swapped = Cluster {
        swaps: [(1, 4), (0, 0)],
        ..together
    };
    let fresh = |cluster: Cluster| {
        let intent = cluster.intent();
        (World::new(&intent.spec), intent)
    };
    let after = |before: Cluster, then: Cluster| {
        let mut world = grown(&before.intent());
        let intent = then.intent_after(&before);
        world.know(&intent.spec);
        (world, intent)
    };
    [
        ("found-three", fresh(together)),
        ("one-by-one", fresh(one_by_one)),
        ("one-to-three", after(single, together)),
        ("add-a-worker", after(together, with_worker)),
        ("nothing-to-do", after(together, together)),
        ("whole-cluster", fresh(whole)),
        ("given-hosts", fresh(given)),
        ("nlb", fresh(nlb)),
        (
            "nlb-swap",
            after(
                nlb,
                Cluster {
                    swaps: [(3, 4), (0, 0)],
                    ..nlb
                },
            ),
        ),
        (
            "nlb-three-to-one",
            after(
                nlb,
                Cluster {
                    control_plane_nodes: 1,
                    ..nlb
                },
            ),
        ),
        ("shared", fresh(shared)),
        ("shared-one-by-one", fresh(shared_one_by_one)),
        ("shared-one-to-three", after(shared_single, shared)),
        ("shared-five-to-three", after(shared_five, shared)),
        ("shared-three-to-one", after(shared, shared_single)),
        ("shared-swap", after(shared, shared_swapped)),
        ("shared-swap-a-dead-one", dead_for(shared, shared_swapped)),
        ("three-to-five", after(together, five)),
        ("five-to-three", after(five, together)),
        ("swap-one", after(together, swapped)),
        ("swap-two", after(together, two_swapped)),
        ("swap-the-leader", after(together, first_swapped)),
        ("swap-a-dead-one", dead_for(together, swapped)),
        (
            "second-balancer",
            after(
                together,
                Cluster {
                    balancers: 2,
                    ..together
                },
            ),
        ),
    ]
    .into_iter()
    .map(|(name, (world, intent))| (name, world, intent))
    .chain(verbs())
    .collect()
}

#[test]
fn plans_read_like_this() {
    for (name, world, intent) in situations().into_iter().chain(recreated()) {
        let text = render::plan(&planned(&intent, &world));
        golden::check(&format!("plans/{name}.txt"), &text);
    }
}

/// If an initial member loses its data before its guard is installed, it may return as a voter that does not remember what it had confirmed.
#[test]
fn no_traffic_reaches_a_control_plane_node_before_its_guard() {
    let mut led = 0;
    for (name, world, intent) in situations().into_iter().chain(recreated()) {
        let plan = planned(&intent, &world);
        let marked = |node: &NodeName| world.machine(node).disk.marker.is_some();
        let mut guarded: BTreeSet<NodeName> = world
            .machines
            .keys()
            .filter(|node| marked(node))
            .cloned()
            .collect();
        for stage in &plan.stages {
            for step in &stage.steps {
                let to = match &step.ensure {
                    Ensure::Host(HostState::Backend(state::Backend { backend, .. })) => {
                        &backend.name
                    }
                    Ensure::Infra(InfraState::Target { node, .. }) => node,
                    Ensure::Host(_) | Ensure::Infra(_) => continue,
                };
                led += 1;
                assert!(guarded.contains(to), "{name}: {}", render::step(step));
            }
            let now = stage
                .steps
                .iter()
                .filter_map(|step| match (&step.ensure, &step.on) {
                    (Ensure::Host(HostState::Guarded(state::Guarded {})), Place::Host(node)) => {
                        Some(node.clone())
                    }
                    _ => None,
                });
            guarded.extend(now);
        }
    }
    assert!(led > 0, "nobody was led anywhere: nothing was looked at");
}

#[test]
fn after_any_prefix_planning_gives_exactly_the_rest() {
    for (name, mut world, intent) in situations() {
        let approved = planned(&intent, &world);
        let turns = turns(&approved);
        for done in 0..=turns.len() {
            let rest = planned(&intent, &world);
            rest.rest_of(&approved)
                .unwrap_or_else(|plan_change| panic!("{name} after {done} steps: {plan_change}"));
            let taken: Vec<_> = turns[..done].iter().map(|(step, _)| *step).collect();
            let seen = world.observe(&intent);
            let expected: Vec<_> = approved
                .steps()
                .filter(|step| !taken.contains(step) && !stood_by_itself(step, &seen))
                .collect();
            // Cleanup steps depend on the secrets that the plan transfers, whether or not there is anything to clean up yet.
            let planned: Vec<_> = rest
                .steps()
                .filter(|step| !stood_by_itself(step, &seen))
                .collect();
            assert_eq!(
                planned
                    .iter()
                    .map(|step| render::step(step))
                    .collect::<Vec<_>>(),
                expected
                    .iter()
                    .map(|step| render::step(step))
                    .collect::<Vec<_>>(),
                "{name} after {done} steps"
            );
            assert_eq!(planned, expected, "{name} after {done} steps");
            let Some((step, change)) = turns.get(done) else {
                continue;
            };
            take(&mut world, &intent, step, *change, FENCE)
                .unwrap_or_else(|error| panic!("{name}: {}: {error:?}", render::step(step)));
        }
    }
}

/// Whether a step was satisfied without being executed. That is possible only for steps that wait, or that remove what may not exist: leadership may
/// move for other reasons, and an API server that ends removes its own endpoint.
fn stood_by_itself(step: &Step, seen: &Observation) -> bool {
    let may = matches!(
        step.ensure,
        Ensure::Host(
            HostState::Serving(_)
                | HostState::TokensDeleted(_)
                | HostState::LeaderMoved(_)
                | HostState::EndpointRemoved(_)
        )
    );
    may && is_satisfied(step, seen)
}

/// Steps whose end state may not last: the host gets it back when it is re-created, loses it when it leaves, or is stopped and cannot be observed any
/// more.
fn takes_away(step: &Step) -> bool {
    matches!(
        step.ensure,
        Ensure::Host(
            HostState::Reset(_)
                | HostState::LeaderMoved(_)
                | HostState::BootstrapArchived(_)
                | HostState::BackendRemoved(_)
                | HostState::SharedAddress(_)
                | HostState::SharedAddressRemoved(_)
                | HostState::NodeDeleted(_)
                | HostState::EndpointRemoved(_)
                | HostState::ControlPlaneStopped(_)
        )
    )
}

fn is_satisfied(step: &Step, seen: &Observation) -> bool {
    matches!(step.status(seen), Status::Reached(_))
}

/// The steps of a stage run in parallel, except that those of one place run in order. Any such order is a prefix after which a run may be
/// interrupted.
#[test]
fn after_any_order_within_stages_planning_gives_the_rest() {
    for (name, world, intent) in situations().into_iter().chain(recreated()) {
        for seed in 0..3 {
            any_order(name, world.clone(), &intent, seed);
        }
    }
}

fn any_order(name: &str, mut world: World, intent: &Intent, seed: u64) {
    let mut rng = Rng::new(seed);
    let approved = planned(intent, &world);
    let mut taken: Vec<&Step> = Vec::new();
    for stage in &approved.stages {
        let mut lanes = lanes(stage);
        while !lanes.is_empty() {
            let lane = usize::try_from(rng.below(lanes.len() as u64)).expect("an index");
            let (step, change) = lanes[lane].remove(0);
            lanes.retain(|lane| !lane.is_empty());
            let at = format!("{name}, seed {seed}, after {}", render::step(step));
            taken.push(step);
            match take(&mut world, intent, step, change, FENCE) {
                // An initial member waits for the others, whose steps come later in this order.
                Ok(_) | Err(ActError::NotYet(_)) => {}
                Err(error) => panic!("{at}: {error:?}"),
            }
            let rest = planned(intent, &world);
            rest.rest_of(&approved)
                .unwrap_or_else(|plan_change| panic!("{at}: {plan_change}"));
            let seen = world.observe(intent);
            // A re-created host gets back what such a step removed. The step is not executed again.
            let done = |step: &Step| takes_away(step) && taken.contains(&step);
            let open: Vec<_> = approved
                .steps()
                .filter(|step| !is_satisfied(step, &seen) && !done(step))
                .collect();
            // Cleanup steps depend on the secrets that the plan transfers, whether or not there is anything to clean up yet.
            let planned: Vec<_> = rest
                .steps()
                .filter(|step| !is_satisfied(step, &seen))
                .collect();
            assert_eq!(planned, open, "{at}:\n{}", render::plan(&rest));
        }
    }
    assert!(planned(intent, &world).is_empty(), "{name}, seed {seed}");
}

#[test]
fn every_action_run_twice_changes_nothing_the_second_time() {
    for (name, mut world, intent) in situations().into_iter().chain(recreated()) {
        let approved = planned(&intent, &world);
        for (step, change) in turns(&approved) {
            let at = format!("{name}: {}", render::step(step));
            let asked = request(&mut world, &intent, step, change, FENCE);
            let Some((node, mut request)) = asked.unwrap_or_else(|error| panic!("{at}: {error:?}"))
            else {
                continue;
            };
            act(&mut world, &node, &request).unwrap_or_else(|error| panic!("{at}: {error:?}"));
            let before = render::lasting(&world);
            // Repeats the request with the old observations, as after a lost response, and then with new ones.
            let late = act(&mut world, &node, &request);
            // The guard refuses if the observations show another leader than the current one.
            let moved = matches!(step.ensure, Ensure::Host(HostState::LeaderMoved(_)));
            assert!(
                late.is_ok() || (moved && matches!(late, Err(ActError::Refused(_)))),
                "{at}, by an old look: {late:?}"
            );
            let difference = render::first_difference(&before, &render::lasting(&world));
            assert_eq!(difference, None, "{at}, by an old look");
            request.peer_observations = world.observe(&intent);
            let again = act(&mut world, &node, &request)
                .unwrap_or_else(|error| panic!("{at}, again: {error:?}"));
            assert_eq!(again.changed, [], "{at}");
            let difference = render::first_difference(&before, &render::lasting(&world));
            assert_eq!(difference, None, "{at}");
        }
    }
}

#[test]
fn a_plan_names_every_host_of_the_file_and_no_other() {
    let intent = Cluster {
        workers: 1,
        ..Cluster::default()
    }
    .intent();
    let plan = planned(&intent, &World::new(&intent.spec));
    let places: std::collections::BTreeSet<NodeName> = plan
        .steps()
        .filter_map(|step| match &step.on {
            quorate_plan::Place::Host(node) => Some(node.clone()),
            quorate_plan::Place::Operator => None,
        })
        .collect();
    assert_eq!(
        places,
        ["cp-1", "cp-2", "cp-3", "lb-1", "w-1"].map(node).into()
    );
}
