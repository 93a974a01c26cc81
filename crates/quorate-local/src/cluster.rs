//! The public interface of a cluster of local hosts: [`Cluster`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_base::escape::tail;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use crate::cuts::{Cut, Side};
use crate::error::{During, Error, Result};
use crate::home::Home;
use crate::launch;
use crate::local::{Destroyed, Local};
use crate::names::{BridgeName, ClusterName, HostName};
use crate::openings::Opening;
use crate::program;
use crate::spec::{HostSpec, Uplink};
use crate::ssh::SshAccess;
use crate::status::{HostStatus, Power};
use crate::subnet::Subnet;
use crate::system::System;

/// Interval between attempts to reach a booting host. An attempt costs a few packets, which stay on the machine.
const TRY_EVERY: Duration = Duration::from_millis(20);

/// Timeout of one connection attempt. The host's kernel responds within microseconds once it has its address. Packets
/// sent earlier are lost, and TCP would retransmit them only after a second.
const CONNECT_FOR: Duration = Duration::from_millis(100);

/// How long sshd may take to send its banner after the connection is open: a busy host takes several hundred
/// milliseconds.
const GREET_FOR: Duration = Duration::from_secs(1);

/// How many bytes of each output of a program run by [`Cluster::enter`] are kept.
const OUTPUT_MAX: u64 = 16 << 20;

/// A handle of a cluster. Handles keep no resources open: any number of them, in any number of processes, can manage
/// the same hosts, and hosts keep running when all handles are dropped.
///
/// Calls for the same host run one after the other; calls for different hosts run in parallel. A call continues to its
/// end even if its future is dropped.
#[derive(Debug, Clone)]
pub struct Cluster {
    home: Arc<Home>,
}

/// The result of a program that ran inside a host.
#[derive(Debug, Clone)]
pub struct Entered {
    /// Its exit status.
    pub status: ExitStatus,
    /// Its stdout, truncated to 16 MiB.
    pub stdout: Vec<u8>,
    /// Its stderr, truncated to 16 MiB.
    pub stderr: Vec<u8>,
}

/// Runs blocking work outside the async runtime's threads. The work continues if the caller drops the future.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(failed) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => unreachable!("blocking work is not cancelled"),
        },
    }
}

