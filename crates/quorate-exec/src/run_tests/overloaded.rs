//! How long a run waits for missing information, and for a quorum.

use super::*;

/// Runs two stages. During the first, a fact that the second needs goes missing for `missing_s`. Returns whether the run completed, and its
/// duration in seconds.
async fn run_while_missing(fake: &Fake, missing_s: u64, commits_s: u64) -> (bool, u64) {
    let whole = plan_of(vec![
        stage("A", vec![step("cp-1", "a")]),
        stage("B", vec![step("cp-2", "b")]),
    ]);
    let cluster = async {
        while fake.asked.borrow().is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
        fake.etcd_runs.set(true);
        let unknown = Seen::Unknown(Missing::no_answer("bundles", "no answer within 2 s"));
        fake.facts
            .borrow_mut()
            .get_mut(&node("cp-2"))
            .unwrap()
            .bundles = unknown;
        for second in 0..missing_s {
            fake.raft_index.set(second.min(commits_s));
            sleep(Duration::from_secs(1)).await;
        }
        fake.take_away(&node("cp-2"));
    };
    let run = async {
        let begun = Instant::now();
        let (verdict, _) = run_on(fake, whole).await;
        assert!(
            matches!(verdict, Verdict::Done | Verdict::Unknown { .. }),
            "{verdict:?}"
        );
        (verdict == Verdict::Done, begun.elapsed().as_secs())
    };
    tokio::join!(run, cluster).0
}

#[tokio::test(start_paused = true)]
async fn only_a_slow_cluster_that_commits_is_awaited_longer() {
    for (report_ms, missing_s, commits_s, completes, seconds) in [
        (3000, 200, 200, true, 200..230),
        (3000, 600, 600, false, 300..330),
        // etcd stops making progress, or never makes any.
        (3000, 600, 60, false, 145..180),
        (3000, 600, 0, false, 90..120),
        // The fact is missing for another reason than load.
        (20, 600, 600, false, 90..100),
    ] {
        let fake = Fake::default();
        fake.report_takes.set(Duration::from_millis(report_ms));
        let (completed, took) = run_while_missing(&fake, missing_s, commits_s).await;
        assert!(
            completed == completes && seconds.contains(&took),
            "expected {seconds:?}, took {took} s, completed: {completed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_that_does_not_respond_is_no_overload() {
    let fake = Fake::default();
    fake.report_takes.set(Duration::from_secs(3));
    *fake.fault.borrow_mut() = Some(Box::new(|fake, _, _, _| {
        fake.silent.borrow_mut().insert(node("cp-3"));
        None
    }));
    let (completed, took) = run_while_missing(&fake, 200, 200).await;
    assert!(!completed && took < 120, "{took} s");
}

#[tokio::test(start_paused = true)]
async fn a_quorum_that_seems_too_small_is_observed_again() {
    thread_local! {
        /// Number of plans that are still refused.
        static REFUSED: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
    }
    fn refusing(intent: &Intent, seen: &Observation) -> Planning {
        let mut planning = planned(intent, seen);
        if REFUSED.replace(REFUSED.get().saturating_sub(1)) > 0 {
            planning.refused.push(Refusal::WouldLoseQuorum {
                change: "interrupt cp-1".into(),
                voters: 3,
                healthy: 1,
                needed: 2,
            });
        }
        planning
    }
    for (refused, completes) in [(2, true), (u32::MAX, false)] {
        let fake = Fake::default();
        let whole = plan_of(vec![stage("A", vec![step("cp-1", "a")])]);
        WHOLE.set(whole.clone());
        REFUSED.set(refused);
        let (world, stop) = (Environment::new(&fake, &fake), StopSignal::new());
        let (intent, who, mut ignore) = (intent(), operator(), |_: Event| {});
        let run = run_planned(refusing, &whole, &intent, &world, &who, &stop, &mut ignore);
        assert_eq!(run.await == Verdict::Done, completes);
        assert_eq!(fake.asked.borrow().is_empty(), !completes);
    }
}
