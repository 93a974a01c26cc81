//! Opens one TCP and TLS connection to one member. Errors show which step failed.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// How many of the member's first bytes are read before the connection is used. A SETTINGS frame is shorter.
const GREETING_BYTES: usize = 256;

/// The client certificate, and the CA that signed the member's certificate, as PEM.
///
/// In a kubeadm cluster: `etcd/ca.crt` with `etcd/healthcheck-client.crt` or `apiserver-etcd-client.crt` and their keys.
#[derive(Clone)]
pub struct Tls {
    /// The CA certificates, at least one. The member's certificate must chain to one of them.
    pub ca_pem: Vec<u8>,
    /// The client's certificate chain, leaf first.
    pub cert_pem: Vec<u8>,
    /// The private key of the leaf.
    pub key_pem: Vec<u8>,
}

// `{:?}` must not write the key to a log.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

/// The endpoint or the certificates cannot be used. Nothing was sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EndpointError {
    /// Not `http(s)://host:port`.
    #[error("expected an etcd endpoint like `https://127.0.0.1:2379`, found `{found}`: {why}")]
    Address {
        /// The given text.
        found: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// `https` without certificates, or `http` with them.
    #[error("the endpoint `{endpoint}` {why}")]
    Scheme {
        /// The given endpoint.
        endpoint: String,
        /// Which of the two errors it is.
        why: &'static str,
    },
    /// A part of [`Tls`] cannot be used.
    #[error(transparent)]
    Certificate(#[from] quorate_tls::Unusable),
}

/// Why no connection was established. No byte of a request was sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The name did not resolve, the port is closed, or there is no route.
    #[error("no TCP connection")]
    Tcp(#[source] io::Error),
    /// The TLS handshake failed: unknown CA, wrong name, expired certificate, not a TLS server, or the member refused our certificate. In the last
    /// case [`ConnectError::tls`] is an alert, or the member just closed the connection.
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    /// The peer did not respond, for example because its process is stopped or a firewall drops the packets.
    #[error("{phase} did not finish within {after:.1?}")]
    Silent {
        /// `TCP connect`, `TLS handshake` or `HTTP/2 greeting`.
        phase: &'static str,
        /// [`crate::Timeouts::connect`].
        after: Duration,
    },
}

impl ConnectError {
    /// The TLS error, if TLS was the cause.
    pub fn tls(&self) -> Option<&rustls::Error> {
        match self {
            ConnectError::Tls(source) => quorate_tls::cause(source),
            ConnectError::Tcp(_) | ConnectError::Silent { .. } => None,
        }
    }
}

pub(crate) fn tls_config(tls: &Tls) -> Result<rustls::ClientConfig, EndpointError> {
    let roots = quorate_tls::roots(&tls.ca_pem)?;
    let mut config = quorate_tls::authenticated_client(roots, &tls.cert_pem, &tls.key_pem)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Connects to its own address and ignores the URI that tonic passes. So the channel cannot balance over several members.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: Option<(tokio_rustls::TlsConnector, ServerName<'static>)>,
    pub(crate) within: Duration,
}

impl Connector {
    async fn dial(self) -> Result<TokioIo<Stream>, ConnectError> {
        let started = tokio::time::Instant::now();
        let silent = |phase| {
            move |_| ConnectError::Silent {
                phase,
                after: self.within,
            }
        };
        let tcp = tokio::time::timeout(
            self.within,
            TcpStream::connect((self.host.as_str(), self.port)),
        )
        .await
        .map_err(silent("TCP connect"))?
        .map_err(ConnectError::Tcp)?;
        // Small requests must not wait until the previous packet is acknowledged (Nagle's algorithm).
        tcp.set_nodelay(true).map_err(ConnectError::Tcp)?;
        let Some((connector, name)) = self.tls else {
            return Ok(TokioIo::new(Stream::Plain(tcp)));
        };
        let left = || self.within.saturating_sub(started.elapsed());
        let mut stream = tokio::time::timeout(left(), connector.connect(name, tcp))
            .await
            .map_err(silent("TLS handshake"))?
            .map_err(ConnectError::Tls)?;
        // With TLS 1.3 the client's handshake completes before the member has verified the client certificate. A refusal would then look like a
        // connection that broke during the call, and it would be unknown whether the call was executed. An HTTP/2 server sends the first frame, so
        // its first bytes prove that it accepted the certificate.
        let mut greeting = vec![0; GREETING_BYTES];
        let read = tokio::time::timeout(left(), stream.read(&mut greeting))
            .await
            .map_err(silent("HTTP/2 greeting"))?
            .map_err(ConnectError::Tls)?;
        if read == 0 {
            return Err(ConnectError::Tls(io::ErrorKind::UnexpectedEof.into()));
        }
        greeting.truncate(read);
        Ok(TokioIo::new(Stream::Tls {
            greeting,
            stream: Box::new(stream),
        }))
    }
}

impl tonic::codegen::Service<http::Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        Box::pin(self.clone().dial())
    }
}

/// A connection with or without TLS.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls {
        /// Bytes that were read while connecting. They are returned by the next reads.
        greeting: Vec<u8>,
        stream: Box<TlsStream<TcpStream>>,
    },
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_read(cx, buf),
            Stream::Tls { greeting, .. } if !greeting.is_empty() => {
                let part = greeting.len().min(buf.remaining());
                buf.put_slice(&greeting[..part]);
                greeting.drain(..part);
                Poll::Ready(Ok(()))
            }
            Stream::Tls { stream, .. } => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_write(cx, buf),
            Stream::Tls { stream, .. } => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_flush(cx),
            Stream::Tls { stream, .. } => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_shutdown(cx),
            Stream::Tls { stream, .. } => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
