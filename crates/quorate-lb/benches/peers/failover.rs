//! How long clients wait when a backend fails, and whether they lose connections when none does. All load balancers see the same fault at once.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

use crate::{
    client::{Client, TIMEOUT},
    lab::{self, BACKENDS, Fault, Lab, WAIT_MAX},
    proxy::{Kind, Proxy},
    table::Table,
};

/// A backend fails only when it has been healthy for longer than the load balancer's warm-up.
const WARM_UP: Duration = Duration::from_secs(12);
/// The time between the requests of a client, and so the resolution.
const PAUSE: Duration = Duration::from_millis(3);
/// The default of five rounds is an hour.
const SOAK_PER_ROUND: Duration = Duration::from_secs(720);
const BUSY_THREADS: usize = 24;
/// Faults of each kind before and after the soak, however long it is.
const SOAK_FAULTS: usize = 20;
/// How long to wait for an overloaded peer that avoids a healthy backend. It may do so for as long as the load lasts.
const SOAK_WAIT_MAX: Duration = Duration::from_secs(3);

const FAULTS: [(Fault, [&str; 2]); 3] = [
    (
        Fault::Dropped,
        [
            "F1 packets dropped, new, ms",
            "F2 packets dropped, established, ms",
        ],
    ),
    (
        Fault::Frozen,
        ["F3 frozen, new, ms", "F3 frozen, established, ms"],
    ),
    (
        Fault::Killed,
        ["F4 crashed, new, ms", "F4 crashed, established, ms"],
    ),
];

fn start_all(lab: &Lab) -> Result<Vec<Proxy>> {
    Kind::ALL
        .iter()
        .map(|kind| Proxy::start(lab, *kind))
        .collect()
}

/// Injects each fault four times per round.
pub fn measure(lab: &mut Lab, rounds: usize, table: &mut Table) -> Result<()> {
    let proxies = start_all(lab)?;
    faults(lab, &proxies, 4 * rounds, WAIT_MAX, table)
}

/// A peer that does not use the backend within `wait_max` is left out of that fault. For Quorate that would be a bug.
fn faults(
    lab: &mut Lab,
    proxies: &[Proxy],
    count: usize,
    wait_max: Duration,
    table: &mut Table,
) -> Result<()> {
    let reach = |proxy: &Proxy, backend| match proxy.kind {
        Kind::Quorate | Kind::QuorateEager => Client::reach(proxy.address, backend).map(Some),
        _ => Ok(Client::reach_within(proxy.address, backend, wait_max).ok()),
    };
    let mut healed = [Instant::now(); BACKENDS];
    for (fault, figures) in FAULTS {
        for number in 0..count {
            eprintln!("{fault:?}: {} of {count}", number + 1);
            let victim = number % BACKENDS;
            thread::sleep(WARM_UP.saturating_sub(healed[victim].elapsed()));
            let (mut clients, mut measured) = (Vec::new(), Vec::new());
            for proxy in proxies {
                let Some(established) = reach(proxy, victim)? else {
                    table.leave_out(proxy.kind);
                    continue;
                };
                clients.push((proxy, figures[0], None));
                clients.push((proxy, figures[1], Some(established)));
                measured.push(proxy);
            }
            let injected = &AtomicBool::new(false);
            thread::scope(|scope| {
                let watch = |(proxy, figure, kept): (&Proxy, _, _)| {
                    let address = proxy.address;
                    (
                        proxy.kind,
                        figure,
                        scope.spawn(move || gap_ms(address, kept, injected)),
                    )
                };
                let gaps: Vec<_> = clients.into_iter().map(watch).collect();
                let outcome = lab.set(victim, fault, true);
                injected.store(true, Relaxed);
                for (kind, figure, gap) in gaps {
                    table.add(figure, kind, gap.join().expect("clients do not panic"));
                }
                outcome
            })?;
            lab.set(victim, fault, false)?;
            healed[victim] = Instant::now();
            for proxy in measured {
                reach(proxy, victim)?;
            }
        }
    }
    Ok(())
}

