//! Silent backends, crashes and failed health checks: which connections are reset and which are kept.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_lb::Balancer;
use quorate_lb::config::Config;
use quorate_lb::health::State;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::backends::{Ca, Fake, Mode};
use crate::client::{Held, hold, line, until, within};
use crate::{Rig, all_up, backend, becomes};

fn split(held: Vec<Held>, name: &str) -> (Vec<Held>, Vec<Held>) {
    held.into_iter().partition(|held| held.backend == name)
}

#[tokio::test]
async fn a_frozen_backend_loses_its_connections_and_nobody_else_does() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b", "c"]);
    let balancer = rig
        .balancer(rig.config(&fakes.iter().collect::<Vec<_>>()))
        .await;
    all_up(&balancer).await;
    let (mut on_a, mut others) = split(hold(balancer.listen_address(), 30).await, "a");
    assert!(!on_a.is_empty() && !others.is_empty());
    fakes[0].set(Mode::Frozen);
    for held in &mut on_a {
        held.reset().await;
    }
    let dead = backend(&balancer, "a");
    assert_eq!(dead.state, State::Dead);
    assert_eq!(
        (dead.ejected_total, dead.resets_total),
        (1, on_a.len() as u64)
    );
    for held in &mut others {
        held.alive().await.expect("not touched");
    }
    // New connections go to other backends, and no client is refused.
    assert!(
        hold(balancer.listen_address(), 10)
            .await
            .iter()
            .all(|held| held.backend != "a")
    );
    assert_eq!(balancer.status().totals.unserved, 0);
    // The backend comes back after three successful checks, not after one.
    fakes[0].set(Mode::Ready);
    becomes(&balancer, "a", State::Up).await;
    let held = hold(balancer.listen_address(), 20).await;
    assert!(held.iter().any(|held| held.backend == "a"));
    for name in ["b", "c"] {
        assert_eq!(backend(&balancer, name).ejected_total, 0);
    }
}

/// A configuration that detects a host without power within moments, but waits long for a slow process.
fn patient(rig: &Rig, fakes: &[Fake]) -> Config {
    let mut config = rig.config(&fakes.iter().collect::<Vec<_>>());
    config.health.suspect_after = Duration::from_millis(200);
    config.health.dead_after = Duration::from_millis(400);
    config.health.frozen_after = Duration::from_secs(60);
    config
}

#[tokio::test]
async fn a_slow_process_on_a_live_host_keeps_its_connections() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let balancer = rig.balancer(patient(&rig, &fakes)).await;
    all_up(&balancer).await;
    let mut held = hold(balancer.listen_address(), 10).await;
    fakes[0].set(Mode::Frozen);
    becomes(&balancer, "a", State::Suspect).await;
    // Longer than the health connection may take to open.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(backend(&balancer, "a").state, State::Suspect);
    let meanwhile = hold(balancer.listen_address(), 10).await;
    assert!(meanwhile.iter().all(|held| held.backend == "b"));
    fakes[0].set(Mode::Ready);
    let seen = becomes(&balancer, "a", State::Up).await;
    assert_eq!((seen.ejected_total, seen.resets_total), (0, 0));
    for held in &mut held {
        held.alive().await.expect("it outlived the silence");
    }
}

/// The limits also become equal when the round trips of an overloaded backend raise both to their maximum.
#[tokio::test]
async fn a_live_host_is_asked_even_if_suspect_and_dead_have_the_same_limit() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let mut config = patient(&rig, &fakes);
    config.health.suspect_after = Duration::from_secs(1);
    config.health.dead_after = Duration::from_secs(1);
    let balancer = rig.balancer(config).await;
    all_up(&balancer).await;
    fakes[0].set(Mode::Frozen);
    let state = || backend(&balancer, "a").state;
    until("it is late", state, |state| *state != State::Up).await;
    // Several more checks.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let seen = backend(&balancer, "a");
    assert_eq!((seen.state, seen.ejected_total), (State::Suspect, 0));
}

