//! Clusters with hundreds of nodes: the data that each host receives about the others does not grow with everything that they have.

use std::{collections::BTreeMap, time::Duration};

use quorate_exec::{Hosts as _, Purpose, check_images, consider, fence, observe, relayed};
use quorate_plan::{
    Claim, Goal, HostState, Intent, Observation, Request, Seen, Spec,
    assessment::{Health, assess},
    observation::Fencing,
    planner::adoption,
    protocol::wire::{Call, FRAME_BYTES_MAX},
    spec::Cni,
    state::{self, PodNetwork},
};
use quorate_testkit::{
    World,
    drive::apply,
    fixture::{Cluster, intent, node, operator},
    memory::{Script, Shared},
};
use tokio::time::Instant;

const MANIFEST_BYTES: usize = 4 << 20;

/// A cluster file with that many workers, and a pod network of the user's own.
fn large(workers: usize) -> Spec {
    let cluster = Cluster {
        local: false,
        workers: 1,
        ..Cluster::default()
    };
    let mut spec = cluster.spec();
    let pattern = spec.workers[&node("w-1")].clone();
    for n in 2..=workers {
        let mut machine = pattern.clone();
        let [high, low] = u16::try_from(n).expect("few enough").to_be_bytes();
        machine.address = [10, 1, high, low].into();
        spec.workers.insert(node(&format!("w-{n}")), machine);
    }
    let line = "  - { name: \"a\", value: 'b' }\n";
    spec.network.cni = Cni::Manifest {
        file: "cni.yaml".into(),
        text: line.repeat(MANIFEST_BYTES / line.len()),
    };
    spec
}

/// The cluster of this file. Only one worker joins; the others are copies of it.
async fn running(wanted: &Intent) -> Shared {
    let mut small = wanted.clone();
    small.spec.workers.retain(|name, _| name.as_str() == "w-1");
    let shared = Shared::new(World::new(&small.spec));
    let run = apply(&shared, &small, operator(1), Script::none()).await;
    assert_eq!(run.text(), "done");
    shared.rest().await;
    shared.change(|world| world.know_like(&wanted.spec, &node("w-1")));
    shared
}

/// An observation of the cluster in which all hosts have joined and know the current operation.
async fn in_force(wanted: &Intent) -> Observation {
    let mut seen = running(wanted).await.world().observe(wanted);
    let claim = Claim {
        fence: quorate_plan::Fence(2),
        operator: operator(2),
        since: 0,
        intent: wanted.clone(),
    };
    for facts in seen.hosts.values_mut() {
        let Seen::Known { value, .. } = facts else {
            panic!("every host answers");
        };
        value.fencing = Seen::now(Fencing {
            highest: claim.fence,
            claim: Some(claim.for_hosts()),
            connected: true,
        });
    }
    seen
}

fn length(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).expect("plain data").len()
}

#[tokio::test(start_paused = true)]
async fn a_request_for_five_hundred_hosts_fits_a_frame() {
    let wanted = intent(large(496));
    let seen = in_force(&wanted).await;
    assert_eq!(seen.hosts.len(), 500);
    for (node, facts) in &seen.hosts {
        let bytes = length(facts);
        assert!(bytes < 32 << 10, "{node} tells {bytes} bytes");
    }
    let Cni::Manifest { text, .. } = &wanted.spec.network.cni else {
        panic!("it has one");
    };
    let network = HostState::Network(state::Network {
        network: PodNetwork::Manifest {
            digest: "d".into(),
            text: text.clone(),
        },
    });
    let request = |ensure: &HostState| {
        Call::Ensure(Box::new(Request {
            fence: quorate_plan::Fence(2),
            ensure: ensure.clone(),
            change: None,
            sealed: Vec::new(),
            receipt: None,
            accepted: wanted.accepted.clone(),
            peer_observations: seen.peer_observations(&wanted.spec, None, [ensure]),
        }))
    };
    let most = FRAME_BYTES_MAX as usize / 4 * 3;
    let bytes = length(&request(&network));
    assert!(bytes < most, "{bytes} bytes");
    // Without the manifest, a request is much smaller.
    let bytes = length(&request(&HostState::TokensDeleted(state::TokensDeleted {})));
    assert!(bytes < 1 << 20, "{bytes} bytes");
    let prepared = HostState::Prepared(state::Prepared {
        mark: seen
            .host(&node("w-7"))
            .unwrap()
            .mark
            .get()
            .unwrap()
            .clone()
            .unwrap(),
        sysctls: BTreeMap::new(),
        hosts_file: BTreeMap::new(),
    });
    let bytes = length(&request(&prepared));
    assert!(bytes < 4 << 10, "{bytes} bytes");
}

