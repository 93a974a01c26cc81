//! Sends a request and reads the response, over a shared or a separate connection.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use tokio::sync::Mutex;

use crate::connect::{Body, Opened, PhaseTracker, Sender, Target};
use crate::{Credentials, KubeError, Kubeconfig, Phase};

/// The default size limit of a response, in bytes. A list of a few thousand pods is shorter.
pub(crate) const ANSWER_BYTES_MAX: usize = 32 << 20;

/// A client for one API server. Cheap to clone. Clones share a connection.
///
/// Each call takes `within`, its time limit including the time to connect. The server processes each request at most once:
/// like client-go, the client only sends one again if the server has provably not processed it, as after a GOAWAY. The
/// connection opens with the first call, and reopens after it broke or a call on it timed out.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    is_patient: bool,
    fallback: Option<Fallback>,
}

/// Returns a client with more rights, if there is one.
type Fallback = Arc<dyn Fn() -> Option<Client> + Send + Sync>;

pub(crate) struct Inner {
    pub(crate) target: Target,
    authorization: Option<HeaderValue>,
    pub(crate) namespace: String,
    kept: Mutex<Option<Sender>>,
    /// The server's certificate on the first shared connection.
    certificate: std::sync::OnceLock<Vec<u8>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("server", &self.inner.target.peer())
            .finish_non_exhaustive()
    }
}

/// An HTTP request to the API server.
#[derive(Debug, Clone)]
pub struct Request {
    /// The method.
    pub method: http::Method,
    /// The path and query. Starts with `/`, and is percent-encoded where needed.
    pub path: String,
    /// The content type of `body`. Without it no such header is sent.
    pub content_type: Option<&'static str>,
    /// The body. May be empty.
    pub body: Vec<u8>,
    /// The longest response that is accepted, in bytes.
    pub answer_bytes_max: usize,
    /// How much of each object the response contains.
    pub content: Content,
}

/// How much of each object to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Content {
    /// The whole object.
    #[default]
    Whole,
    /// Only its `metadata`. The server leaves out the rest.
    Metadata,
}

impl Content {
    fn accept(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Content::Whole => "application/json",
            Content::Metadata => "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
        })
    }
}

impl Request {
    /// A GET request that accepts responses of up to 32 MiB.
    pub fn get(path: impl Into<String>) -> Request {
        Request {
            method: http::Method::GET,
            path: path.into(),
            content_type: None,
            body: Vec::new(),
            answer_bytes_max: ANSWER_BYTES_MAX,
            content: Content::Whole,
        }
    }
}

/// An HTTP response with any status code.
#[derive(Debug, Clone)]
pub struct Response {
    /// The status code.
    pub status: http::StatusCode,
    /// The headers.
    pub headers: http::HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

impl Response {
    /// Whether authorization has denied the request. Admission control uses the same status with other words.
    fn lacks_permission(&self) -> bool {
        self.status == http::StatusCode::FORBIDDEN
            && String::from_utf8_lossy(&self.body).contains("forbidden: User \\\"")
    }
}

/// How long it took to open a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Name resolution and TCP.
    pub connect: Duration,
    /// The TLS handshake. Zero without TLS.
    pub tls: Duration,
    /// The address of the server.
    pub peer: SocketAddr,
}

