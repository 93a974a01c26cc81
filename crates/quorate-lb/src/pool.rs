//! All backends together. Events go into [`crate::health::step`], and the resulting states decide where connections go. This is the only place that
//! compares one backend with the others.

mod stranded;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_base::escape;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::admin::{BackendStatus, ReadyzStatus};
use crate::backend::{Backend, RouteTable, Tier};
use crate::health::{Action, Event, Rules, State, Tracker, step};
use crate::jitter::Limits;

/// The ID of a backend. A name may be used again after a removal, an ID is not.
pub(crate) type MemberId = u64;

/// How long to wait for the remaining backends once one is up, before clients are accepted. If all the first clients went to one backend, the uneven
/// distribution would last for as long as their connections.
const OTHERS_MAX: Duration = Duration::from_millis(100);

/// What the next process image has to know about a backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedBackend {
    pub name: String,
    pub up: bool,
    pub drained: bool,
}

/// What happens to the connections of a backend that does not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eviction {
    /// Those without a response so far go to another backend.
    MoveUnanswered,
    /// All are reset.
    ResetAll,
}

/// Passes an eviction to the data path.
pub(crate) type Evict = Box<dyn Fn(&Arc<Backend>, Eviction) + Send + Sync>;

/// Why a backend was not drained.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    /// There is no such backend.
    #[error("no backend is named `{name}`; there are {known}")]
    Unknown {
        /// The name asked for.
        name: String,
        /// The names there are.
        known: String,
    },
    /// No other backend is up.
    #[error(
        "draining `{name}` would leave no backend that is up; others: {others}. Use --force to drain it anyway"
    )]
    NothingLeft {
        /// The name asked for.
        name: String,
        /// The other backends with their states.
        others: String,
    },
}

struct Member {
    backend: Arc<Backend>,
    tracker: Tracker,
    drained: bool,
    /// Removed from the configuration. Still checked while its connections end.
    leaving: bool,
    looked: bool,
    last_answer: Option<Duration>,
    question: Question,
    etcd: stranded::Etcd,
    readyz: Option<(ReadyzStatus, Duration)>,
    error: Option<String>,
    suspected: u64,
    ejected: u64,
}

impl Member {
    /// Whether clients of another backend could connect to this one after a reset. A backend that responds but is not up yet proves that our link
    /// works. It is still no reason to reset the clients of the last usable one.
    fn takes_clients(&self) -> bool {
        let state = match self.tracker.state() {
            State::Up | State::Suspect | State::NotReady => true,
            State::Unknown | State::Closed | State::Dead => false,
        };
        state && !self.drained && !self.leaving
    }
}

/// A PING or a connection attempt that the backend has not answered yet.
#[derive(Clone, Copy)]
struct Question {
    asked: Duration,
    /// When another backend first responded since then. That proves that our link works.
    other_answered: Option<Duration>,
}

impl Question {
    fn asked(now: Duration) -> Question {
        Question {
            asked: now,
            other_answered: None,
        }
    }

    /// Whether only this backend is silent. If all were silent, as when our own link fails, this one gets as much time again after the first
    /// response: TCP backs off, and its next retry comes at most as long after the outage as the outage lasted.
    fn is_silent_alone(self, now: Duration) -> bool {
        self.other_answered
            .is_some_and(|first| now.saturating_sub(first) >= first.saturating_sub(self.asked))
    }
}

struct Inner {
    rules: Rules,
    members: BTreeMap<MemberId, Member>,
    next: MemberId,
    fail_open: bool,
}

