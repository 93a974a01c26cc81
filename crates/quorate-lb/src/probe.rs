//! The health check of one backend: an HTTP/2 connection that carries PINGs, and `/readyz` requests on a second connection while the first is open.
//! Start at [`watch`]. The results go into the [`Pool`].
//!
//! One task polls the connection, the responses and the timers, in this order. So it always sees a response that is already in the socket before the
//! timer that would report it as missing, however late our own event loop runs.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_rustls::client::TlsStream;

use crate::health::Event;
use crate::link::{NoConnection, Protocol, Target, connect, secure};
use crate::pool::{MemberId, Pool};
use crate::readyz::{Asker, Readyz};

/// A timer that is this late means that our own event loop was blocked.
const STALL: Duration = Duration::from_millis(10);

/// After the dead limit, how often to check whether another backend responds by now.
const RECHECK: Duration = Duration::from_millis(10);

/// While PINGs are unanswered, how often to check whether the backend's host accepts a connection.
const HOST_INTERVAL: Duration = Duration::from_millis(100);

/// Why a health connection ended.
enum End {
    /// The backend sent GOAWAY.
    Left,
    /// The connection broke.
    Lost(String),
    /// We closed it because a PING was unanswered for too long.
    Silent,
}

/// The state of the `/readyz` check: idle, or a request is in progress.
enum Asking {
    Rests(Box<Asker>),
    Waits(Pin<Box<dyn Future<Output = (Box<Asker>, Readyz)> + Send>>),
    /// A placeholder during the change from one to the other.
    Between,
}

impl Asking {
    /// Sends a request, unless one is in progress. That one ends by its own timeout.
    fn ask(&mut self) {
        *self = match std::mem::replace(self, Asking::Between) {
            Asking::Rests(mut asker) => Asking::Waits(Box::pin(async move {
                let answer = asker.ask().await;
                (asker, answer)
            })),
            waits => waits,
        };
    }

    /// The response to the request in progress. Never returns if there is none.
    async fn answer(&mut self) -> Readyz {
        match self {
            Asking::Waits(under_way) => {
                let (asker, answer) = under_way.await;
                *self = Asking::Rests(asker);
                answer
            }
            Asking::Rests(_) | Asking::Between => std::future::pending().await,
        }
    }
}

/// A connection attempt. Returns whether the host has accepted it.
type Attempt = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Whether the backend's host still accepts TCP connections while PINGs are unanswered.
///
/// The kernel accepts them for a process that has no CPU time. So this distinguishes a machine without power from one with too much work. Times are
/// those of the unanswered PING, without the time in which our own event loop was late.
#[derive(Default)]
struct HostCheck {
    attempt: Option<(Duration, Attempt)>,
    /// When the last attempt was accepted.
    accepted: Option<Duration>,
}

impl HostCheck {
    /// Starts an attempt if the last one has ended and is old enough.
    fn ask(&mut self, address: SocketAddr, now: Duration) {
        let due = self.accepted.is_none_or(|at| now >= at + HOST_INTERVAL);
        if self.attempt.is_none() && due {
            // A host that refuses is on too.
            let accepts = async move {
                matches!(
                    connect(address).await,
                    Ok(_) | Err(NoConnection::Refused | NoConnection::Broken(_))
                )
            };
            self.attempt = Some((now, Box::pin(accepts)));
        }
    }

    /// Waits for the current attempt. Never returns if there is none.
    async fn answer(&mut self) {
        let Some((asked, attempt)) = &mut self.attempt else {
            return std::future::pending().await;
        };
        let accepts = attempt.await;
        self.accepted = accepts.then_some(*asked);
        self.attempt = None;
    }

    /// Whether the host has accepted an attempt, and no later one is unanswered for `limit`.
    fn host_answers(&self, now: Duration, limit: Duration) -> bool {
        let late = |(asked, _): &(Duration, _)| now.saturating_sub(*asked) >= limit;
        self.accepted.is_some() && !self.attempt.as_ref().is_some_and(late)
    }
}

/// Checks the backend until dropped.
pub(crate) async fn watch(pool: Arc<Pool>, target: Target) {
    let (id, health) = (target.id, &target.health);
    // For how long connection attempts in a row were unanswered.
    let mut unanswered = Duration::ZERO;
    loop {
        let dialled = Instant::now();
        pool.asks(id);
        let host_answers = AtomicBool::new(false);
        let dial = pin!(async {
            let stream = connect(target.address).await?;
            host_answers.store(true, Ordering::Relaxed);
            secure(&target, Protocol::Http2, stream).await
        });
        let outcome = tokio::select! {
            biased;
            outcome = dial => Some(outcome),
            () = sleep(health.dial_timeout) => None,
        };
        unanswered = match outcome {
            Some(_) => Duration::ZERO,
            None => unanswered + health.dial_timeout,
        };
        match outcome {
            Some(Ok(stream)) => match keep(&pool, &target, stream).await {
                End::Left => {
                    pool.event(id, Event::Left);
                }
                End::Lost(why) => {
                    pool.note_error(id, &why);
                    pool.event(id, Event::Lost);
                }
                End::Silent => pool.note_error(id, "PING is not answered"),
            },
            Some(Err(why)) => {
                pool.note_error(id, why.words());
                match why {
                    NoConnection::Refused => pool.event(id, Event::Refused),
                    NoConnection::Broken(_) => pool.event(id, Event::Lost),
                    NoConnection::Untrusted(_) => pool.event(id, Event::Untrusted),
                    NoConnection::Unreachable(_) => pool.silent(id, health.dial_timeout, false),
                };
            }
            None => {
                pool.note_error(id, "the connection attempt timed out");
                pool.silent(id, unanswered, host_answers.load(Ordering::Relaxed));
            }
        }
        // Reconnects immediately after a long-lived connection, otherwise at most once per interval.
        sleep_until(dialled + health.redial_interval).await;
    }
}

