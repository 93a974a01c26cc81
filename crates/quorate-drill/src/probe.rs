//! Clients of the API outside the cluster, which connect through the endpoint. They measure what a failure costs. Start at [`Probe::start`].
//!
//! There are four independent streams: a *new* connection for every request, one *kept* connection, *writes* on another kept connection, each of
//! which creates an object, and one *watch* that receives all of them. Requests start on schedule, whatever happened to the earlier ones. If etcd
//! forwards a proposal to a leader that has just failed, the request hangs until its time limit. It then counts as one slow or failed request, and
//! does not hide when the API served again. The client library retries nothing. Each stream itself retries a failed request once, and records both
//! attempts.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use quorate_kube::{Client, KubeError, Kubeconfig, Request, WatchKind};
use serde_json::json;
use tokio::{
    sync::{Mutex, watch},
    task::{JoinHandle, JoinSet},
    time::Instant,
};

use crate::{
    history::{Outcome, Write},
    timeline::{Sample, Timeline},
};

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
}

/// Running streams.
#[derive(Debug)]
pub struct Probe {
    began: Instant,
    stop: watch::Sender<bool>,
    seen: Arc<Mutex<Seen>>,
    requests: Vec<JoinHandle<()>>,
    watch: JoinHandle<()>,
    client: Client,
    path: String,
}

impl Probe {
    /// Creates the namespace and starts all streams. `address` is the endpoint's address, to which they connect whatever the name in the kubeconfig
    /// resolves to on this machine.
    ///
    /// # Errors
    /// If the namespace cannot be created or listed: the cluster was already unusable before the test.
    pub async fn start(
        kubeconfig: &Kubeconfig,
        address: Option<SocketAddr>,
        namespace: &str,
    ) -> Result<Self, KubeError> {
        Self::start_every(PERIOD, kubeconfig, address, namespace).await
    }

