//! The requests of one stream.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_kube::{Client, KubeError, Reason, Request, WatchKind};
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, watch},
    task::JoinSet,
    time::Instant,
};

use super::{PERIOD, REQUEST_MAX, Seen};
use crate::{
    history::{EmptyRead, Outcome, Write},
    timeline::Sample,
};

/// Prefix of the names of written objects.
const NAME_PREFIX: &str = "write-";

fn revision_of(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

/// Name and revision of an object that a stream has written. The namespace also contains the ConfigMap with the cluster's CA.
fn written(object: &Value) -> Option<(String, u64)> {
    let name = object["metadata"]["name"]
        .as_str()
        .filter(|name| name.starts_with(NAME_PREFIX))?;
    Some((name.to_owned(), revision_of(object)?))
}

/// The written objects in a consistent list, and its version.
pub(super) async fn stored(
    client: &Client,
    path: &str,
) -> Result<(BTreeMap<String, u64>, String), KubeError> {
    let list = client.list(path, Duration::from_secs(30)).await?;
    Ok((
        list.items.iter().filter_map(written).collect(),
        list.resource_version,
    ))
}

#[derive(Clone, Debug)]
pub(super) struct Stream {
    pub(super) began: Instant,
    pub(super) period: Duration,
    pub(super) stopped: watch::Receiver<bool>,
    pub(super) seen: Arc<Mutex<Seen>>,
    /// That of the namespace's ConfigMaps.
    pub(super) path: String,
    /// The key of its records in [`Seen::servers`]. `None`: it is one of the main streams.
    pub(super) server: Option<String>,
}

impl Stream {
    fn stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Starts a request every period until the stream is stopped, then waits for the open ones. At most as many are open as start in twice
    /// [`REQUEST_MAX`].
    pub(super) async fn on_schedule<F>(
        self,
        client: Client,
        request: impl Fn(Self, Client, u64) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut on_their_way = JoinSet::new();
        let mut next = Instant::now();
        let mut number = 0_u64;
        while !self.stopped() {
            number += 1;
            on_their_way.spawn(request(self.clone(), client.clone(), number));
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

    pub(super) async fn new_connection(self, client: Client, _number: u64) {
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

    pub(super) async fn kept_connection(self, client: Client, _number: u64) {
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

    pub(super) async fn write(self, client: Client, number: u64) {
        let name = match &self.server {
            Some(server) => format!("{NAME_PREFIX}{number:06}-{server}"),
            None => format!("{NAME_PREFIX}{number:06}"),
        };
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"n": number.to_string()}});
        let first_sent = self.began.elapsed();
        let mut outcome = Outcome::Unknown;
        for retry in [false, true] {
            let sent = self.began.elapsed();
            let answer = client.create(&self.path, &object, REQUEST_MAX).await;
            let there_already = retry
                && matches!(&answer, Err(error) if error.reason() == Some(&Reason::AlreadyExists));
            let error = if there_already {
                None
            } else {
                answer.as_ref().err()
            };
            let sample = self.sample(sent, error, retry);
            let mut seen = self.seen.lock().await;
            match self.server.clone() {
                Some(server) => seen.servers.entry(server).or_default().write.0.push(sample),
                None => seen.write.0.push(sample),
            }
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

    /// Reads the newest acknowledged write, which usually went to another server.
    pub(super) async fn read(self, client: Client, _number: u64) {
        let newest = self
            .seen
            .lock()
            .await
            .writes
            .iter()
            .rfind(|write| write.outcome.is_acknowledged())
            .cloned();
        let Some(Write { name, .. }) = newest else {
            return;
        };
        let sent = self.began.elapsed();
        let answer = client
            .get(&format!("{}/{name}", self.path), REQUEST_MAX)
            .await;
        if answer.is_err_and(|error| error.reason() == Some(&Reason::NotFound)) {
            self.seen.lock().await.empty_reads.push(EmptyRead {
                name,
                server: self.server.unwrap_or_default(),
                sent,
            });
        }
    }

    /// Runs until it is aborted: it continues after the other streams have stopped, to report their last writes.
    pub(super) async fn watch(self, client: Client, mut from: String, relists: bool) {
        loop {
            let Err(error) = self.follow(&client, &mut from).await else {
                continue;
            };
            if relists
                && error.is_too_old()
                && let Ok((found, version)) = stored(&client, &self.path).await
            {
                // Events that were due before stay missing.
                let mut later: Vec<_> = found
                    .into_iter()
                    .filter(|(_, revision)| from.parse().is_ok_and(|from: u64| *revision > from))
                    .collect();
                later.sort_by_key(|(_, revision)| *revision);
                self.report(later).await;
                from = version;
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn follow(&self, client: &Client, from: &mut String) -> Result<(), KubeError> {
        let mut watch = client.watch(&self.path, Some(from), REQUEST_MAX).await?;
        loop {
            // An orderly end and a quiet period are not interruptions. Bookmarks arrive about once a minute.
            let next = watch.next(Duration::from_secs(90)).await;
            if next.is_err() && self.server.is_none() {
                self.seen.lock().await.watch_cuts.push(self.began.elapsed());
            }
            let Some(event) = next? else { return Ok(()) };
            if let Some(version) = event.resource_version() {
                version.clone_into(from);
            }
            self.report(written(&event.object).filter(|_| event.kind == WatchKind::Added))
                .await;
        }
    }

    async fn report(&self, created: impl IntoIterator<Item = (String, u64)>) {
        let mut seen = self.seen.lock().await;
        match self.server.clone() {
            Some(server) => seen
                .servers
                .entry(server)
                .or_default()
                .watched
                .extend(created),
            None => seen.watched.extend(created),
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