#[test]
fn an_operation_is_known_again_by_what_hosts_keep_of_it() {
    let wanted = intent(large(3));
    let kept = wanted.for_hosts();
    assert!(length(&kept) < 8 << 10);
    assert!(kept.is_the_same_as(&wanted) && wanted.is_the_same_as(&kept));
    assert!(kept.is_the_same_as(&kept.for_hosts()));
    let mut other = wanted.clone();
    other.spec.workers.remove(&node("w-2"));
    assert!(!kept.is_the_same_as(&other));
    let mut other = wanted.clone();
    if let Cni::Manifest { text, .. } = &mut other.spec.network.cni {
        text.push('#');
    }
    assert!(!kept.is_the_same_as(&other));
    // An intent from an earlier version has no digest.
    let old = serde_json::to_value(&wanted).unwrap();
    assert!(old.get("whole").is_none());
    let old: Intent = serde_json::from_value(old).unwrap();
    assert!(old.is_the_same_as(&wanted) && old.is_the_same_as(&kept));
}

#[tokio::test(start_paused = true)]
async fn five_hundred_hosts_are_observed_sixteen_at_a_time_and_need_no_change() {
    let wanted = intent(large(496));
    let shared = running(&wanted).await;
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let began = Instant::now();
    seams.hosts.report(&node("w-1")).await.get().unwrap();
    let one = began.elapsed();
    assert!(one > Duration::ZERO);

    let began = Instant::now();
    let seen = observe(&seams, &wanted).await;
    // 17 at a time would need 30 rounds, and 15 would need 34.
    let rounds = began.elapsed().as_millis() / one.as_millis();
    assert!((31..34).contains(&rounds), "{rounds} rounds");
    assert_eq!(seen.hosts.len(), 500);
    let status = assess(&wanted, &seen);
    assert_eq!(
        status.health,
        Health::Healthy,
        "{:?}",
        status.problems.first()
    );

    let run = apply(&shared, &wanted, operator(3), Script::none()).await;
    assert_eq!(run.text(), "done");
    assert!(run.approved.is_empty());
}

#[tokio::test(start_paused = true)]
async fn five_hundred_hosts_get_a_replacement_and_the_rounds_of_a_playbook() {
    let mut wanted = intent(large(495));
    let shared = running(&wanted).await;
    let seen = shared.world().observe(&wanted);
    let replace = Intent {
        goal: Goal::replace(&wanted, node("cp-3"), None, &seen).unwrap(),
        ..wanted.clone()
    };
    let run = apply(&shared, &replace, operator(2), Script::none()).await;
    assert_eq!(run.text(), "done");
    assert_eq!(shared.world().machine(&node("cp-3")).disk.archived.len(), 1);
    shared.rest().await;

    wanted.spec = large(496);
    shared.change(|world| world.know(&wanted.spec));
    let (seams, _handle) = shared.operator(operator(3), Script::none());
    let (seen, planning) = consider(&seams, &wanted, Purpose::Run, &mut |_, _| {}).await;
    let held = fence::take(&seams.hosts, &seen, &wanted, &planning.plan, &operator(3))
        .await
        .unwrap();
    while let Some(round) = relayed::next(&seams, held.claim()).await.unwrap() {
        assert!(!round.asked.is_empty());
        for one in &round.asked {
            let relayed = round.whole(one);
            assert!(length(&relayed) < 1 << 20);
            seams
                .hosts
                .ensure(&one.on, relayed.request, &mut drop)
                .await
                .unwrap();
        }
    }
    assert!(shared.world().machine(&node("w-496")).active("kubelet"));
    assert_eq!(shared.violations(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn five_hundred_hosts_are_ready_for_a_conversion() {
    let three = Cluster {
        local: false,
        flannel: false,
        bring_up: quorate_plan::spec::BringUp::OneByOne,
        ..Cluster::default()
    };
    let with_workers = |cluster: Cluster| {
        intent(Spec {
            workers: large(496).workers,
            ..cluster.spec()
        })
    };
    let mut world = running(&with_workers(Cluster {
        control_plane_nodes: 1,
        balancers: 0,
        ..three
    }))
    .await
    .world();
    world.existing_cluster();
    let wanted = Intent {
        goal: Goal::Convert { pause_after: None },
        ..with_workers(three)
    };
    world.know(&wanted.spec);
    world.settle();
    let (seams, _handle) = Shared::new(world).operator(operator(2), Script::none());
    let mut seen = observe(&seams, &wanted).await;
    check_images(&seams.hosts, &wanted, &mut seen).await;
    assert_eq!(seen.hosts.len(), 500);
    let report = adoption::assess(&wanted, &seen);
    assert_eq!(
        report.verdict,
        adoption::Verdict::Ready,
        "{:?}",
        report.findings.first()
    );
}