/// A separate connection for a prober. It is never shared and never reopened. Dropping it closes it.
pub struct Connection {
    inner: Arc<Inner>,
    sender: Sender,
    timings: Timings,
    certificate: Option<Vec<u8>>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("timings", &self.timings)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client for the server in `config`. With `address`, it connects there instead of resolving the server's name, but still verifies the
    /// name in the certificate. This selects one of several API servers behind an endpoint. Sends nothing yet.
    ///
    /// # Errors
    /// [`KubeError::Request`] if the URL or the certificates cannot be used.
    pub fn new(config: &Kubeconfig, address: Option<SocketAddr>) -> Result<Client, KubeError> {
        let authorization = match &config.credentials {
            Credentials::Token(token) => {
                let mut value = HeaderValue::try_from(format!("Bearer {}", token.as_str()))
                    .map_err(|_| KubeError::Request {
                        why:
                            "the token in the kubeconfig has characters that are invalid in an HTTP header"
                                .to_owned(),
                    })?;
                value.set_sensitive(true);
                Some(value)
            }
            Credentials::None | Credentials::Certificate { .. } => None,
        };
        let target = Target::new(config, address)?;
        Ok(Client {
            is_patient: false,
            fallback: None,
            inner: Arc::new(Inner {
                target,
                authorization,
                namespace: config.namespace.clone(),
                kept: Mutex::new(None),
                certificate: std::sync::OnceLock::new(),
            }),
        })
    }

    /// Keeps the connection after a call has timed out, as client-go does. It only ends when it breaks, or its pings are not answered.
    #[must_use]
    pub fn patient(self) -> Client {
        Client {
            is_patient: true,
            ..self
        }
    }

    /// Sends each request for which this client's user has no permission again with the client that `fallback` returns. A request that admission
    /// control has denied is not repeated, and neither is a watch.
    #[must_use]
    pub fn or_if_forbidden(
        self,
        fallback: impl Fn() -> Option<Client> + Send + Sync + 'static,
    ) -> Client {
        Client {
            fallback: Some(Arc::new(fallback)),
            ..self
        }
    }

    fn reconnects_after(&self, error: &KubeError) -> bool {
        matches!(
            (error, self.is_patient),
            (KubeError::Broken { .. }, _) | (KubeError::Deadline { .. }, false)
        )
    }

    pub(crate) fn inner(&self) -> &Inner {
        &self.inner
    }

    /// Sends a request over the shared connection and returns the response, whatever its status code.
    ///
    /// # Errors
    /// See [`KubeError`]. Never returns [`KubeError::Status`].
    pub async fn raw(&self, request: Request, within: Duration) -> Result<Response, KubeError> {
        let began = tokio::time::Instant::now();
        let answer = self.send(&request, within).await?;
        let fallback = self.fallback.as_ref().filter(|_| answer.lacks_permission());
        match fallback.and_then(|fallback| fallback()) {
            Some(other) => {
                Box::pin(other.send(&request, within.saturating_sub(began.elapsed()))).await
            }
            None => Ok(answer),
        }
    }

    async fn send(&self, request: &Request, within: Duration) -> Result<Response, KubeError> {
        let progress = PhaseTracker::default();
        let call = async {
            let (answer, sender) = self.inner.exchange_shared(request, &progress).await?;
            let answer = self.inner.read(answer, request.answer_bytes_max).await?;
            // Return an HTTP/1.1 connection only now, because it carries one request at a time. An HTTP/2 connection was never taken.
            if let Sender::Http1(_) = sender {
                *self.inner.kept.lock().await = Some(sender);
            }
            Ok(answer)
        };
        let result = self.inner.limit(within, &progress, call).await;
        if result
            .as_ref()
            .is_err_and(|error| self.reconnects_after(error))
        {
            self.inner.drop_shared();
        }
        result
    }

    /// Drops the shared connection, so that the next call opens a new one. Calls and watches in progress are not affected.
    pub async fn forget(&self) {
        *self.inner.kept.lock().await = None;
    }

