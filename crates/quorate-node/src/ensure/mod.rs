//! Brings a host to its end states, with one file for each. Start at [`act`].
//!
//! Every action first checks the current state, and changes only what differs. It may be killed at any point and requested again. Files are written
//! to a staging path and then renamed, keys before their certificates.
//!
//! # Shared by several end states
//! - `packages/` installs packages. `manager.rs` hides whether apt or dnf does it, and `lock.rs` waits for the system's own upgrades.
//! - `api_server.rs` stops a drained API server while its requests are held back, and holds its requests to etcd back while the leadership moves.
//!   `write_hold.rs` agrees with the other voters' hosts on that moment. Followers take part through a call beside the step, which needs the fencing
//!   token but no permit.
//! - `static_pods.rs` is the one way to replace a static pod, and `previous.rs` the one record for rollbacks, for `tuned/` and `upgrade/`.
//! - `kubelet.rs` has the one way to restart the kubelet with new settings. `kubelet_exits.rs` ends waits for one that cannot start.
//! - `kube_vip.rs` gives a new control-plane node the cluster's kube-vip, and moves its address before an API server stops.
//!
//! # Invariants
//! - An unfinished import does not count as an image, and a repair removes no image and stops no container (`images.rs`).
//! - Only an empty device is formatted: no signature, and zeros where one would begin. A reinstalled host's earlier etcd disk is used again after
//!   `admit` saw that no member needs it, and its data is archived.
//! - A control-plane node holds a shared address only while its load balancer forwards, and only among peers that know it.
//! - A host drops an encryption key only after it has read etcd (`objects_rewritten.rs`).
//! - Objects are merged (`objects.rs`), only Quorate's own labels and taints are removed, and a host keeps its cgroup driver.

mod address_tested;
mod api_server;
mod authority;
mod backed_up;
mod backend;
mod backend_removed;
mod backup_archived;
mod backup_off_host;
mod backups_scheduled;
mod bootstrap_archived;
mod bootstrap_finished;
mod bundle;
mod cas;
mod certificates;
mod certificates_installed;
mod certificates_renewed;
mod cluster_config;
mod cluster_dns;
mod cluster_info;
pub(crate) mod components;
mod config_map;
mod configuration;
mod conntrack_unmanaged;
mod control_plane;
mod control_plane_stopped;
mod controllers;
mod defragmented;
mod dns_spread;
mod drained;
mod encryption;
mod endpoint_removed;
mod etcd_member;
mod etcd_volume;
mod files_replaced;
mod files_restored;
mod first_start;
mod flannel_addresses;
mod guarded;
mod hardened;
mod images;
mod keepalived;
mod kube_vip;
mod kubeconfigs;
mod kubelet;
mod kubelet_credentials;
mod kubelet_exits;
pub(crate) mod kubelet_serving;
mod leader_moved;
mod learner;
mod load_balancer;
#[cfg(test)]
mod machines_tests;
mod maintained;
mod manifests_rendered;
mod marked_existing;
mod member_removed;
mod members;
mod metrics_shared;
mod monitored;
mod network;
mod network_pods;
mod nftables;
mod node_deleted;
mod nodes_labelled;
mod objects;
mod objects_rewritten;
mod official;
mod old_address;
mod packages;
mod pod_subnet;
mod ports_opened;
mod prepared;
mod previous;
mod proxy;
mod proxy_mode;
mod rebooted;
mod registered;
mod reset;
mod restore;
mod restore_writable;
mod serving;
mod serving_certificate;
mod shared_address;
mod static_pods;
mod sync;
#[cfg(test)]
mod systems_tests;
mod tokens_deleted;
mod tuned;
mod units_started;
mod unloaded;
mod unsigned_certificates;
mod upgrade;
mod uploaded_certs_deleted;
mod voter;
#[cfg(test)]
mod with_etcd;
mod worker;
pub(crate) mod write_hold;

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use quorate_base::timeouts::scaled;
use quorate_kube::{Client, FieldManager, PatchKind};
use quorate_plan::{
    Admitted, Claim, HostState, NodeName, Observation, Sealed,
    control_plane::{change::Permit, pods::API_SERVER},
    kubeadm::Peer,
    observation::Receipt,
    refusal::Refusal,
};
use serde_json::json;
use tokio::{sync::mpsc::UnboundedSender, time::sleep};

