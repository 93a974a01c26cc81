//! Downloads: GET with redirects, byte ranges, timeouts and size limits. Start at [`Client::get`].

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use http::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderName, LOCATION, RANGE,
};
use http::uri::{Scheme, Uri};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use quorate_http::{Authorities, Dial, Http};
use tokio::time::timeout;

use super::error::FetchError;
use crate::digest::{Content, Sha256, hash_file};
use crate::folder::at;

/// The time limit for a connection. Even a mirror on another continent responds much faster.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The longest time without data. A registry may first load the data from its own storage, which takes seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The most redirects that are followed. Registries use one or two.
const REDIRECTS_MAX: usize = 5;
/// The size limit of a file, in bytes. The largest file of a release has about 150 MB. The limit only keeps a faulty server from filling the disk.
pub(super) const FILE_BYTES_MAX: u64 = 4 << 30;

/// A URL with scheme and host, without credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Url(Uri);

impl Url {
    /// Parses an `http` or `https` URL. A user name and password in it are refused, because they would appear in messages.
    pub(super) fn parse(text: &str) -> Result<Self, FetchError> {
        let wrong = || FetchError::Url(text.chars().take(200).collect());
        let uri: Uri = text.trim_end_matches('/').parse().map_err(|_| wrong())?;
        let known = uri.scheme() == Some(&Scheme::HTTP) || uri.scheme() == Some(&Scheme::HTTPS);
        let plain = uri
            .authority()
            .is_some_and(|authority| !authority.as_str().contains('@'));
        if known && plain && uri.query().is_none() {
            Ok(Self(uri))
        } else {
            Err(wrong())
        }
    }

    /// The path without a trailing `/`.
    pub(super) fn path(&self) -> &str {
        self.0.path().trim_end_matches('/')
    }

    /// The same server with another path and query.
    pub(super) fn with_path(&self, path: &str) -> Result<Self, FetchError> {
        let mut parts = self.0.clone().into_parts();
        parts.path_and_query = Some(
            path.parse()
                .map_err(|_| FetchError::Url(path.chars().take(200).collect()))?,
        );
        Uri::from_parts(parts)
            .map(Self)
            .map_err(|_| FetchError::Url(path.chars().take(200).collect()))
    }

    pub(super) fn is_https(&self) -> bool {
        self.0.scheme() == Some(&Scheme::HTTPS)
    }

    fn same_server(&self, other: &Self) -> bool {
        self.0.scheme() == other.0.scheme() && self.0.authority() == other.0.authority()
    }

    /// Resolves a `Location` header against this URL.
    fn follow(&self, location: &str) -> Result<Self, FetchError> {
        let refuse = |why| FetchError::Redirect {
            url: self.to_string(),
            why,
        };
        let next = match location.starts_with('/') && !location.starts_with("//") {
            true => self.with_path(location)?,
            false => {
                let uri: Uri = location.parse().map_err(|_| refuse("to an invalid URL"))?;
                if uri.authority().is_none() {
                    return Err(refuse("to an incomplete URL"));
                }
                Self(uri)
            }
        };
        match next.0.scheme_str() {
            Some("https") => Ok(next),
            Some("http") if self.is_https() => Err(refuse("from https to http")),
            Some("http") => Ok(next),
            _ => Err(refuse("to an address that is not http")),
        }
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Leave out the query, because storage servers put signatures there.
        let host = self
            .0
            .authority()
            .map_or("", |authority| authority.as_str());
        write!(
            f,
            "{}://{host}{}",
            self.0.scheme_str().unwrap_or("http"),
            self.0.path()
        )
    }
}

/// Sends requests. Cheap to clone.
#[derive(Clone)]
pub(super) struct Client(Http);

impl Client {
    /// Creates a client that trusts the CA certificates in `ca`, or those of the system.
    pub(super) fn new(ca: Option<(&Path, &str)>) -> Self {
        let option = "--ca";
        let authorities = match ca {
            Some((path, text)) => Authorities::File {
                option,
                path: path.to_owned(),
                text: Some(text.to_owned()),
            },
            None => Authorities::System { option },
        };
        Self(Http::new(Dial::default(), authorities))
    }