/// Sends PINGs and `/readyz` requests until the connection ends.
async fn keep(pool: &Pool, target: &Target, stream: TlsStream<TcpStream>) -> End {
    let (id, health) = (target.id, &target.health);
    // `requests` is kept because the connection closes itself when the handle is dropped.
    let (requests, mut connection) = match h2::client::handshake(stream).await {
        Ok(pair) => pair,
        Err(err) => return End::Lost(format!("HTTP/2: {err}")),
    };
    let mut pings = connection
        .ping_pong()
        .expect("taken once from a new connection");
    let mut connection = pin!(connection);
    let mut readyz = Asking::Rests(Box::new(Asker::new(target.clone())));
    readyz.ask();
    let mut broken = 0;
    let mut readyz_next = Instant::now() + health.readyz_interval;
    let mut ping_next = Instant::now();
    loop {
        // Wait until the next PING is due.
        let mut alarm = pin!(sleep_until(ping_next.min(readyz_next)));
        loop {
            tokio::select! {
                biased;
                end = &mut connection => return ended(end, requests.clone().ready()).await,
                answer = readyz.answer() => record_answer(pool, id, answer, &mut broken),
                () = &mut alarm => {
                    note_lateness(pool, alarm.deadline());
                    let now = Instant::now();
                    if now >= readyz_next {
                        readyz_next = now + health.readyz_interval;
                        readyz.ask();
                    }
                    if now >= ping_next {
                        break;
                    }
                    alarm.as_mut().reset(ping_next.min(readyz_next));
                }
            }
        }
        // Send the PING, and evaluate how long it stays unanswered.
        let sent = Instant::now();
        pool.asks(id);
        ping_next = sent + health.ping_interval;
        let mut pong = pin!(pings.ping(h2::Ping::opaque()));
        let mut waited = Duration::ZERO;
        // The host is first asked at this time. A slow backend's two limits are equal, and its host still needs time to answer.
        let limits = pool.limits(id);
        let mut look = limits.suspect.min(limits.dead / 2);
        let mut alarm = pin!(sleep(look));
        let mut host = HostCheck::default();
        loop {
            tokio::select! {
                biased;
                end = &mut connection => return ended(end, requests.clone().ready()).await,
                outcome = &mut pong => match outcome {
                    Ok(_) => {
                        pool.event(id, Event::Answered { rtt: sent.elapsed() });
                        break;
                    }
                    Err(_) => return ended(connection.await, requests.clone().ready()).await,
                },
                answer = readyz.answer() => record_answer(pool, id, answer, &mut broken),
                () = host.answer() => {}
                () = &mut alarm => {
                    note_lateness(pool, alarm.deadline());
                    // Count only the planned waiting time, so that our own delays do not count against the backend.
                    waited = waited.max(look);
                    let limits = pool.limits(id);
                    let host_answers = host.host_answers(waited, limits.dead);
                    if pool.silent(id, waited, host_answers)
                        || (waited >= health.dial_timeout && !host_answers)
                    {
                        return End::Silent;
                    }
                    host.ask(target.address, waited);
                    look = if waited < limits.suspect {
                        limits.suspect
                    } else if waited < limits.dead {
                        limits.dead
                    } else {
                        waited + RECHECK
                    };
                    alarm.as_mut().reset(Instant::now() + (look - waited));
                }
            }
        }
    }
}

/// Finds out why a connection ended. After a GOAWAY the backend may close before our own GOAWAY is sent, which looks like a broken connection.
/// `next`, the readiness for another request, still reports the GOAWAY then.
async fn ended<T>(
    end: Result<(), h2::Error>,
    next: impl Future<Output = Result<T, h2::Error>>,
) -> End {
    let goodbye = |err: &h2::Error| err.is_go_away() && err.is_remote();
    let err = match end {
        Ok(()) => return End::Left,
        Err(err) => err,
    };
    let next = tokio::select! {
        biased;
        next = next => next.err(),
        () = std::future::ready(()) => None,
    };
    if goodbye(&err) || next.as_ref().is_some_and(goodbye) {
        End::Left
    } else {
        End::Lost(format!("HTTP/2: {err}"))
    }
}

pub(crate) fn record_answer(pool: &Pool, id: MemberId, answer: Readyz, broken: &mut u32) {
    match &answer {
        Readyz::Said(200, body) => {
            *broken = 0;
            pool.note_readyz(id, 200, body);
            pool.event(id, Event::Ready);
        }
        Readyz::Said(code, body) => {
            *broken = 0;
            pool.note_readyz(id, *code, body);
            pool.note_error(id, &format!("/readyz returned {code}"));
            pool.event(id, Event::NotReady);
        }
        Readyz::Unanswered => {
            pool.note_error(id, "/readyz is not answered, PING is");
            pool.event(id, Event::NotReady);
        }
        Readyz::Broken(why) => {
            *broken += 1;
            pool.note_error(id, why);
            // A single failure may be the first sign of a shutdown. A second one while PINGs are answered means not ready.
            if *broken >= 2 {
                pool.event(id, Event::NotReady);
            }
        }
    }
    pool.judge_etcd(id, &answer);
}

fn note_lateness(pool: &Pool, deadline: Instant) {
    let late = deadline.elapsed();
    if late >= STALL {
        pool.note_stall(late);
    }
}
