//! An HTTP client for services of others: AWS, mirrors, registries, and the probes of components. It opens a new connection for each request, and verifies servers with the CA
//! certificates of this machine or with those that the user names. It never follows redirects: signatures and tokens are valid for one host only.
//!
//! Start at [`Http::ask`] for a whole response, or at [`Http::connect`] to read a large one while it arrives.

mod authorities;
mod proxy;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::header::{CONNECTION, HOST, HeaderValue, USER_AGENT};
use http::uri::{Scheme, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::{client::proxy::matcher::Matcher, rt::TokioIo};
use quorate_base::escape;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

pub use authorities::Authorities;

/// The most headers in a response. AWS sends about ten.
const HEADERS_MAX: usize = 64;

/// The longest response that is accepted, in bytes. A page of two hundred instances is smaller than a megabyte.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type DialFn = dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> + Send + Sync;

/// Opens a connection to a host and port, below TLS. The default is TCP, with the environment's proxy.
#[derive(Clone)]
pub struct Dial {
    open: Arc<DialFn>,
    proxies: Arc<Matcher>,
}

impl fmt::Debug for Dial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dial(..)")
    }
}

impl Default for Dial {
    fn default() -> Self {
        let tcp = Dial::of(|host, port| {
            Box::pin(async move {
                let tcp = TcpStream::connect((host.as_str(), port)).await?;
                // Small requests must not wait until the previous packet is acknowledged (Nagle's algorithm).
                tcp.set_nodelay(true)?;
                Ok(Box::new(tcp) as Box<dyn Stream>)
            })
        });
        Dial {
            proxies: Matcher::from_env().into(),
            ..tcp
        }
    }
}

impl Dial {
    /// Replaces TCP, for example with a server in this process or a tunnel.
    pub fn of(
        open: impl Fn(String, u16) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>
        + Send
        + Sync
        + 'static,
    ) -> Dial {
        Dial {
            open: Arc::new(open),
            proxies: Matcher::builder().build_lossy().into(),
        }
    }

    /// Uses the proxy that these values of `HTTPS_PROXY` and `NO_PROXY` select. An empty URL means no proxy.
    #[must_use]
    pub fn with_proxy(self, url: &str, exceptions: &str) -> Dial {
        let proxies = Matcher::builder().https(url).no(exceptions);
        Dial {
            proxies: proxies.build_lossy().into(),
            ..self
        }
    }
}

/// The phase that a request had reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Name resolution and TCP.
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

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The text is not a valid URL.
    #[error("`{url}` is not an address like https://ec2.example:443")]
    Url {
        /// The given text, shortened.
        url: String,
    },
    /// A key or token has characters that a header cannot contain.
    #[error(
        "the header `{name}` for {peer} would have characters that are invalid in an HTTP header"
    )]
    Header {
        /// The name of the header. Never its value.
        name: &'static str,
        /// The server's URL.
        peer: String,
    },
    /// No connection: the name did not resolve, the port is closed, or there is no route. Nothing was sent.
    #[error("{peer} cannot be reached")]
    Unreachable {
        /// The server's URL.
        peer: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// No CA file was found on this machine.
    #[error(
        "no list of certificate authorities on this machine (looked at {looked})\nhint: install the package ca-certificates, or name a file with {option}"
    )]
    NoAuthorities {
        /// What names another file.
        option: &'static str,
        /// The places that were searched.
        looked: String,
    },
    /// The CA file cannot be used.
    #[error(
        "cannot use {path} as a list of certificate authorities: {why}\nhint: {option} names the file; without it the machine's own list is used"
    )]
    Authorities {
        /// What names the file.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// The error.
        why: String,
    },
    /// The TLS handshake failed. Nothing was sent.
    #[error("no TLS session with {peer}")]
    Tls {
        /// The server's URL.
        peer: String,
        /// The details.
        #[source]
        source: io::Error,
    },
    /// The connection broke, or the response ended early.
    #[error("the connection to {peer} broke")]
    Broken {
        /// The server's URL.
        peer: String,
        /// The cause.
        #[source]
        source: hyper::Error,
    },
    /// The request did not finish within its time limit.
    #[error("{peer} did not answer within {within:?} (timed out {phase})")]
    Deadline {
        /// The server's URL.
        peer: String,
        /// The time limit.
        within: Duration,
        /// The phase that the request had reached.
        phase: Phase,
    },
    /// The response exceeds the size limit.
    #[error("the answer of {peer} is longer than {ANSWER_BYTES_MAX} bytes")]
    TooLarge {
        /// The server's URL.
        peer: String,
    },
}

