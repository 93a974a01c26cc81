//! Reads the status of the load balancer on this host from its admin socket.

use std::{io, net::SocketAddr, path::Path, time::Duration};

use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
    time::timeout,
};

/// Maximum length of the status line, in bytes. A status with the maximum number of backends has a tenth of this.
const LINE_BYTES_MAX: u64 = 256 << 10;

/// The default path of the socket, unless the load balancer's configuration contains another one.
pub(crate) const SOCKET: &str = "/run/quorate/lb.sock";

/// The backends of a running load balancer.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Status {
    /// The backends in its configuration, and removed ones that still have open connections.
    pub(crate) backends: Vec<Backend>,
}

/// One backend.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Backend {
    /// Its name.
    pub(crate) name: String,
    /// The address on which it listens.
    pub(crate) address: SocketAddr,
    /// Its state according to the load balancer.
    pub(crate) state: String,
    /// It was drained manually.
    #[serde(default)]
    pub(crate) drained: bool,
    /// It was removed from the configuration.
    #[serde(default)]
    pub(crate) leaving: bool,
    /// Number of open connections.
    #[serde(default)]
    pub(crate) connections: u32,
}

impl Backend {
    /// Whether it gets new connections.
    pub(crate) fn serves(&self) -> bool {
        self.state == "up" && !self.drained && !self.leaving
    }

    /// Whether it is only suspected to be dead. One late response is enough for that. New connections go to other backends, and within a second the
    /// load balancer decides whether it is dead.
    pub(crate) fn suspected(&self) -> bool {
        self.state == "suspect" && !self.drained && !self.leaving
    }
}

/// Reads the status from the load balancer with that socket.
///
/// # Errors
/// If it does not respond in time, or its response is not a status.
pub(crate) async fn status(socket: &Path, within: Duration) -> io::Result<Status> {
    timeout(within, ask(socket))
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

async fn ask(socket: &Path) -> io::Result<Status> {
    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all(b"{\"do\":\"status\"}\n").await?;
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX))
        .read_line(&mut line)
        .await?;
    parse(&line)
}

fn parse(line: &str) -> io::Result<Status> {
    serde_json::from_str(line).map_err(|err| io::Error::new(io::ErrorKind::InvalidData, err))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// A socket of a load balancer that returns the given status until this value is dropped.
    pub(crate) struct Answering {
        pub(crate) status: Arc<Mutex<String>>,
        task: tokio::task::JoinHandle<()>,
    }

    impl Drop for Answering {
        fn drop(&mut self) {
            self.task.abort();
        }
    }

    pub(crate) fn answering(socket: &Path, status: &str) -> Answering {
        std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
        let listener = tokio::net::UnixListener::bind(socket).unwrap();
        let status = Arc::new(Mutex::new(status.to_owned()));
        let told = status.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let mut asked = String::new();
                if stream.read_line(&mut asked).await.is_ok() {
                    assert_eq!(asked, "{\"do\":\"status\"}\n");
                    let answer = told.lock().unwrap().clone();
                    let _ = stream.write_all(format!("{answer}\n").as_bytes()).await;
                }
            }
        });
        Answering { status, task }
    }

    pub(crate) const STATUS: &str = r#"{"answer":"status","version":"1","backends":[
        {"name":"cp-1","address":"10.0.0.1:6443","state":"up","drained":false,"connections":7},
        {"name":"cp-2","address":"10.0.0.2:6443","state":"dead"},
        {"name":"cp-5","address":"10.0.0.5:6443","state":"suspect"},
        {"name":"cp-4","address":"10.0.0.4:6443","state":"up","drained":true},
        {"name":"cp-3","address":"10.0.0.3:6443","state":"up","leaving":true,"connections":2}]}"#;

    #[tokio::test]
    async fn what_is_told_and_by_whom_it_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("lb.sock");
        let soon = Duration::from_secs(5);
        let err = status(&socket, soon).await.unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::NotFound);
        let balancer = answering(&socket, &STATUS.replace('\n', ""));
        let told = status(&socket, soon).await.unwrap();
        let serving: Vec<&str> = told
            .backends
            .iter()
            .filter(|backend| backend.serves())
            .map(|backend| backend.name.as_str())
            .collect();
        assert_eq!(serving, ["cp-1"]);
        assert_eq!(told.backends[4].connections, 2);
        *balancer.status.lock().unwrap() = r#"{"answer":"refused","why":"x"}"#.into();
        let err = status(&socket, soon).await.unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::InvalidData);
    }
}