impl Cluster {
    pub(crate) fn of(home: Home) -> Cluster {
        Cluster {
            home: Arc::new(home),
        }
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Home) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let home = Arc::clone(&self.home);
        blocking(move || work(&home)).await
    }

    /// Its name.
    pub fn name(&self) -> &ClusterName {
        &self.home.record.name
    }

    /// Its network.
    pub fn subnet(&self) -> Subnet {
        self.home.record.subnet
    }

    /// Its bridge.
    pub fn bridge(&self) -> &BridgeName {
        &self.home.record.bridge
    }

    /// Whether its hosts can connect beyond the machine.
    pub fn uplink(&self) -> Uplink {
        self.home.record.uplink
    }

    /// Checks that its hosts have this system.
    ///
    /// # Errors
    /// [`Error::ClusterDiffers`].
    pub fn expect_system(&self, system: System) -> Result<()> {
        self.home.record.expect_system(system)
    }

    /// The directory with all data of the cluster, accessible only to root.
    pub fn dir(&self) -> PathBuf {
        self.home.dir()
    }

    /// Creates a host, powered off. Does nothing if a host with the same specification exists.
    ///
    /// # Errors
    /// [`Error::Spec`], [`Error::Path`], [`Error::AddressOutside`], [`Error::AddressTaken`], [`Error::HostDiffers`],
    /// [`Error::DiskTooSmall`].
    pub async fn create_host(&self, spec: &HostSpec) -> Result<()> {
        let spec = spec.clone();
        self.with(move |home| home.create_host(&spec)).await
    }

    /// Powers a host on with its existing disks. Returns as soon as its init process runs; see [`Cluster::booted`].
    /// Does nothing if the host is running.
    ///
    /// After a reboot of the machine this also re-creates the cluster's bridge and applies the machine settings again,
    /// as [`Local::create`] did.
    ///
    /// # Errors
    /// [`Error::NotStarted`], [`Error::MemoryTooSmall`], [`Error::BaseGone`], [`Error::WrongPower`] if the host is
    /// frozen, and after a reboot of the machine [`Error::NameTaken`], [`Error::BridgeTaken`], [`Error::SubnetTaken`].
    pub async fn power_on(&self, host: &HostName) -> Result<()> {
        let host = host.clone();
        self.with(move |home| home.power_on(&host)).await
    }

    /// Cuts the power: the kernel kills every process of the host immediately, without a shutdown, and removes its
    /// network. Returns when nothing is left. Does nothing if the host is off.
    ///
    /// Data that the host wrote but did not sync is *not* lost, because it stays in the machine's page cache. This
    /// simulates an abrupt stop with an intact disk cache, not a disk that loses power.
    ///
    /// # Errors
    /// [`Error::Lingering`], [`Error::NoSuchHost`].
    pub async fn power_off(&self, host: &HostName) -> Result<()> {
        let host = host.clone();
        self.with(move |home| home.power_off(&host)).await
    }

    /// Pauses all processes of a host; returns when all have stopped. Its kernel still answers pings and accepts
    /// connections up to the backlog, like a machine whose processes hang.
    ///
    /// # Errors
    /// [`Error::WrongPower`] if the host is off; [`Error::Lingering`] if a process cannot be paused. The host is then
    /// thawed.
    pub async fn freeze(&self, host: &HostName) -> Result<()> {
        let host = host.clone();
        self.with(move |home| home.freeze(&host)).await
    }

    /// Resumes a frozen host.
    ///
    /// # Errors
    /// [`Error::WrongPower`] if the host is off.
    pub async fn thaw(&self, host: &HostName) -> Result<()> {
        let host = host.clone();
        self.with(move |home| home.thaw(&host)).await
    }

    /// Removes a host with its disks, including a partly removed one.
    ///
    /// # Errors
    /// [`Error::Lingering`], [`Error::Mounted`]; another call continues the removal.
    pub async fn destroy_host(&self, host: &HostName) -> Result<()> {
        let host = host.clone();
        self.with(move |home| home.destroy_host(&host)).await
    }

    /// Removes the cluster: [`Local::destroy`].
    ///
    /// # Errors
    /// The same as [`Local::destroy`].
    pub async fn destroy(self) -> Result<Destroyed> {
        Local::at(&self.home.root)?.destroy(self.name()).await
    }

    /// Adds cuts to those in effect, in one atomic step.
    ///
    /// # Errors
    /// [`Error::NoSuchHost`] if a side is not a host of this cluster; no cut is added then.
    pub async fn cut(&self, cuts: impl IntoIterator<Item = Cut>) -> Result<()> {
        let cuts: BTreeSet<Cut> = cuts.into_iter().collect();
        self.with(move |home| home.cut(&cuts)).await
    }

    /// Removes cuts, in one atomic step. Cuts that are not in effect are ignored.
    ///
    /// # Errors
    /// Errors of `nft`.
    pub async fn heal(&self, cuts: impl IntoIterator<Item = Cut>) -> Result<()> {
        let ended: BTreeSet<Cut> = cuts.into_iter().collect();
        self.with(move |home| home.change_cuts(|cuts| cuts.retain(|cut| !ended.contains(cut))))
            .await
    }

    /// Removes all cuts.
    ///
    /// # Errors
    /// Errors of `nft`.
    pub async fn heal_all(&self) -> Result<()> {
        self.with(|home| home.change_cuts(BTreeSet::clear)).await
    }

    /// The cuts in effect.
    ///
    /// # Errors
    /// Errors of `nft`.
    pub async fn cuts(&self) -> Result<BTreeSet<Cut>> {
        self.with(Home::cuts).await
    }

    /// The cuts that separate a host from all other hosts of the cluster, in both directions. `outside` also separates
    /// it from the machine and everything beyond. Pass the result to [`Cluster::cut`].
    ///
    /// # Errors
    /// [`Error::NoSuchHost`].
    pub async fn isolation(&self, host: &HostName, outside: bool) -> Result<BTreeSet<Cut>> {
        let host = host.clone();
        self.with(move |home| {
            home.spec(&host)?;
            let others = home.hosts()?.into_iter().filter(|other| other.name != host);
            let sides = others
                .map(|other| Side::Host(other.name))
                .chain(outside.then_some(Side::Outside));
            Ok(sides
                .flat_map(|side| Cut::both_ways(host.clone(), side))
                .collect())
        })
        .await
    }

    /// Allows only these new connections between hosts, in one atomic step. Without this call all are allowed.
    /// Established connections stay open, and cuts still apply.
    ///
    /// # Errors
    /// Errors of `nft`.
    pub async fn open_only(&self, openings: &[Opening]) -> Result<()> {
        let openings = openings.to_vec();
        self.with(move |home| home.open_only(&openings)).await
    }

    /// The current status of all hosts, by name.
    ///
    /// # Errors
    /// If the state or the machine cannot be read.
    pub async fn hosts(&self) -> Result<Vec<HostStatus>> {
        self.with(Home::statuses).await
    }

    /// All hosts, and whether each runs. Much faster than [`Cluster::hosts`].
    ///
    /// # Errors
    /// If the state or the machine cannot be read.
    pub async fn powers(&self) -> Result<Vec<(HostSpec, Power)>> {
        self.with(Home::powers).await
    }

    /// The specification that a host was created from.
    ///
    /// # Errors
    /// [`Error::NoSuchHost`].
    pub fn spec(&self, host: &HostName) -> Result<HostSpec> {
        self.home.spec(host)
    }

    /// The parameters to log in to a host with SSH.
    ///
    /// # Errors
    /// [`Error::NoSuchHost`].
    pub fn ssh(&self, host: &HostName) -> Result<SshAccess> {
        self.home.access(host)
    }

    /// The directory on the machine that backs one of a host's data directories. The host finds there what the
    /// directory contains when it is powered on.
    ///
    /// # Errors
    /// [`Error::NoSuchHost`], [`Error::Spec`] if it has no such data directory.
    pub fn data_dir(&self, host: &HostName, inside: &Path) -> Result<PathBuf> {
        self.home.data_dir(host, inside)
    }

    /// The directory on the machine that holds the host's writable layer, above the base image and the other layers.
    /// Write to it only while the host is off.
    ///
    /// # Errors
    /// [`Error::NoSuchHost`].
    pub fn upper_dir(&self, host: &HostName) -> Result<PathBuf> {
        self.home.spec(host)?;
        Ok(self.home.host_dir(host).join("upper"))
    }

    /// Waits until a host's sshd sends its banner, and returns how long this call waited.
    ///
    /// # Errors
    /// [`Error::NotBooted`] after `deadline`; [`Error::WrongPower`] as soon as the host is off.
    pub async fn booted(&self, host: &HostName, deadline: Duration) -> Result<Duration> {
        let access = self.ssh(host)?;
        let start = Instant::now();
        loop {
            let last = match greeting((access.address, access.port)).await {
                Ok(()) => return Ok(start.elapsed()),
                Err(last) => last,
            };
            if self.home.power_of(host)? == Power::Off {
                return Err(Error::WrongPower {
                    host: host.clone(),
                    power: Power::Off,
                    expected: "booting",
                });
            }
            if start.elapsed() >= deadline {
                let console =
                    launch::console_tail(&self.home.host_dir(host), launch::CONSOLE_SHOWN)?;
                return Err(Error::NotBooted {
                    host: host.clone(),
                    waited: deadline,
                    last,
                    console,
                });
            }
            // The kernel sends no event when a port opens in another namespace, so poll.
            tokio::time::sleep(TRY_EVERY).await;
        }
    }

    /// The command that runs `argv` inside a running host, as root, without SSH. The caller sets its input and output.
    /// The process is not in the host's cgroup: freezing the host does not pause it.
    ///
    /// # Errors
    /// [`Error::WrongPower`] if the host has no init process.
    pub fn enter_command(&self, host: &HostName, argv: &[String]) -> Result<std::process::Command> {
        let init = self.home.init_of(host)?;
        let mut command = program::command("nsenter");
        command.args([
            "--target",
            &init.to_string(),
            "--mount",
            "--uts",
            "--ipc",
            "--net",
            "--pid",
            "--cgroup",
            "--",
        ]);
        command
            .args(argv)
            .env("HOME", "/root")
            .env("USER", "root")
            .current_dir("/");
        Ok(command)
    }

    /// Runs `argv` inside a running host until it exits, as root, without SSH and without input.
    ///
    /// # Errors
    /// The same as [`Cluster::enter_command`]. A nonzero exit status is not an error.
    pub async fn enter(&self, host: &HostName, argv: &[String]) -> Result<Entered> {
        let (cluster, host, argv) = (self.clone(), host.clone(), argv.to_vec());
        let command = blocking(move || cluster.enter_command(&host, &argv)).await?;
        let program = Path::new("nsenter");
        let mut command = tokio::process::Command::from(command);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut child = command.spawn().during("run", program)?;
        let stdout = child.stdout.take().expect("stdout was set to a pipe");
        let stderr = child.stderr.take().expect("stderr was set to a pipe");
        let (stdout, stderr) = tokio::join!(capped(stdout), capped(stderr));
        let status = child.wait().await.during("wait for", program)?;
        Ok(Entered {
            status,
            stdout: stdout.during("read from", program)?,
            stderr: stderr.during("read from", program)?,
        })
    }

    /// The last `limit` bytes that a host wrote to its console since it was created, with control characters escaped.
    ///
    /// # Errors
    /// [`Error::NoSuchHost`].
    pub fn console_log(&self, host: &HostName, limit: usize) -> Result<String> {
        self.home.spec(host)?;
        launch::console_tail(&self.home.host_dir(host), limit)
    }
}

