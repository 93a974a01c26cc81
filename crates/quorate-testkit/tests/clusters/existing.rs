//! Clusters that already have several control-plane nodes, and that Quorate did not create.

use quorate_exec::observe;
use quorate_plan::{
    Goal, Intent, Plan, Refusal, Seen, observation::StaticPod, planner::adoption,
    protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    conform::{Left, follow},
    drive::{apply, approve},
    fixture::{Cluster, node, operator},
    memory::{Script, Shared},
    render,
};

fn cluster() -> Cluster {
    Cluster {
        workers: 1,
        balancers: 0,
        local: false,
        flannel: false,
        ..Cluster::default()
    }
}

async fn existing() -> Shared {
    existing_like(&cluster()).await
}

/// Its owner has installed a pod network, so that its nodes are Ready.
async fn with_network(cluster: Cluster) -> Shared {
    existing_like(&Cluster {
        flannel: true,
        ..cluster
    })
    .await
}

async fn existing_like(cluster: &Cluster) -> Shared {
    let shared = Shared::new(World::new(&cluster.spec()));
    let run = apply(&shared, &cluster.intent(), operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    shared.change(|world| world.others_with_endpoint(None));
    shared
}

fn titles(plan: &Plan) -> Vec<&str> {
    plan.stages.iter().map(|stage| &*stage.title).collect()
}

#[tokio::test(start_paused = true)]
async fn it_is_taken_over_and_a_node_is_replaced() {
    let shared = existing().await;
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let intent = cluster().intent();
    let approved = approve(&seams, &intent).await.unwrap();
    let expected = [
        "Prepare the hosts",
        "Install the empty-data guard",
        "Mark the existing cluster",
    ];
    assert_eq!(titles(&approved), expected);
    let run = apply(&shared, &intent, operator(3), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    assert!(approve(&seams, &intent).await.unwrap().is_empty());

    let seen = observe(&seams, &intent).await;
    let goal = Goal::replace(&intent, node("cp-1"), None, &seen).unwrap();
    let replace = Intent {
        goal,
        ..intent.clone()
    };
    let replaced = apply(&shared, &replace, operator(4), Script::none()).await;
    assert_eq!(replaced.verdict, Some(Verdict::Done), "{}", replaced.text());
    let mut left = Left::default();
    for run in [run, replaced] {
        let followed = follow(&run.events, &left);
        left = followed
            .unwrap_or_else(|diverged| panic!("{diverged}"))
            .left;
    }
    shared.rest().await;
    assert!(approve(&seams, &intent).await.unwrap().is_empty());
    assert_eq!(shared.violations(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn it_gets_no_kube_proxy_if_its_pod_network_replaces_it() {
    let shared = existing().await;
    let intent = cluster().intent();
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let with_kube_proxy = approve(&seams, &intent).await.unwrap();
    shared.change(World::replace_kube_proxy);
    let without = approve(&seams, &intent).await.unwrap();
    assert_eq!(titles(&without), titles(&with_kube_proxy));
}

/// The first control-plane node is lost for good. The journal of its replacement alone explains what the cluster was like.
#[tokio::test(start_paused = true)]
async fn its_dead_first_node_is_replaced_by_another_host() {
    let shared = existing().await;
    let run = apply(&shared, &cluster().intent(), operator(2), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    let swapped = Cluster {
        swaps: [(1, 4), (0, 0)],
        ..cluster()
    };
    let mut intent = swapped.intent();
    intent.removed_from_spec.insert(
        node("cp-1"),
        cluster().spec().control_plane[&node("cp-1")].clone(),
    );
    shared.change(|world| {
        world.know(&swapped.spec());
        world.power_off(&node("cp-1"));
    });
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    let (seams, _handle) = shared.operator(operator(3), Script::none());
    let seen = observe(&seams, &intent).await;
    intent.goal = Goal::replace(&intent, node("cp-1"), Some(node("cp-4")), &seen).unwrap();
    let run = apply(&shared, &intent, operator(4), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    follow(&run.events, &Left::default()).unwrap_or_else(|diverged| panic!("{diverged}"));
}

/// `kubeadm init` runs both pods of cluster DNS on its node. Their journals alone explain why the second run moves one of them.
#[tokio::test(start_paused = true)]
async fn its_cluster_dns_is_spread() {
    let shared = existing().await;
    let mut intent = cluster().intent();
    intent.spec.installs_nothing = true;
    intent.bundle.id.clear();
    intent.bundle.images.clear();
    shared.change(|world| {
        let kube = world.kube_mut(&node("cp-1")).unwrap();
        kube.dns_on = Some(node("cp-1"));
    });
    let mut left = Left::default();
    for (number, spreads) in [(2, false), (3, true)] {
        let run = apply(&shared, &intent, operator(number), Script::none()).await;
        assert_eq!(
            render::plan(&run.approved).contains("runs on two nodes"),
            spreads
        );
        let followed = follow(&run.events, &left);
        left = followed
            .unwrap_or_else(|diverged| panic!("{diverged}"))
            .left;
    }
}

#[tokio::test(start_paused = true)]
async fn five_control_plane_nodes_are_taken_over() {
    let five = Cluster {
        control_plane_nodes: 5,
        ..cluster()
    };
    let shared = with_network(five).await;
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let intent = five.intent();
    let seen = observe(&seams, &intent).await;
    let adoption = adoption::assess_existing(&intent, &seen);
    assert_eq!(adoption.verdict, adoption::Verdict::Ready, "{adoption:?}");
    let is_ready = |note: &adoption::Note| note.what == "ready";
    assert!(adoption.notes.iter().all(is_ready), "{adoption:?}");
    // `adopt` tells such a cluster by the facts of a conversion, which this world only reports if asked to.
    shared.change(|world| world.foreign = true);
    assert!(adoption::has_several(
        &intent,
        &observe(&seams, &intent).await
    ));
    shared.change(|world| world.foreign = false);

    let run = apply(&shared, &intent, operator(3), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
}

#[tokio::test(start_paused = true)]
async fn adopt_names_what_blocks_an_upgrade() {
    let shared = with_network(cluster()).await;
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let intent = cluster().intent();
    let mut seen = observe(&seams, &intent).await;
    let upgrade = |seen: &_| {
        let mut notes = adoption::assess_existing(&intent, seen).notes.into_iter();
        notes.find(|note| note.about == "upgrade").unwrap().what
    };
    assert_eq!(upgrade(&seen), "ready");

    let Some(Seen::Known { value: facts, .. }) = seen.hosts.get_mut(&node("cp-2")) else {
        panic!("cp-2 was observed");
    };
    let error = "it exits".to_owned();
    let pods = [("kube-scheduler".to_owned(), StaticPod::Failing { error })];
    facts.static_pods = Seen::now(pods.into());
    let what = upgrade(&seen);
    assert!(
        what.starts_with("ready after 1 fix: ") && what.contains("kube-scheduler does not run"),
        "{what}"
    );
}

/// Another tool has installed the components. Taking the cluster over needs none, and a new node does.
#[tokio::test(start_paused = true)]
async fn without_components_nothing_is_installed() {
    let shared = with_network(cluster()).await;
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let mut intent = cluster().intent();
    intent.spec.installs_nothing = true;
    intent.bundle.id.clear();
    intent.bundle.images.clear();
    let seen = observe(&seams, &intent).await;
    let adoption = adoption::assess_existing(&intent, &seen);
    assert_eq!(adoption.verdict, adoption::Verdict::Ready, "{adoption:?}");
    let notes: Vec<String> = adoption
        .notes
        .iter()
        .map(|note| format!("{}: {}", note.about, note.what))
        .collect();
    assert!(
        notes[0].starts_with("replace: ready after") && notes[0].contains("components to install"),
        "{notes:?}"
    );
    assert_eq!(
        notes[1..],
        [
            "repair: ready",
            "certs renew: ready",
            "upgrade: ready after 1 fix: `components: { source: hosts }` in the cluster file cannot install a new version"
        ]
    );
    let run = apply(&shared, &intent, operator(3), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());

    let seen = observe(&seams, &intent).await;
    intent.goal = Goal::replace(&intent, node("cp-2"), None, &seen).unwrap();
    let refused = approve(&seams, &intent).await.unwrap_err();
    let Verdict::Refused { refusals } = &refused else {
        panic!("{refused:?}");
    };
    assert!(
        matches!(&refusals[..], [Refusal::UnfitHost { node: on, .. }] if *on == node("cp-2")),
        "{refused:?}"
    );
}