use crate::{
    error::ActionError,
    kubernetes::clients,
    seal::Identity,
    system::{
        command::{Command, Tools},
        paths::Paths,
        shown,
    },
};

use crate::system::command::TOOL_WITHIN;

/// The interval at which a condition is checked during a wait. It is long enough to cost nothing, and short compared with the wait.
const POLL: Duration = Duration::from_millis(100);

/// Time before the first progress message of a wait.
const NEWS_AFTER: Duration = Duration::from_secs(3);

/// Interval between further progress messages.
const NEWS_EVERY: Duration = Duration::from_secs(10);

/// Time limit for one response of etcd or the API.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The port of an API server, which is fixed.
const APISERVER_PORT: u16 = 6443;

/// Everything that an action needs.
pub(crate) struct Work<'a> {
    /// The paths on this host.
    pub(crate) paths: &'a Paths,
    /// The name of this host.
    pub(crate) node: &'a NodeName,
    /// The observations of the operator's machine, with this host's own new one among them.
    pub(crate) seen: &'a Observation,
    /// The current operation, to which this action belongs.
    pub(crate) claim: &'a Claim,
    /// The tools, which hold the host lock.
    pub(crate) tools: &'a Tools,
    /// Opens the secrets that were sealed for this session.
    pub(crate) identity: &'a Identity,
    /// The secrets that were sealed for this session.
    pub(crate) sealed: Vec<Sealed>,
    /// The receipt for the copy of this host's backup on the operator's machine.
    pub(crate) receipt: Option<Receipt>,
    /// Progress messages for the operator.
    pub(crate) progress: &'a Progress,
    /// Time limit for the whole action.
    pub(crate) patience: Duration,
}

/// The channel for progress messages of an action. The receiver may already be gone.
#[derive(Clone, Debug)]
pub(crate) struct Progress(pub(crate) UnboundedSender<String>);

impl Progress {
    /// Sends one line.
    pub(crate) fn say(&self, line: impl AsRef<str>) {
        let _ = self.0.send(shown::line(line.as_ref()));
    }
}

impl Work<'_> {
    /// Opens the secret of that type that was sealed for this session.
    fn open<S: crate::seal::Secret>(&self) -> Result<S, ActionError> {
        Ok(crate::seal::open(self.identity, &self.sealed)?)
    }

    async fn systemctl(&self, arguments: &[&str]) -> Result<(), ActionError> {
        self.tools
            .run(Command::new("systemctl", TOOL_WITHIN).args(arguments))
            .await?;
        Ok(())
    }

    /// Repeats an attempt until it succeeds or fails permanently.
    async fn retry<F: Future<Output = Result<(), Attempt>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) -> Result<(), ActionError> {
        self.wait(what, || async {
            match attempt().await {
                Err(Attempt::Again(seen)) => Err(seen),
                Err(Attempt::Final(err)) => Ok(Err(err)),
                Ok(()) => Ok(Ok(())),
            }
        })
        .await?
    }

    /// Repeats `look` until it succeeds. Its error describes what it found instead.
    pub(crate) async fn wait<T, F: Future<Output = Result<T, String>>>(
        &self,
        what: &str,
        look: impl Fn() -> F,
    ) -> Result<T, ActionError> {
        self.wait_for(what, self.patience, look).await
    }

    /// Like [`Self::wait`], for at most `within`.
    async fn wait_for<T, F: Future<Output = Result<T, String>>>(
        &self,
        what: &str,
        within: Duration,
        look: impl Fn() -> F,
    ) -> Result<T, ActionError> {
        self.wait_every(POLL, what, within, look).await
    }

    /// Like [`Self::wait_for`], with another pause between two checks.
    async fn wait_every<T, F: Future<Output = Result<T, String>>>(
        &self,
        pause: Duration,
        what: &str,
        within: Duration,
        look: impl Fn() -> F,
    ) -> Result<T, ActionError> {
        let started = Instant::now();
        let within = scaled(within).min(self.patience);
        let mut tells = started + NEWS_AFTER;
        loop {
            match look().await {
                Ok(found) => return Ok(found),
                Err(seen) if started.elapsed() >= within => {
                    return Err(ActionError::Late {
                        what: what.to_owned(),
                        waited_s: started.elapsed().as_secs(),
                        seen,
                    });
                }
                Err(seen) => {
                    if Instant::now() >= tells {
                        self.progress.say(format!("waiting for {what}: {seen}"));
                        tells = Instant::now() + NEWS_EVERY;
                    }
                    sleep(pause).await;
                }
            }
        }
    }
}