/// Connects without waiting for a response, and sends `opening`. Returns when `name` has `count` connections.
async fn unanswered(balancer: &Balancer, opening: &[u8], (name, count): (&str, u32)) -> TcpStream {
    let mut stream = TcpStream::connect(balancer.listen_address())
        .await
        .expect("connected");
    stream.write_all(opening).await.expect("sent");
    let connections = || backend(balancer, name).connections;
    until("it is forwarded", connections, |now| *now == count).await;
    stream
}

#[tokio::test]
async fn unanswered_connections_leave_a_frozen_backend_with_all_their_bytes() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let balancer = rig.balancer(patient(&rig, &fakes)).await;
    all_up(&balancer).await;
    balancer.drain("b", false).expect("drained");
    let mut answered = hold(balancer.listen_address(), 1).await;
    // The backend only responds to a whole line.
    let mut silent = unanswered(&balancer, b"", ("a", 2)).await;
    let mut begun = unanswered(&balancer, b"ho", ("a", 3)).await;
    balancer.undrain("b").expect("undrained");
    fakes[0].set(Mode::Frozen);
    begun.write_all(b"l").await.expect("sent");
    let moved = || balancer.status().totals.moved;
    until("both have moved", moved, |moved| *moved == 2).await;
    for (stream, rest) in [(&mut silent, "hold\n"), (&mut begun, "d\n")] {
        stream.write_all(rest.as_bytes()).await.expect("sent");
        assert_eq!(line(stream).await.expect("served"), "b");
    }
    fakes[0].set(Mode::Ready);
    answered[0].alive().await.expect("it has stayed");
    let seen = backend(&balancer, "a");
    assert_eq!((seen.connections, seen.resets_total), (1, 0));
}

#[tokio::test]
async fn a_client_that_has_closed_its_side_is_moved_too() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let mut config = patient(&rig, &fakes);
    // Time for the client to arrive first.
    config.health.suspect_after = Duration::from_secs(2);
    config.health.dead_after = Duration::from_secs(4);
    config.health.dead_after_max = Duration::from_secs(4);
    config.health.dial_timeout = Duration::from_secs(4);
    let balancer = rig.balancer(config).await;
    all_up(&balancer).await;
    balancer.drain("b", false).expect("drained");
    fakes[0].set(Mode::Frozen);
    let mut client = unanswered(&balancer, b"hold\nlast words", ("a", 1)).await;
    balancer.undrain("b").expect("undrained");
    client.shutdown().await.expect("closed");
    let mut received = String::new();
    let read = within("the end", client.read_to_string(&mut received)).await;
    read.expect("no reset");
    assert_eq!(received, "b\nlast words");
}

#[tokio::test]
async fn unanswered_connections_stay_if_no_other_backend_is_up() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let balancer = rig.balancer(patient(&rig, &fakes)).await;
    all_up(&balancer).await;
    fakes[1].set(Mode::NotReady);
    becomes(&balancer, "b", State::NotReady).await;
    let mut client = unanswered(&balancer, b"hold", ("a", 1)).await;
    fakes[0].set(Mode::Frozen);
    becomes(&balancer, "a", State::Suspect).await;
    client.write_all(b"\n").await.expect("sent");
    fakes[0].set(Mode::Ready);
    assert_eq!(line(&mut client).await.expect("served"), "a");
    assert_eq!(balancer.status().totals.moved, 0);
}

#[tokio::test]
async fn a_host_that_accepts_nothing_more_is_dead_at_once() {
    let rig = Rig::new();
    // The backlog is full after a few connections. Then the kernel ignores new ones, as a host without power does.
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let off = Fake::start_at("off", &rig.ca, address, "kubernetes", 0);
    let fakes = [off, Fake::start("b", &rig.ca)];
    let balancer = rig.balancer(patient(&rig, &fakes)).await;
    all_up(&balancer).await;
    let (on_off, others) = split(hold(balancer.listen_address(), 10).await, "off");
    fakes[0].set(Mode::Frozen);
    for mut held in on_off {
        held.reset().await;
    }
    assert_eq!(backend(&balancer, "off").state, State::Dead);
    for mut held in others {
        held.alive().await.expect("not touched");
    }
}