    /// Like [`Self::start`], with another time between two requests of a stream.
    ///
    /// # Errors
    /// Like [`Self::start`].
    pub async fn start_every(
        period: Duration,
        kubeconfig: &Kubeconfig,
        address: Option<SocketAddr>,
        namespace: &str,
    ) -> Result<Self, KubeError> {
        let client = Client::new(kubeconfig, address)?;
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        client
            .create("/api/v1/namespaces", &object, REQUEST_MAX)
            .await?;
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let first = client.list(&path, REQUEST_MAX).await?;
        let (stop, stopped) = watch::channel(false);
        let seen = Arc::new(Mutex::new(Seen::default()));
        let began = Instant::now();
        let stream = Stream {
            began,
            period,
            stopped,
            seen: seen.clone(),
        };
        let fresh = || Client::new(kubeconfig, address);
        let (new, kept, write) = (fresh()?, fresh()?, fresh()?);
        let writes_to = path.clone();
        let requests = vec![
            tokio::spawn(stream.clone().on_schedule(move |stream, _| {
                let client = new.clone();
                async move { stream.new_connection(&client).await }
            })),
            tokio::spawn(stream.clone().on_schedule(move |stream, _| {
                let client = kept.clone();
                async move { stream.kept_connection(&client).await }
            })),
            tokio::spawn(stream.clone().on_schedule(move |stream, number| {
                let (client, path) = (write.clone(), writes_to.clone());
                async move { stream.write(&client, &path, number).await }
            })),
        ];
        let watch =
            tokio::spawn(stream.watch(fresh()?, path.clone(), Some(first.resource_version)));
        Ok(Self {
            began,
            stop,
            seen,
            requests,
            watch,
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

    /// Whether every stream has succeeded after that time, so that no stream is interrupted any more.
    pub async fn all_succeeded_after(&self, after: Duration) -> bool {
        let seen = self.seen.lock().await;
        [&seen.new, &seen.kept, &seen.write].iter().all(|timeline| {
            timeline
                .0
                .iter()
                .rev()
                .any(|sample| sample.error.is_none() && sample.sent > after)
        })
    }

    /// Stops the writes, waits until the watch has reported them, stops everything, and reads the stored objects with a consistent list.
    ///
    /// # Errors
    /// If the final list cannot be read.
    pub async fn finish(
        self,
    ) -> Result<(Seen, std::collections::BTreeMap<String, u64>), KubeError> {
        // The streams stop sending and wait for their open requests. Each request and its retry take at most [`REQUEST_MAX`]. The watch continues
        // until it has caught up with the list, for a limited time.
        self.stop.send_replace(true);
        for stream in self.requests {
            // A panic of a stream has already been printed. The records until then are checked anyway.
            let _ = stream.await;
        }
        let list = self
            .client
            .list(&self.path, Duration::from_secs(30))
            .await?;
        let mut found = std::collections::BTreeMap::new();
        for object in &list.items {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            // The namespace also contains the ConfigMap with the cluster's CA, which the test did not write.
            if name.starts_with(NAME_PREFIX) {
                found.insert(name.to_owned(), revision_of(object).unwrap_or(0));
            }
        }
        let caught_up = async {
            loop {
                let told = self.seen.lock().await.watched.len();
                if told >= found.len() {
                    break;
                }
                tokio::time::sleep(PERIOD).await;
            }
        };
        // Events that the watch has not reported by then count as missing.
        let _ = tokio::time::timeout(Duration::from_secs(10), caught_up).await;
        self.watch.abort();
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

/// Prefix of the names of written objects.
const NAME_PREFIX: &str = "write-";

fn revision_of(object: &serde_json::Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

#[derive(Clone, Debug)]
struct Stream {
    began: Instant,
    period: Duration,
    stopped: watch::Receiver<bool>,
    seen: Arc<Mutex<Seen>>,
}

impl Stream {
    fn stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Starts a request every period until the stream is stopped, then waits for the open ones. At most as many are open as start in twice
    /// [`REQUEST_MAX`].
    async fn on_schedule<F>(self, request: impl Fn(Self, u64) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut on_their_way = JoinSet::new();
        let mut next = Instant::now();
        let mut number = 0_u64;
        while !self.stopped() {
            number += 1;
            on_their_way.spawn(request(self.clone(), number));
            while on_their_way.try_join_next().is_some() {}
            // If the machine was too busy to keep the schedule, the stream does not catch up: that would add even more load.
            next = (next + self.period).max(Instant::now());
            tokio::time::sleep_until(next).await;
        }
        while on_their_way.join_next().await.is_some() {}
    }

    fn sample(&self, sent: Duration, error: Option<&KubeError>, retry: bool) -> Sample {
        Sample {
            sent,
            ended: self.began.elapsed(),
            error: error.map(ToString::to_string),
            retry,
        }
    }

    async fn new_connection(&self, client: &Client) {
        for retry in [false, true] {
            let sent = self.began.elapsed();
            let answer = async {
                let mut connection = client.open(REQUEST_MAX).await?;
                let response = connection
                    .raw(Request::get("/api/v1/namespaces/default"), REQUEST_MAX)
                    .await?;
                ok(response.status.as_u16())
            };
            let error = answer.await.err();
            let sample = self.sample(sent, error.as_ref(), retry);
            self.seen.lock().await.new.0.push(sample);
            if error.is_none() {
                break;
            }
        }
    }

    async fn kept_connection(&self, client: &Client) {
        for retry in [false, true] {
            let sent = self.began.elapsed();
            let error = client
                .get("/api/v1/namespaces/default", REQUEST_MAX)
                .await
                .err();
            let sample = self.sample(sent, error.as_ref(), retry);
            self.seen.lock().await.kept.0.push(sample);
            if error.is_none() {
                break;
            }
        }
    }

    async fn write(&self, client: &Client, path: &str, number: u64) {
        let name = format!("{NAME_PREFIX}{number:06}");
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"n": number.to_string()}});
        let first_sent = self.began.elapsed();
        let mut outcome = Outcome::Unknown;
        for retry in [false, true] {
            let sent = self.began.elapsed();
            let answer = client.create(path, &object, REQUEST_MAX).await;
            let there_already = retry
                && matches!(&answer, Err(error) if error.reason() == Some(&quorate_kube::Reason::AlreadyExists));
            let error = if there_already {
                None
            } else {
                answer.as_ref().err()
            };
            let sample = self.sample(sent, error, retry);
            self.seen.lock().await.write.0.push(sample);
            match &answer {
                Ok(stored) => {
                    outcome = revision_of(stored).map_or(Outcome::Unknown, |revision| {
                        Outcome::Acknowledged { revision }
                    });
                    break;
                }
                Err(_) if there_already => {
                    outcome = Outcome::FoundThere;
                    break;
                }
                // A write is known to be missing only if both attempts were refused.
                Err(error)
                    if error.definitely_not_applied()
                        && (!retry || outcome == Outcome::NotWritten) =>
                {
                    outcome = Outcome::NotWritten;
                }
                Err(_) => outcome = Outcome::Unknown,
            }
        }
        let write = Write {
            name,
            sent: first_sent,
            ended: self.began.elapsed(),
            outcome,
        };
        self.seen.lock().await.writes.push(write);
    }

    /// Runs until it is aborted: it continues after the other streams have stopped, to report their last writes.
    async fn watch(self, client: Client, path: String, resource_version: Option<String>) {
        let mut from = resource_version;
        loop {
            match client.watch(&path, from.as_deref(), REQUEST_MAX).await {
                Ok(mut watch) => {
                    // An orderly end and a quiet period are not interruptions. Bookmarks arrive about once a minute.
                    loop {
                        match watch.next(Duration::from_secs(90)).await {
                            Ok(Some(event)) => {
                                if let Some(version) = event.resource_version() {
                                    from = Some(version.to_owned());
                                }
                                let name = event.object["metadata"]["name"]
                                    .as_str()
                                    .unwrap_or_default()
                                    .to_owned();
                                if event.kind == WatchKind::Added
                                    && name.starts_with(NAME_PREFIX)
                                    && let Some(revision) = revision_of(&event.object)
                                {
                                    self.seen.lock().await.watched.push((name, revision));
                                }
                            }
                            Ok(None) => break,
                            Err(_) => {
                                let now = self.began.elapsed();
                                self.seen.lock().await.watch_cuts.push(now);
                                break;
                            }
                        }
                    }
                }
                Err(_) => tokio::time::sleep(PERIOD).await,
            }
        }
    }
}

fn ok(status: u16) -> Result<(), KubeError> {
    if (200..300).contains(&status) {
        Ok(())
    } else {
        Err(KubeError::Request {
            why: format!("the server answered {status}"),
        })
    }
}
