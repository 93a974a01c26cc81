//! `GET /readyz` on a separate connection, which is kept open between requests. Start at [`Asker::ask`].

use http::Request;
use http::header::{HOST, USER_AGENT};
use http_body_util::{BodyExt, Empty};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::link::{Protocol, Target, dial};

/// How much of a response body is read, in bytes. A failing `/readyz` lists its checks there.
const BODY_MAX: usize = 1024;

/// The result of a request.
#[derive(Debug)]
pub(crate) enum Readyz {
    /// The HTTP status, and the first part of the body.
    Said(u16, Vec<u8>),
    /// No response in time.
    Unanswered,
    /// The connection could not be opened, or it broke.
    Broken(String),
}

/// Sends `/readyz` requests to one backend.
#[derive(Debug)]
pub(crate) struct Asker {
    target: Target,
    kept: Option<OpenConnection>,
}

#[derive(Debug)]
struct OpenConnection {
    requests: SendRequest<Empty<Bytes>>,
    driver: AbortHandle,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Asker {
    pub(crate) fn new(target: Target) -> Asker {
        Asker { target, kept: None }
    }

    /// Sends one request. `readyz_timeout` limits the total time, including a new connection.
    pub(crate) async fn ask(&mut self) -> Readyz {
        match timeout(self.target.health.readyz_timeout, self.attempt()).await {
            Ok(Ok((code, body))) => Readyz::Said(code, body),
            Ok(Err(why)) => Readyz::Broken(why),
            Err(_) => Readyz::Unanswered,
        }
    }

    async fn attempt(&mut self) -> Result<(u16, Vec<u8>), String> {
        // The backend may have closed the connection since the last request. That says nothing about its health, so retry on a new one.
        if let Some(kept) = self.kept.take()
            && let Ok(answer) = self.over(kept).await
        {
            return Ok(answer);
        }
        let kept = self.open().await?;
        self.over(kept).await
    }

    async fn open(&self) -> Result<OpenConnection, String> {
        let stream = dial(&self.target, Protocol::Http1)
            .await
            .map_err(|err| err.words().to_owned())?;
        let (requests, connection) = handshake(TokioIo::new(stream))
            .await
            .map_err(|err| format!("HTTP: {err}"))?;
        // The next request notices if the connection has ended.
        let driver = tokio::spawn(async move { drop(connection.await) }).abort_handle();
        Ok(OpenConnection { requests, driver })
    }

    async fn over(&mut self, mut kept: OpenConnection) -> Result<(u16, Vec<u8>), String> {
        let text = |err: hyper::Error| format!("HTTP: {err}");
        kept.requests.ready().await.map_err(text)?;
        let request = Request::get("/readyz")
            .header(HOST, authority(&self.target.health.server_name))
            .header(
                USER_AGENT,
                concat!("quorate-lb/", env!("CARGO_PKG_VERSION")),
            )
            .body(Empty::new())
            .map_err(|err| format!("HTTP: {err}"))?;
        let response = kept.requests.send_request(request).await.map_err(text)?;
        let code = response.status().as_u16();
        let mut body = response.into_body();
        let mut read = Vec::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(text)?.into_data() else {
                continue;
            };
            let room = BODY_MAX - read.len();
            read.extend_from_slice(&data[..data.len().min(room)]);
            if data.len() > room {
                // The rest is not worth reading, so the connection is closed instead of kept.
                return Ok((code, read));
            }
        }
        self.kept = Some(kept);
        Ok((code, read))
    }
}

/// A server name as a `Host`: IPv6 addresses need brackets.
fn authority(server_name: &str) -> String {
    if server_name.contains(':') {
        format!("[{server_name}]")
    } else {
        server_name.to_owned()
    }
}
