//! How long a run waits for missing information, and for a quorum.

use super::*;
use crate::consider::{Purpose, considered};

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
async fn planning_observes_a_slow_cluster_with_a_leader_again() {
    let leader = Some(MemberId(1));
    for (report_s, leader, missing_s, is_planned, seconds) in [
        (3, leader, 4, true, 6..7),
        // The first observation alone takes longer than planning waits.
        (20, leader, 21, true, 40..41),
        (3, leader, 600, false, 18..23),
        // Longer limits would not help.
        (3, None, 4, false, 3..4),
        (1, leader, 4, false, 1..2),
    ] {
        let fake = Fake::default();
        fake.etcd_runs.set(true);
        fake.leader.set(leader);
        fake.report_takes.set(Duration::from_secs(report_s));
        let unknown = Seen::Unknown(Missing::no_answer("bundles", "no answer within 2 s"));
        let slow = node("cp-2");
        fake.facts.borrow_mut().get_mut(&slow).unwrap().bundles = unknown;
        WHOLE.set(plan_of(vec![stage("B", vec![step("cp-2", "b")])]));
        let planning = async {
            let (world, begun) = (Environment::new(&fake, &fake), Instant::now());
            let (_, planning) =
                considered(planned, &world, &intent(), Purpose::Run, &mut |_, _| {}).await;
            (planning, begun.elapsed().as_secs())
        };
        let recovery = async {
            sleep(Duration::from_secs(missing_s)).await;
            fake.take_away(&slow);
        };
        let ((planning, took), ()) = tokio::join!(planning, recovery);
        assert_eq!(planning.refused.is_empty(), is_planned, "{planning:?}");
        assert!(seconds.contains(&took), "expected {seconds:?}: {took} s");
    }
}

#[tokio::test(start_paused = true)]
async fn planning_waits_for_the_pods_of_a_host_that_has_just_booted() {
    for (just_booted, missing_s, is_planned, seconds) in [
        (true, 40, true, 40..46),
        (true, 600, false, 90..96),
        (false, 40, false, 0..1),
    ] {
        let machine = serde_json::json!({
            "machineId": "m", "bootId": "b", "justBooted": just_booted, "hostname": "cp-2", "arch": "x86_64", "os": "debian 12", "kernel": "6.1",
            "cpus": 2, "memoryBytes": 0, "diskFreeBytes": 0, "cgroup": Cgroup::V2, "oomScoreAdjustable": true, "swap": false, "clockMs": 0,
            "addresses": [], "binary": "",
        });
        let (fake, host) = (Fake::default(), node("cp-2"));
        fake.facts
            .borrow_mut()
            .entry(host.clone())
            .and_modify(|facts| {
                facts.machine = Seen::now(serde_json::from_value(machine).unwrap());
                facts.bundles = Seen::Unknown(Missing::no_answer("bundles", "refused"));
            });
        WHOLE.set(plan_of(vec![stage("B", vec![step("cp-2", "b")])]));
        let planning = async {
            let (world, begun) = (Environment::new(&fake, &fake), Instant::now());
            let (_, planning) =
                considered(planned, &world, &intent(), Purpose::Run, &mut |_, _| {}).await;
            (planning, begun.elapsed().as_secs())
        };
        let start = async {
            sleep(Duration::from_secs(missing_s)).await;
            fake.take_away(&host);
        };
        let ((planning, took), ()) = tokio::join!(planning, start);
        assert_eq!(planning.refused.is_empty(), is_planned, "{planning:?}");
        assert!(seconds.contains(&took), "expected {seconds:?}: {took} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_was_not_approved_may_last_longer_than_an_action() {
    thread_local! {
        /// A step that plans begin with, and until when.
        static EXTRA: RefCell<Option<(Step, Instant)>> = const { RefCell::new(None) };
        /// Until when information is missing after that.
        static MISSING_UNTIL: RefCell<Option<Instant>> = const { RefCell::new(None) };
    }
    fn with_extra(intent: &Intent, seen: &Observation) -> Planning {
        let mut planning = planned(intent, seen);
        let extra = EXTRA.with_borrow(Clone::clone);
        if let Some((step, _)) = extra.filter(|(_, until)| Instant::now() < *until) {
            planning.plan.stages.insert(0, stage("Extra", vec![step]));
        } else if MISSING_UNTIL.with_borrow(|until| Some(Instant::now()) < *until) {
            let missing = Missing::no_answer("workloads", "no answer within 10 s");
            planning.refused.push(missing.into());
        }
        planning
    }
    let action = step("cp-2", "b");
    let peer = quorate_plan::kubeadm::Peer {
        name: node("cp-2"),
        address: [10, 0, 0, 2].into(),
    };
    let wait = Step {
        ensure: Ensure::Host(HostState::Serving(state::Serving { node: peer })),
        ..action.clone()
    };
    for (extra, lasts_s, missing_s, report_ms, completes) in [
        (&wait, 60, 0, 20, true),
        (&wait, 600, 0, 20, false),
        (&action, 60, 0, 20, false),
        // The API server that the run waits for stops responding.
        (&wait, 5, 55, 20, true),
        (&wait, 5, 600, 20, false),
        (&action, 5, 55, 20, false),
        // Only a slow cluster gets more time, and only for a wait.
        (&wait, 200, 0, 20, false),
        (&wait, 200, 0, 3000, true),
        (&wait, 600, 0, 3000, false),
        (&action, 200, 0, 3000, false),
    ] {
        MISSING_UNTIL.set(Some(
            Instant::now() + Duration::from_secs(lasts_s + missing_s),
        ));
        let fake = Fake::default();
        fake.etcd_runs.set(true);
        fake.report_takes.set(Duration::from_millis(report_ms));
        let whole = plan_of(vec![stage("A", vec![step("cp-1", "a")])]);
        WHOLE.set(whole.clone());
        EXTRA.set(Some((
            extra.clone(),
            Instant::now() + Duration::from_secs(lasts_s),
        )));
        let (world, stop) = (Environment::new(&fake, &fake), StopSignal::new());
        let (intent, who, mut reasons) = (intent(), operator(), Vec::new());
        let mut record = |event: Event| {
            if let Event::Waiting { what, .. } = event {
                reasons.push(what);
            }
        };
        let run = run_planned(
            with_extra,
            &whole,
            &intent,
            &world,
            &who,
            &stop,
            &mut record,
        );
        let commits = async {
            loop {
                fake.raft_index.set(fake.raft_index.get() + 1);
                sleep(Duration::from_secs(1)).await;
            }
        };
        let verdict = tokio::select! {
            verdict = run => verdict,
            never = commits => never,
        };
        assert_eq!(
            verdict == Verdict::Done,
            completes,
            "{extra:?}, {lasts_s} s, then {missing_s} s, reports take {report_ms} ms: {verdict:?}"
        );
        let (reason, code) = match extra == &wait {
            true => (
                "the API server on cp-2 is not ready: ",
                RefusalCode::ApiServerUnready,
            ),
            false => (
                "cp-2 to reach this state by itself: ",
                RefusalCode::PlanChanged,
            ),
        };
        assert!(reasons[0].starts_with(reason), "{reasons:?}");
        assert_eq!(BTreeSet::from_iter(&reasons).len(), reasons.len());
        if !completes && missing_s == 0 {
            assert!(
                matches!(&verdict, Verdict::Refused { refusals } if refusals[0].code() == code),
                "{verdict:?}"
            );
        }
        assert_eq!(fake.asked.borrow().is_empty(), !completes);
    }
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
