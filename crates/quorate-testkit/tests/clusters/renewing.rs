//! Replaces the components of a running cluster: a majority serves at every moment, whichever program executes the plan.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use quorate_exec::{Purpose, StopSignal, consider, fence, relayed, run};
use quorate_plan::{
    Change, Goal, Intent, NodeName, Plan, derived::quorum::needed, plan::lint::lint,
    protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    conform::{Left, follow},
    drive::{apply, approve},
    fixture::{Cluster, node, operator},
    memory::{Script, Shared},
};

/// More rounds than any test needs.
const ROUNDS_MAX: usize = 200;

/// A world in which that cluster file was applied, and the same file with another bundle of the same version.
async fn grown(cluster: Cluster) -> (Shared, Intent) {
    let shared = Shared::new(World::new(&cluster.spec()));
    let mut intent = cluster.intent();
    let first = apply(&shared, &intent, operator(1), Script::none()).await;
    assert_eq!(first.verdict, Some(Verdict::Done), "{}", first.text());
    shared.rest().await;
    intent.bundle.id = "fedcba9876543210".into();
    (shared, intent)
}

/// The number of control-plane nodes whose etcd and API server respond.
fn serving(shared: &Shared, intent: &Intent) -> usize {
    let world = shared.world();
    let control_plane_nodes = intent.spec.control_plane.keys();
    let serves = |node: &&NodeName| {
        let machine = world.machine(node);
        machine.serves("etcd") && machine.serves("kube-apiserver")
    };
    control_plane_nodes.filter(serves).count()
}

fn renewed(shared: &Shared, intent: &Intent) {
    let world = shared.world();
    for (node, machine) in &world.machines {
        let Some(components) = &machine.disk.components else {
            assert!(node.as_str().starts_with("lb-"), "{node} has components");
            continue;
        };
        assert_eq!(components.bundle, intent.bundle.id, "{node}");
    }
}

/// A stage that appears in the middle of a run was not approved, and would stop the run.
#[tokio::test(start_paused = true)]
async fn cluster_dns_is_spread_after_all_updates() {
    let (shared, intent) = grown(Cluster::default()).await;
    shared.change(|world| {
        let kube = world.kube_mut(&node("cp-1")).unwrap();
        kube.dns_on = Some(node("cp-1"));
    });
    let first = apply(&shared, &intent, operator(2), Script::none()).await;
    assert_eq!(first.verdict, Some(Verdict::More), "{}", first.text());
    renewed(&shared, &intent);
    let second = apply(&shared, &intent, operator(3), Script::none()).await;
    assert_eq!(second.verdict, Some(Verdict::Done), "{}", second.text());
}

fn interrupted(plan: &Plan) -> Vec<String> {
    let changes = plan.stages.iter().filter_map(|stage| stage.change.as_ref());
    changes.map(Change::to_string).collect()
}

#[tokio::test(start_paused = true)]
async fn one_control_plane_node_after_the_other_gets_another_bundle() {
    for control_plane_nodes in [3, 5] {
        let cluster = Cluster {
            control_plane_nodes,
            workers: 2,
            ..Cluster::default()
        };
        let (shared, intent) = grown(cluster).await;
        let (seams, _handle) = shared.operator(operator(2), Script::none());
        let approved = approve(&seams, &intent).await.unwrap();
        let names = (1..=control_plane_nodes).map(|n| format!("interrupt cp-{n}"));
        assert_eq!(interrupted(&approved), names.collect::<Vec<_>>());
        let fewest = Cell::new(usize::from(control_plane_nodes));
        let mut watch = |_| fewest.set(fewest.get().min(serving(&shared, &intent)));
        let stop = StopSignal::new();
        let verdict = run(&approved, &intent, &seams, &operator(2), &stop, &mut watch).await;
        assert_eq!(verdict, Verdict::Done);
        assert_eq!(
            fewest.get(),
            usize::from(control_plane_nodes) - 1,
            "one at a time"
        );
        assert_eq!(shared.violations(), Vec::<String>::new());
        renewed(&shared, &intent);
    }
}

#[tokio::test(start_paused = true)]
async fn rounds_of_a_play_interrupt_one_control_plane_node_at_a_time() {
    let cluster = Cluster {
        workers: 2,
        local: false,
        ..Cluster::default()
    };
    let (shared, intent) = grown(cluster).await;
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let (seen, planning) = consider(&seams, &intent, Purpose::Run, &mut |_, _| {}).await;
    let held = fence::take(&seams.hosts, &seen, &intent, &planning.plan, &operator(2))
        .await
        .unwrap();
    let left = RefCell::new(ROUNDS_MAX);
    while let Some(round) = relayed::next(&seams, held.claim()).await.unwrap() {
        *left.borrow_mut() -= 1;
        assert!(*left.borrow() > 0, "it never ends");
        for asked in &round.asked {
            use quorate_exec::Hosts as _;
            let request = round.whole(asked).request;
            let done = seams.hosts.ensure(&asked.on, request, &mut drop).await;
            assert!(done.is_ok(), "{}: {done:?}", asked.step.ensure);
            assert!(serving(&shared, &intent) >= needed(3));
        }
    }
    renewed(&shared, &intent);
}

