//! As much of S3 as the client uses, in this process, with faults. The live scenario `offsite` runs the same client against moto.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard},
};

use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Request, Response,
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use quorate_aws::{Dial, Stream};

pub const TOKEN: &str = "session-token-canary";

/// What happens to the upload of a part.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    None,
    Disconnect,
    Hang,
    Refuse(u16, &'static str),
}

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The parts of the unfinished upload, by number.
    pub parts: BTreeMap<String, Bytes>,
    /// One for each upload of a part. The last one stays.
    pub faults: Vec<Fault>,
    /// Objects with this in their keys are in cold storage.
    pub archived: Option<String>,
    pub methods: Vec<Method>,
}

#[derive(Clone, Default)]
pub struct Server(Arc<Mutex<State>>);

impl Server {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn dial(&self) -> Dial {
        let server = self.clone();
        Dial::of(move |_, _| {
            let (near, far) = tokio::io::duplex(1 << 20);
            let server = server.clone();
            let service = service_fn(move |request| server.clone().answer(request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(far), service));
            Box::pin(async { Ok(Box::new(near) as Box<dyn Stream>) })
        })
    }

    async fn answer(
        self,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let key = head
            .uri
            .path()
            .trim_start_matches("/backups")
            .trim_start_matches('/');
        let query = head.uri.query().unwrap_or_default();
        let part = query
            .split('&')
            .find_map(|one| one.strip_prefix("partNumber="));
        let fault = {
            let mut state = self.state();
            state.methods.push(head.method.clone());
            match (part, state.faults.as_slice()) {
                _ if state
                    .archived
                    .as_ref()
                    .is_some_and(|name| key.contains(name)) =>
                {
                    Fault::Refuse(403, "InvalidObjectState")
                }
                (None, _) | (_, []) => Fault::None,
                (_, [last]) => *last,
                _ => state.faults.remove(0),
            }
        };
        let reply = Response::builder().header("etag", "\"1\"");
        let done = |reply: hyper::http::response::Builder, body: Vec<u8>| {
            Ok(reply.body(body.into()).unwrap())
        };
        match fault {
            Fault::None => {}
            Fault::Disconnect => return Err("disconnected"),
            Fault::Hang => match std::future::pending::<Infallible>().await {},
            Fault::Refuse(status, code) => {
                let error = format!(
                    "<Error><Code>{code}</Code><Message>no\u{9b}</Message><Token-0>{TOKEN}</Token-0></Error>"
                );
                return done(reply.status(status), error.into());
            }
        }
        let mut state = self.state();
        let text = match (head.method.as_str(), part) {
            ("POST", _) if query.starts_with("uploads") => {
                "<R><UploadId>1</UploadId></R>".to_owned()
            }
            ("POST", _) => {
                let whole = std::mem::take(&mut state.parts)
                    .into_values()
                    .collect::<Vec<_>>();
                state.objects.insert(key.to_owned(), whole.concat());
                "<R><ETag>1</ETag></R>".to_owned()
            }
            ("PUT", Some(part)) => {
                assert!(head.headers.contains_key("x-amz-checksum-sha256"));
                state.parts.insert(part.to_owned(), body);
                String::new()
            }
            ("PUT", None) => {
                state.objects.insert(key.to_owned(), body.into());
                String::new()
            }
            ("DELETE", _) if query.contains("uploadId") => {
                state.parts.clear();
                String::new()
            }
            ("DELETE", _) => {
                state.objects.remove(key);
                String::new()
            }
            _ if key.is_empty() => {
                let entries = state.objects.iter().map(|(key, object)| {
                    let size = object.len();
                    format!("<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>")
                });
                format!("<R>{}</R>", entries.collect::<String>())
            }
            _ => {
                let object = &state.objects[key];
                let Some(range) = head.headers.get("range") else {
                    return done(reply, object.clone());
                };
                let range = range.to_str().unwrap().trim_start_matches("bytes=");
                let (first, last) = range.split_once('-').unwrap();
                let bytes = object[first.parse().unwrap()..=last.parse().unwrap()].to_vec();
                let range = format!("bytes {range}/{}", object.len());
                return done(reply.status(206).header("content-range", range), bytes);
            }
        };
        done(reply, text.into())
    }
}