/// Why an attempt failed.
enum Attempt {
    /// The cause may be temporary. Contains what was observed.
    Again(String),
    /// The cause is permanent.
    Final(ActionError),
}

/// The address of this host's API server.
fn apiserver(node: &Peer) -> SocketAddr {
    SocketAddr::new(node.address, APISERVER_PORT)
}

/// A client for this host's API server, with administrator rights.
fn own_api(work: &Work<'_>) -> Result<Client, ActionError> {
    let manifests = work.seen.host(work.node)?.manifests.get()?;
    let address = clients::apiserver_address(manifests).ok_or_else(ActionError::no_api_server)?;
    clients::admin(work.paths, address)
}

/// A client that works on every node: [`own_api`], or on a worker one with the rights of its kubelet.
async fn node_api(work: &Work<'_>) -> Result<Client, ActionError> {
    match work.paths.manifest(API_SERVER).exists() {
        true => own_api(work),
        false => clients::through_endpoint(work.paths, work.tools, "kubelet.conf").await,
    }
}

/// This host's Node object, or the reason why it cannot be read.
async fn own_node(work: &Work<'_>) -> Result<serde_json::Value, String> {
    let read = async { drained::node(&node_api(work).await?, work.node).await };
    read.await
        .map_err(|error| shown::line(&shown::chain(&error)))
}

/// Writes a marker of Quorate to the cluster. Each marker has its own field manager, so that they do not overwrite each other.
async fn note(client: &Client, key: &str, value: &str) -> Result<(), ActionError> {
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": "quorate", "namespace": "kube-system" },
        "data": { key: value },
    });
    let manager = FieldManager {
        name: &format!("quorate-{key}"),
        force: true,
    };
    let path = "/api/v1/namespaces/kube-system/configmaps/quorate";
    client
        .patch(path, PatchKind::Apply(manager), &map, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("writing Quorate's notes"))?;
    Ok(())
}

/// The action that brings a host to an end state. Each is in its own file.
trait Act {
    /// Checks the current state first, and changes only what differs.
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError>;
}

/// Consumes the permit that the end state needs, whether or not anything is left to do.
fn required(
    state: &(impl Into<HostState> + Clone),
    permit: Option<Permit>,
) -> Result<(), ActionError> {
    let state: HostState = state.clone().into();
    if permit.is_some_and(|permit| state.profile().change.covers(permit.change())) {
        return Ok(());
    }
    let action = state.to_string();
    Err(Refusal::Unpermitted { action }.into())
}

/// Brings the host to the end state.
///
/// # Errors
/// See [`ActionError`].
pub(crate) async fn act(work: &mut Work<'_>, admitted: Admitted) -> Result<(), ActionError> {
    let Admitted {
        ensure,
        sealed,
        permit,
        ..
    } = admitted;
    work.sealed = sealed;
    let work = &*work;
    macro_rules! dispatch {
        ($($file:ident::$State:ident = $name:literal,)*) => {
            match &ensure {
                $(HostState::$State(state) => Box::pin(state.act(work, permit)).await,)*
            }
        };
    }
    quorate_plan::host_states!(dispatch)?;
    hardened::keep(work)?;
    Ok(sync::configuration(work.paths)?)
}
