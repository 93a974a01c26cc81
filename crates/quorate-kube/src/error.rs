//! Why a call failed, and whether a write may have taken effect. Start at [`KubeError`].

use std::fmt;
use std::io;
use std::time::Duration;

use quorate_base::escape::value;
use quorate_tls::TlsReason;

/// The longest text from a server that an error keeps, in characters.
const PEER_TEXT_MAX: usize = 1000;

/// The phase that a call had reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// Waiting for the shared connection, or for TCP.
    Connect,
    /// The TLS handshake.
    Tls,
    /// The request may have been sent.
    Answer,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Phase::Connect => "while connecting",
            Phase::Tls => "in the TLS handshake",
            Phase::Answer => "while waiting for the response",
        })
    }
}

/// The `reason` of a Kubernetes `Status`. If the response has none, for example because a proxy sent it, it is derived from the status code.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// 400.
    BadRequest,
    /// 401.
    Unauthorized,
    /// 403.
    Forbidden,
    /// 404.
    NotFound,
    /// 405.
    MethodNotAllowed,
    /// 409 on create: the object already exists.
    AlreadyExists,
    /// 409 on update: another client has modified the object since it was read, or owns an applied field.
    Conflict,
    /// 410: the server has discarded the resourceVersion of a watch or list.
    Expired,
    /// 410 for any other cause.
    Gone,
    /// 413.
    RequestEntityTooLarge,
    /// 415.
    UnsupportedMediaType,
    /// 422.
    Invalid,
    /// 429.
    TooManyRequests,
    /// 500.
    InternalError,
    /// 503.
    ServiceUnavailable,
    /// 500 or 504: the server timed out, and the client may retry.
    ServerTimeout,
    /// 504.
    Timeout,
    /// Any other reason, with the server's text or `HTTP <code>`.
    Other(String),
}

impl Reason {
    /// What follows the status code in a message.
    fn after_code(&self) -> String {
        match self {
            Reason::Other(text) if text.starts_with("HTTP ") => String::new(),
            Reason::Other(text) => format!(" {text}"),
            known => format!(" {known:?}"),
        }
    }