/// A request with an absolute URL.
pub type Ask = http::Request<Bytes>;

/// A response with any status.
pub type Answer = http::Response<Bytes>;

/// Parses a URL with scheme and host.
///
/// # Errors
/// [`HttpError::Url`].
pub fn address(text: &str) -> Result<Uri, HttpError> {
    let wrong = || HttpError::Url {
        url: escape::value(text, 200),
    };
    let uri: Uri = text.parse().map_err(|_| wrong())?;
    let known = [Some(&Scheme::HTTP), Some(&Scheme::HTTPS)].contains(&uri.scheme());
    // Refuse a user name and password, because they would appear in messages.
    let plain = uri
        .authority()
        .is_some_and(|authority| !authority.as_str().contains('@') && !authority.host().is_empty());
    match known && plain {
        true => Ok(uri),
        false => Err(wrong()),
    }
}

/// Returns the URL without its path, for messages.
pub fn server(uri: &Uri) -> String {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    format!("{}://{authority}", uri.scheme_str().unwrap_or("http"))
}

/// The value of the `Host` header, which is part of the signature. Leaves out the default port of the scheme.
fn host(uri: &Uri) -> &str {
    match (uri.scheme_str(), uri.port_u16()) {
        (Some("https"), Some(443)) | (Some("http"), Some(80)) => uri.host().unwrap_or_default(),
        _ => uri.authority().map_or("", |authority| authority.as_str()),
    }
}

/// Sends requests. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Http {
    dial: Dial,
    authorities: Authorities,
    tls: Arc<OnceCell<Tls>>,
}

#[derive(Clone)]
struct Tls(tokio_rustls::TlsConnector);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls(..)")
    }
}

impl Http {
    /// Creates a client.
    pub fn new(dial: Dial, authorities: Authorities) -> Http {
        Http {
            dial,
            authorities,
            tls: Arc::default(),
        }
    }

    /// Sends a request and returns the whole response. `connect` limits the time until there is a TCP connection, `within` the time for everything.
    ///
    /// # Errors
    /// [`HttpError`]. Any status is a response.
    pub async fn ask(
        &self,
        ask: Ask,
        connect: Duration,
        within: Duration,
    ) -> Result<Answer, HttpError> {
        let phase = AtomicU8::new(0);
        let peer = server(ask.uri());
        let exchange = async {
            let connection = self.open(ask.uri(), connect, &phase).await?;
            phase.store(2, Ordering::Relaxed);
            whole(connection.send(ask).await?, &peer).await
        };
        match tokio::time::timeout(within, exchange).await {
            Ok(result) => result,
            Err(_) => Err(HttpError::Deadline {
                peer,
                within,
                phase: match phase.load(Ordering::Relaxed) {
                    0 => Phase::Connect,
                    1 => Phase::Tls,
                    _ => Phase::Answer,
                },
            }),
        }
    }

    /// Opens a connection for one request. `within` limits the time until there is a TCP connection.
    ///
    /// # Errors
    /// [`HttpError`]. Nothing was sent.
    pub async fn connect(&self, uri: &Uri, within: Duration) -> Result<Connection, HttpError> {
        self.open(uri, within, &AtomicU8::new(0)).await
    }

