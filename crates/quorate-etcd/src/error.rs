//! Errors from a member's responses, and from calls without a response. Start at [`EtcdError`].

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use quorate_base::escape;
use tonic::{Code, Status};

use crate::ConnectError;

/// The longest text from a peer that an error keeps, in characters. etcd's own texts are shorter than 100.
const PEER_TEXT_MAX: usize = 300;

/// Why a call failed.
///
/// Every variant except `Unreachable`, `Broken`, `Deadline`, `SnapshotDamaged` and `Malformed` is a response of etcd 3.6.16.
/// `docs/contributing/design/etcd-rules.md` lists when etcd returns which one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdError {
    /// The client could not connect to the member. Nothing was sent.
    #[error("etcd at {endpoint} cannot be reached")]
    Unreachable {
        /// The member's endpoint.
        endpoint: String,
        /// Which step failed.
        #[source]
        source: ConnectError,
    },
    /// The connection broke after the request may have been sent.
    #[error("the connection to etcd at {endpoint} broke during `{call}`: {why}")]
    Broken {
        /// The member's endpoint.
        endpoint: String,
        /// The etcd method.
        call: &'static str,
        /// The error text of the transport.
        why: String,
    },
    /// No response in time. Either the client's deadline passed, or the member timed out because it has no quorum. In the second case `answer` has
    /// its text.
    #[error("etcd at {endpoint} did not finish `{call}` within {waited:.1?}{}", said(.answer))]
    Deadline {
        /// The member's endpoint.
        endpoint: String,
        /// The etcd method.
        call: &'static str,
        /// How long the client waited.
        waited: Duration,
        /// etcd's error text if the member timed out: no quorum agreed on the request.
        answer: Option<String>,
    },
    /// `etcdserver: no leader`: the member knows no leader. The request was not proposed.
    #[error("etcd has no leader: {message}")]
    NoLeader {
        /// etcd's error text.
        message: String,
    },
    /// `etcdserver: leader changed` during the request. A retry can succeed, but a write may already have been applied.
    #[error("etcd's leader changed during the request")]
    LeaderChanged,
    /// `etcdserver: not leader`: only the leader can do this (move the leadership). Send the call to the member in [`crate::Status::leader`].
    #[error("this etcd member is not the leader")]
    NotLeader,
    /// `etcdserver: rpc not supported for learner`: a learner supports only `status`, `snapshot` and serializable reads.
    #[error("this etcd member is a learner, which does not answer `{call}`")]
    IsLearner {
        /// The etcd method.
        call: &'static str,
    },
    /// `etcdserver: too many learner members in cluster`: there is already a learner (`--max-learners`, 1 by default).
    #[error("etcd already has as many learners as it allows")]
    TooManyLearners,
    /// `etcdserver: unhealthy cluster`: the strict reconfiguration check refused the change, because the member that handled the call has not been
    /// connected to enough voters for 5 s.
    #[error("etcd refuses the membership change: too few voters connected for 5 s")]
    UnhealthyCluster,
    /// `etcdserver: re-configuration failed due to not enough started members`: after the change too few of the voters would have ever started.
    #[error("etcd refuses the membership change: too few started voters would be left")]
    NotEnoughStarted,
    /// `etcdserver: can only promote a learner member which is in sync with leader`: the learner has less than 90 % of the leader's log.
    #[error("the learner is not in sync with the leader yet")]
    LearnerNotReady,
    /// `etcdserver: can only promote a learner member`: the member is already a voter.
    #[error("the member is a voter already")]
    NotALearner,
    /// `etcdserver: member not found`: the ID is unknown or was removed.
    ///
    /// When a member is added, this error means that the same peer URL was added and removed within the current second. The new member would get the
    /// same ID, which is a removed one. A second later the call succeeds.
    #[error("etcd has no member with that id")]
    MemberNotFound,
    /// `etcdserver: Peer URLs already exists`: another member has this peer URL.
    ///
    /// Also `etcdserver: member ID already exist`: the ID of a new member is a hash of its peer URLs and the current second. If the same URL is added
    /// twice within a second, the second call fails because of the ID.
    #[error("another etcd member has that peer URL")]
    PeerUrlExists,
    /// `etcdserver: bad leader transferee`: the target of the leadership transfer is not a voter.
    #[error("leadership cannot be moved to that member")]
    BadTransferee,
    /// `etcdserver: request is too large` (1.5 MiB unless `--max-request-bytes` is set).
    ///
    /// If the request exceeds that limit by 512 KiB: `grpc: received message larger than max (… vs. …)`.
    #[error("etcd refuses the request as too large")]
    RequestTooLarge,
    /// `etcdserver: mvcc: database space exceeded`: the quota is used up. The NOSPACE alarm was already active, or this write raised it.
    #[error("etcd's database has used up its quota")]
    NoSpace,
    /// `etcdserver: corrupt cluster`: the CORRUPT alarm is active.
    #[error("etcd found its data corrupt")]
    Corrupt,
    /// Authentication is enabled and refuses the request.
    #[error("etcd denies the request: {message}")]
    Denied {
        /// etcd's error text.
        message: String,
    },
    /// The snapshot is not what the member sent: it is truncated, or its SHA-256 differs.
    #[error("the snapshot from etcd at {endpoint} is damaged: {why}")]
    SnapshotDamaged {
        /// The endpoint of the member that sent it.
        endpoint: String,
        /// What is wrong.
        why: String,
    },
    /// The response is invalid, for example a status without a header.
    #[error("etcd at {endpoint} sent an invalid response to `{call}`: {why}")]
    Malformed {
        /// The member's endpoint.
        endpoint: String,
        /// The etcd method.
        call: &'static str,
        /// What is wrong with it.
        why: &'static str,
    },
    /// Any other error response.
    #[error("etcd answered {code:?}: {message}")]
    Other {
        /// The gRPC code.
        code: Code,
        /// etcd's error text, shortened, with control characters escaped.
        message: String,
    },
}

