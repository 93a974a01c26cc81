//! `cargo xtask bench NAME`: measures Quorate and other tools in one run on one machine. Start at [`run`].

use std::{
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::Result;

use crate::{
    bench_lb, build, interrupt,
    machine::{self, Demand},
    progress::Progress,
    pypi::{Python, Tool},
    scale, sudo,
};

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The benchmark.
    #[arg(value_enum)]
    name: Name,
    /// Repetitions of each measurement. Default: 5, 3 for `snapshot`, and 1 for `encryption`.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=50))]
    rounds: Option<u16>,
    /// For `snapshot`: the data that is added to etcd, in MiB.
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u16).range(1..=7000))]
    mib: u16,
    /// For `snapshot`: repetitions of the recovery, the restores and the defragmentations, which take minutes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=50))]
    outages: u16,
    /// For `snapshot`: the sizes of etcd's data at which memory is measured, in MiB and ascending. The disk needs six times the largest.
    #[arg(long, value_delimiter = ',', default_values_t = [400, 4096], value_parser = clap::value_parser!(u16).range(1..=7000))]
    memory_mib: Vec<u16>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Name {
    /// Replace a dead control-plane node by hand with kubeadm, and with Quorate.
    Replace,
    /// Bootstrap three control-plane nodes with `quorate apply`, and with Ansible plays: over Ansible's own connections and over Mitogen's.
    Orchestrate,
    /// Convert a cluster with one control-plane node to three under load: interruptions, failed requests, and the time of each stage.
    Convert,
    /// Run `status`, `apply` and `lock take` without changes, and `replace` with 50 and 500 simulated nodes: how time and memory grow.
    Scale,
    /// Compare the load balancer with HAProxy, nginx and Envoy: failover, CPU time, latency, memory.
    Lb,
    /// Count their false failovers on overloaded cores, for 12 minutes per round.
    LbSoak,
    /// Power off leaders, with default and with tuned timers: the gap in writes, and the time until a new pod runs.
    Failover,
    /// Back up, verify, restore, recover and defragment, beside etcdctl and etcdutl: time, memory, and the gap in writes.
    Snapshot,
    /// Run `status` and `check` on a healthy cluster with four nodes, beside the `status` of the last release.
    Status,
    /// Upgrade three control-plane nodes to a patch release under load, beside `kubeadm upgrade` by hand, once: time, failed requests, and gaps.
    Upgrade,
    /// Rewrite 10,000 Secrets with a new key, beside `kubectl replace`: time and memory.
    Encryption,
}

/// The patch release that `upgrade` goes to.
const PATCH_RELEASE: &str = "1.35.12";

/// The Python packages of Ansible and Mitogen.
const ANSIBLE: Tool = Tool {
    folder: "ansible-bench",
    packages: "ansible-core==2.22.1 mitogen==0.3.54",
    python: Python::Current,
};

/// Runs a benchmark on separate local hosts, and deletes them afterwards.
///
/// # Errors
/// If this machine cannot run local hosts, or a build fails.
pub fn run(options: &Options) -> Result<ExitCode> {
    let rounds = options.rounds.unwrap_or(match options.name {
        Name::Snapshot => 3,
        Name::Encryption => 1,
        _ => 5,
    });
    let cases: &[&str] = match options.name {
        Name::Replace => &["bench-replace"],
        Name::Orchestrate => &["bench-orchestrate"],
        Name::Convert => &["bench-convert"],
        Name::Failover => &["bench-failover"],
        Name::Snapshot => &["bench-snapshot", "bench-memory"],
        Name::Status => &["bench-status"],
        Name::Upgrade => &["bench-upgrade"],
        Name::Encryption => &["bench-encryption"],
        Name::Scale => return scale::run(rounds),
        Name::Lb => return bench_lb::run("compare", rounds),
        Name::LbSoak => return bench_lb::run("soak", rounds),
    };
    let mut progress = Progress::new(5);
    machine::prepare(&mut progress, Demand::ALL, true)?;
    let program = match options.name {
        Name::Upgrade | Name::Convert => build::optimised_live_tests(&mut progress)?,
        _ => build::live_tests(&mut progress)?,
    };
    let quorate = build::quorate(&mut progress)?;
    let bundle = build::bundle(&mut progress, &quorate, build::KUBERNETES)?;
    let variables = match options.name {
        Name::Replace
        | Name::Convert
        | Name::Failover
        | Name::Snapshot
        | Name::Encryption
        | Name::Scale
        | Name::Lb
        | Name::LbSoak => Vec::new(),
        Name::Orchestrate => plays(&mut progress)?,
        Name::Status => {
            let earlier = build::earlier_release(&mut progress, build::LAST_RELEASE)?;
            vec![("QUORATE_EARLIER_BINARY", earlier)]
        }
        Name::Upgrade => {
            // The case finds it beside the other bundle.
            build::bundle(&mut progress, &quorate, PATCH_RELEASE)?;
            Vec::new()
        }
    };
    let sizes: Vec<String> = options.memory_mib.iter().map(u16::to_string).collect();
    for case in cases {
        let mut command = Command::new(&program);
        command
            .args(["run", case])
            .envs(variables.clone())
            .current_dir(build::root())
            .env("QUORATE_BINARY", &quorate)
            .env("QUORATE_BUNDLE", &bundle)
            .env("QUORATE_ROUNDS", rounds.to_string())
            .env("QUORATE_MIB", options.mib.to_string())
            .env("QUORATE_MEMORY_MIB", sizes.join(","))
            .env("QUORATE_OUTAGES", options.outages.to_string());
        let status = interrupt::status(sudo::as_root_with_toolchains(&mut command))?;
        if !status.success() {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Installs Ansible and Mitogen. Returns their paths as environment variables.
fn plays(progress: &mut Progress) -> Result<Vec<(&'static str, PathBuf)>> {
    ANSIBLE.install(progress)?;
    let place = ANSIBLE.place();
    let asked = Command::new(place.join("bin/python"))
        .args([
            "-c",
            "import ansible_mitogen, os; print(os.path.dirname(ansible_mitogen.__file__))",
        ])
        .output()?;
    anyhow::ensure!(asked.status.success(), "Mitogen is not installed");
    let mitogen = PathBuf::from(String::from_utf8(asked.stdout)?.trim());
    Ok(vec![
        ("QUORATE_ANSIBLE", place.clone()),
        ("QUORATE_ANSIBLE_OLDEST", place),
        ("QUORATE_MITOGEN", mitogen.join("plugins/strategy")),
    ])
}