    pub(crate) fn new(word: Option<&str>, code: u16) -> Reason {
        match word.filter(|w| !w.is_empty()) {
            Some("BadRequest") => Reason::BadRequest,
            Some("Unauthorized") => Reason::Unauthorized,
            Some("Forbidden") => Reason::Forbidden,
            Some("NotFound") => Reason::NotFound,
            Some("MethodNotAllowed") => Reason::MethodNotAllowed,
            Some("AlreadyExists") => Reason::AlreadyExists,
            Some("Conflict") => Reason::Conflict,
            Some("Expired") => Reason::Expired,
            Some("Gone") => Reason::Gone,
            Some("RequestEntityTooLarge") => Reason::RequestEntityTooLarge,
            Some("UnsupportedMediaType") => Reason::UnsupportedMediaType,
            Some("Invalid") => Reason::Invalid,
            Some("TooManyRequests") => Reason::TooManyRequests,
            Some("InternalError") => Reason::InternalError,
            Some("ServiceUnavailable") => Reason::ServiceUnavailable,
            Some("ServerTimeout") => Reason::ServerTimeout,
            Some("Timeout") => Reason::Timeout,
            Some(other) => Reason::Other(value(other, 60)),
            None => match code {
                400 => Reason::BadRequest,
                401 => Reason::Unauthorized,
                403 => Reason::Forbidden,
                404 => Reason::NotFound,
                405 => Reason::MethodNotAllowed,
                409 => Reason::Conflict,
                410 => Reason::Gone,
                413 => Reason::RequestEntityTooLarge,
                415 => Reason::UnsupportedMediaType,
                422 => Reason::Invalid,
                429 => Reason::TooManyRequests,
                500 => Reason::InternalError,
                503 => Reason::ServiceUnavailable,
                504 => Reason::Timeout,
                code => Reason::Other(format!("HTTP {code}")),
            },
        }
    }
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KubeError {
    /// No TCP connection: the name did not resolve, the port is closed, or there is no route. Nothing was sent.
    #[error("the API server at {peer} cannot be reached")]
    Unreachable {
        /// The server's address.
        peer: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The TLS handshake failed. Nothing was sent.
    #[error("no TLS session with the API server at {peer}: {reason}")]
    Tls {
        /// The server's address.
        peer: String,
        /// Why it failed.
        reason: TlsReason,
        /// The details.
        #[source]
        source: io::Error,
    },
    /// The connection broke.
    #[error("the connection to the API server at {peer} broke{}", if *.sent { "" } else { " before the request was sent" })]
    Broken {
        /// The server's address.
        peer: String,
        /// Whether the request may have been sent.
        sent: bool,
        /// The cause.
        #[source]
        source: hyper::Error,
    },
    /// The call did not finish within its time limit.
    #[error("the API server at {peer} did not answer within {within:.1?} (timed out {phase})")]
    Deadline {
        /// The server's address.
        peer: String,
        /// The time limit.
        within: Duration,
        /// The phase that the call had reached.
        phase: Phase,
    },
    /// The server returned an error status.
    #[error("the API server answered {code}{}: {message}", reason.after_code())]
    Status {
        /// The HTTP status code. In a watch, the code of the error event.
        code: u16,
        /// The reason.
        reason: Reason,
        /// The server's message, shortened, with control characters escaped.
        message: String,
    },
    /// The server returned success, but not the expected JSON. A write has taken effect.
    #[error("the API server at {peer} returned unexpected JSON: {why}")]
    NotJson {
        /// The server's address.
        peer: String,
        /// The error.
        why: String,
    },
    /// The response exceeds the size limit. A write has taken effect if the status code was a success.
    #[error("the answer of the API server at {peer} is longer than {bytes_max} bytes")]
    TooLarge {
        /// The server's address.
        peer: String,
        /// The limit that applied.
        bytes_max: usize,
    },
    /// The request is invalid. Nothing was sent.
    #[error("the request cannot be made: {why}")]
    Request {
        /// The reason.
        why: String,
    },
}

impl KubeError {
    /// Whether a write that failed with this error certainly did not and will not take effect.
    ///
    /// `false` means that this is unknown: the request may have been sent and got no response, or the server returned a 5xx, which it also does if
    /// its storage did not confirm the write in time.
    pub fn definitely_not_applied(&self) -> bool {
        match self {
            KubeError::Unreachable { .. } | KubeError::Tls { .. } | KubeError::Request { .. } => {
                true
            }
            KubeError::Broken { sent, .. } => !sent,
            KubeError::Deadline { phase, .. } => *phase < Phase::Answer,
            // 408 is a timeout of a proxy or of the server. It is the only 4xx that does not mean that the request was refused.
            KubeError::Status { code, .. } => (400..500).contains(code) && *code != 408,
            KubeError::NotJson { .. } | KubeError::TooLarge { .. } => false,
        }
    }

    /// Whether the server has discarded the resourceVersion of a list or watch (410). Then the caller has to list again.
    pub fn is_too_old(&self) -> bool {
        matches!(
            self,
            KubeError::Status { code: 410, .. }
                | KubeError::Status {
                    reason: Reason::Expired | Reason::Gone,
                    ..
                }
        )
    }

    /// The reason from the server's response, if there was one.
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            KubeError::Status { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// Parses an error response: a `Status` object, or any text from a proxy in between.
    pub(crate) fn status(code: u16, body: &[u8]) -> KubeError {
        let status: Option<serde_json::Value> = serde_json::from_slice(body).ok();
        match status.as_ref().filter(|s| s["kind"] == "Status") {
            Some(status) => KubeError::from_status_object(code, status),
            None => KubeError::Status {
                code,
                reason: Reason::new(None, code),
                message: value(String::from_utf8_lossy(body).trim_end(), PEER_TEXT_MAX),
            },
        }
    }

    /// Parses a `Status` object. `code` is used if the object has none.
    pub(crate) fn from_status_object(code: u16, status: &serde_json::Value) -> KubeError {
        let code = status["code"]
            .as_u64()
            .and_then(|c| u16::try_from(c).ok())
            .unwrap_or(code);
        let message = status["message"].as_str().unwrap_or_default();
        KubeError::Status {
            code,
            reason: Reason::new(status["reason"].as_str(), code),
            message: value(message.trim_end(), PEER_TEXT_MAX),
        }
    }
}
