//! Opens one connection with TCP, TLS and HTTP, and measures each step.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_tls::Unusable;
use rustls_pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::Instant;

use crate::client::Timings;
use crate::dial::first_to_accept;
use crate::{Credentials, KubeError, Kubeconfig, Phase, TlsReason};

/// How often a connection with open streams is pinged, and how long a ping may stay unanswered. Calls have deadlines, so this is for watches. Without
/// it they would stay on a dead connection until TCP gives up (15 minutes).
const PING_EVERY: Duration = Duration::from_secs(5);
const PING_ANSWER: Duration = Duration::from_secs(5);

pub(crate) type Body = Full<Bytes>;

/// The handle for sending requests on an open connection.
pub(crate) enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

/// A connection that was just opened.
pub(crate) struct Opened {
    pub(crate) sender: Sender,
    pub(crate) timings: Timings,
    /// The server's certificate, as DER. `None` without TLS.
    pub(crate) certificate: Option<Vec<u8>>,
}

/// Where to connect, and the expected TLS identity.
pub(crate) struct Target {
    /// `host:port` from the kubeconfig, for the Host header and for messages.
    pub(crate) authority: String,
    pub(crate) scheme: &'static str,
    /// A path prefix for servers behind a proxy, without a trailing slash.
    pub(crate) prefix: String,
    host: String,
    port: u16,
    address: Option<SocketAddr>,
    tls: Option<(tokio_rustls::TlsConnector, ServerName<'static>)>,
}

/// The phase that a call has reached. It can still be read after the call timed out.
#[derive(Default)]
pub(crate) struct PhaseTracker(AtomicU8);

impl PhaseTracker {
    pub(crate) fn enter(&self, phase: Phase) {
        self.0.store(phase as u8, Ordering::Relaxed);
    }

    pub(crate) fn phase(&self) -> Phase {
        match self.0.load(Ordering::Relaxed) {
            0 => Phase::Connect,
            1 => Phase::Tls,
            _ => Phase::Answer,
        }
    }
}

impl Target {
    pub(crate) fn new(
        config: &Kubeconfig,
        address: Option<SocketAddr>,
    ) -> Result<Target, KubeError> {
        let refused = |why: &str| KubeError::Request {
            why: format!(
                "the kubeconfig's server `{}` {why}",
                quorate_base::escape::value(&config.server, 200)
            ),
        };
        let uri: http::Uri = config.server.parse().map_err(|_| refused("is not a URL"))?;
        let scheme = match uri.scheme_str() {
            Some("https") => "https",
            Some("http") => "http",
            _ => return Err(refused("starts with neither `https://` nor `http://`")),
        };
        let host = uri
            .host()
            .filter(|h| !h.is_empty())
            .ok_or_else(|| refused("names no host"))?;
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let port = uri
            .port_u16()
            .unwrap_or(if scheme == "https" { 443 } else { 80 });
        let tls = if scheme == "https" {
            let name = config
                .tls_server_name
                .clone()
                .unwrap_or_else(|| host.clone());
            let name =
                ServerName::try_from(name).map_err(|_| refused("has no valid TLS server name"))?;
            Some((
                tokio_rustls::TlsConnector::from(Arc::new(tls_config(config)?)),
                name,
            ))
        } else {
            None
        };
        let authority = uri
            .authority()
            .expect("a URI with a host has an authority")
            .to_string();
        Ok(Target {
            authority,
            scheme,
            prefix: uri.path().trim_end_matches('/').to_owned(),
            host,
            port,
            address,
            tls,
        })
    }

    /// The server's address for messages.
    pub(crate) fn peer(&self) -> String {
        match self.address {
            Some(address) => format!("{} ({address})", self.authority),
            None => self.authority.clone(),
        }
    }

