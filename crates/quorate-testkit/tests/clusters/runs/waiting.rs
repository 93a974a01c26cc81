//! What a run waits for, and for how long. It does not wait for what cannot change without a step, and Ctrl-C ends every wait.

use std::{cell::Cell, time::Duration};

use quorate_exec::{Stop, StopSignal, run};
use quorate_plan::{Event, protocol::event::Verdict, refusal::RefusalCode};
use quorate_testkit::{
    drive::approve,
    fixture::{node, operator},
    memory::{Script, Shared},
    render,
};
use tokio::time::{Instant, sleep};

use super::one_to_three;

#[tokio::test(start_paused = true)]
async fn a_difference_in_a_manifest_is_refused_at_once() {
    let mut situation = one_to_three().await;
    let (control_plane_node, flag) = (node("cp-1"), "--audit-log-path=/var/log/audit.log");
    situation
        .world
        .edit_manifest(&control_plane_node, "kube-apiserver", flag);
    let shared = Shared::new(situation.world);
    let (seams, _handle) = shared.operator(operator(1), Script::none());
    let approved = approve(&seams, &situation.intent).await.expect("a plan");
    let stood = Cell::new(Instant::now());
    let mut told = Vec::new();
    let mut emit = |event: Event| {
        if let Event::StepSatisfied { .. } = event {
            stood.set(Instant::now());
        }
        told.push(event);
    };
    let (stop, who) = (StopSignal::new(), operator(1));
    let verdict = run(&approved, &situation.intent, &seams, &who, &stop, &mut emit).await;
    let Verdict::Refused { refusals } = &verdict else {
        panic!("{}", render::verdict(&verdict))
    };
    assert_eq!(refusals[0].code(), RefusalCode::JoiningNodeDiffers);
    assert!(stood.get().elapsed() < Duration::from_secs(3));
    let waits = |event: &Event| matches!(event, Event::Waiting { .. });
    assert!(!told.iter().any(waits), "{told:?}");
}

/// A host stops to respond in the middle of a run. Whether the run sends it a request or observes it, one Ctrl-C ends the wait.
#[tokio::test(start_paused = true)]
async fn one_interrupt_ends_a_wait() {
    for title in [
        "Compare the manifests of the new nodes",
        "Issue certificates for the new nodes",
    ] {
        for seconds in [7, 20, 43] {
            let situation = one_to_three().await;
            let shared = Shared::new(situation.world);
            let (seams, _handle) = shared.operator(operator(1), Script::none());
            let approved = approve(&seams, &situation.intent).await.expect("a plan");
            let silent = Cell::new(false);
            let mut emit = |event: Event| {
                if matches!(&event, Event::StageStarted { title: begun, .. } if begun == title) {
                    shared.cut(&node("cp-3"), Duration::from_secs(3600));
                    silent.set(true);
                }
            };
            let (stop, who) = (StopSignal::new(), operator(1));
            let asked = Cell::new(None);
            let press = async {
                while !silent.get() {
                    sleep(Duration::from_millis(100)).await;
                }
                sleep(Duration::from_secs(seconds)).await;
                asked.set(Some(Instant::now()));
                stop.ask(Stop::AtSafePoint);
            };
            let run = run(&approved, &situation.intent, &seams, &who, &stop, &mut emit);
            let (verdict, ()) = tokio::join!(run, press);
            let at = format!("{title}, {seconds} s: {}", render::verdict(&verdict));
            assert!(matches!(verdict, Verdict::Stopped { .. }), "{at}");
            let waited = asked.get().expect("it was asked").elapsed();
            assert!(waited < Duration::from_secs(2), "{at}: {waited:?}");
        }
    }
}
