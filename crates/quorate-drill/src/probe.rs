//! Clients of the API outside the cluster, which connect through the endpoint. They measure what a failure costs. Start at [`Probe::start`].
//!
//! There are four independent streams: a *new* connection for every request, one *kept* connection, *writes* on another kept connection, each of
//! which creates an object, and one *watch* that receives all of them. Requests start on schedule, whatever happened to the earlier ones. If etcd
//! forwards a proposal to a leader that has just failed, the request hangs until its time limit. It then counts as one slow or failed request, and
//! does not hide when the API served again. The client library retries nothing. Each stream itself retries a failed request once, and records both
//! attempts. In a drill, each API server also gets writes, reads of the newest acknowledged write, and a watch.

mod stream;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use quorate_kube::{Client, KubeError, Kubeconfig};
use serde_json::json;
use tokio::{
    sync::{Mutex, MutexGuard, watch},
    task::JoinSet,
    time::Instant,
};

use crate::{
    history::{self, EmptyRead, Outcome, Violation, Write},
    timeline::Timeline,
};
use stream::{Stream, stored};

/// The label of the load's namespace.
pub(crate) const LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "quorate-drill");

/// Time between two writes to a single server. Kubernetes deletes the objects of a namespace one by one, a few dozen a second.
const SERVER_PERIOD: Duration = Duration::from_secs(1);

/// Time between the starts of two requests of a stream. Gaps shorter than twice this time cannot be detected.
pub const PERIOD: Duration = Duration::from_millis(50);

/// Maximum duration of a request: long enough not to cause a gap itself, and short enough to notice that the API does not respond.
pub const REQUEST_MAX: Duration = Duration::from_secs(5);

/// The records of all streams.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Requests with a new connection each.
    pub new: Timeline,
    /// Requests on one kept connection.
    pub kept: Timeline,
    /// Requests that write.
    pub write: Timeline,
    /// The writes themselves.
    pub writes: Vec<Write>,
    /// The creations that the watch reported, in its order.
    pub watched: Vec<(String, u64)>,
    /// The times at which the watch was interrupted.
    pub watch_cuts: Vec<Duration>,
    /// The reads that did not find their object.
    pub empty_reads: Vec<EmptyRead>,
    /// The records of single servers, by name.
    pub servers: BTreeMap<String, Server>,
}

/// The records of one server.
#[derive(Clone, Debug, Default)]
pub struct Server {
    /// Its writes.
    pub write: Timeline,
    /// The creations that its watch reported.
    pub watched: Vec<(String, u64)>,
}

impl Seen {
    /// New connections, the kept connection, and writes.
    pub(crate) fn streams(&self) -> [&Timeline; 3] {
        [&self.new, &self.kept, &self.write]
    }

    /// Checks all records against the final list.
    pub(crate) fn violations(&self, found: &BTreeMap<String, u64>) -> Vec<Violation> {
        let mut all = history::check(&self.writes, found, &self.watched);
        all.extend(history::stale_reads(&self.writes, found, &self.empty_reads));
        for server in self.servers.values() {
            history::watch(&self.writes, &server.watched, &mut all);
        }
        all
    }
}

/// The clients of the streams.
pub(crate) struct Clients {
    pub(crate) new: Client,
    pub(crate) kept: Client,
    pub(crate) write: Client,
    pub(crate) watch: Client,
    pub(crate) servers: BTreeMap<String, Client>,
    /// Whether a watch may list again when it is told that it is too old, as by an API server that has restarted.
    pub(crate) relists: bool,
}

/// Running streams. Dropping this ends them.
#[derive(Debug)]
pub struct Probe {
    began: Instant,
    stop: watch::Sender<bool>,
    seen: Arc<Mutex<Seen>>,
    requests: JoinSet<()>,
    _watches: JoinSet<()>,
    client: Client,
    path: String,
}

impl Probe {
    /// Creates the namespace and starts all streams. `address` is the endpoint's address, to which they connect whatever the name in the kubeconfig
    /// resolves to on this machine. With `relists`, the watch lists again if an API server has restarted and no longer has its revision.
    ///
    /// # Errors
    /// If the namespace cannot be created or listed: the cluster was already unusable before the test.
    pub async fn start_every(
        period: Duration,
        kubeconfig: &Kubeconfig,
        address: Option<SocketAddr>,
        namespace: &str,
        relists: bool,
    ) -> Result<Self, KubeError> {
        let fresh = || Client::new(kubeconfig, address);
        let clients = Clients {
            new: fresh()?,
            kept: fresh()?,
            write: fresh()?,
            watch: fresh()?,
            servers: BTreeMap::new(),
            relists,
        };
        Self::start_with(period, clients, namespace).await
    }