    pub(crate) async fn open(&self, progress: &PhaseTracker) -> Result<Opened, KubeError> {
        let unreachable = |source| KubeError::Unreachable {
            peer: self.peer(),
            source,
        };
        progress.enter(Phase::Connect);
        let started = Instant::now();
        let tcp = match self.address {
            Some(address) => TcpStream::connect(address).await,
            None => {
                let found = lookup_host((self.host.as_str(), self.port)).await;
                let addresses: Vec<SocketAddr> = found.map_err(unreachable)?.collect();
                first_to_accept(addresses).await
            }
        };
        let tcp = tcp.map_err(unreachable)?;
        // Small requests must not wait until the previous packet is acknowledged (Nagle's algorithm).
        tcp.set_nodelay(true).map_err(unreachable)?;
        let peer = tcp.peer_addr().map_err(unreachable)?;
        let connect = started.elapsed();
        let Some((connector, name)) = &self.tls else {
            let sender = self.http1(TokioIo::new(tcp)).await?;
            return Ok(Opened {
                sender,
                timings: Timings {
                    connect,
                    tls: Duration::ZERO,
                    peer,
                },
                certificate: None,
            });
        };
        progress.enter(Phase::Tls);
        let started = Instant::now();
        let stream = connector
            .connect(name.clone(), tcp)
            .await
            .map_err(|source| KubeError::Tls {
                peer: self.peer(),
                reason: TlsReason::of(&source),
                source,
            })?;
        let timings = Timings {
            connect,
            tls: started.elapsed(),
            peer,
        };
        let chain = stream.get_ref().1.peer_certificates();
        let certificate = chain.and_then(|chain| Some(chain.first()?.to_vec()));
        let speaks_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        let io = TokioIo::new(stream);
        let sender = if speaks_http2 {
            self.http2(io).await?
        } else {
            self.http1(io).await?
        };
        Ok(Opened {
            sender,
            timings,
            certificate,
        })
    }

    /// Opens a connection that speaks HTTP/1.1, and can be upgraded to another protocol.
    pub(crate) async fn open_upgradable(&self) -> Result<http1::SendRequest<Body>, KubeError> {
        let unreachable = |source| KubeError::Unreachable {
            peer: self.peer(),
            source,
        };
        let (Some((connector, name)), Some(address)) = (&self.tls, self.address) else {
            return Err(KubeError::Request {
                why: "an upgrade needs TLS and an address".to_owned(),
            });
        };
        let tcp = TcpStream::connect(address).await.map_err(unreachable)?;
        let mut config = rustls::ClientConfig::clone(connector.config());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let connecting =
            tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name.clone(), tcp);
        let stream = connecting.await.map_err(|source| KubeError::Tls {
            peer: self.peer(),
            reason: TlsReason::of(&source),
            source,
        })?;
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|source| self.broken(false, source))?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    async fn http1<I>(&self, io: I) -> Result<Sender, KubeError>
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        let (sender, connection) = http1::handshake(io)
            .await
            .map_err(|source| self.broken(false, source))?;
        // A connection error is reported to the caller that waits for a response. The task ends when all senders are dropped.
        tokio::spawn(connection);
        Ok(Sender::Http1(sender))
    }

    async fn http2<I>(&self, io: I) -> Result<Sender, KubeError>
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_ANSWER)
            .handshake(io)
            .await
            .map_err(|source| self.broken(false, source))?;
        tokio::spawn(connection);
        Ok(Sender::Http2(sender))
    }

    pub(crate) fn broken(&self, sent: bool, source: hyper::Error) -> KubeError {
        KubeError::Broken {
            peer: self.peer(),
            sent,
            source,
        }
    }
}

fn tls_config(config: &Kubeconfig) -> Result<rustls::ClientConfig, KubeError> {
    let refused = |Unusable { what, why }| KubeError::Request {
        why: format!("the {what} in the kubeconfig is not usable: {why}"),
    };
    let roots = quorate_tls::roots(&config.ca_pem).map_err(refused)?;
    let mut tls = match &config.credentials {
        Credentials::Certificate { cert_pem, key_pem } => {
            quorate_tls::authenticated_client(roots, cert_pem, key_pem).map_err(refused)?
        }
        Credentials::None | Credentials::Token(_) => quorate_tls::client(roots),
    };
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(tls)
}