    /// The certificate that the server showed for the first call, as DER. `None` before that, and without TLS.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.inner.certificate.get().map(Vec::as_slice)
    }

    /// Opens a separate connection.
    ///
    /// # Errors
    /// [`KubeError::Unreachable`], [`KubeError::Tls`], [`KubeError::Deadline`], [`KubeError::Broken`].
    pub async fn open(&self, within: Duration) -> Result<Connection, KubeError> {
        let progress = PhaseTracker::default();
        let Opened {
            sender,
            timings,
            certificate,
        } = self
            .inner
            .limit(within, &progress, self.inner.target.open(&progress))
            .await?;
        Ok(Connection {
            inner: self.inner.clone(),
            sender,
            timings,
            certificate,
        })
    }

    /// Sends a request over the shared connection and returns the response without reading its body. `within` is the time limit for the headers.
    pub(crate) async fn begin(
        &self,
        request: Request,
        within: Duration,
    ) -> Result<(http::Response<Incoming>, Sender), KubeError> {
        let progress = PhaseTracker::default();
        let call = self.inner.exchange_shared(&request, &progress);
        let result = self.inner.limit(within, &progress, call).await;
        if result
            .as_ref()
            .is_err_and(|error| self.reconnects_after(error))
        {
            self.inner.drop_shared();
        }
        result
    }
}

impl Connection {
    /// How long it took to open this connection.
    pub fn timings(&self) -> Timings {
        self.timings
    }

    /// The server's certificate, as DER. `None` without TLS. This is the only way to learn which certificate the server uses: after its file was
    /// replaced, it may still use the old one.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.certificate.as_deref()
    }

    /// Sends a request and returns the response, whatever its status code.
    ///
    /// # Errors
    /// See [`KubeError`]. Never returns [`KubeError::Status`].
    pub async fn raw(&mut self, request: Request, within: Duration) -> Result<Response, KubeError> {
        let progress = PhaseTracker::default();
        let inner = &self.inner;
        let sender = &mut self.sender;
        let call = async {
            let answer = inner
                .exchange(sender, inner.prepare(&request)?, &progress)
                .await?;
            inner.read(answer, request.answer_bytes_max).await
        };
        inner.limit(within, &progress, call).await
    }
}

impl Inner {
    pub(crate) async fn limit<T>(
        &self,
        within: Duration,
        progress: &PhaseTracker,
        call: impl Future<Output = Result<T, KubeError>>,
    ) -> Result<T, KubeError> {
        match tokio::time::timeout(within, call).await {
            Ok(result) => result,
            Err(_) => Err(KubeError::Deadline {
                peer: self.target.peer(),
                within,
                phase: progress.phase(),
            }),
        }
    }

    /// Drops the shared connection without waiting for the lock. If another call holds the lock, it is already opening a new connection, and waiting
    /// would exceed the deadline.
    fn drop_shared(&self) {
        if let Ok(mut kept) = self.kept.try_lock() {
            *kept = None;
        }
    }

