//! The health check after an operation waits for as long as time may help, and no longer.

use quorate_exec::settle;
use quorate_plan::{assessment::assess, protocol::event::Verdict};
use quorate_testkit::{
    World,
    drive::apply,
    fixture::{Cluster, node, operator},
    memory::{Script, Shared},
};

/// The reasons to wait, and the number of problems that remain, if cluster DNS runs only on cp-1 and `damage` happens too.
async fn settled(control_plane_nodes: u8, damage: fn(&mut World)) -> (Vec<String>, usize) {
    let cluster = Cluster {
        control_plane_nodes,
        workers: 1,
        ..Cluster::default()
    };
    let (shared, intent) = (Shared::new(World::new(&cluster.spec())), cluster.intent());
    let run = apply(&shared, &intent, operator(1), Script::none()).await;
    assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    shared.rest().await;
    shared.change(|world| {
        world.kube_mut(&node("cp-1")).unwrap().dns_on = Some(node("cp-1"));
        damage(world);
    });
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let mut reasons = Vec::new();
    let mut report = |reason: &str| reasons.push(reason.to_owned());
    let seen = settle(&seams, &intent, &mut report).await;
    (reasons, assess(&intent, &seen).problems.len())
}

fn lose_pause(world: &mut World) {
    world.delete_image(&node("w-1"), "pause");
}

fn lose_scheduler(world: &mut World) {
    let disk = &mut world.machine_mut(&node("cp-1")).disk;
    disk.manifests.remove("kube-scheduler");
}

const NO_SCHEDULER: &str = "cp-1: scheduler has no manifest";

#[tokio::test(start_paused = true)]
async fn several_permanent_problems_are_no_reason_to_wait() {
    assert_eq!(settled(3, lose_pause).await, (vec![], 2));
}

#[tokio::test(start_paused = true)]
async fn a_permanent_problem_does_not_hide_the_reason_to_wait() {
    let both = |world: &mut World| {
        lose_pause(world);
        lose_scheduler(world);
    };
    assert_eq!(settled(3, both).await, (vec![NO_SCHEDULER.into()], 4));
}

/// With one control-plane node, cluster DNS on one node is no problem. So only the lost manifest and its consequence remain.
#[tokio::test(start_paused = true)]
async fn a_single_node_is_awaited_wherever_cluster_dns_runs() {
    assert_eq!(
        settled(1, lose_scheduler).await,
        (vec![NO_SCHEDULER.into()], 2)
    );
}
