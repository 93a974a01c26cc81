//! Starts and reloads the load balancers, and reads what they consume.

use std::{
    env, fs,
    net::SocketAddr,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command},
};

use anyhow::{Context as _, Result};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};

use crate::{
    client::Client,
    lab::{self, BACKENDS, Lab},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Quorate,
    /// Gives a frozen backend no more time than a host without power.
    QuorateEager,
    HaproxyTuned,
    HaproxyKubeadm,
    Nginx,
    Envoy,
}

impl Kind {
    pub const ALL: [Self; 6] = [
        Self::Quorate,
        Self::QuorateEager,
        Self::HaproxyTuned,
        Self::HaproxyKubeadm,
        Self::Nginx,
        Self::Envoy,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::QuorateEager => "quorate-eager",
            Self::HaproxyTuned => "haproxy-tuned",
            Self::HaproxyKubeadm => "haproxy-kubeadm",
            Self::Nginx => "nginx",
            Self::Envoy => "envoy",
        }
    }

    fn config(self) -> String {
        match self {
            Self::Quorate => include_str!("config/quorate.json").into(),
            Self::QuorateEager => Self::Quorate
                .config()
                .replace(r#""ca_file""#, r#""frozen_after_ms": 45, "ca_file""#),
            Self::HaproxyTuned => include_str!("config/haproxy-tuned.cfg").into(),
            Self::HaproxyKubeadm => include_str!("config/haproxy-kubeadm.cfg").into(),
            Self::Nginx => include_str!("config/nginx.conf").into(),
            Self::Envoy => include_str!("config/envoy.yaml").into(),
        }
    }
}

/// A running load balancer.
pub struct Proxy {
    pub kind: Kind,
    pub address: SocketAddr,
    socket: PathBuf,
    child: Child,
}

impl Proxy {
    /// Starts it on the first core, and waits until it forwards to every backend.
    pub fn start(lab: &Lab, kind: Kind) -> Result<Self> {
        let address = SocketAddr::from(([127, 0, 0, 1], 7000 + kind as u16));
        let (directory, peers) = (lab.directory.path(), env::var("QUORATE_PEERS")?);
        // Only Envoy cares about the extension.
        let file = directory.join(kind.name()).with_extension("yaml");
        let config = kind
            .config()
            .replace("PORT", &address.port().to_string())
            .replace("NAME", kind.name());
        fs::write(
            &file,
            config
                .replace("PEERS", &peers)
                .replace("DIR", &directory.to_string_lossy()),
        )?;
        let (program, arguments) = match kind {
            Kind::Quorate | Kind::QuorateEager => (env::var("QUORATE_BINARY")?, "lb run --config"),
            Kind::HaproxyTuned | Kind::HaproxyKubeadm => {
                (format!("{peers}/usr/sbin/haproxy"), "-W -db -f")
            }
            Kind::Nginx => (format!("{peers}/usr/sbin/nginx"), "-e stderr -c"),
            Kind::Envoy => (
                env::var("QUORATE_ENVOY")?,
                "--concurrency 1 --disable-hot-restart -l error -c",
            ),
        };
        let log = file.with_extension("log");
        let child = Command::new("taskset")
            .args(["-c", "0", &program])
            .args(arguments.split(' '))
            .arg(&file)
            .env(
                "LD_LIBRARY_PATH",
                format!("{peers}/usr/lib/{}-linux-gnu", env::consts::ARCH),
            )
            .stderr(fs::File::create(&log)?)
            .process_group(0)
            .spawn()?;
        let socket = file.with_extension("sock");
        let proxy = Self {
            kind,
            address,
            socket,
            child,
        };
        for backend in 0..BACKENDS {
            Client::reach(address, backend)
                .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        }
        Ok(proxy)
    }

    /// The process that forwards. A supervising parent does not count.
    pub fn pid(&self) -> Result<u32> {
        let parent = self.child.id();
        for entry in fs::read_dir("/proc")?.flatten() {
            let status = fs::read_to_string(entry.path().join("status")).unwrap_or_default();
            if status.contains(&format!("\nPPid:\t{parent}\n")) {
                return Ok(entry.file_name().to_string_lossy().parse()?);
            }
        }
        Ok(parent)
    }

    /// A field of `smaps_rollup`, in bytes.
    pub fn memory_bytes(&self, field: &str) -> Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/smaps_rollup", self.pid()?))?;
        let mut words = text.split_whitespace().skip_while(|word| *word != field);
        Ok(words.nth(1).context("no such field")?.parse::<f64>()? * 1024.0)
    }

    /// Reloads the configuration and replaces the process. Returns false for Envoy, which needs a supervisor for that.
    pub fn reload(&self) -> Result<bool> {
        match self.kind {
            Kind::Quorate | Kind::QuorateEager => {
                for verb in ["reload", "upgrade"] {
                    let mut command = Command::new(env::var("QUORATE_BINARY")?);
                    lab::run(command.args(["lb", verb, "--socket"]).arg(&self.socket))?;
                }
            }
            Kind::HaproxyTuned | Kind::HaproxyKubeadm => lab::signal(&self.child, Signal::SIGUSR2)?,
            Kind::Nginx => lab::signal(&self.child, Signal::SIGHUP)?,
            Kind::Envoy => return Ok(false),
        }
        Ok(true)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.child.id() as i32), Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

/// The CPU time that all threads of these processes use during `work`, in microseconds.
pub fn cpu_us(pids: &[u32], work: impl FnOnce() -> std::io::Result<()>) -> Result<f64> {
    let used_ns = || -> Result<f64> {
        let mut sum = 0.0;
        for pid in pids {
            for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
                let text = fs::read_to_string(thread?.path().join("schedstat"))?;
                sum += text.split(' ').next().unwrap_or_default().parse::<f64>()?;
            }
        }
        Ok(sum)
    };
    let before = used_ns()?;
    work()?;
    Ok((used_ns()? - before) / 1e3)
}