    pub(crate) async fn start_with(
        period: Duration,
        clients: Clients,
        namespace: &str,
    ) -> Result<Self, KubeError> {
        let client = clients.new.clone();
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": {(LABEL.0): LABEL.1}}});
        client
            .create("/api/v1/namespaces", &object, REQUEST_MAX)
            .await?;
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let first = client.list(&path, REQUEST_MAX).await?;
        let (stop, stopped) = watch::channel(false);
        let seen = Arc::new(Mutex::new(Seen::default()));
        let began = Instant::now();
        let main = Stream {
            began,
            period,
            stopped,
            seen: seen.clone(),
            path: path.clone(),
            server: None,
        };
        let (mut requests, mut watches) = (JoinSet::new(), JoinSet::new());
        requests.spawn(
            main.clone()
                .on_schedule(clients.new, Stream::new_connection),
        );
        requests.spawn(
            main.clone()
                .on_schedule(clients.kept, Stream::kept_connection),
        );
        requests.spawn(main.clone().on_schedule(clients.write, Stream::write));
        watches.spawn(main.clone().watch(
            clients.watch,
            first.resource_version.clone(),
            clients.relists,
        ));
        for (name, client) in clients.servers {
            let own = Stream {
                period: SERVER_PERIOD,
                server: Some(name),
                ..main.clone()
            };
            requests.spawn(own.clone().on_schedule(client.clone(), Stream::write));
            requests.spawn(
                Stream {
                    period: SERVER_PERIOD / 2,
                    ..own.clone()
                }
                .on_schedule(client.clone(), Stream::read),
            );
            watches.spawn(own.watch(client, first.resource_version.clone(), clients.relists));
        }
        Ok(Self {
            began,
            stop,
            seen,
            requests,
            _watches: watches,
            client,
            path,
        })
    }

    /// Time since the streams started.
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Number of writes acknowledged so far.
    pub async fn acknowledged(&self) -> usize {
        let seen = self.seen.lock().await;
        seen.writes
            .iter()
            .filter(|write| matches!(write.outcome, Outcome::Acknowledged { .. }))
            .count()
    }

    /// The records so far. The streams wait while this is held.
    pub(crate) async fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().await
    }

    /// Stops the writes, waits until the watch has reported them, stops everything, and reads the stored objects with a consistent list.
    ///
    /// # Errors
    /// If the final list cannot be read.
    pub async fn finish(mut self) -> Result<(Seen, BTreeMap<String, u64>), KubeError> {
        // The streams stop sending and wait for their open requests. Each request and its retry take at most [`REQUEST_MAX`]. The watch continues
        // until it has caught up with the list, for a limited time.
        self.stop.send_replace(true);
        // A panic of a stream has already been printed. The records until then are checked anyway.
        while self.requests.join_next().await.is_some() {}
        // The idle connection may be to a host that has restarted.
        self.client.forget().await;
        let (found, _) = stored(&self.client, &self.path).await?;
        let newest = found.values().max().copied();
        let is_behind = |seen: &Seen| {
            let mut watches = seen
                .servers
                .values()
                .map(|server| &server.watched)
                .chain([&seen.watched]);
            watches.any(|events| events.last().map(|(_, revision)| *revision) < newest)
        };
        let caught_up = async {
            while is_behind(&*self.seen.lock().await) {
                tokio::time::sleep(PERIOD).await;
            }
        };
        // Events that a watch has not reported by then count as missing.
        let _ = tokio::time::timeout(Duration::from_secs(30), caught_up).await;
        let seen = self.seen.lock().await.clone();
        Ok((seen, found))
    }

    /// Deletes the namespace. The cluster deletes the objects in it later.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn clean_up(
        kubeconfig: &Kubeconfig,
        address: Option<SocketAddr>,
        namespace: &str,
    ) -> Result<(), KubeError> {
        let client = Client::new(kubeconfig, address)?;
        client
            .delete(
                &format!("/api/v1/namespaces/{namespace}"),
                Duration::from_secs(20),
            )
            .await
            .map(drop)
    }
}
