//! Plans for clusters whose hosts differ, and for those that an earlier release created without knowing that.

use quorate_plan::{
    Ensure, Goal, HostState, Intent, Seen,
    observation::{Cgroup, System},
    plan,
    planner::route::{self, Release},
    primitives::version::Version,
    protocol::event::Verdict,
};
use quorate_testkit::{
    World,
    conform::{Left, follow},
    drive::apply,
    fixture::{Cluster, bundle, node, operator},
    memory::{Script, Shared},
};

fn cluster(local: bool) -> (Shared, Intent) {
    let cluster = Cluster {
        local,
        workers: 1,
        ..Cluster::default()
    };
    (Shared::new(World::new(&cluster.spec())), cluster.intent())
}

fn make_container(shared: &Shared, name: &str) {
    shared.change(|world| {
        let hardware = &mut world.machine_mut(&node(name)).hardware;
        hardware.fixed_conntrack_limit = true;
        hardware.kind.shared_disk = true;
    });
}

async fn converge(shared: &Shared, intent: &Intent) {
    let run = apply(shared, intent, operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    if let Err(departure) = follow(&run.events, &Left::default()) {
        panic!("the model does not follow the run: {departure}");
    }
    shared.rest().await;
}

fn planned(shared: &Shared, intent: &Intent) -> Vec<Ensure> {
    let planning = plan(intent, &shared.world().observe(intent));
    assert!(planning.refused.is_empty(), "{:?}", planning.refused);
    let steps = planning.plan.steps();
    steps.map(|step| step.ensure.clone()).collect()
}

fn proxy_sets_limit(shared: &Shared) -> bool {
    shared.change(|world| {
        let kube = world.kube_mut(&node("cp-1")).unwrap();
        kube.proxy_sets_conntrack_limit
    })
}

#[tokio::test(start_paused = true)]
async fn one_container_keeps_kube_proxy_from_setting_the_conntrack_limit() {
    for local in [false, true] {
        for container in [None, Some("cp-1"), Some("cp-3"), Some("w-1")] {
            let (shared, intent) = cluster(local);
            if let Some(name) = container {
                make_container(&shared, name);
            }
            converge(&shared, &intent).await;
            assert_eq!(proxy_sets_limit(&shared), container.is_none());
            assert_eq!(planned(&shared, &intent), []);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_installed_kube_proxy_is_corrected_and_nothing_else_changes() {
    let (shared, intent) = cluster(false);
    converge(&shared, &intent).await;
    make_container(&shared, "w-1");
    let steps = planned(&shared, &intent);
    assert!(
        matches!(steps[..], [Ensure::Host(HostState::ConntrackUnmanaged(_))]),
        "{steps:?}"
    );
    converge(&shared, &intent).await;
    assert!(!proxy_sets_limit(&shared));
    assert_eq!(planned(&shared, &intent), []);
}

#[tokio::test(start_paused = true)]
async fn hosts_that_begin_to_report_a_shared_disk_keep_their_components() {
    let (shared, intent) = cluster(false);
    converge(&shared, &intent).await;
    shared.change(|world| {
        for (name, ..) in intent.spec.machines() {
            world.machine_mut(name).hardware.kind.shared_disk = true;
        }
    });
    assert_eq!(planned(&shared, &intent), []);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_checks_cgroups_and_kernel() {
    let (shared, mut intent) = cluster(false);
    intent.spec.kubernetes = "1.34.4".into();
    intent.bundle = bundle("1.34.4");
    let run = apply(&shared, &intent, operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    intent.spec.kubernetes = "1.36.3".into();
    intent.goal = Goal::PlanUpgrade;
    let releases = [[1, 35, 4], [1, 36, 3]].map(|version| Release {
        version: Version(version),
        etcd: None,
    });
    let refused = |cgroup, allows_cgroup_v1, kernel: &str| {
        let mut seen = shared.world().observe(&intent);
        if let Some(Seen::Known { value: facts, .. }) = seen.hosts.get_mut(&node("w-1"))
            && let Seen::Known { value: machine, .. } = &mut facts.machine
        {
            machine.cgroup = cgroup;
            machine.kernel = kernel.into();
            machine.system = Some(Box::new(System {
                allows_cgroup_v1,
                ..System::default()
            }));
        }
        let refused = route::find(&intent, &seen, &releases).refused;
        refused.iter().map(ToString::to_string).collect::<String>()
    };
    assert_eq!(refused(Cgroup::V2, false, "6.1.0"), "");
    assert_eq!(refused(Cgroup::V1, true, "6.1.0"), "");
    let text = refused(Cgroup::V1, false, "6.1.0");
    assert!(text.contains("refuses cgroup v1"), "{text}");
    assert!(
        text.contains("ConfigMap kube-system/kubelet-config"),
        "{text}"
    );
    let text = refused(Cgroup::V2, false, "4.18.0");
    assert!(text.contains("do not support Linux 4.18.0"), "{text}");
}
