//! The protocol of the admin socket, and its client. Start at [`request`]. A connection carries one request and one response, each a JSON object on
//! one line.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::health::State;

/// The longest line that either side accepts, in bytes. The status of 32 backends takes about 20 KiB.
const LINE_BYTES_MAX: u64 = 256 << 10;

/// How long either side waits for the line of the other. The process responds to a stop request before it drains connections.
const PATIENCE: Duration = Duration::from_secs(10);

/// A request to the load balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Return the complete [`Status`].
    Status,
    /// Send this backend no new connections. Established ones are kept.
    Drain {
        /// The backend's name.
        backend: String,
        /// Drain it even if no other backend is up.
        #[serde(default)]
        force: bool,
    },
    /// End a drain.
    Undrain {
        /// The backend's name.
        backend: String,
    },
    /// Reload the configuration file.
    Reload,
    /// Stop accepting clients, wait a bounded time for connections to end, and exit.
    Stop,
    /// Replace the process with the program that is now at its path. Every connection is kept.
    Upgrade,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum Response {
    /// The response to [`Request::Status`].
    Status(Box<Status>),
    /// The request was executed, or its execution has started.
    Done {
        /// A description for people.
        note: String,
    },
    /// The request was refused. Nothing changed.
    Refused {
        /// The reason, for people.
        why: String,
    },
}

/// The state of the load balancer. Durations and counts start at zero with each process, also after an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The version of this program.
    pub version: String,
    /// The process ID.
    pub pid: u32,
    /// Time since the process started, in milliseconds.
    pub uptime_ms: u64,
    /// The address on which the load balancer accepts clients.
    pub listen: SocketAddr,
    /// Whether it accepts clients. It does not before the first health checks, nor while it stops.
    pub accepting: bool,
    /// Whether it fails open: no backend is ready, so it forwards to backends that are not.
    pub fail_open: bool,
    /// Current client connections.
    pub connections: u32,
    /// The limit on client connections.
    pub connections_max: u32,
    /// Counts since the process started.
    pub totals: Totals,
    /// The backends. Removed backends that still have connections come last.
    pub backends: Vec<BackendStatus>,
}

/// Counts since the process started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Accepted clients.
    pub accepted: u64,
    /// Clients reset because no backend could be reached.
    pub unserved: u64,
    /// Connection attempts to a backend that replaced a failed one.
    pub retried: u64,
    /// Connection attempts to a backend that were added because the previous one was slow.
    pub hedged: u64,
    /// Connections that went to another backend, because theirs became suspect before it had responded.
    #[serde(default)]
    pub moved: u64,
    /// How often the load balancer could not accept a client because descriptors or memory ran out.
    pub accept_failures: u64,
    /// Bytes from clients to backends.
    pub bytes_up: u64,
    /// Bytes from backends to clients.
    pub bytes_down: u64,
    /// How often the load balancer's own event loop was late. That time does not count against backends.
    pub stalls: u64,
    /// Configurations applied after the first.
    pub reloads: u64,
}

/// One backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendStatus {
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: SocketAddr,
    /// Its health state.
    pub state: State,
    /// How long it has had this state, in milliseconds.
    pub state_for_ms: u64,
    /// Whether it was drained by a request.
    pub drained: bool,
    /// Whether it was removed from the configuration and remains only until its connections end.
    pub leaving: bool,
    /// Current connections, including attempts.
    pub connections: u32,
    /// Connections since it was added.
    pub connections_total: u64,
    /// Failed connection attempts since it was added.
    pub dials_failed_total: u64,
    /// Connections that were reset because the backend was dead or its drain timed out, since it was added.
    pub resets_total: u64,
    /// How often it was suspect.
    pub suspected_total: u64,
    /// How often it was declared dead.
    pub ejected_total: u64,
    /// Its smoothed PING round trip, in microseconds.
    pub rtt_us: Option<u64>,
    /// How long a PING may stay unanswered before the backend becomes suspect, in milliseconds.
    pub suspect_after_ms: u64,
    /// How long a PING may stay unanswered before the backend becomes dead, in milliseconds.
    pub dead_after_ms: u64,
    /// The last response of `/readyz`.
    pub readyz: Option<ReadyzStatus>,
    /// Why it is not up, if known.
    pub error: Option<String>,
}