/// Backends `a` and `b`, which became silent together, with ten connections to them.
async fn all_silent(rig: &Rig) -> (Vec<Fake>, Balancer, Vec<Held>) {
    let fakes = rig.fakes(&["a", "b"]);
    let balancer = rig.balancer(rig.config(&[&fakes[0], &fakes[1]])).await;
    all_up(&balancer).await;
    let held = hold(balancer.listen_address(), 10).await;
    fakes.iter().for_each(|fake| fake.set(Mode::Frozen));
    for name in ["a", "b"] {
        becomes(&balancer, name, State::Suspect).await;
    }
    (fakes, balancer, held)
}

#[tokio::test]
async fn when_all_are_silent_nobody_is_reset() {
    let rig = Rig::new();
    let (fakes, balancer, mut held) = all_silent(&rig).await;
    // Twice the silence after which a backend is dead.
    tokio::time::sleep(Duration::from_secs(4)).await;
    for name in ["a", "b"] {
        assert_eq!(backend(&balancer, name).state, State::Suspect);
    }
    assert_eq!(balancer.connections(), 10);
    fakes.iter().for_each(|fake| fake.set(Mode::Ready));
    for name in ["a", "b"] {
        assert_eq!(becomes(&balancer, name, State::Up).await.ejected_total, 0);
    }
    for held in &mut held {
        held.alive().await.expect("it outlived the silence");
    }
}

/// Simulates the recovery of the load balancer's own link: TCP retransmits to one backend earlier than to the other.
#[tokio::test]
async fn after_a_silence_of_all_the_one_heard_later_is_not_reset() {
    let rig = Rig::new();
    let (fakes, balancer, mut held) = all_silent(&rig).await;
    // Together with the time until a backend is suspect, this is longer than the silence after which a backend is dead, but shorter than the time
    // after which the health connections are closed.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    fakes[0].set(Mode::Ready);
    becomes(&balancer, "a", State::Up).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    fakes[1].set(Mode::Ready);
    assert_eq!(becomes(&balancer, "b", State::Up).await.ejected_total, 0);
    for held in &mut held {
        held.alive().await.expect("it outlived the silence");
    }
}

#[tokio::test]
async fn a_backend_that_is_not_ready_keeps_what_it_has() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let balancer = rig.balancer(rig.config(&[&fakes[0], &fakes[1]])).await;
    all_up(&balancer).await;
    let mut held = hold(balancer.listen_address(), 10).await;
    fakes[0].set(Mode::NotReady);
    let seen = becomes(&balancer, "a", State::NotReady).await;
    let readyz = seen.readyz.expect("it answered");
    assert_eq!(
        (readyz.code, readyz.text.as_str()),
        (500, "[-]etcd failed\\u{1b}[2J")
    );
    assert!(
        hold(balancer.listen_address(), 10)
            .await
            .iter()
            .all(|held| held.backend == "b")
    );
    assert!(!balancer.status().fail_open);
    // Now no backend is ready. Connections go to any of them, and `status` shows it.
    fakes[1].set(Mode::NotReady);
    becomes(&balancer, "b", State::NotReady).await;
    assert!(balancer.status().fail_open);
    hold(balancer.listen_address(), 10).await;
    for held in &mut held {
        held.alive().await.expect("kept");
    }
    fakes.iter().for_each(|fake| fake.set(Mode::Ready));
    all_up(&balancer).await;
    assert!(!balancer.status().fail_open);
    assert_eq!(
        backend(&balancer, "a").resets_total + backend(&balancer, "b").resets_total,
        0
    );
}