/// The gap that is there anyway, because clients, load balancers and backends wait for a core. A failover only adds to it.
fn without_fault(proxies: &[Proxy], table: &mut Table) {
    let counts = &AtomicBool::new(true);
    // The tuned HAProxy would only show its false failovers again, for seconds per response.
    let proxies = proxies.iter().filter(|one| one.kind != Kind::HaproxyTuned);
    for _ in 0..SOAK_FAULTS {
        thread::scope(|scope| {
            let watch = |&Proxy { kind, address, .. }: &Proxy| {
                (kind, scope.spawn(move || gap_ms(address, None, counts)))
            };
            let gaps: Vec<_> = proxies.clone().map(watch).collect();
            for (kind, gap) in gaps {
                table.add(
                    "no fault, new, ms",
                    kind,
                    gap.join().expect("clients do not panic"),
                );
            }
        });
    }
}

/// The longest time between two responses, until 50 have arrived after the fault. The client uses `kept` and reconnects when that breaks. Without
/// it, each request has a new connection.
fn gap_ms(address: SocketAddr, mut kept: Option<Client>, injected: &AtomicBool) -> f64 {
    let keeps = kept.is_some();
    let (mut last, mut longest, mut responses) = (Instant::now(), Duration::ZERO, 0);
    while responses < 50 {
        thread::sleep(PAUSE);
        kept = match kept.filter(|_| keeps) {
            Some(mut client) => client.round_trip().ok().map(|()| client),
            None => Client::connect(address).ok(),
        };
        longest = longest.max(last.elapsed());
        if longest >= TIMEOUT {
            return f64::INFINITY;
        }
        if kept.is_some() {
            last = Instant::now();
            responses += u32::from(injected.load(Relaxed));
        }
    }
    longest.as_secs_f64() * 1e3
}

/// Overloads both cores, and counts reset connections to healthy backends. Then measures real failovers under the same load, and compares them with
/// those before it.
pub fn soak(lab: &mut Lab, rounds: usize, table: &mut Table) -> Result<()> {
    let mut idle = Table::default();
    faults(lab, &start_all(lab)?, SOAK_FAULTS, WAIT_MAX, &mut idle)?;
    table.compare_with_idle(idle);
    let proxies = start_all(lab)?;
    let mut clients = Vec::new();
    for proxy in &proxies {
        for backend in 0..BACKENDS {
            let client = Client::reach(proxy.address, backend)?;
            clients.push((proxy, backend, Some(client), 0));
        }
    }
    // The load comes as a surprise, when the limits are at their lowest.
    thread::sleep(WARM_UP);
    for number in 0..BUSY_THREADS {
        thread::spawn(move || {
            lab::pin(number % 2).expect("there are two cores");
            loop {
                std::hint::black_box(number);
            }
        });
    }
    let (start, duration) = (Instant::now(), SOAK_PER_ROUND * u32::try_from(rounds)?);
    for burst in (0..).take_while(|_| start.elapsed() < duration) {
        if burst % 200 == 0 {
            eprintln!(
                "soak: {} of {} s",
                start.elapsed().as_secs(),
                duration.as_secs()
            );
        }
        lab.set(burst % BACKENDS, Fault::Frozen, true)?;
        thread::sleep(Duration::from_millis(20));
        lab.set(burst % BACKENDS, Fault::Frozen, false)?;
        for (proxy, backend, kept, resets) in &mut clients {
            // A load balancer may avoid a healthy backend for minutes. The others must not wait for it.
            let Some(client) = kept else {
                *kept = Client::try_reach(proxy.address, *backend);
                continue;
            };
            client
                .stream
                .set_read_timeout(Some(Duration::from_secs(60)))?;
            if client.round_trip().is_err() {
                *resets += 1;
                *kept = None;
            }
        }
        thread::sleep(Duration::from_secs(1));
    }
    for of_one in clients.chunks(BACKENDS) {
        let (kind, resets) = (
            of_one[0].0.kind,
            of_one.iter().map(|one| one.3).sum::<u32>(),
        );
        eprintln!("{}: {resets} false failovers", kind.name());
        table.add("F5 false failovers", kind, resets.into());
    }
    drop(clients);
    without_fault(&proxies, table);
    faults(lab, &proxies, SOAK_FAULTS, SOAK_WAIT_MAX, table)
}
