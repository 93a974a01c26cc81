//! Clients for tests. Every wait has a generous limit, because a busy machine may be slow.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than any successful step takes.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for a future. Panics with `what` on a timeout.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("not within {PATIENCE:?}: {what}"),
    }
}

/// Polls until the condition is met.
pub async fn until<T: std::fmt::Debug>(
    what: &str,
    mut look: impl FnMut() -> T,
    so: impl Fn(&T) -> bool,
) -> T {
    let started = std::time::Instant::now();
    loop {
        let seen = look();
        if so(&seen) {
            return seen;
        }
        assert!(
            started.elapsed() < PATIENCE,
            "not within {PATIENCE:?}: {what}; last seen {seen:#?}"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A connection through the load balancer to a backend that sends its name and then echoes.
#[derive(Debug)]
pub struct Held {
    pub stream: TcpStream,
    pub backend: String,
}

impl Held {
    pub async fn open(address: SocketAddr) -> std::io::Result<Held> {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_all(b"hold\n").await?;
        let backend = line(&mut stream).await?;
        Ok(Held { stream, backend })
    }

    /// Checks that the connection still works.
    pub async fn alive(&mut self) -> std::io::Result<()> {
        self.stream.write_all(b"ping!").await?;
        let mut received = [0; 5];
        within("an echo", self.stream.read_exact(&mut received)).await?;
        assert_eq!(&received, b"ping!");
        Ok(())
    }

    /// Waits for the reset that follows the death of a backend.
    pub async fn reset(&mut self) {
        let mut byte = [0];
        match within("a reset", self.stream.read(&mut byte)).await {
            Err(err) => assert_eq!(err.kind(), std::io::ErrorKind::ConnectionReset, "{err}"),
            Ok(count) => panic!("{count} bytes instead of a reset"),
        }
    }
}

/// Opens many connections, one after the other.
pub async fn hold(address: SocketAddr, count: usize) -> Vec<Held> {
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(
            within("a connection", Held::open(address))
                .await
                .expect("served"),
        );
    }
    all
}

/// Reads one line, without its line break.
pub async fn line(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut text = String::new();
    loop {
        match within("a line", stream.read_u8()).await? {
            b'\n' => return Ok(text),
            byte => text.push(byte.into()),
        }
    }
}