#[tokio::test]
async fn a_crashed_backend_is_known_by_its_connection_and_comes_back() {
    let rig = Rig::new();
    let a = Fake::start("a", &rig.ca);
    let b = Fake::start("b", &rig.ca);
    let balancer = rig.balancer(rig.config(&[&a, &b])).await;
    all_up(&balancer).await;
    let address = a.address;
    drop(a);
    let closed = becomes(&balancer, "a", State::Closed).await;
    assert_eq!(closed.error.as_deref(), Some("connection refused"));
    assert_eq!(
        closed.ejected_total, 0,
        "its kernel has ended its connections, we need not"
    );
    assert!(
        hold(balancer.listen_address(), 10)
            .await
            .iter()
            .all(|held| held.backend == "b")
    );
    let _again = Fake::start_at("a", &rig.ca, address, "kubernetes", 1024);
    becomes(&balancer, "a", State::Up).await;
    assert!(
        hold(balancer.listen_address(), 20)
            .await
            .iter()
            .any(|held| held.backend == "a")
    );
    assert_eq!(balancer.status().totals.unserved, 0);
}

#[tokio::test]
async fn a_goodbye_is_followed_by_a_new_hello() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let balancer = rig.balancer(rig.config(&[&fakes[0], &fakes[1]])).await;
    all_up(&balancer).await;
    let shaken = || {
        fakes[0]
            .seen
            .handshakes
            .load(std::sync::atomic::Ordering::SeqCst)
    };
    let before = shaken();
    fakes[0].set(Mode::Leaving);
    until("a new connection", shaken, |now| *now > before).await;
    fakes[0].set(Mode::Ready);
    becomes(&balancer, "a", State::Up).await;
    assert_eq!(
        backend(&balancer, "a").suspected_total,
        0,
        "apiservers say goodbye to spread clients"
    );
}

#[tokio::test]
async fn an_impostor_is_never_up() {
    let rig = Rig::new();
    let good = Fake::start("good", &rig.ca);
    let other_ca = Ca::new(rig.dir.path(), "other");
    let impostor = Fake::start("impostor", &other_ca);
    let misnamed = Fake::start_at(
        "misnamed",
        &rig.ca,
        ([127, 0, 0, 1], 0).into(),
        "example",
        1024,
    );
    let balancer = rig
        .balancer(rig.config(&[&good, &impostor, &misnamed]))
        .await;
    becomes(&balancer, "good", State::Up).await;
    for (name, said) in [
        ("impostor", "UnknownIssuer"),
        ("misnamed", "not valid for name"),
    ] {
        let seen = becomes(&balancer, name, State::NotReady).await;
        let error = seen.error.expect("a reason");
        assert!(error.contains(said), "{error}");
    }
    assert!(
        hold(balancer.listen_address(), 10)
            .await
            .iter()
            .all(|held| held.backend == "good")
    );
    // With `insecure_skip_verify` no certificate is checked.
    let mut config = rig.config(&[&good, &impostor, &misnamed]);
    config.health.ca_file = None;
    config.health.insecure_skip_verify = true;
    config.health.server_name = "anything".to_owned();
    balancer.reload(config).expect("taken");
    all_up(&balancer).await;
}

#[tokio::test]
async fn our_own_lateness_is_nobodys_fault() {
    let rig = Rig::new();
    let fakes = rig.fakes(&["a", "b"]);
    let mut config = rig.config(&[&fakes[0], &fakes[1]]);
    // The health checks share this test's thread, which is blocked for much longer than the silence after which a backend is dead.
    config.health.suspect_after = Duration::from_millis(100);
    config.health.dead_after = Duration::from_millis(200);
    let balancer = rig.balancer(config).await;
    all_up(&balancer).await;
    let mut held = hold(balancer.listen_address(), 10).await;
    for _ in 0..5 {
        std::thread::sleep(Duration::from_millis(1000));
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    all_up(&balancer).await;
    let status = balancer.status();
    assert!(
        status.totals.stalls > 0,
        "no timer was late: nothing was tested"
    );
    for backend in status.backends {
        assert_eq!(
            (backend.ejected_total, backend.resets_total),
            (0, 0),
            "{}",
            backend.name
        );
    }
    for held in &mut held {
        held.alive().await.expect("not touched");
    }
}
