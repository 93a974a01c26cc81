//! Live tests: the real `quorate` binary builds and changes real Kubernetes clusters on real hosts, and independent tools check the result.
//!
//! `cargo xtask test` runs this program. Start at [`catalogue`]: each subject has a folder, whose `mod.rs` lists its chains of scenarios.

mod ansible;
mod aws;
mod backup;
mod bench;
mod catalogue;
mod convert;
mod create;
mod drill;
mod harness;
mod health;
mod kernel;
mod lifecycle;
mod maintenance;
mod membership;
mod monitor;
mod old;
mod prebuilt;
mod release;
mod security;
mod servers;
mod systems;
mod upgrade;

use std::{path::Path, process::ExitCode};

use anyhow::{Context, Result, bail};

use self::{harness::stage::Stage, systems::cilium_build::Cilium};

const USAGE: &str = "\
usage: quorate-live list
       quorate-live run SCENARIO...
       quorate-live bundle VERSION PROGRAMS OUT CACHE
       quorate-live cilium
       quorate-live kernel
       quorate-live metrics-server
       quorate-live old-programs
       quorate-live ordinary-cluster";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all checks passed.
fn run(arguments: &[&str]) -> Result<bool> {
    match arguments {
        ["list"] => {
            let chains: Vec<_> = catalogue::chains().collect();
            println!("{}", serde_json::to_string(&chains)?);
            Ok(true)
        }
        ["run", names @ ..] if !names.is_empty() => {
            let (chain, scenarios) = catalogue::chains()
                .find_map(|chain| {
                    let find = |name: &&str| chain.scenarios.iter().find(|one| one.name == *name);
                    Some((chain, names.iter().map(find).collect::<Option<Vec<_>>>()?))
                })
                .with_context(|| format!("no chain has the scenarios {names:?}"))?;
            harness::chain::run(chain, &scenarios)
        }
        ["bundle", version, programs, out, cache] => {
            prebuilt::bundle(
                version,
                Path::new(programs),
                Path::new(out),
                Path::new(cache),
            )?;
            Ok(true)
        }
        ["cilium"] => {
            let directory = tempfile::tempdir()?;
            Cilium::build(&Stage::open(directory.path())?)?;
            Ok(true)
        }
        ["kernel"] => kernel::build::kernel().map(|()| true),
        ["ordinary-cluster"] => kernel::newcomer::ordinary_cluster().map(|()| true),
        ["metrics-server"] => security::metrics_server::build().map(|_| true),
        ["old-programs"] => old::images::build().map(|()| true),
        _ => bail!("{USAGE}"),
    }
}