    /// Sends a GET request and follows redirects. Any status other than success is an error.
    pub(super) async fn get(
        &self,
        url: &Url,
        headers: &HeaderMap,
    ) -> Result<Response<Incoming>, FetchError> {
        let mut here = url.clone();
        let mut headers = headers.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = self.get_once(&here, &headers).await?;
            let status = response.status();
            if status.is_redirection() {
                let location = response
                    .headers()
                    .get(LOCATION)
                    .and_then(|value| value.to_str().ok());
                let next = here.follow(location.unwrap_or_default())?;
                if !next.same_server(&here) {
                    // Credentials for one server must not be sent to another.
                    headers.remove(AUTHORIZATION);
                }
                here = next;
            } else if status.is_success() {
                return Ok(response);
            } else {
                return Err(FetchError::Status {
                    url: here.to_string(),
                    status,
                });
            }
        }
        Err(FetchError::Redirect {
            url: url.to_string(),
            why: "too often",
        })
    }

    /// Sends one request and returns the response, whatever its status.
    pub(super) async fn get_once(
        &self,
        url: &Url,
        headers: &HeaderMap,
    ) -> Result<Response<Incoming>, FetchError> {
        let late = |after| FetchError::Stalled {
            url: url.to_string(),
            after,
        };
        let failed = |err| FetchError::of_http(url, err);
        // The second half of the time is for the TLS handshake.
        let connection = timeout(2 * CONNECT_MAX, self.0.connect(&url.0, CONNECT_MAX));
        let connection = connection.await.map_err(|_| late(2 * CONNECT_MAX))?;
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = url.0.clone();
        request.headers_mut().extend(headers.clone());
        let response = timeout(SILENCE_MAX, connection.map_err(failed)?.send(request));
        let response = response.await.map_err(|_| late(SILENCE_MAX))?;
        response.map_err(failed)
    }

    /// Downloads a small file into memory.
    pub(super) async fn bytes(
        &self,
        url: &Url,
        headers: &HeaderMap,
        limit: u64,
    ) -> Result<(HeaderMap, Vec<u8>), FetchError> {
        let response = self.get(url, headers).await?;
        let (head, body) = response.into_parts();
        let mut bytes = Vec::new();
        let expected = content_length(&head.headers);
        read_body(url, body, &mut |chunk| {
            bytes.extend_from_slice(chunk);
            if bytes.len() as u64 > limit {
                Err(FetchError::TooLong {
                    url: url.to_string(),
                    limit,
                })
            } else {
                Ok(())
            }
        })
        .await
        .or_else(|err| cut_short(url, err, bytes.len() as u64, expected))?;
        Ok((head.headers, bytes))
    }

    /// Downloads a large file to `partial`. Continues an interrupted download from there, and then verifies the whole file. A file with the wrong
    /// digest is removed. An incomplete one is kept for the next run.
    pub(super) async fn file(
        &self,
        url: &Url,
        headers: &HeaderMap,
        partial: &Path,
        expected: Expected,
        seen: &mut dyn FnMut(u64, Option<u64>),
    ) -> Result<Content, FetchError> {
        let limit = expected.size.unwrap_or(FILE_BYTES_MAX);
        let mut have = std::fs::metadata(partial).map_or(0, |meta| meta.len());
        if have > limit {
            have = 0;
        }
        if expected.size.is_none_or(|size| have < size) {
            self.rest(url, headers, partial, have, limit, expected.size, seen)
                .await?;
        }
        let path = partial.to_owned();
        let content = tokio::task::spawn_blocking(move || hash_file(&path, &mut |_| {}))
            .await
            .expect("hashing does not panic")
            .map_err(at("read", partial))?;
        if content.sha256 != expected.sha256 {
            std::fs::remove_file(partial).map_err(at("remove", partial))?;
            let url = url.to_string();
            return Err(FetchError::Digest {
                url,
                expected: expected.sha256,
                found: content.sha256,
            });
        }
        Ok(content)
    }

    #[expect(clippy::too_many_arguments, reason = "the private half of `file`")]
    async fn rest(
        &self,
        url: &Url,
        headers: &HeaderMap,
        partial: &Path,
        have: u64,
        limit: u64,
        size: Option<u64>,
        seen: &mut dyn FnMut(u64, Option<u64>),
    ) -> Result<(), FetchError> {
        let mut headers = headers.clone();
        if have > 0 {
            headers.insert(
                RANGE,
                HeaderValue::from_str(&format!("bytes={have}-"))
                    .expect("digits are a header value"),
            );
        }
        let response = match self.get(url, &headers).await {
            // The file on the server is now shorter than the partial download, so start again.
            Err(FetchError::Status {
                status: StatusCode::RANGE_NOT_SATISFIABLE,
                ..
            }) => {
                headers.remove(RANGE);
                self.get(url, &headers).await?
            }
            other => other?,
        };
        let from = match response.status() == StatusCode::PARTIAL_CONTENT
            && range_start(response.headers()) == Some(have)
        {
            true => have,
            // A server that ignores ranges sends the whole file.
            false if response.status() == StatusCode::OK => 0,
            false => {
                return Err(FetchError::Status {
                    url: url.to_string(),
                    status: response.status(),
                });
            }
        };
        let total = size.or_else(|| {
            content_length(response.headers()).map(|length| from.saturating_add(length))
        });
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(partial)
            .map_err(at("open", partial))?;
        file.set_len(from).map_err(at("shorten", partial))?;
        let mut done = from;
        read_body(url, response.into_body(), &mut |chunk| {
            done += chunk.len() as u64;
            if done > limit {
                return Err(FetchError::TooLong {
                    url: url.to_string(),
                    limit,
                });
            }
            file.write_all(chunk).map_err(at("write", partial))?;
            seen(done, total);
            Ok(())
        })
        .await
        .or_else(|err| cut_short(url, err, done, total))?;
        match total {
            Some(total) if done < total => Err(FetchError::Truncated {
                url: url.to_string(),
                expected: total,
                found: done,
            }),
            _ => Ok(()),
        }
    }
}

