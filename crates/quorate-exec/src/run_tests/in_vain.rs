//! Waits that end early, because nothing can remove their cause.

use quorate_plan::observation::{EtcdData, Member};

use super::*;
use crate::consider::{Purpose, considered};

/// Plans with the real planner. Returns the seconds that this took, and the conditions that were reported.
async fn plan_for(fake: &Fake, purpose: Purpose) -> (u64, Vec<String>) {
    let (world, begun, mut told) = (Environment::new(fake, fake), Instant::now(), Vec::new());
    let mut tell = |waiting: &[quorate_plan::plan::Waiting], _| {
        told.extend(waiting.iter().map(|one| one.what.clone()));
    };
    let _ = considered(plan, &world, &intent(), purpose, &mut tell).await;
    (begun.elapsed().as_secs(), told)
}

#[tokio::test(start_paused = true)]
async fn only_a_preview_without_any_route_ends_early() {
    let all = ["cp-1", "cp-2", "cp-3"];
    for (purpose, unrouted, seconds) in [
        (Purpose::Preview, &all[..], 5..7),
        (Purpose::Preview, &all[..2], 60..62),
        (Purpose::Run, &all[..], 60..62),
    ] {
        let fake = Fake::default();
        *fake.unrouted.borrow_mut() = unrouted.iter().map(|name| node(name)).collect();
        let (took_s, told) = plan_for(&fake, purpose).await;
        assert!(seconds.contains(&took_s), "{purpose:?}: {took_s} s");
        let once = |name| format!("{name} to answer: no route to it");
        assert_eq!(told, Vec::from_iter(unrouted.iter().map(once)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_is_only_awaited_if_a_host_with_data_has_booted() {
    for (wal, seconds) in [(true, 90..110), (false, 10..12)] {
        let fake = Fake::default();
        fake.etcd_runs.set(true);
        for (name, facts) in &mut *fake.facts.borrow_mut() {
            facts.etcd_data = Seen::now(EtcdData {
                wal: wal || name.as_str() == "cp-1",
                ..EtcdData::default()
            });
        }
        fake.unrouted.borrow_mut().insert(node("cp-2"));
        let boot = async {
            sleep(Duration::from_secs(10)).await;
            fake.unrouted.borrow_mut().clear();
        };
        let ((took_s, told), ()) = tokio::join!(plan_for(&fake, Purpose::Run), boot);
        assert!(seconds.contains(&took_s), "{wal}: {took_s} s, {told:?}");
    }
}

#[test]
fn a_lasting_refusal_ends_a_run_soon_unless_two_voters_are_left() {
    let lasts = Refusal::CannotRollBack { voters: 3 };
    let settles = Refusal::NotProvenOff { node: node("cp-1") };
    for (refusals, voters, expected_s) in [
        (vec![settles.clone(), lasts.clone()], 3, 3),
        (vec![lasts.clone()], 1, 3),
        (vec![lasts], 2, 90),
        (vec![settles], 3, 90),
    ] {
        let member = |id| Member {
            name: format!("cp-{id}"),
            peer_urls: [].into(),
            client_urls: [].into(),
            learner: false,
        };
        let view = EtcdView {
            linearizable: true,
            members: (1..=voters).map(|id| (MemberId(id), member(id))).collect(),
            ..etcd_view()
        };
        let mut seen = Observation::default();
        seen.etcd.insert(node("cp-1"), Seen::now(Some(view)));
        let limit = patience(&Hold::Refused(refusals), true, &seen);
        assert_eq!(limit.as_secs(), expected_s, "{voters} voters");
    }
}
