//! Connects to hosts with the user's own `ssh`. Each host has two long-lived channels to `quorate node serve`, one for observing and one for acting.
//! Start at [`SshHosts::new`].
//!
//! [`command`] builds the commands, [`failure`] interprets the errors of `ssh`, `channel` exchanges messages, `requests` has the calls, and `send`
//! uploads files. The binary is uploaded to a host once, and its hash is part of its name.
//!
//! There are two channels because a host still has to report its state while an action runs for minutes.

mod archives;
mod binary;
mod certificates;
mod channel;
pub mod command;
mod config;
mod drill;
pub mod failure;
mod fetch;
mod host_keys;
mod images;
mod login;
mod requests;
mod send;
mod silence;
mod tunnel;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use quorate_base::escape;
use quorate_exec::{HostError, side_by_side};
use quorate_plan::{
    NodeName,
    observation::Look,
    protocol::wire::{Answer, Call},
    spec::EtcdDevice,
    spec::monitoring::AlertUrls,
};
use tokio::{sync::Mutex, time::timeout};

use channel::{Channel, Opened, end_shared};
use silence::Silence;

pub use archives::RestoreSource;
pub use binary::{NodeBinaries, NodeBinary};
pub use command::{Control, SetupError, SshAccess};
pub use failure::SshFailure;
pub use fetch::Backups;
pub use host_keys::{HostKeys, host_keys};
pub use tunnel::{Forward, Tunnel};

/// `--log quorate_exec=debug` shows everything about a run, also what happens on its channels.
const LOG_TARGET: &str = "quorate_exec::ssh";

/// Time limit for the observation of a host, including the connection. The host's own queries of etcd and the API have shorter limits.
const REPORT_MAX: Duration = Duration::from_secs(50);

/// Settings that all hosts share.
#[derive(Clone, Debug)]
pub struct SshSettings {
    /// The shared SSH connections.
    pub control: Control,
    /// The binaries that run on the hosts.
    pub binaries: NodeBinaries,
    /// The bundle's folder on this machine, for hosts that lack files of it. `None`: a host that lacks them reports that.
    pub bundle: Option<PathBuf>,
    /// Where to store backups of hosts. `None`: backups are not downloaded, and a host whose backup is required reports that.
    pub backups: Option<Backups>,
    /// What hosts have to observe, see [`quorate_exec::look_for`].
    pub look: Look,
    /// The block devices for etcd of single hosts, see [`quorate_exec::etcd_devices`].
    pub etcd_devices: BTreeMap<NodeName, EtcdDevice>,
}

/// How to connect to a host. For hosts whose keys are created with them, this is looked up when it is needed.
#[derive(Clone)]
pub struct AccessLookup(Arc<dyn Fn() -> Result<SshAccess, String> + Send + Sync>);

impl AccessLookup {
    /// Looks the data up for each new connection. The error is a message.
    pub fn when_needed(
        look: impl Fn() -> Result<SshAccess, String> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(look))
    }

    /// The current data.
    ///
    /// # Errors
    /// [`SshFailure::Here`] if it is not available yet.
    pub fn look(&self) -> Result<SshAccess, SshFailure> {
        (self.0)().map_err(|detail| SshFailure::Here {
            detail: escape::line(&detail),
        })
    }
}

impl From<SshAccess> for AccessLookup {
    fn from(access: SshAccess) -> Self {
        Self(Arc::new(move || Ok(access.clone())))
    }
}

impl std::fmt::Debug for AccessLookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AccessLookup")
    }
}

/// The hosts of one cluster, connected over SSH.
#[derive(Debug)]
pub struct SshHosts {
    common: Arc<SshSettings>,
    hosts: BTreeMap<NodeName, Host>,
    restore: Arc<OnceLock<RestoreSource>>,
    /// The URLs for the nodes' monitors, if this machine has them.
    alert_urls: Option<AlertUrls>,
    /// A restore holds the lock. Its steps need neither the endpoint nor cluster DNS, and checking them while they are down prolongs the outage.
    is_restoring: AtomicBool,
    /// Locked while a node exports an image.
    exporting: Mutex<()>,
}

/// A host and its channels. A channel is taken out of its slot while it is in use. If a request is cancelled, the channel is dropped and the next
/// request opens a new one.
#[derive(Debug)]
struct Host {
    access: AccessLookup,
    looking: Mutex<Option<Channel>>,
    acting: Mutex<Option<Channel>>,
    /// Locked while the binary is uploaded to the host.
    copying: Arc<Mutex<()>>,
    silence: Silence,
}

