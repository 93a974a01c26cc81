//! The model allows the journals of simulated runs, and rejects journals that no run could have written.

mod of_runs;

use quorate_plan::{
    Event, Fence, Goal, Intent, NodeName, control_plane::adopted::Adopted, intent::Checkpoint,
    protocol::event::Verdict, spec::BringUp,
};
use quorate_testkit::{
    World,
    conform::{Diverged, Followed, Left, follow},
    drive::{Run, apply, apply_until_done},
    fixture::{Cluster, node, operator},
    memory::{Fault, Script, Shared},
    model::procedure::grown,
};

struct Situation {
    name: &'static str,
    world: World,
    intent: Intent,
    /// The distance between the effects at which runs are killed. It is larger for a conversion, whose worlds take long to check.
    killed_at_every: usize,
}

fn fresh(name: &'static str, cluster: Cluster) -> Situation {
    Situation {
        name,
        world: World::new(&cluster.spec()),
        intent: cluster.intent(),
        killed_at_every: 13,
    }
}

fn after(name: &'static str, before: Cluster, then: Cluster) -> Situation {
    let mut world = grown(before);
    world.know(&then.spec());
    Situation {
        name,
        world,
        intent: then.intent(),
        killed_at_every: 13,
    }
}

/// An existing cluster with one control-plane node, like the one that the check constructs from a plan, and the goal to convert it.
fn existing_cluster(adopted: Option<&str>) -> Situation {
    let one = Cluster {
        control_plane_nodes: 1,
        workers: 2,
        balancers: 0,
        bring_up: BringUp::OneByOne,
        local: false,
        flannel: false,
        ..Cluster::default()
    };
    let three = Cluster {
        control_plane_nodes: 3,
        balancers: 1,
        ..one
    };
    let mut situation = after("a conversion", one, three);
    situation.world.existing_cluster();
    if let Some(text) = adopted {
        let adopted = Adopted::read(text, Some(KUBELET)).expect("it is kubeadm's");
        let control_plane_node = node("cp-1");
        situation.world.was_made_with(&control_plane_node, &adopted);
        let certificates = &mut situation
            .world
            .machine_mut(&control_plane_node)
            .disk
            .pki
            .certificates;
        let serving = certificates
            .get_mut("pki/apiserver.crt")
            .expect("it serves");
        serving
            .sans
            .extend(["kube.example".into(), "10.9.8.7".into()]);
    }
    situation.intent.goal = Goal::Convert { pause_after: None };
    situation.killed_at_every = 37;
    situation
}

/// The kubeadm configuration of an existing cluster whose owner uses a name for the API.
const NAMED: &str = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v1.35.4\n\
    controlPlaneEndpoint: kube.example:6443\nnetworking:\n  podSubnet: 10.244.0.0/16\n";

/// The configuration of its kubelets.
const KUBELET: &str =
    "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 99\n";

fn situations() -> Vec<Situation> {
    let together = Cluster {
        workers: 1,
        ..Cluster::default()
    };
    let one_by_one = Cluster {
        bring_up: BringUp::OneByOne,
        local: false,
        ..Cluster::default()
    };
    let single = Cluster {
        control_plane_nodes: 1,
        ..Cluster::default()
    };
    vec![
        fresh("parallel bootstrap", together),
        fresh("one by one", one_by_one),
        after("one to three", single, Cluster::default()),
        after("a worker", Cluster::default(), together),
        existing_cluster(None),
        existing_cluster(Some(NAMED)),
    ]
}

fn begins(situation: &Situation) -> Left {
    Left {
        worlds: vec![situation.world.clone()],
        unfinished: Vec::new(),
    }
}

fn followed(events: &[Event], before: &Left, at: &str) -> Followed {
    follow(events, before).unwrap_or_else(|diverged| panic!("{at}: {diverged}"))
}

async fn run(situation: &Situation, script: Script) -> (Shared, Run) {
    let shared = Shared::new(situation.world.clone());
    let run = apply(&shared, &situation.intent, operator(1), script).await;
    (shared, run)
}

#[tokio::test(start_paused = true)]
async fn journals_of_whole_runs_are_followed() {
    for situation in situations() {
        let (_, run) = run(&situation, Script::none()).await;
        assert_eq!(run.verdict, Some(Verdict::Done), "{}", situation.name);
        let followed = followed(&run.events, &Left::default(), situation.name);
        assert_eq!(followed.verdict, Some(Verdict::Done), "{}", situation.name);
        assert!(followed.effects > 0, "{}", situation.name);
        assert!(followed.prefixes > followed.effects, "{}", situation.name);
    }
}