fn said(answer: &Option<String>) -> String {
    answer
        .as_ref()
        .map(|a| format!(" (message: {a})"))
        .unwrap_or_default()
}

impl EtcdError {
    /// Whether the revision of the call is no longer in the history.
    pub fn is_compacted(&self) -> bool {
        self.to_string().contains("revision has been compacted")
    }

    /// The error for a call that got no response before its deadline.
    pub(crate) fn deadline(endpoint: &str, call: &'static str, waited: Duration) -> EtcdError {
        EtcdError::Deadline {
            endpoint: endpoint.to_owned(),
            call,
            waited,
            answer: None,
        }
    }

    /// Converts a gRPC status. `waited` is the time until it arrived.
    pub(crate) fn from_status(
        endpoint: &str,
        call: &'static str,
        waited: Duration,
        status: &Status,
    ) -> EtcdError {
        let endpoint = endpoint.to_owned();
        if let Some(transport) = transport_error(status) {
            return match transport {
                Transport::Connect(source) => EtcdError::Unreachable { endpoint, source },
                Transport::TimeIsOver => EtcdError::Deadline {
                    endpoint,
                    call,
                    waited,
                    answer: None,
                },
                Transport::Other(why) => EtcdError::Broken {
                    endpoint,
                    call,
                    why,
                },
            };
        }
        let message = escape::value(status.message(), PEER_TEXT_MAX);
        // The texts are part of etcd's API: its own clients map errors by them. The codes alone are ambiguous, and one error loses its code on the
        // way (`re-configuration failed due to not enough started members` arrives as Unknown).
        match status
            .message()
            .strip_prefix("etcdserver: ")
            .unwrap_or(status.message())
        {
            "no leader" => EtcdError::NoLeader { message },
            "leader changed" => EtcdError::LeaderChanged,
            "not leader" => EtcdError::NotLeader,
            "rpc not supported for learner" => EtcdError::IsLearner { call },
            "too many learner members in cluster" => EtcdError::TooManyLearners,
            "unhealthy cluster" => EtcdError::UnhealthyCluster,
            "re-configuration failed due to not enough started members" => {
                EtcdError::NotEnoughStarted
            }
            "can only promote a learner member which is in sync with leader" => {
                EtcdError::LearnerNotReady
            }
            "can only promote a learner member" => EtcdError::NotALearner,
            "member not found" => EtcdError::MemberNotFound,
            "Peer URLs already exists" | "member ID already exist" => EtcdError::PeerUrlExists,
            "bad leader transferee" => EtcdError::BadTransferee,
            "request is too large" => EtcdError::RequestTooLarge,
            "mvcc: database space exceeded" => EtcdError::NoSpace,
            "corrupt cluster" => EtcdError::Corrupt,
            // If a request exceeds etcd's own limit by 512 KiB, gRPC refuses it before etcd sees it.
            text if text.starts_with("grpc: received message larger than max") => {
                EtcdError::RequestTooLarge
            }
            text if text.starts_with("request timed out") => EtcdError::Deadline {
                endpoint,
                call,
                waited,
                answer: Some(message),
            },
            _ => match status.code() {
                Code::DeadlineExceeded => EtcdError::Deadline {
                    endpoint,
                    call,
                    waited,
                    answer: Some(message),
                },
                Code::PermissionDenied | Code::Unauthenticated => EtcdError::Denied { message },
                Code::DataLoss => EtcdError::Corrupt,
                code => EtcdError::Other { code, message },
            },
        }
    }
}

