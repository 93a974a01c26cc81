//! The [`Client`] for one member over one channel, and how it sends calls.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use quorate_base::escape;
use rustls_pki_types::ServerName;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use crate::connect::{Connector, tls_config};
use crate::{EndpointError, EtcdError, Tls};

/// The largest response that is accepted, in bytes. A member list or a range of a few thousand Kubernetes objects stays below it. A larger response
/// is an error.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// Time limits for a connection. Calls have their own deadlines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// For name resolution, TCP and TLS together.
    pub connect: Duration,
    /// How often an HTTP/2 ping is sent while calls are open. etcd closes connections that ping more often than its `--grpc-keepalive-min-time` (5
    /// s).
    pub ping_every: Duration,
    /// How long a ping may stay unanswered before the connection is closed.
    pub ping_answer: Duration,
}

impl Default for Timeouts {
    /// 2 s to connect (a reachable member takes milliseconds), and a ping every 10 s that must be answered within 5 s.
    fn default() -> Self {
        Timeouts {
            connect: Duration::from_secs(2),
            ping_every: Duration::from_secs(10),
            ping_answer: Duration::from_secs(5),
        }
    }
}

/// A client for one member. Cheap to clone. Clones share the connection, which opens with the first call and reopens after a failure.
///
/// The client never retries: it sends each call at most once. Each call takes `within`, its time limit, which is also sent to the member. After that
/// time the call returns [`EtcdError::Deadline`].
#[derive(Clone)]
pub struct Client {
    pub(crate) endpoint: Arc<str>,
    channel: Channel,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("endpoint", &self.endpoint)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client for the member at `endpoint`, for example `https://127.0.0.1:2379`. Sends nothing yet. Must be called inside a tokio runtime.
    ///
    /// The member's certificate must contain the endpoint's host name or address. kubeadm's certificates contain 127.0.0.1, localhost, and the node's
    /// name and address. `tls` is required for `https` and refused for `http`, which is for tests.
    ///
    /// # Errors
    /// When the endpoint or the PEM cannot be used.
    pub fn connect(
        endpoint: &str,
        tls: Option<&Tls>,
        timeouts: Timeouts,
    ) -> Result<Client, EndpointError> {
        let refused = |why| EndpointError::Address {
            found: escape::value(endpoint, 200),
            why,
        };
        let uri: http::Uri = endpoint.parse().map_err(|_| refused("it is not a URL"))?;
        let scheme = |why| EndpointError::Scheme {
            endpoint: endpoint.to_owned(),
            why,
        };
        let tls = match (uri.scheme_str(), tls) {
            (Some("https"), Some(tls)) => Some(tls_config(tls)?),
            (Some("http"), None) => None,
            (Some("https"), None) => return Err(scheme("needs certificates")),
            (Some("http"), Some(_)) => {
                return Err(scheme(
                    "would not use the certificates given; write `https`",
                ));
            }
            _ => return Err(refused("it starts with neither `https://` nor `http://`")),
        };
        if uri.path_and_query().is_some_and(|p| p.as_str() != "/") {
            return Err(refused("it has a path"));
        }
        let host = uri
            .host()
            .filter(|h| !h.is_empty())
            .ok_or_else(|| refused("it names no host"))?;
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let port = uri.port_u16().ok_or_else(|| refused("it names no port"))?;
        let tls = match tls {
            Some(config) => {
                let name = ServerName::try_from(host.clone())
                    .map_err(|_| refused("its host is not a valid TLS server name"))?;
                Some((tokio_rustls::TlsConnector::from(Arc::new(config)), name))
            }
            None => None,
        };
        // tonic requires its own TLS configuration for an https target, but here the connector does TLS. So the target is http, and `origin` sets the
        // real scheme.
        let target = format!(
            "http://{}",
            uri.authority().expect("a URI with a host has an authority")
        );
        let channel = Endpoint::from_shared(target)
            .map_err(|_| refused("it is not a URL"))?
            .origin(uri)
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .expect("our own name is a valid header")
            .http2_keep_alive_interval(timeouts.ping_every)
            .keep_alive_timeout(timeouts.ping_answer)
            .connect_with_connector_lazy(Connector {
                host,
                port,
                tls,
                within: timeouts.connect,
            });
        Ok(Client {
            endpoint: endpoint.into(),
            channel,
        })
    }

    /// The endpoint of this client.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Sends one request and returns one response. `call` is the path of the gRPC method. Errors contain it too.
    pub(crate) async fn unary<Q, A>(
        &self,
        call: &'static str,
        request: Q,
        within: Duration,
    ) -> Result<A, EtcdError>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let started = Instant::now();
        let mut request = tonic::Request::new(request);
        request.set_timeout(within);
        let mut grpc = self.grpc();
        let answer = async {
            grpc.ready()
                .await
                .map_err(|err| tonic::Status::from_error(err.into()))?;
            grpc.unary(
                request,
                PathAndQuery::from_static(call),
                tonic_prost::ProstCodec::<Q, A>::default(),
            )
            .await
        };
        match tokio::time::timeout(within, answer).await {
            Err(_) => Err(EtcdError::deadline(&self.endpoint, call, within)),
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(EtcdError::from_status(
                &self.endpoint,
                call,
                started.elapsed(),
                &status,
            )),
        }
    }

    /// Sends one request and returns a stream of responses. `within` limits the time until the stream starts.
    pub(crate) async fn streaming<Q, A>(
        &self,
        call: &'static str,
        request: Q,
        within: Duration,
    ) -> Result<tonic::Streaming<A>, EtcdError>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let started = Instant::now();
        let mut grpc = self.grpc();
        let answer = async {
            grpc.ready()
                .await
                .map_err(|err| tonic::Status::from_error(err.into()))?;
            grpc.server_streaming(
                tonic::Request::new(request),
                PathAndQuery::from_static(call),
                tonic_prost::ProstCodec::<Q, A>::default(),
            )
            .await
        };
        match tokio::time::timeout(within, answer).await {
            Err(_) => Err(EtcdError::deadline(&self.endpoint, call, within)),
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(EtcdError::from_status(
                &self.endpoint,
                call,
                started.elapsed(),
                &status,
            )),
        }
    }

    fn grpc(&self) -> tonic::client::Grpc<Channel> {
        tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn malformed(&self, call: &'static str, why: &'static str) -> EtcdError {
        EtcdError::Malformed {
            endpoint: self.endpoint.to_string(),
            call,
            why,
        }
    }
}