    pub(crate) fn prepare(&self, request: &Request) -> Result<http::Request<Body>, KubeError> {
        let refused = |why: &str| KubeError::Request {
            why: format!(
                "path `{}` {why}",
                quorate_base::escape::value(&request.path, 200)
            ),
        };
        if !request.path.starts_with('/') {
            return Err(refused("does not begin with `/`"));
        }
        let uri = http::Uri::builder()
            .scheme(self.target.scheme)
            .authority(self.target.authority.as_str())
            .path_and_query(format!("{}{}", self.target.prefix, request.path))
            .build()
            .map_err(|_| refused("is no path"))?;
        let mut prepared = http::Request::new(Body::new(Bytes::copy_from_slice(&request.body)));
        *prepared.method_mut() = request.method.clone();
        *prepared.uri_mut() = uri;
        let headers = prepared.headers_mut();
        headers.insert(ACCEPT, request.content.accept());
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION"))),
        );
        if let Some(content_type) = request.content_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        if let Some(authorization) = &self.authorization {
            headers.insert(AUTHORIZATION, authorization.clone());
        }
        Ok(prepared)
    }

    /// Returns the shared connection, or opens a new one if there is none or it has ended. An HTTP/1.1 connection is removed from the slot.
    async fn take_shared(&self, progress: &PhaseTracker) -> Result<Sender, KubeError> {
        let mut kept = self.kept.lock().await;
        match kept.take() {
            Some(Sender::Http2(sender)) if !sender.is_closed() => {
                *kept = Some(Sender::Http2(sender.clone()));
                return Ok(Sender::Http2(sender));
            }
            Some(Sender::Http1(mut sender)) => {
                if sender.ready().await.is_ok() {
                    return Ok(Sender::Http1(sender));
                }
            }
            Some(Sender::Http2(_)) | None => {}
        }
        // Keep the lock while connecting, so that concurrent callers share the new connection instead of opening one each.
        let Opened {
            sender,
            certificate,
            ..
        } = self.target.open(progress).await?;
        if let Some(certificate) = certificate {
            self.certificate.get_or_init(|| certificate);
        }
        if let Sender::Http2(sender) = &sender {
            *kept = Some(Sender::Http2(sender.clone()));
        }
        Ok(sender)
    }

    /// Sends a request over the shared connection. If that ends before the server has taken the request, a new connection gets it.
    async fn exchange_shared(
        &self,
        request: &Request,
        progress: &PhaseTracker,
    ) -> Result<(http::Response<Incoming>, Sender), KubeError> {
        let attempt = || async {
            let prepared = self.prepare(request)?;
            let mut sender = self.take_shared(progress).await?;
            let answer = self.exchange(&mut sender, prepared, progress).await?;
            Ok((answer, sender))
        };
        match attempt().await {
            Err(KubeError::Broken { sent: false, .. }) => {
                self.drop_shared();
                attempt().await
            }
            result => result,
        }
    }

    async fn exchange(
        &self,
        sender: &mut Sender,
        mut request: http::Request<Body>,
        progress: &PhaseTracker,
    ) -> Result<http::Response<Incoming>, KubeError> {
        let unsent = |source| self.target.broken(false, source);
        let result = match sender {
            Sender::Http1(sender) => {
                // HTTP/1.1 needs only the path in the request line, and the authority in a header.
                let path = request
                    .uri()
                    .path_and_query()
                    .cloned()
                    .expect("built with a path");
                *request.uri_mut() = path.into();
                let host = HeaderValue::try_from(self.target.authority.as_str())
                    .expect("an authority is a valid header");
                request.headers_mut().insert(HOST, host);
                sender.ready().await.map_err(unsent)?;
                progress.enter(Phase::Answer);
                sender.try_send_request(request).await
            }
            Sender::Http2(sender) => {
                sender.ready().await.map_err(unsent)?;
                progress.enter(Phase::Answer);
                sender.try_send_request(request).await
            }
        };
        result.map_err(|mut err| {
            // hyper returns the request if no part of it was written.
            let is_written = err.take_message().is_none();
            let err = err.into_error();
            self.target.broken(is_written && !is_declined(&err), err)
        })
    }

    pub(crate) async fn read(
        &self,
        answer: http::Response<Incoming>,
        bytes_max: usize,
    ) -> Result<Response, KubeError> {
        let (parts, mut body) = answer.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|source| self.target.broken(true, source))?;
            if let Ok(data) = frame.into_data() {
                if bytes.len() + data.len() > bytes_max {
                    return Err(KubeError::TooLarge {
                        peer: self.target.peer(),
                        bytes_max,
                    });
                }
                bytes.extend_from_slice(&data);
            }
        }
        Ok(Response {
            status: parts.status,
            headers: parts.headers,
            body: bytes.into(),
        })
    }
}

/// Whether the server has declared that it did not process the request (RFC 9113, section 8.7). `h2` only reports a GOAWAY for streams above the
/// last one that the server accepted.
fn is_declined(err: &hyper::Error) -> bool {
    let cause = std::error::Error::source(err).and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.is_some_and(|cause| {
        let expected = match cause.is_go_away() {
            true => h2::Reason::NO_ERROR,
            false => h2::Reason::REFUSED_STREAM,
        };
        cause.is_remote() && cause.reason() == Some(expected)
    })
}
