//! Compares the load balancer with HAProxy, nginx and Envoy. `cargo xtask bench lb` installs them, and runs this program in network and PID
//! namespaces of its own, so that nothing outlives it.
//!
//! Load balancers run on the first core, clients and backends on the second.

#[expect(dead_code, reason = "shared with the tests")]
#[path = "../../tests/backends/mod.rs"]
mod backends;
mod client;
mod failover;
mod forwarding;
mod lab;
mod proxy;
mod table;

use anyhow::{Result, bail};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let mut table = table::Table::default();
    match arguments[..] {
        ["backend", number, directory] => return lab::serve(number.parse()?, directory.as_ref()),
        ["compare", rounds, ..] => {
            let mut lab = lab::Lab::start()?;
            forwarding::measure(&lab, rounds.parse()?, &mut table)?;
            failover::measure(&mut lab, rounds.parse()?, &mut table)?;
        }
        ["soak", rounds, ..] => {
            failover::soak(&mut lab::Lab::start()?, rounds.parse()?, &mut table)?
        }
        _ => bail!("run `cargo xtask bench lb`"),
    }
    print!("{table}");
    Ok(())
}