impl SshHosts {
    /// Prepares the connections to these hosts. Connects to a host only when it is needed.
    ///
    /// # Errors
    /// If the folder for control sockets cannot be used.
    pub fn new(
        settings: SshSettings,
        hosts: BTreeMap<NodeName, impl Into<AccessLookup>>,
    ) -> Result<Self, SetupError> {
        settings.control.prepare()?;
        let hosts = hosts
            .into_iter()
            .map(|(node, way)| {
                let host = Host {
                    access: way.into(),
                    looking: Mutex::default(),
                    acting: Mutex::default(),
                    copying: Arc::default(),
                    silence: Silence::default(),
                };
                (node, host)
            })
            .collect();
        Ok(Self {
            common: Arc::new(settings),
            hosts,
            restore: Arc::default(),
            alert_urls: None,
            is_restoring: AtomicBool::default(),
            exporting: Mutex::default(),
        })
    }

    /// Sets the URLs that hosts get for their monitor.
    #[must_use]
    pub fn with_alert_urls(self, alert_urls: Option<AlertUrls>) -> Self {
        Self { alert_urls, ..self }
    }

    /// Connects to all hosts, several in parallel, and uploads the binary where it is missing. The only time limit is that for stalled transfers, so
    /// that a slow first upload can complete and show its progress.
    pub async fn connect(&self) -> BTreeMap<NodeName, Result<(), SshFailure>> {
        side_by_side(self.hosts.iter().map(async |(node, host)| {
            let mut looking = host.looking.lock().await;
            let end = match &*looking {
                Some(_) => Ok(()),
                None => self.open(host).await.map(|channel| {
                    *looking = Some(channel);
                }),
            };
            (node.clone(), end)
        }))
        .await
        .into_iter()
        .collect()
    }

    /// Closes the channels to a host and their shared connection, because its machine is going to be stopped.
    pub async fn forget(&self, node: &NodeName) {
        let Some(host) = self.hosts.get(node) else {
            return;
        };
        host.silence.end();
        host.looking.lock().await.take();
        host.acting.lock().await.take();
        end_shared(&self.common.control, &host.access).await;
    }

    /// Closes all channels. With `shared`, also closes the shared connections. Otherwise these stay open for a while, so that the next command is
    /// fast.
    pub async fn close(&self, shared: bool) {
        for host in self.hosts.values() {
            host.silence.end();
            host.looking.lock().await.take();
            host.acting.lock().await.take();
            if shared {
                end_shared(&self.common.control, &host.access).await;
            }
        }
    }

    fn host(&self, node: &NodeName) -> Result<&Host, SshFailure> {
        self.hosts.get(node).ok_or_else(|| SshFailure::Here {
            detail: format!("the address of {node} is unknown"),
        })
    }

    /// Opens a channel in a separate task, so that the upload of the binary continues if the caller stops waiting.
    async fn open(&self, host: &Host) -> Result<Channel, SshFailure> {
        let access = host.access.look()?;
        let (common, copying) = (self.common.clone(), host.copying.clone());
        let opening = tokio::spawn(async move { open(&common, &access, &copying).await });
        match opening.await {
            Ok(opened) => opened.inspect(|_| host.silence.end()),
            Err(error) => Err(SshFailure::Here {
                detail: format!("opening a channel ended early: {error}"),
            }),
        }
    }

    /// Counts a failed observation of a host, see [`silence`].
    fn note_silence(&self, host: &Host, failure: &SshFailure) {
        let (common, way) = (self.common.clone(), host.access.clone());
        host.silence.note(failure, move || {
            let (common, access) = (common.clone(), way.look());
            async move {
                Channel::open(&common.control, &access?, common.binaries.hashes()).await?;
                Ok(())
            }
        });
    }

