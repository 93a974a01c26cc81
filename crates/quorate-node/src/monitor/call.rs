//! Calls the heartbeat and the webhook. No error names a part of their URLs. Start at [`Caller::call`].

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use quorate_http::{Ask, Authorities, Dial, Http, HttpError};
use quorate_plan::spec::Proxy;
use serde_json::Value;

use crate::system::shown;

const CONNECT_WITHIN: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

pub(super) struct Caller(Http);

impl Caller {
    /// Without a proxy of the cluster file, it uses that of the environment.
    pub(super) fn new(proxy: Option<&Proxy>) -> Self {
        let dial = match proxy {
            Some(proxy) => Dial::default().with_proxy(&proxy.url, &proxy.exceptions()),
            None => Dial::default(),
        };
        Self(Http::new(
            dial,
            Authorities::System {
                option: "the system's tools",
            },
        ))
    }

    /// Posts the body, or without one gets the URL.
    pub(super) async fn call(&self, url: &str, body: Option<Value>) -> Result<(), String> {
        let ask = request(url, body).ok_or("its URL is invalid")?;
        let host = ask.uri().host().unwrap_or_default().to_ascii_lowercase();
        let answer = Box::pin(self.0.ask(ask, CONNECT_WITHIN, ANSWER_WITHIN)).await;
        let status = answer.map_err(|error| without_url(&error, &host))?.status();
        match status.is_success() {
            true => Ok(()),
            false => Err(format!("the server answers {status}")),
        }
    }
}

/// A user and password in the URL become a header.
fn request(url: &str, body: Option<Value>) -> Option<Ask> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (login, host) = authority
        .rsplit_once('@')
        .map_or((None, authority), |(login, host)| (Some(login), host));
    let slash = if path.starts_with('/') { "" } else { "/" };
    let mut ask = http::Request::builder()
        .uri(quorate_http::address(&format!("{scheme}://{host}{slash}{path}")).ok()?);
    if let Some(login) = login {
        let mut login = Vec::from_iter(percent_encoding::percent_decode_str(login));
        login.extend((!login.contains(&b':')).then_some(b':'));
        ask = ask.header(
            AUTHORIZATION,
            format!("Basic {}", BASE64_STANDARD.encode(login)),
        );
    }
    match body {
        Some(body) => ask
            .method("POST")
            .header(CONTENT_TYPE, "application/json")
            .body(body.to_string().into())
            .ok(),
        None => ask.body(Default::default()).ok(),
    }
}

/// Some services have the secret in the host's name.
fn without_url(error: &HttpError, host: &str) -> String {
    let cause = |source: &(dyn std::error::Error + 'static)| {
        shown::line(&shown::chain(source).to_lowercase().replace(host, "…"))
    };
    match error {
        HttpError::Unreachable { source, .. } => {
            format!("the server cannot be reached: {}", cause(source))
        }
        HttpError::Tls { source, .. } => format!("the TLS handshake fails: {}", cause(source)),
        HttpError::Broken { source, .. } => format!("the connection breaks: {}", cause(source)),
        HttpError::Deadline { phase, .. } => format!("it times out {phase}"),
        HttpError::NoAuthorities { .. } | HttpError::Authorities { .. } => {
            "this host has no usable CA certificates: install the package ca-certificates"
                .to_owned()
        }
        HttpError::TooLarge { .. } => "the answer is too long".to_owned(),
        HttpError::Url { .. } | HttpError::Header { .. } => "its URL is invalid".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// Answers one request with this status. Returns the server's address, and the request.
    async fn server(status: &'static str) -> (String, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let asked = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 4096];
            let length = stream.read(&mut request).await.unwrap();
            stream
                .write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes())
                .await
                .unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        });
        (address, asked)
    }

    #[tokio::test]
    async fn a_login_in_the_url_becomes_a_header() {
        let (address, asked) = server("204 No Content").await;
        let url = format!("http://ann:p%40ss@{address}?token=a@b");
        assert_eq!(Caller::new(None).call(&url, Some(1.into())).await, Ok(()));
        let asked = asked.await.unwrap();
        assert!(
            asked.starts_with("POST /?token=a@b HTTP/1.1") && asked.contains("Basic YW5uOnBAc3M="),
            "{asked}"
        );
    }

    #[tokio::test]
    async fn the_proxy_of_the_cluster_is_used_and_no_error_has_the_url() {
        let (address, asked) = server("403 Forbidden").await;
        let proxy = Proxy {
            url: format!("http://{address}"),
            no_proxy: Vec::new(),
            nodes: Vec::new(),
        };
        let error = Caller::new(Some(&proxy))
            .call("https://secret.invalid/secret", None)
            .await
            .unwrap_err();
        assert!(
            asked
                .await
                .unwrap()
                .starts_with("CONNECT secret.invalid:443 ")
        );
        assert!(
            error.contains("403") && !error.contains("secret"),
            "{error}"
        );

        let (address, _asked) = server("301 Moved Permanently").await;
        let moved = Caller::new(None)
            .call(&format!("http://{address}/secret"), None)
            .await;
        assert_eq!(
            moved.unwrap_err(),
            "the server answers 301 Moved Permanently"
        );
    }
}
