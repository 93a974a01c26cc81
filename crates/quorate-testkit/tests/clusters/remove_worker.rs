//! A worker is never reset while its pods cannot be moved away.

use quorate_plan::{Goal, Missing, Refusal, Seen, plan};
use quorate_testkit::{
    World,
    drive::apply,
    fixture::{Cluster, node, operator},
    memory::{Script, Shared},
};

#[tokio::test(start_paused = true)]
async fn nothing_is_planned_without_the_api() {
    let cluster = Cluster {
        workers: 1,
        ..Cluster::default()
    };
    let shared = Shared::new(World::new(&cluster.spec()));
    let mut intent = cluster.intent();
    apply(&shared, &intent, operator(1), Script::none()).await;
    shared.rest().await;
    intent.removed_from_spec = std::mem::take(&mut intent.spec.workers);
    intent.goal = Goal::Remove { node: node("w-1") };
    let mut seen = shared.world().observe(&intent);
    assert_eq!(
        plan(&intent, &seen).plan.stages[0].title,
        "Remove w-1: move its pods away"
    );

    for name in intent.spec.control_plane.keys() {
        seen.api.insert(
            name.clone(),
            Seen::Unknown(Missing::no_answer("the API", "timed out")),
        );
    }
    let planning = plan(&intent, &seen);
    assert_eq!(planning.plan.stages, []);
    assert!(
        matches!(planning.refused[..], [Refusal::Missing { .. }]),
        "{planning:?}"
    );
}