/// Kills runs before, during and after every n-th effect. The journal of the next operator has to continue in a world that the killed run may have
/// left.
#[tokio::test(start_paused = true)]
async fn journals_of_killed_runs_and_of_those_that_go_on_are_followed() {
    for (offset, situation) in situations().into_iter().enumerate() {
        let effects = run(&situation, Script::none()).await.1.effects;
        for effect in (1 + 3 * offset as u64..=effects).step_by(situation.killed_at_every) {
            for fault in [
                Fault::KillBefore,
                Fault::KillDuring,
                Fault::KillAfter,
                Fault::DropReply,
            ] {
                let at = format!("{}, {fault:?} at effect {effect}", situation.name);
                let (shared, first) = run(&situation, Script::at(effect, fault)).await;
                let mut left = begins(&situation);
                let rest = apply_until_done(&shared, &situation.intent, 2, 4).await;
                for run in [first].iter().chain(&rest) {
                    if run.events.is_empty() {
                        continue;
                    }
                    left = followed(&run.events, &left, &at).left;
                }
            }
        }
    }
}

/// The plan does not show that a worker is skipped. The accepted risk in the intent does.
#[tokio::test(start_paused = true)]
async fn a_conversion_without_a_worker_is_followed() {
    let mut situation = existing_cluster(None);
    situation.world.power_off(&node("w-2"));
    situation.world.settle();
    let accepted = "worker-unreachable=w-2"
        .parse()
        .expect("it can be accepted");
    situation.intent.accepted = [accepted].into();
    let (_, run) = run(&situation, Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    let followed = followed(&run.events, &Left::default(), "without w-2");
    assert!(followed.effects > 0);
}

/// Gives a machine a disk that it shares with others, and an installed keepalived. No step of a plan does that.
fn as_it_was_found(world: &mut World, node: &NodeName) {
    let machine = world.machine_mut(node);
    machine.hardware.kind.shared_disk = true;
    machine.disk.sharing.keepalived = true;
}

#[tokio::test(start_paused = true)]
async fn control_plane_nodes_that_come_to_share_an_address_are_followed() {
    let mut situation = existing_cluster(Some(NAMED));
    let three = Cluster {
        workers: 2,
        balancers: 0,
        shared: true,
        bring_up: BringUp::OneByOne,
        local: false,
        flannel: false,
        ..Cluster::default()
    };
    let goal = situation.intent.goal.clone();
    situation.world.know(&three.spec());
    situation.intent = Intent {
        goal,
        ..three.intent()
    };
    let nodes: Vec<_> = situation.world.machines.keys().cloned().collect();
    for node in &nodes {
        as_it_was_found(&mut situation.world, node);
    }
    let paused = Goal::Convert {
        pause_after: Some(Checkpoint::Certificate),
    };
    let part = Intent {
        goal: paused,
        ..situation.intent.clone()
    };
    let shared = Shared::new(situation.world.clone());
    let mut left = Left::default();
    for (number, intent) in [(1, &part), (2, &situation.intent)] {
        let run = apply(&shared, intent, operator(number), Script::none()).await;
        let at = format!("run {number}: {}", run.text());
        assert!(!run.approved.is_empty(), "{at}");
        left = followed(&run.events, &left, &at).left;
        assert!(!left.worlds.is_empty(), "{at}");
    }
    // Another host replaces a member, in the world that the earlier runs left.
    let instead = Cluster {
        swaps: [(2, 4), (0, 0)],
        ..three
    };
    let mut file = instead.intent_after(&three);
    shared.change(|world| {
        world.know(&file.spec);
        as_it_was_found(world, &node("cp-4"));
    });
    let seen = shared.world().observe(&file);
    file.goal =
        Goal::replace(&file, node("cp-2"), Some(node("cp-4")), &seen).expect("its member is known");
    let run = apply(&shared, &file, operator(3), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    followed(&run.events, &left, "the replacement");
}

/// The journal of a run that was killed while hosts were executing steps, and what the run left.
async fn killed_within(words: &str) -> (Vec<Event>, Left) {
    let situation = &situations()[0];
    let mut events = run(situation, Script::none()).await.1.events;
    events.truncate(begun(&events, words) + 1);
    let left = followed(&events, &begins(situation), words).left;
    (events, left)
}

/// The start of a run whose plan was made in this world.
fn planned_in(world: &World, like: &Event) -> Event {
    let mut started = like.clone();
    let Event::Started { intent, plan, .. } = &mut started else {
        panic!("a run begins");
    };
    *plan = quorate_plan::plan(intent, &world.observe(intent)).plan;
    started
}

/// The second run does not see yet what the hosts of the first one are executing, and is killed. When the third one starts, they have finished.
#[tokio::test(start_paused = true)]
async fn what_hosts_finish_some_runs_later_is_known() {
    let (events, left) = killed_within("containerd has").await;
    assert!(left.worlds.len() > 1, "something was in hand");
    let second = [planned_in(&left.worlds[0], &events[0])];
    let later = followed(&second, &left, "the second").left;
    for world in &left.worlds {
        followed(&[planned_in(world, &events[0])], &later, "the third");
    }
}

/// A host was executing the last step when the first run was killed. The second run planned that step, and found it satisfied when it was next.
#[tokio::test(start_paused = true)]
async fn a_run_has_nothing_left_to_do_when_hosts_have_finished() {
    let situation = existing_cluster(None);
    let mut events = run(&situation, Script::none()).await.1.events;
    events.truncate(begun(&events, "cluster DNS runs on two nodes") + 1);
    let left = followed(&events, &begins(&situation), "the first").left;
    let done = Event::Ended {
        verdict: Verdict::Done,
    };
    let second = [planned_in(&left.worlds[0], &events[0]), done];
    followed(&second, &left, "the second");
    let nothing_unfinished = Left {
        worlds: vec![left.worlds[0].clone()],
        unfinished: Vec::new(),
    };
    let diverged = follow(&second, &nothing_unfinished).expect_err("nobody did it");
    assert!(diverged.what.contains("done, and yet"), "{diverged}");
}

/// The events of a complete run from one control-plane node to three.
async fn told() -> Vec<Event> {
    let situation = situations().swap_remove(2);
    run(&situation, Script::none()).await.1.events
}

fn departs(events: &[Event], words: &str) {
    match follow(events, &Left::default()) {
        Ok(_) => panic!("it was followed, and should not be: {words}"),
        Err(Diverged { what, .. }) => {
            assert!(what.contains(words), "expected `{words}`, found `{what}`");
        }
    }
}

fn begun(events: &[Event], words: &str) -> usize {
    let at = events.iter().position(|event| match event {
        Event::StepStarted { step } => step.ensure.to_string().contains(words),
        _ => false,
    });
    at.unwrap_or_else(|| panic!("no `{words}` was begun"))
}

#[tokio::test(start_paused = true)]
async fn an_effect_without_a_fence_is_none_of_a_run() {
    let mut events = told().await;
    events.retain(|event| !matches!(event, Event::Fenced { .. }));
    departs(&events, "before the fence was taken");
}

#[tokio::test(start_paused = true)]
async fn an_effect_out_of_order_is_none_of_a_run() {
    let mut events = told().await;
    // Moves the promotion to the place where the learner was to be added.
    let promoted = begun(&events, "cp-2 is a voter");
    let event = events.remove(promoted);
    let added = begun(&events, "learner for cp-2");
    events.insert(added, event);
    departs(&events, "not what comes next");
}

#[tokio::test(start_paused = true)]
async fn an_effect_that_was_not_approved_is_none_of_a_run() {
    let mut events = told().await;
    let at = begun(&events, "cp-2 is a voter");
    let Event::Started { plan, .. } = &mut events[0] else {
        panic!("a run begins");
    };
    for stage in &mut plan.stages {
        stage
            .steps
            .retain(|step| !step.ensure.to_string().contains("cp-2 is a voter"));
    }
    let before = begins(&situations().swap_remove(2));
    match follow(&events, &before) {
        Ok(_) => panic!("it was followed"),
        // The planner does not return such a plan, so the check rejects the journal before any effect.
        Err(diverged) => assert!(diverged.event <= at, "{diverged}"),
    }
}

#[tokio::test(start_paused = true)]
async fn an_end_state_that_nobody_made_is_told_by_no_run() {
    let mut events = told().await;
    let at = begun(&events, "learner for cp-2");
    events.remove(at);
    departs(&events, "is told to stand, and does not");
}

#[tokio::test(start_paused = true)]
async fn a_journal_that_reports_done_with_steps_left_does_not_conform() {
    let mut events = told().await;
    let at = begun(&events, "learner for cp-3");
    events.truncate(at);
    events.push(Event::Ended {
        verdict: Verdict::Done,
    });
    departs(&events, "and yet there is left");
}

#[tokio::test(start_paused = true)]
async fn a_token_lower_than_one_seen_before_is_taken_by_no_run() {
    let situation = &situations()[2];
    let (shared, first) = run(situation, Script::at(12, Fault::KillAfter)).await;
    let left = followed(&first.events, &begins(situation), "the first run").left;
    let second = apply(&shared, &situation.intent, operator(2), Script::none()).await;
    let mut events = second.events;
    for event in &mut events {
        if let Event::Fenced { fence } = event {
            *fence = Fence(1);
        }
    }
    match follow(&events, &left) {
        Ok(_) => panic!("it was followed"),
        Err(diverged) => assert!(diverged.what.contains("lower than"), "{diverged}"),
    }
}
