//! What forwarding and health checks cost. One load balancer runs at a time, in turns.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use crate::{
    client::{Client, download},
    lab::Lab,
    proxy::{Kind, Proxy, cpu_us},
    table::Table,
};

const CONNECTIONS: u32 = 2_000;
const ROUND_TRIPS: u32 = 10_000;
const IDLE: usize = 5_000;

pub fn measure(lab: &Lab, rounds: usize, table: &mut Table) -> Result<()> {
    for round in 1..=rounds {
        eprintln!("forwarding: round {round} of {rounds}");
        for kind in Kind::ALL
            .into_iter()
            .filter(|kind| *kind != Kind::QuorateEager)
        {
            let proxy = Proxy::start(lab, kind)?;
            let add = |figure, value| table.add(figure, kind, value);
            turn(lab, &proxy, add).context(kind.name())?;
        }
    }
    Ok(())
}

fn turn(lab: &Lab, proxy: &Proxy, mut add: impl FnMut(&'static str, f64)) -> Result<()> {
    let (address, pid) = (proxy.address, [proxy.pid()?]);
    let idle_us = cpu_us(&[&pid[..], &lab.pids()].concat(), || {
        thread::sleep(Duration::from_secs(2));
        Ok(())
    })?;
    add("F6 health checks, both sides, CPU ms per s", idle_us / 2e3);
    let base_bytes = proxy.memory_bytes("Anonymous:")?;
    add("D6 base memory, anonymous, MB", base_bytes / 1e6);
    add(
        "D6 base memory, with mapped code, MB",
        proxy.memory_bytes("Rss:")? / 1e6,
    );

    let open = |count| {
        (0..count)
            .map(|_| Client::connect(address))
            .collect::<io::Result<Vec<_>>>()
    };
    let idle = open(IDLE)?;
    let grown_bytes = proxy.memory_bytes("Anonymous:")? - base_bytes;
    add("D5 bytes per idle connection", grown_bytes / IDLE as f64);

    let bulk_us = cpu_us(&pid, || download(address, 1 << 30))?;
    add("D1 bulk, CPU ms per GiB", bulk_us / 1e3);
    let connect = || (0..CONNECTIONS).try_for_each(|_| Client::connect(address).map(drop));
    add(
        "D2 CPU µs per connection",
        cpu_us(&pid, connect)? / f64::from(CONNECTIONS),
    );
    let mut client = Client::connect(address)?;
    let exchange = || (0..ROUND_TRIPS).try_for_each(|_| client.round_trip());
    add(
        "D3 CPU µs per round trip",
        cpu_us(&pid, exchange)? / f64::from(ROUND_TRIPS),
    );

    // A burst of closed connections would keep a backend from answering the shortest health checks.
    let mut idle = idle;
    paced(IDLE as u32, 10_000, || drop(idle.pop()));
    let mut kept = open(1_000)?;
    let arriving = thread::spawn(move || paced(500, 500, || Client::connect(address).is_ok()));
    let reloaded = proxy.reload()?;
    let mut served = arriving.join().expect("clients do not panic");
    served.extend(kept.iter_mut().map(|client| client.round_trip().is_ok()));
    if reloaded {
        let lost = served.iter().filter(|served| !**served).count();
        add("D7 connections lost in a reload", lost as f64);
    }
    Ok(())
}

/// Calls `work` on a fixed schedule.
fn paced<T>(count: u32, per_s: u32, mut work: impl FnMut() -> T) -> Vec<T> {
    let start = Instant::now();
    let call = |number| {
        let due = start + Duration::from_secs(1) * number / per_s;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        work()
    };
    (0..count).map(call).collect()
}
