//! An HTTP server on the hosts' bridge, which records what it gets. Start at [`Receiver::start`].

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use serde_json::Value;

/// The word that makes the URLs a secret.
pub const TOKEN: &str = "canary0token";

#[derive(Default)]
struct Log {
    /// The time, the last part of the path and the body of each accepted request.
    calls: Vec<(Instant, String, Value)>,
    /// So many messages are rejected next.
    rejects: usize,
}

pub struct Receiver {
    pub address: SocketAddr,
    log: Arc<Mutex<Log>>,
}

impl Receiver {
    /// Serves until the process ends.
    pub fn start(address: Ipv4Addr) -> Result<Self> {
        let listener = TcpListener::bind((address, 0))?;
        let own = Self {
            address: listener.local_addr()?,
            log: Arc::default(),
        };
        let log = own.log.clone();
        thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| drop(serve(&stream, &log)))
        });
        Ok(own)
    }

    pub fn url(&self, name: &str) -> String {
        format!("http://{}/{TOKEN}/{name}", self.address)
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("no holder panics")
    }

    /// Answers the next messages to `webhook` with an error.
    pub fn reject(&self, count: usize) {
        self.log().rejects = count;
    }

    pub fn rejects_left(&self) -> usize {
        self.log().rejects
    }

    /// The calls of one URL since then.
    pub fn calls(&self, name: &str, since: Instant) -> Vec<(Instant, Value)> {
        let log = self.log();
        let own = log
            .calls
            .iter()
            .filter(|(at, path, _)| path == name && *at >= since);
        own.map(|(at, _, body)| (*at, body.clone())).collect()
    }

    /// One field of each message to a URL since then.
    pub fn fields(&self, name: &str, since: Instant, pointer: &str) -> Vec<String> {
        let field = |body: &Value| {
            body.pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        self.calls(name, since)
            .iter()
            .map(|(_, body)| field(body))
            .collect()
    }
}

fn serve(mut stream: &TcpStream, log: &Mutex<Log>) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    let mut reader = BufReader::new(stream);
    let head = reader
        .by_ref()
        .lines()
        .take_while(|line| line.as_ref().is_ok_and(|line| !line.is_empty()));
    let head = head.collect::<io::Result<Vec<_>>>()?;
    let length = head.iter().find_map(|line| {
        line.to_lowercase()
            .strip_prefix("content-length: ")?
            .parse()
            .ok()
    });
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let path = head
        .first()
        .and_then(|line| line.split(' ').nth(1)?.strip_prefix(&format!("/{TOKEN}/")));
    let mut log = log.lock().expect("no holder panics");
    let status = match path {
        None => "404 Not Found",
        Some("webhook") if log.rejects > 0 => {
            log.rejects -= 1;
            "503 Service Unavailable"
        }
        Some(name) => {
            log.calls.push((
                Instant::now(),
                name.to_owned(),
                serde_json::from_slice(&body).unwrap_or_default(),
            ));
            "200 OK"
        }
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    )
}