/// A response of `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyzStatus {
    /// The HTTP status.
    pub code: u16,
    /// The first part of the body, with control characters escaped.
    pub text: String,
    /// Its age, in milliseconds.
    pub ago_ms: u64,
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// No process accepts connections on the socket.
    #[error("no load balancer answers at `{}`; is it running (`systemctl status quorate-lb`), and may you read the socket?", path.display())]
    NotRunning {
        /// The socket.
        path: PathBuf,
        /// The system error.
        #[source]
        err: io::Error,
    },
    /// The connection failed before a response arrived.
    #[error("the load balancer at `{}` did not answer", path.display())]
    NoAnswer {
        /// The socket.
        path: PathBuf,
        /// The system error.
        #[source]
        err: io::Error,
    },
    /// The response could not be parsed.
    #[error("cannot read the response from `{}`; the load balancer may run another version", path.display())]
    Answer {
        /// The socket.
        path: PathBuf,
        /// The parse error.
        #[source]
        err: serde_json::Error,
    },
}

/// Sends a request to a running load balancer.
///
/// # Errors
/// [`AdminError`] when no load balancer runs or it does not respond. A refused request is not an error but a [`Response::Refused`].
pub async fn request(path: &Path, request: &Request) -> Result<Response, AdminError> {
    let stream = UnixStream::connect(path)
        .await
        .map_err(|err| AdminError::NotRunning {
            path: path.to_owned(),
            err,
        })?;
    let no_answer = |err| AdminError::NoAnswer {
        path: path.to_owned(),
        err,
    };
    let mut stream = BufReader::new(stream);
    let mut line = serde_json::to_vec(request).expect("requests are plain data");
    line.push(b'\n');
    stream.write_all(&line).await.map_err(no_answer)?;
    let answer = read_line(&mut stream).await.map_err(no_answer)?;
    serde_json::from_slice(&answer).map_err(|err| AdminError::Answer {
        path: path.to_owned(),
        err,
    })
}

/// Reads one line, with a limit on length and time.
pub(crate) async fn read_line(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    let mut bounded = from.take(LINE_BYTES_MAX);
    match timeout(PATIENCE, bounded.read_until(b'\n', &mut line)).await {
        Ok(read) => read?,
        Err(_) => return Err(io::ErrorKind::TimedOut.into()),
    };
    match line.pop() {
        Some(b'\n') => Ok(line),
        Some(_) if line.len() as u64 + 1 >= LINE_BYTES_MAX => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the line is too long",
        )),
        Some(_) | None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_short_and_strict() {
        let check = |request: Request, text: &str| {
            assert_eq!(serde_json::to_string(&request).expect("plain data"), text);
            assert_eq!(
                serde_json::from_str::<Request>(text).expect("its own words"),
                request
            );
        };
        check(Request::Status, r#"{"do":"status"}"#);
        check(
            Request::Drain {
                backend: "cp-1".into(),
                force: false,
            },
            r#"{"do":"drain","backend":"cp-1","force":false}"#,
        );
        check(
            Request::Undrain {
                backend: "cp-1".into(),
            },
            r#"{"do":"undrain","backend":"cp-1"}"#,
        );
        check(Request::Upgrade, r#"{"do":"upgrade"}"#);
        let short: Request =
            serde_json::from_str(r#"{"do":"drain","backend":"cp-1"}"#).expect("force is optional");
        assert_eq!(
            short,
            Request::Drain {
                backend: "cp-1".into(),
                force: false
            }
        );
        serde_json::from_str::<Request>(r#"{"do":"drain","backend":"a","forse":true}"#)
            .expect_err("unknown key");
    }

    #[tokio::test]
    async fn lines_are_bounded() {
        assert_eq!(
            read_line(&mut &b"{}\nrest"[..]).await.expect("a line"),
            b"{}"
        );
        let half = read_line(&mut &b"{}"[..]).await.expect_err("no end");
        assert_eq!(half.kind(), io::ErrorKind::UnexpectedEof);
        let long = vec![b'x'; LINE_BYTES_MAX as usize + 1];
        let long = read_line(&mut &long[..]).await.expect_err("too long");
        assert_eq!(long.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn nobody_there_is_said_with_the_path() {
        let err = request(Path::new("/nowhere/lb.sock"), &Request::Status)
            .await
            .expect_err("nobody");
        assert!(
            err.to_string()
                .starts_with("no load balancer answers at `/nowhere/lb.sock`"),
            "{err}"
        );
    }
}
