//! A command that starts while etcd's leadership moves.

use super::*;
use crate::consider::is_amid_election;

#[test]
fn an_upgrade_is_not_blocked_by_one_observation_of_two_leaders() {
    let planning = quorate_plan::Planning {
        plan: quorate_plan::Plan::default(),
        waiting: Vec::new(),
        refused: vec![Refusal::UpgradeBlocked {
            node: node("cp-1"),
            reason: "it is not a healthy etcd voter".into(),
        }],
    };
    let observes_again = |leaders: [u64; 3]| {
        let mut seen = Observation::default();
        for (name, leader) in ["cp-1", "cp-2", "cp-3"].into_iter().zip(leaders) {
            let view = EtcdView {
                leader: Some(MemberId(leader)),
                ..etcd_view()
            };
            seen.etcd.insert(node(name), Seen::now(Some(view)));
        }
        is_amid_election(&planning, &seen)
    };
    assert!(observes_again([1, 3, 3]));
    assert!(!observes_again([3, 3, 3]));

    // The leadership may also move between the approval and the first action.
    let hold = Hold::Refused(planning.refused);
    assert_eq!(
        patience(&hold, false, &Observation::default()),
        pace::FIRST_LOOK_MAX
    );
}