/// An error on the client's side of the connection.
enum Transport {
    Connect(ConnectError),
    TimeIsOver,
    Other(String),
}

/// Distinguishes errors on the client's side of the connection from error responses. Only the former have a source.
fn transport_error(status: &Status) -> Option<Transport> {
    let mut next = status.source();
    let mut last = next?.to_string();
    while let Some(err) = next {
        if let Some(connect) = err.downcast_ref::<ConnectError>() {
            return Some(Transport::Connect(copy(connect)));
        }
        // tonic ends the call at the deadline that is sent to the member, at about the same time as this client does.
        if err.is::<tonic::TimeoutExpired>() {
            return Some(Transport::TimeIsOver);
        }
        last = err.to_string();
        next = err.source();
    }
    Some(Transport::Other(escape::value(&last, PEER_TEXT_MAX)))
}

/// The status owns its source and `io::Error` cannot be cloned, so this builds an equivalent error.
fn copy(err: &ConnectError) -> ConnectError {
    let io_copy = |e: &io::Error| match (e.raw_os_error(), quorate_tls::cause(e)) {
        (Some(code), _) => io::Error::from_raw_os_error(code),
        (None, Some(tls)) => io::Error::new(e.kind(), tls.clone()),
        (None, None) => io::Error::new(e.kind(), e.to_string()),
    };
    match err {
        ConnectError::Tcp(e) => ConnectError::Tcp(io_copy(e)),
        ConnectError::Tls(e) => ConnectError::Tls(io_copy(e)),
        ConnectError::Silent { phase, after } => ConnectError::Silent {
            phase,
            after: *after,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(code: Code, message: &str) -> EtcdError {
        EtcdError::from_status(
            "https://127.0.0.1:2379",
            "/Call",
            Duration::ZERO,
            &Status::new(code, message),
        )
    }

    #[test]
    fn answers_that_are_hard_to_provoke_are_read_too() {
        assert!(matches!(
            read(Code::Unavailable, "etcdserver: no leader"),
            EtcdError::NoLeader { .. }
        ));
        assert!(matches!(
            read(Code::DataLoss, "etcdserver: corrupt cluster"),
            EtcdError::Corrupt
        ));
        assert!(matches!(
            read(Code::PermissionDenied, "etcdserver: permission denied"),
            EtcdError::Denied { .. }
        ));
        let reconfiguration =
            "etcdserver: re-configuration failed due to not enough started members";
        for code in [Code::Unknown, Code::FailedPrecondition] {
            assert!(matches!(
                read(code, reconfiguration),
                EtcdError::NotEnoughStarted
            ));
        }
        for timeout in [
            "",
            ", possibly due to previous leader failure",
            ", waiting for the applied index took too long",
        ] {
            let err = read(
                Code::Unavailable,
                &format!("etcdserver: request timed out{timeout}"),
            );
            assert!(
                matches!(
                    err,
                    EtcdError::Deadline {
                        answer: Some(_),
                        ..
                    }
                ),
                "{err:?}"
            );
        }
        let changed = read(Code::Unavailable, "etcdserver: leader changed");
        assert!(matches!(changed, EtcdError::LeaderChanged));
    }

    #[test]
    fn a_peers_text_is_cut_and_cannot_move_the_cursor() {
        let shown = read(Code::Internal, &format!("\u{1b}[2J{}", "x".repeat(10_000))).to_string();
        assert!(!shown.contains('\u{1b}') && shown.len() < 400, "{shown}");
    }
}