/// The backends, their health records, and the notification of changes.
pub(crate) struct Pool {
    started: Instant,
    table: Arc<RouteTable>,
    evict: Evict,
    inner: Mutex<Inner>,
    looked: Notify,
    stalls: AtomicU64,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl Pool {
    pub(crate) fn new(rules: Rules, table: Arc<RouteTable>, evict: Evict) -> Pool {
        Pool {
            started: Instant::now(),
            table,
            evict,
            inner: Mutex::new(Inner {
                rules,
                members: BTreeMap::new(),
                next: 1,
                fail_open: false,
            }),
            looked: Notify::new(),
            stalls: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time for events.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn set_rules(&self, rules: Rules) {
        self.lock().rules = rules;
    }

    /// Adds a backend. It gets no connections until it is up, unless no backend is. A backend that was up in the previous process image starts as up.
    pub(crate) fn add(&self, backend: Arc<Backend>, former: Option<&SavedBackend>) -> MemberId {
        let now = self.now();
        let up = former.is_some_and(|saved| saved.up);
        let drained = former.is_some_and(|saved| saved.drained);
        let mut inner = self.lock();
        let id = inner.next;
        inner.next += 1;
        let member = Member {
            backend,
            tracker: if up {
                Tracker::resumed(now)
            } else {
                Tracker::new(now)
            },
            drained,
            leaving: false,
            looked: up,
            last_answer: None,
            question: Question::asked(now),
            readyz: None,
            etcd: stranded::Etcd::Works,
            error: None,
            suspected: 0,
            ejected: 0,
        };
        inner.members.insert(id, member);
        inner.publish();
        id
    }

    /// Records that a backend was removed from the configuration, or is back. Its health checks continue until [`Pool::forget`].
    pub(crate) fn set_leaving(&self, id: MemberId, leaving: bool) {
        let mut inner = self.lock();
        if let Some(member) = inner.members.get_mut(&id) {
            member.leaving = leaving;
        }
        inner.publish();
    }

    pub(crate) fn forget(&self, id: MemberId) {
        self.lock().members.remove(&id);
        self.looked.notify_waiters();
    }

    /// Waits until clients can be accepted: every backend was checked, or one is up and the others had [`OTHERS_MAX`] more.
    pub(crate) async fn first_look(&self) {
        let staying = |members: &BTreeMap<MemberId, Member>, so: fn(&Member) -> bool| {
            let mut staying = members.values().filter(|member| !member.leaving);
            (staying.clone().all(so), staying.any(so))
        };
        let all = self.until(|members| staying(members, |member| member.looked).0);
        let some = async {
            self.until(|members| staying(members, |m| m.tracker.state() == State::Up).1)
                .await;
            // Continue in either case, with or without a result of the others.
            let others = self.until(|members| staying(members, |member| member.looked).0);
            let _ = timeout(OTHERS_MAX, others).await;
        };
        tokio::select! {
            () = all => {}
            () = some => {}
        }
    }

    async fn until(&self, condition: impl Fn(&BTreeMap<MemberId, Member>) -> bool) {
        loop {
            let notified = self.looked.notified();
            tokio::pin!(notified);
            // Register before the check: a result that arrives between the two must not be missed.
            notified.as_mut().enable();
            if condition(&self.lock().members) {
                return;
            }
            notified.await;
        }
    }

    /// How long a PING to this backend may currently stay unanswered.
    pub(crate) fn limits(&self, id: MemberId) -> Limits {
        let now = self.now();
        let inner = self.lock();
        match inner.members.get(&id) {
            Some(member) => member.tracker.limits(&inner.rules, now),
            None => Limits {
                suspect: inner.rules.suspect_after,
                dead: inner.rules.dead_after,
            },
        }
    }

    /// Records that a PING or a connection attempt starts now. A silence is measured from here.
    pub(crate) fn asks(&self, id: MemberId) {
        let now = self.now();
        if let Some(member) = self.lock().members.get_mut(&id) {
            member.question = Question::asked(now);
        }
    }

    /// Records that the last PING or connection attempt has been unanswered for `lasted`, without the time in which our own event loop was late.
    /// `host_answers`: the backend's host still accepts TCP connections.
    pub(crate) fn silent(&self, id: MemberId, lasted: Duration, host_answers: bool) -> bool {
        let now = self.now();
        let inner = self.lock();
        let others_answer = inner.members.get(&id).is_some_and(|silent| {
            // A response that was in transit when our link failed proves nothing. The other backend must respond after this one is already late.
            let late = silent.question.asked + silent.tracker.limits(&inner.rules, now).suspect;
            let answers = |(other, member): (&MemberId, &Member)| {
                *other != id
                    && member.takes_clients()
                    && member.last_answer.is_some_and(|at| at >= late)
            };
            silent.question.is_silent_alone(now) && inner.members.iter().any(answers)
        });
        drop(inner);
        self.event(
            id,
            Event::Silent {
                lasted,
                others_answer,
                host_answers,
            },
        )
    }

    /// Applies an event. Returns true if the health connection must be closed.
    pub(crate) fn event(&self, id: MemberId, event: Event) -> bool {
        let now = self.now();
        let mut inner = self.lock();
        let rules = inner.rules;
        let Some(member) = inner.members.get_mut(&id) else {
            return true;
        };
        let before = member.tracker.state();
        let (tracker, actions) = step(member.tracker, event, now, &rules);
        member.tracker = tracker;
        let answered = match event {
            Event::Answered { .. } => true,
            Event::Ready => {
                member.error = None;
                true
            }
            Event::NotReady
            | Event::Silent { .. }
            | Event::Lost
            | Event::Left
            | Event::Refused
            | Event::Untrusted => false,
        };
        if answered {
            member.last_answer = Some(now);
        }
        let first_look = !member.looked && !matches!(event, Event::Answered { .. } | Event::Left);
        member.looked |= first_look;
        if actions.contains(&Action::SlowStart) {
            member.backend.begin_slow_start(self.table.now_ms());
        }
        let backend = Arc::clone(&member.backend);
        let after = tracker.state();
        let is_evaded = before != after && matches!(after, State::Suspect | State::Dead);
        if before != after {
            match after {
                State::Suspect => member.suspected += 1,
                State::Dead => member.ejected += 1,
                State::Unknown | State::Up | State::NotReady | State::Closed => {}
            }
            log_change(&backend, before, after, event, member.error.as_deref());
            inner.publish();
        }
        if answered {
            inner.answered_beside(id, now);
        }
        drop(inner);
        // After publishing the state: a client that is reset reconnects immediately, and must not get this backend again.
        if is_evaded {
            (self.evict)(&backend, Eviction::MoveUnanswered);
        }
        if actions.contains(&Action::ResetEstablished) {
            (self.evict)(&backend, Eviction::ResetAll);
        }
        if first_look || before != after {
            self.looked.notify_waiters();
        }
        actions.contains(&Action::Redial)
    }

    /// Stores the backend's last `/readyz` response for `status`.
    pub(crate) fn note_readyz(&self, id: MemberId, code: u16, body: &[u8]) {
        let now = self.now();
        let readyz = ReadyzStatus {
            code,
            text: escape::line(&String::from_utf8_lossy(body)),
            ago_ms: 0,
        };
        if let Some(member) = self.lock().members.get_mut(&id) {
            member.readyz = Some((readyz, now));
        }
    }

    /// Stores why the health connection is not open.
    pub(crate) fn note_error(&self, id: MemberId, error: &str) {
        if let Some(member) = self.lock().members.get_mut(&id) {
            member.error = Some(escape::line(error));
        }
    }

    /// Counts that our own event loop was late.
    pub(crate) fn note_stall(&self, late: Duration) {
        self.stalls.fetch_add(1, Ordering::Relaxed);
        debug!(
            late_ms = late.as_millis() as u64,
            "the event loop was late; the delay does not count against backends"
        );
    }

    pub(crate) fn stalls(&self) -> u64 {
        self.stalls.load(Ordering::Relaxed)
    }

    pub(crate) fn fail_open(&self) -> bool {
        self.lock().fail_open
    }

    /// Starts or ends the drain of a backend. Refuses to drain the last backend that is up, unless forced.
    pub(crate) fn set_drained(
        &self,
        name: &str,
        drained: bool,
        force: bool,
    ) -> Result<(), DrainError> {
        let mut inner = self.lock();
        let wanted = |member: &Member| !member.leaving && member.backend.name == name;
        let Some((&id, _)) = inner.members.iter().find(|(_, member)| wanted(member)) else {
            let known: Vec<&str> = inner
                .staying()
                .map(|(_, member)| member.backend.name.as_str())
                .collect();
            let known = if known.is_empty() {
                "none".to_owned()
            } else {
                known.join(", ")
            };
            return Err(DrainError::Unknown {
                name: escape::line(name),
                known,
            });
        };
        let others = |member: &Member| member.backend.name != name;
        let good = |member: &Member| member.tracker.state() == State::Up && !member.drained;
        if drained
            && !force
            && !inner
                .staying()
                .any(|(_, member)| others(member) && good(member))
        {
            let others: Vec<String> = inner
                .staying()
                .filter(|(_, member)| others(member))
                .map(|(_, member)| {
                    let drained = if member.drained { ", drained" } else { "" };
                    format!(
                        "{} ({}{drained})",
                        member.backend.name,
                        member.tracker.state().word()
                    )
                })
                .collect();
            let others = if others.is_empty() {
                "none".to_owned()
            } else {
                others.join(", ")
            };
            return Err(DrainError::NothingLeft {
                name: name.to_owned(),
                others,
            });
        }
        if let Some(member) = inner.members.get_mut(&id) {
            member.drained = drained;
        }
        inner.publish();
        info!(backend = name, drained, "drain");
        Ok(())
    }

    /// The backend states that the next process image needs.
    pub(crate) fn saved_backends(&self) -> Vec<SavedBackend> {
        let saved = |member: &Member| SavedBackend {
            name: member.backend.name.clone(),
            // A suspect backend counts as up: suspicion lasts only moments, and the new image checks it again.
            up: matches!(member.tracker.state(), State::Up | State::Suspect),
            drained: member.drained,
        };
        self.lock()
            .staying()
            .map(|(_, member)| saved(member))
            .collect()
    }

    /// Every backend for `status`. Removed ones come last.
    pub(crate) fn status(&self) -> Vec<BackendStatus> {
        let now = self.now();
        let ms = |duration: Duration| duration.as_millis() as u64;
        let inner = self.lock();
        let mut all: Vec<BackendStatus> = inner
            .members
            .values()
            .map(|member| {
                let limits = member.tracker.limits(&inner.rules, now);
                BackendStatus {
                    name: member.backend.name.clone(),
                    address: member.backend.address,
                    state: member.tracker.state(),
                    state_for_ms: ms(now.saturating_sub(member.tracker.since())),
                    drained: member.drained,
                    leaving: member.leaving,
                    connections: member.backend.live(),
                    connections_total: member.backend.connections_total.load(Ordering::Relaxed),
                    dials_failed_total: member.backend.dials_failed_total.load(Ordering::Relaxed),
                    resets_total: member.backend.resets_total.load(Ordering::Relaxed),
                    suspected_total: member.suspected,
                    ejected_total: member.ejected,
                    rtt_us: member.tracker.rtt().map(|rtt| rtt.as_micros() as u64),
                    suspect_after_ms: ms(limits.suspect),
                    dead_after_ms: ms(limits.dead),
                    readyz: member.readyz.clone().map(|(readyz, at)| ReadyzStatus {
                        ago_ms: ms(now.saturating_sub(at)),
                        ..readyz
                    }),
                    error: member.error.clone(),
                }
            })
            .collect();
        all.sort_by(|a, b| (a.leaving, &a.name).cmp(&(b.leaving, &b.name)));
        all
    }
}

impl Inner {
    fn staying(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter().filter(|(_, member)| !member.leaving)
    }

    /// Records for all other backends that this one responded while they have not.
    fn answered_beside(&mut self, id: MemberId, now: Duration) {
        let others = self.members.iter_mut().filter(|(other, _)| **other != id);
        for (_, member) in others {
            member.question.other_answered.get_or_insert(now);
        }
    }

    /// Publishes the states to the data path.
    fn publish(&mut self) {
        let is_cut_off = self.is_cut_off();
        for member in self.members.values() {
            member.backend.set_tier(Tier::of(
                member.tracker.state(),
                member.drained || is_cut_off,
            ));
        }
        self.judge_openness();
    }

    fn judge_openness(&mut self) {
        let best = self
            .staying()
            .map(|(_, member)| member.backend.tier())
            .min();
        let open = best.is_some_and(Tier::is_open);
        // Before all backends were checked once, failing open is not worth a warning.
        let judged = self.staying().all(|(_, member)| member.looked);
        if open != self.fail_open && (judged || !open) {
            self.fail_open = open;
            if open {
                warn!(
                    "no backend answers and is ready: failing open, connections go to any of them"
                );
            } else {
                info!("no longer failing open");
            }
        }
    }
}

fn log_change(backend: &Backend, before: State, after: State, event: Event, error: Option<&str>) {
    let (name, from, to) = (backend.name.as_str(), before.word(), after.word());
    let error = error.unwrap_or("");
    match (before, after) {
        // Short suspicions are frequent, so they are logged at debug level only.
        (_, State::Suspect) | (State::Suspect, State::Up) => {
            debug!(backend = name, from, to, ?event, error, "backend changed")
        }
        (_, State::Dead) => warn!(
            backend = name,
            from,
            to,
            ?event,
            connections = backend.live(),
            "backend is silent while others answer: its connections are reset"
        ),
        (_, State::Unknown | State::Up | State::NotReady | State::Closed) => {
            info!(backend = name, from, to, ?event, error, "backend changed")
        }
    }
}

#[cfg(test)]
mod tests;
