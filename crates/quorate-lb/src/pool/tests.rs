use super::*;
use crate::backend::Routes;
use crate::config::{Connections, Health};
use std::net::SocketAddr;

const MS: fn(u64) -> Duration = Duration::from_millis;

struct Rig {
    pool: Arc<Pool>,
    resets: Arc<Mutex<Vec<String>>>,
}

/// A pool with the backends `a`, `b`, `c` and so on, all of them up.
fn rig(count: u8) -> Rig {
    let resets = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&resets);
    let routes = Routes {
        backends: vec![],
        settings: Connections::default(),
        slow_start: MS(0),
    };
    let evict: Evict = Box::new(move |backend, eviction| {
        if eviction == Eviction::ResetAll {
            let mut seen = seen.lock().expect("not poisoned");
            seen.push(backend.name.clone());
        }
    });
    let rules = Rules {
        warm_up: MS(0),
        ..Rules::of(&Health::default())
    };
    let pool = Arc::new(Pool::new(rules, Arc::new(RouteTable::new(routes)), evict));
    for slot in 0..count {
        let name = char::from(b'a' + slot).to_string();
        let address = SocketAddr::from(([127, 0, 0, 1], 6443));
        let id = pool.add(Arc::new(Backend::new(&name, address, slot)), None);
        pool.event(id, Event::Ready);
    }
    Rig { pool, resets }
}