    async fn open(
        &self,
        uri: &Uri,
        within: Duration,
        phase: &AtomicU8,
    ) -> Result<Connection, HttpError> {
        let peer = server(uri);
        let https = uri.scheme() == Some(&Scheme::HTTPS);
        let stream = tokio::time::timeout(within, self.dial.reach(uri));
        let stream = stream
            .await
            .unwrap_or_else(|_| {
                let why = format!("no answer within {within:?}");
                Err(io::Error::new(io::ErrorKind::TimedOut, why))
            })
            .map_err(|source| HttpError::Unreachable {
                peer: peer.clone(),
                source,
            })?;
        if !https {
            return Ok(Connection { peer, stream });
        }
        phase.store(1, Ordering::Relaxed);
        // Load the CA certificates when they are first needed. An endpoint without TLS needs none.
        let Tls(connector) = self
            .tls
            .get_or_try_init(|| async { self.authorities.connector().map(Tls) })
            .await?;
        let name = ServerName::try_from(proxy::name(uri).to_owned())
            .map_err(|_| HttpError::Url { url: peer.clone() })?;
        let stream = connector.connect(name, stream).await;
        let stream = stream.map_err(|source| HttpError::Tls {
            peer: peer.clone(),
            source,
        })?;
        let stream = Box::new(stream);
        Ok(Connection { peer, stream })
    }
}

/// An open connection, for one request.
pub struct Connection {
    peer: String,
    stream: Box<dyn Stream>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({})", self.peer)
    }
}

impl Connection {
    /// Sends the request. Returns as soon as the response begins.
    ///
    /// # Errors
    /// [`HttpError::Broken`].
    pub async fn send(self, ask: Ask) -> Result<http::Response<Incoming>, HttpError> {
        let broken = |source| HttpError::Broken {
            peer: self.peer.clone(),
            source,
        };
        let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
            .max_headers(HEADERS_MAX)
            .handshake(TokioIo::new(self.stream))
            .await
            .map_err(broken)?;
        // A connection error is reported to the caller that reads the response. The task ends with the response, or when that is dropped.
        tokio::spawn(connection);
        sender.send_request(prepare(ask)).await.map_err(broken)
    }
}

/// Creates the request in the form that is sent to the host.
fn prepare(ask: Ask) -> http::Request<Full<Bytes>> {
    let (mut parts, body) = ask.into_parts();
    let headers = &mut parts.headers;
    if let Ok(host) = HeaderValue::try_from(host(&parts.uri)) {
        headers.insert(HOST, host);
    }
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    headers
        .entry(USER_AGENT)
        .or_insert(HeaderValue::from_static(concat!(
            "quorate/",
            env!("CARGO_PKG_VERSION")
        )));
    parts.uri = parts
        .uri
        .path_and_query()
        .cloned()
        .map_or_else(|| Uri::from_static("/"), Uri::from);
    http::Request::from_parts(parts, Full::new(body))
}

async fn whole(answer: http::Response<Incoming>, peer: &str) -> Result<Answer, HttpError> {
    let (parts, mut incoming) = answer.into_parts();
    let mut body = Vec::new();
    while let Some(frame) = incoming.frame().await {
        let frame = frame.map_err(|source| HttpError::Broken {
            peer: peer.to_owned(),
            source,
        })?;
        if let Ok(data) = frame.into_data() {
            if body.len() + data.len() > ANSWER_BYTES_MAX {
                return Err(HttpError::TooLarge { peer: peer.into() });
            }
            body.extend_from_slice(&data);
        }
    }
    Ok(Answer::from_parts(parts, body.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_and_shown() {
        for (text, shown) in [
            (
                "https://ec2.eu-central-1.amazonaws.com",
                Some("https://ec2.eu-central-1.amazonaws.com"),
            ),
            (
                "http://127.0.0.1:5566/x?token=1",
                Some("http://127.0.0.1:5566"),
            ),
            ("http://[::1]/", Some("http://[::1]")),
            ("ftp://a", None),
            ("ec2.example", None),
            ("https://user:secret@ec2.example", None),
            ("", None),
        ] {
            let read = address(text).ok().map(|uri| server(&uri));
            assert_eq!(read.as_deref(), shown, "{text}");
        }
        let hosts = ["https://a:443", "https://a:80", "http://a:80", "http://a"];
        let hosts = hosts.map(|text| host(&address(text).unwrap()).to_owned());
        assert_eq!(hosts, ["a", "a:80", "a", "a"]);
    }
}
