//! Three backends as separate processes, and their faults.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    sys::{
        resource::{Resource, getrlimit, setrlimit},
        signal::{Signal, kill},
    },
    unistd::Pid,
};

use crate::{
    backends::{Ca, Fake},
    client::Client,
};

pub const BACKENDS: usize = 3;
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// How a backend fails.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Its packets are dropped, as after a power loss.
    Dropped,
    /// Its process is stopped. The kernel still accepts connections.
    Frozen,
    /// Its connections are reset and its port is closed, as the kernel does for a killed process.
    Killed,
}

pub struct Lab {
    pub directory: tempfile::TempDir,
    backends: Vec<Child>,
}

pub fn address(backend: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 10 + backend as u8], 6443))
}

/// The main function of a backend's process. Each line of its input starts the server or drops it, so that it keeps its CA.
pub fn serve(backend: usize, directory: &Path) -> Result<()> {
    let name = backend.to_string();
    let ca = Ca::new(directory, &name);
    let start = || Fake::start_at(&name, &ca, address(backend), "kubernetes", 4096);
    let mut server = Some(start());
    for _ in std::io::stdin().lines() {
        server = server.is_none().then(start);
    }
    Ok(())
}

/// Lets this thread, and what it starts, run on one core only.
pub fn pin(core: usize) -> Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &cores)?)
}

pub fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {errors}");
    Ok(())
}

pub fn wait_until(what: &str, limit: Duration, mut holds: impl FnMut() -> bool) -> Result<()> {
    let start = Instant::now();
    while !holds() {
        ensure!(start.elapsed() < limit, "timed out: {what}");
        thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

pub fn signal(child: &Child, signal: Signal) -> Result<()> {
    Ok(kill(Pid::from_raw(child.id().try_into()?), signal)?)
}

impl Lab {
    pub fn start() -> Result<Self> {
        ensure!(
            std::process::id() == 1,
            "this needs namespaces of its own: run `cargo xtask bench lb`"
        );
        run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        // Otherwise each load balancer would search for free ports among the closed connections of the one before it.
        fs::write("/proc/sys/net/ipv4/tcp_max_tw_buckets", "0")?;
        let (_, descriptors) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, descriptors, descriptors)?;
        eprintln!(
            "load average: {}",
            fs::read_to_string("/proc/loadavg")?.trim()
        );
        pin(1)?;
        let directory = tempfile::tempdir()?;
        let (mut backends, mut cas) = (Vec::new(), String::new());
        for backend in 0..BACKENDS {
            let mut command = Command::new(std::env::current_exe()?);
            command
                .args(["backend", &backend.to_string()])
                .arg(directory.path());
            backends.push(command.stdin(std::process::Stdio::piped()).spawn()?);
            wait_until("a backend starts", WAIT_MAX, || {
                Client::connect(address(backend)).is_ok()
            })?;
            cas += &fs::read_to_string(directory.path().join(format!("{backend}.crt")))?;
        }
        fs::write(directory.path().join("ca.crt"), cas)?;
        Ok(Self {
            directory,
            backends,
        })
    }

    pub fn pids(&self) -> Vec<u32> {
        self.backends.iter().map(Child::id).collect()
    }

    /// Starts or ends a fault.
    pub fn set(&mut self, backend: usize, fault: Fault, active: bool) -> Result<()> {
        let process = &mut self.backends[backend];
        let ip = address(backend).ip();
        match (fault, active) {
            (Fault::Dropped, true) => run(Command::new("nft").arg(format!(
                "table ip fault {{ chain input {{ type filter hook input priority 0; ip daddr {ip} drop; ip saddr {ip} drop; }}; }}"
            ))),
            (Fault::Dropped, false) => run(Command::new("nft").arg("delete table ip fault")),
            (Fault::Frozen, true) => signal(process, Signal::SIGSTOP),
            (Fault::Frozen, false) => signal(process, Signal::SIGCONT),
            (Fault::Killed, _) => {
                let input = process.stdin.as_mut().expect("it is piped");
                Ok(std::io::Write::write_all(input, b"\n")?)
            }
        }
    }
}