    /// Sends a request. `on_answer` gets each response and decides which one is the last.
    async fn ask<T>(
        &self,
        node: &NodeName,
        purpose: Purpose,
        call: &Call,
        on_answer: &mut dyn FnMut(Answer) -> Handled<T>,
    ) -> Result<T, SshFailure> {
        let host = self.host(node)?;
        let mut slot = match purpose {
            Purpose::Look => host.looking.lock().await,
            Purpose::Act | Purpose::ActAsBefore => host.acting.lock().await,
        };
        // An idle channel may have died. In that case the request was not sent, so that sending it again does not repeat it.
        if let Some(mut channel) = slot.take() {
            match channel.ask(call).await {
                Ok(()) => return Self::hear(channel, &mut slot, on_answer).await,
                Err(failure) => {
                    tracing::debug!(target: LOG_TARGET, %node, %failure, "an idle channel was closed")
                }
            }
        }
        if let Purpose::ActAsBefore = purpose {
            return Err(SshFailure::Lost {
                detail: "the session that the secrets were encrypted for has ended".into(),
            });
        }
        let mut channel = self.open(host).await?;
        channel.ask(call).await?;
        Self::hear(channel, &mut slot, on_answer).await
    }

    async fn hear<T>(
        mut channel: Channel,
        slot: &mut Option<Channel>,
        on_answer: &mut dyn FnMut(Answer) -> Handled<T>,
    ) -> Result<T, SshFailure> {
        loop {
            let answer = channel.answer().await?;
            if matches!(answer, Answer::KeepAlive) {
                continue;
            }
            match on_answer(answer) {
                Handled::More => {}
                Handled::End(end) => {
                    *slot = Some(channel);
                    return Ok(end);
                }
                Handled::Strange(expected) => {
                    return Err(SshFailure::NotUnderstood {
                        expected,
                        seen: "another answer".into(),
                    });
                }
            }
        }
    }

    /// Like [`Self::ask`], for requests that a host can refuse. The outer error is about the connection, the inner one comes from the host.
    async fn request<T>(
        &self,
        node: &NodeName,
        purpose: Purpose,
        call: &Call,
        within: Duration,
        on_answer: &mut dyn FnMut(Answer) -> Handled<Result<T, HostError>>,
    ) -> Result<T, HostError> {
        let asked = timeout(within, self.ask(node, purpose, call, on_answer)).await;
        match asked {
            Ok(Ok(end)) => end,
            Ok(Err(failure)) => Err(host_error(node, &failure)),
            Err(_) => Err(HostError::Unreachable {
                node: node.clone(),
                detail: format!("no answer within {} s", within.as_secs()),
            }),
        }
    }
}

/// The purpose of a channel.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    Look,
    Act,
    /// Only in the current session: no other session can decrypt the secrets of the request.
    ActAsBefore,
}

/// How the caller interprets a response.
enum Handled<T> {
    More,
    End(T),
    Strange(&'static str),
}

async fn open(
    common: &SshSettings,
    access: &SshAccess,
    copying: &Mutex<()>,
) -> Result<Channel, SshFailure> {
    let (control, hashes) = (&common.control, common.binaries.hashes());
    if let Opened::Greeted(channel) = Channel::open(control, access, hashes).await? {
        return Ok(channel);
    }
    let _alone = copying.lock().await;
    // Another task may have uploaded the binary meanwhile.
    let machine = match Channel::open(control, access, hashes).await? {
        Opened::Greeted(channel) => return Ok(channel),
        Opened::Absent { machine } => machine,
    };
    send::binary(control, access, common.binaries.for_machine(&machine)?).await?;
    match Channel::open(control, access, hashes).await? {
        Opened::Greeted(channel) => Ok(channel),
        Opened::Absent { .. } => Err(SshFailure::NotGreeted {
            seen: "its binary is missing after the upload".into(),
        }),
    }
}

/// Converts a connection error to an error of the host. A permanent problem is a failure, all others may be temporary.
fn host_error(node: &NodeName, failure: &SshFailure) -> HostError {
    let detail = failure.to_string();
    if failure.is_lasting() {
        HostError::Failed {
            node: node.clone(),
            error: detail,
        }
    } else {
        HostError::Unreachable {
            node: node.clone(),
            detail,
        }
    }
}

/// Like [`host_error`]. If the host itself reported the error of a transfer, another attempt would take as long and fail in the same way.
fn transfer_error(node: &NodeName, failure: &SshFailure) -> HostError {
    match failure {
        SshFailure::Command { .. } => failed(node, &failure.to_string()),
        _ => host_error(node, failure),
    }
}

fn failed(node: &NodeName, error: &str) -> HostError {
    HostError::Failed {
        node: node.clone(),
        error: escape::text(error),
    }
}