async fn capped(mut from: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut kept = Vec::new();
    (&mut from).take(OUTPUT_MAX).read_to_end(&mut kept).await?;
    // Read and discard the rest, so that the program does not block on a full pipe.
    tokio::io::copy(&mut from, &mut tokio::io::sink()).await?;
    Ok(kept)
}

/// Tries once to read the banner of an SSH server, and returns a description of the failure.
async fn greeting(at: (std::net::Ipv4Addr, u16)) -> Result<(), String> {
    let within = |time| move |_| format!("no answer within {time:?}");
    let connected = tokio::time::timeout(CONNECT_FOR, TcpStream::connect(at));
    let connected = connected.await.map_err(within(CONNECT_FOR))?;
    let mut stream = connected.map_err(|err| err.to_string())?;
    let mut hello = [0; 4];
    let greeted = tokio::time::timeout(GREET_FOR, stream.read_exact(&mut hello));
    let greeted = greeted.await.map_err(within(GREET_FOR))?;
    greeted.map_err(|err| format!("connected, but {err}"))?;
    match &hello {
        b"SSH-" => Ok(()),
        other => Err(format!("connected, but greeted with `{}`", tail(other, 4))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    async fn greeted_by(words: &'static [u8]) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let server = async {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            stream.write_all(words).await.expect("written");
        };
        tokio::join!(server, greeting((std::net::Ipv4Addr::LOCALHOST, port))).1
    }

    #[tokio::test]
    async fn only_an_ssh_server_counts_as_booted() {
        assert_eq!(greeted_by(b"SSH-2.0-x\r\n").await, Ok(()));
        assert_eq!(
            greeted_by(b"HTTP/1.1").await,
            Err("connected, but greeted with `HTTP`".to_owned())
        );
        assert!(
            greeted_by(b"SS")
                .await
                .is_err_and(|e| e.starts_with("connected, but "))
        );
    }

    #[tokio::test]
    async fn output_is_kept_whole_below_the_limit() {
        assert_eq!(capped(&b"all of it"[..]).await.expect("read"), b"all of it");
    }
}