#[tokio::test(start_paused = true)]
async fn no_voter_is_interrupted_while_another_is_away() {
    let (shared, intent) = grown(Cluster::default()).await;
    shared.change(|world| {
        let pods = &mut world.machine_mut(&node("cp-3")).memory.pods;
        pods.clear();
        world
            .machine_mut(&node("cp-3"))
            .memory
            .crashing
            .insert("kubelet".into());
    });
    shared.rest().await;
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert_ne!(run.verdict, Some(Verdict::Done));
    assert!(serving(&shared, &intent) >= needed(3), "{}", run.text());
    let world = shared.world();
    let before = |name: &str| {
        let components = world.machine(&node(name)).disk.components.as_ref().unwrap();
        components.bundle != intent.bundle.id
    };
    assert!(before("cp-1") && before("cp-2"), "{}", run.text());
}

#[tokio::test(start_paused = true)]
async fn a_single_control_plane_node_and_a_new_host_need_no_permit() {
    let single = Cluster {
        control_plane_nodes: 1,
        ..Cluster::default()
    };
    let (shared, intent) = grown(single).await;
    let run = apply(&shared, &intent, operator(2), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    renewed(&shared, &intent);

    // Three control-plane nodes, two of them new, and another bundle in the same edit.
    let (shared, _) = grown(single).await;
    let mut three = Cluster::default().intent();
    three.bundle.id = "fedcba9876543210".into();
    shared.change(|world| world.know(&three.spec));
    let run = apply(&shared, &three, operator(2), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    assert_eq!(
        interrupted(&run.approved).last().map(String::as_str),
        Some("interrupt cp-1")
    );
    assert_eq!(shared.violations(), Vec::<String>::new());
    renewed(&shared, &three);
}

/// The plan of earlier versions, which restarts all hosts at the same time.
#[tokio::test(start_paused = true)]
async fn the_lint_finds_restarts_without_a_permit() {
    let (shared, intent) = grown(Cluster::default()).await;
    let seen = shared.world().observe(&intent);
    let mut plan = quorate_plan::plan(&intent, &seen).plan;
    assert_eq!(lint(&plan, &seen), []);
    for stage in &mut plan.stages {
        stage.change = None;
    }
    let found = lint(&plan, &seen);
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(
        found[0].what.contains("restarts without a permit"),
        "{found:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_served_certificate_counts_if_it_expires_before_the_files() {
    let (shared, intent) = grown(Cluster::default()).await;
    let mut seen = shared.world().observe(&intent);
    let now_s = (shared.world().now_ms / 1000) as i64;
    let mut problems = |days: i64| {
        if let Some(quorate_plan::Seen::Known {
            value: Some(api), ..
        }) = seen.api.get_mut(&node("cp-2"))
        {
            api.served_not_after = Some(now_s + days * 86_400 + 3600);
        }
        let judged = quorate_plan::assessment::assess(&intent, &seen);
        assert_eq!(judged.nearest_expiry.unwrap().served, days < 364);
        let about = judged.problems.into_iter().map(|problem| problem.what);
        about
            .filter(|what| what.contains("that the API server serves"))
            .collect::<String>()
    };
    assert_eq!(problems(400) + &problems(30), "");
    assert!(problems(29).ends_with("expires in 29 days"));
    assert!(problems(7).ends_with("expires in 7 days"));
    assert!(problems(6).contains("expires in 6 days, which is urgent"));
    assert!(problems(1).contains("expires in 1 day, which is urgent"));
    assert!(problems(0).contains("expires within a day, which is urgent"));
}

#[tokio::test(start_paused = true)]
async fn certificates_are_renewed_on_one_node_after_the_other() {
    let (shared, mut intent) = grown(Cluster::default()).await;
    intent.bundle = Cluster::default().intent().bundle;
    intent.goal = Goal::RenewCertificates {
        cas: false,
        nodes: BTreeSet::new(),
        within_days: 90,
        signed: Default::default(),
    };
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    assert!(approve(&seams, &intent).await.unwrap().is_empty());

    let days_left = |days: i64| {
        shared.change(|world| {
            let now_s = (world.now_ms / 1000) as i64;
            for number in 1..=3 {
                let control_plane_node = world.machine_mut(&node(&format!("cp-{number}")));
                for certificate in control_plane_node.disk.pki.certificates.values_mut() {
                    certificate.not_after = now_s + days * 86_400;
                }
            }
        });
    };
    days_left(89);
    let approved = approve(&seams, &intent).await.unwrap();
    let titles: Vec<&str> = approved.stages.iter().map(|stage| &*stage.title).collect();
    let title = |number| format!("Renew the certificates of cp-{number}");
    assert_eq!(titles, [title(1), title(2), title(3)]);
    assert_eq!(interrupted(&approved), Vec::<String>::new());

    // An expired certificate is renewed too, and on the named node only.
    days_left(-3);
    let one = Goal::RenewCertificates {
        cas: false,
        nodes: [node("cp-2")].into(),
        within_days: 90,
        signed: Default::default(),
    };
    let one = Intent {
        goal: one,
        ..intent.clone()
    };
    let done = apply(&shared, &one, operator(3), Script::none()).await;
    assert_eq!(done.verdict, Some(Verdict::Done), "{}", done.text());
    let left = approve(&seams, &intent).await.unwrap();
    assert_eq!(left.stages.len(), 2);
    let done = apply(&shared, &intent, operator(4), Script::none()).await;
    assert_eq!(done.verdict, Some(Verdict::Done), "{}", done.text());
    follow(&done.events, &Left::default()).unwrap_or_else(|diverged| panic!("{diverged}"));
    assert!(approve(&seams, &intent).await.unwrap().is_empty());
    assert_eq!(shared.violations(), Vec::<String>::new());
}