/// The expected properties of a downloaded file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected {
    pub(super) sha256: Sha256,
    pub(super) size: Option<u64>,
}

/// Returns an `Accept` header.
pub(super) fn accept(types: &'static str) -> HeaderMap {
    HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(types))])
}

/// Returns the text of a header.
pub(super) fn text(headers: &HeaderMap, name: impl Into<HeaderName>) -> Option<&str> {
    headers
        .get(name.into())
        .and_then(|value| value.to_str().ok())
}

async fn read_body(
    url: &Url,
    mut body: Incoming,
    take: &mut dyn FnMut(&[u8]) -> Result<(), FetchError>,
) -> Result<(), FetchError> {
    loop {
        match timeout(SILENCE_MAX, body.frame()).await {
            Err(_) => {
                return Err(FetchError::Stalled {
                    url: url.to_string(),
                    after: SILENCE_MAX,
                });
            }
            Ok(None) => return Ok(()),
            Ok(Some(Err(err))) => {
                return Err(FetchError::Exchange {
                    url: url.to_string(),
                    err,
                });
            }
            Ok(Some(Ok(frame))) => {
                if let Some(chunk) = frame.data_ref() {
                    take(chunk)?;
                }
            }
        }
    }
}

/// If the connection closed before the announced end, reports the missing bytes instead of the HTTP error.
fn cut_short(
    url: &Url,
    err: FetchError,
    found: u64,
    expected: Option<u64>,
) -> Result<(), FetchError> {
    match (&err, expected) {
        (FetchError::Exchange { err, .. }, Some(expected))
            if err.is_incomplete_message() || found < expected =>
        {
            Err(FetchError::Truncated {
                url: url.to_string(),
                expected,
                found,
            })
        }
        _ => Err(err),
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    text(headers, CONTENT_LENGTH)?.parse().ok()
}

/// Returns the first number in `Content-Range: bytes 100-199/200`.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    text(headers, CONTENT_RANGE)?
        .strip_prefix("bytes ")?
        .split('-')
        .next()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_addresses() {
        for (text, shown) in [
            ("http://127.0.0.1:8080", Some("http://127.0.0.1:8080/")),
            (
                "https://mirror.example/k8s/",
                Some("https://mirror.example/k8s"),
            ),
            ("ftp://mirror.example", None),
            ("mirror.example", None),
            ("https://user:secret@mirror.example", None),
            ("https://mirror.example/?token=1", None),
            ("", None),
        ] {
            assert_eq!(
                Url::parse(text).ok().map(|url| url.to_string()).as_deref(),
                shown,
                "{text}"
            );
        }
    }

    #[test]
    fn follows_only_where_it_may() {
        let from = Url::parse("https://a.example/x").unwrap();
        assert_eq!(
            from.follow("/y?signature=1").unwrap().to_string(),
            "https://a.example/y"
        );
        assert_eq!(
            from.follow("https://b.example/z").unwrap().to_string(),
            "https://b.example/z"
        );
        for refused in ["http://a.example/x", "", "y", "//b.example/z", ":"] {
            assert!(
                matches!(from.follow(refused), Err(FetchError::Redirect { .. })),
                "{refused}"
            );
        }
    }
}