fn states(pool: &Pool) -> Vec<State> {
    pool.status()
        .into_iter()
        .map(|backend| backend.state)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_silence_kills_only_when_another_answered_since_it_began() {
    let rig = rig(2);
    tokio::time::advance(MS(20)).await;
    rig.pool.asks(1);
    tokio::time::advance(MS(25)).await;
    // b last responded before the silence of a began, so the fault may be on our side.
    rig.pool.silent(1, MS(45), false);
    assert_eq!(states(&rig.pool), [State::Suspect, State::Up]);
    assert!(rig.resets.lock().expect("not poisoned").is_empty());
    rig.pool.event(2, Event::Answered { rtt: MS(1) });
    tokio::time::advance(MS(30)).await;
    assert!(
        rig.pool.silent(1, MS(55), false),
        "the kept connection is given up"
    );
    assert_eq!(states(&rig.pool), [State::Dead, State::Up]);
    assert_eq!(*rig.resets.lock().expect("not poisoned"), ["a"]);
    assert_eq!(rig.pool.status()[0].ejected_total, 1);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_was_on_its_way_when_the_link_broke_kills_nobody() {
    let rig = rig(2);
    rig.pool.asks(1);
    tokio::time::advance(MS(1)).await;
    rig.pool.event(2, Event::Answered { rtt: MS(1) });
    for _ in 0..10 {
        tokio::time::advance(MS(100)).await;
        rig.pool.silent(1, MS(100), false);
    }
    assert_eq!(states(&rig.pool), [State::Suspect, State::Up]);
    rig.pool.event(2, Event::Answered { rtt: MS(1000) });
    rig.pool.silent(1, MS(1001), false);
    assert_eq!(states(&rig.pool), [State::Dead, State::Up]);
}

#[tokio::test(start_paused = true)]
async fn a_silence_that_all_shared_is_given_as_long_again() {
    let rig = rig(3);
    for id in [1, 2, 3] {
        rig.pool.asks(id);
    }
    tokio::time::advance(MS(400)).await;
    for id in [1, 2, 3] {
        rig.pool.silent(id, MS(400), false);
    }
    // Our link works again, and c is the first backend whose packets TCP retransmits.
    rig.pool.event(3, Event::Answered { rtt: MS(400) });
    tokio::time::advance(MS(390)).await;
    rig.pool.event(3, Event::Answered { rtt: MS(1) });
    rig.pool.silent(1, MS(790), false);
    rig.pool.silent(2, MS(790), false);
    rig.pool.event(2, Event::Answered { rtt: MS(790) });
    assert_eq!(
        states(&rig.pool),
        [State::Suspect, State::Up, State::Up],
        "b was asked once more in time"
    );
    // A new PING starts a new measurement, and others respond immediately.
    rig.pool.asks(2);
    rig.pool.event(3, Event::Answered { rtt: MS(1) });
    tokio::time::advance(MS(10)).await;
    rig.pool.silent(1, MS(800), false);
    assert_eq!(
        states(&rig.pool),
        [State::Dead, State::Up, State::Up],
        "a is silent on its own by now"
    );
    assert_eq!(*rig.resets.lock().expect("not poisoned"), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn the_last_one_is_not_killed_for_the_sake_of_those_not_let_in() {
    let rig = rig(3);
    for id in [2, 3] {
        rig.pool.event(id, Event::Answered { rtt: MS(1) });
    }
    rig.pool.asks(2);
    tokio::time::advance(MS(25)).await;
    // b is dead and responds again, c is drained. Neither could take the clients of a.
    rig.pool.event(1, Event::Answered { rtt: MS(1) });
    tokio::time::advance(MS(25)).await;
    rig.pool.silent(2, MS(50), false);
    rig.pool.set_drained("c", true, false).expect("a is up");
    rig.pool.asks(1);
    tokio::time::advance(MS(20)).await;
    for id in [2, 3] {
        rig.pool.event(id, Event::Answered { rtt: MS(1) });
    }
    tokio::time::advance(MS(480)).await;
    rig.pool.silent(1, MS(500), false);
    assert_eq!(states(&rig.pool), [State::Suspect, State::Dead, State::Up]);
    rig.pool.set_drained("c", false, false).expect("there");
    rig.pool.silent(1, MS(510), false);
    assert_eq!(states(&rig.pool), [State::Dead, State::Dead, State::Up]);
}

#[tokio::test(start_paused = true)]
async fn when_nobody_is_ready_it_fails_open_and_says_so() {
    let rig = rig(2);
    assert!(!rig.pool.fail_open());
    rig.pool.event(1, Event::Refused);
    assert!(!rig.pool.fail_open());
    rig.pool.event(2, Event::NotReady);
    assert!(rig.pool.fail_open());
    for _ in 0..3 {
        rig.pool.event(2, Event::Ready);
    }
    assert!(!rig.pool.fail_open());
}

#[tokio::test(start_paused = true)]
async fn the_last_good_one_is_not_drained_unless_forced() {
    let rig = rig(2);
    rig.pool.set_drained("a", true, false).expect("b is up");
    let refused = rig
        .pool
        .set_drained("b", true, false)
        .expect_err("nothing would be left")
        .to_string();
    assert!(refused.contains("others: a (up, drained)"), "{refused}");
    rig.pool.set_drained("b", true, true).expect("forced");
    assert!(rig.pool.saved_backends().iter().all(|saved| saved.drained));
    assert!(
        !rig.pool.fail_open(),
        "drained by request is not failing open"
    );
    rig.pool.set_drained("a", false, false).expect("undrained");
    let unknown = rig
        .pool
        .set_drained("x", true, false)
        .expect_err("no such backend")
        .to_string();
    assert_eq!(unknown, "no backend is named `x`; there are a, b");
}

#[tokio::test(start_paused = true)]
async fn the_first_look_waits_for_everyone_and_for_nobody_gone() {
    let rig = rig(1);
    let backend = Arc::new(Backend::new(
        "late",
        SocketAddr::from(([127, 0, 0, 1], 1)),
        9,
    ));
    let id = rig.pool.add(backend, None);
    let waiting = Arc::clone(&rig.pool);
    let look = tokio::spawn(async move { waiting.first_look().await });
    tokio::task::yield_now().await;
    rig.pool.event(id, Event::Left);
    tokio::task::yield_now().await;
    assert!(!look.is_finished(), "a goodbye is no look");
    rig.pool.event(id, Event::Refused);
    look.await.expect("seen");
}

fn answers(rig: &Rig, id: MemberId, code: u16, body: &str) {
    crate::probe::record_answer(
        &rig.pool,
        id,
        crate::readyz::Readyz::Said(code, body.into()),
        &mut 0,
    );
}

const NO_ETCD: &str = "[+]ping ok\n[-]etcd failed: reason withheld\n";

#[tokio::test(start_paused = true)]
async fn clients_leave_a_backend_without_etcd_only_for_one_that_is_up() {
    for (body, other, is_drained, resets) in [
        (NO_ETCD, (200, "ok"), false, 1),
        (NO_ETCD, (200, "ok"), true, 0),
        (NO_ETCD, (500, NO_ETCD), false, 0),
        ("[+]etcd ok\n[-]shutdown failed", (200, "ok"), false, 0),
    ] {
        let rig = rig(2);
        rig.pool.set_drained("a", is_drained, false).unwrap();
        for expected in [0, 0, resets, resets] {
            answers(&rig, 1, 500, body);
            answers(&rig, 2, other.0, other.1);
            assert_eq!(*rig.resets.lock().unwrap(), vec!["a"; expected], "{body}");
            tokio::time::advance(MS(1000)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_minority_without_etcd_takes_no_clients() {
    let rig = rig(3);
    let refuses = || {
        rig.pool
            .lock()
            .members
            .values()
            .all(|member| member.backend.tier() == Tier::Never)
    };
    let dies = |id| {
        rig.pool.event(
            id,
            Event::Silent {
                lasted: MS(5000),
                others_answer: true,
                host_answers: false,
            },
        )
    };
    dies(3);
    answers(&rig, 1, 500, NO_ETCD);
    answers(&rig, 2, 500, NO_ETCD);
    assert!(!refuses(), "two of three may elect a leader");
    dies(2);
    rig.pool.event(1, Event::Refused);
    assert!(refuses(), "also while the API server restarts");
    answers(&rig, 1, 200, "ok");
    assert!(!refuses(), "a recovered survivor serves alone");
}
