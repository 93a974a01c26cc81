//! Tunnels HTTPS through the proxy that `HTTPS_PROXY` and `NO_PROXY` select. Plain HTTP never uses one: it is for this machine and its metadata
//! service, whose credentials a proxy must not see.

use std::{io, net::IpAddr};

use http::{
    Uri,
    header::{HOST, PROXY_AUTHORIZATION},
};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper_util::{client::proxy::matcher::Intercept, rt::TokioIo};

use crate::{Dial, Stream, server};

/// The host of a URL, without the brackets of an IPv6 address.
pub(crate) fn name(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn port(uri: &Uri) -> u16 {
    uri.port_u16()
        .unwrap_or(if is_https(uri) { 443 } else { 80 })
}

impl Dial {
    /// A byte stream to the server of this URL.
    pub(crate) async fn reach(&self, uri: &Uri) -> io::Result<Box<dyn Stream>> {
        let is_local =
            name(uri) == "localhost" || name(uri).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        match self
            .proxies
            .intercept(uri)
            .filter(|_| is_https(uri) && !is_local)
        {
            None => (self.open)(name(uri).to_owned(), port(uri)).await,
            Some(proxy) => self.tunnel(&proxy, uri).await.map_err(|error| {
                io::Error::other(format!(
                    "proxy {} (see HTTPS_PROXY and NO_PROXY): {error}",
                    server(proxy.uri())
                ))
            }),
        }
    }

    async fn tunnel(
        &self,
        proxy: &Intercept,
        uri: &Uri,
    ) -> Result<Box<dyn Stream>, Box<dyn std::error::Error + Send + Sync>> {
        if proxy.uri().scheme_str() != Some("http") {
            return Err("only http:// proxies are supported".into());
        }
        let stream = (self.open)(name(proxy.uri()).to_owned(), port(proxy.uri())).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection.with_upgrades());
        let target = format!("{}:{}", uri.host().unwrap_or_default(), port(uri));
        let mut request = http::Request::connect(&target).header(HOST, &target);
        if let Some(credentials) = proxy.basic_auth() {
            request = request.header(PROXY_AUTHORIZATION, credentials);
        }
        let response = sender
            .send_request(request.body(Empty::<Bytes>::new())?)
            .await?;
        if !response.status().is_success() {
            return Err(response.status().to_string().into());
        }
        Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::client::proxy::matcher::Matcher;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Every server is in memory, and sends its address. The proxy also sends the request that it got.
    async fn received(url: &str, status: u16) -> io::Result<String> {
        let mut dial = Dial::of(move |host, port| {
            let (near, mut far) = tokio::io::duplex(4096);
            tokio::spawn(async move {
                let mut request = String::new();
                if host == "proxy.test" {
                    while !request.ends_with("\r\n\r\n") {
                        request.push(far.read_u8().await?.into());
                    }
                    far.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes())
                        .await?;
                }
                far.write_all(format!("{host}:{port} {request}").as_bytes())
                    .await
            });
            Box::pin(async { Ok(Box::new(near) as Box<dyn Stream>) })
        });
        dial.proxies = Matcher::builder()
            .all("http://me:secret@proxy.test:3128")
            .no(".inside.test")
            .build_lossy()
            .into();
        let mut text = String::new();
        dial.reach(&url.parse().unwrap())
            .await?
            .read_to_string(&mut text)
            .await?;
        Ok(text)
    }

    #[tokio::test]
    async fn only_https_to_other_machines_is_tunnelled() {
        let tunnelled = received("https://a.test/x", 200).await.unwrap();
        assert!(
            tunnelled.starts_with("proxy.test:3128 CONNECT a.test:443 HTTP/1.1"),
            "{tunnelled}"
        );
        assert!(tunnelled.contains("Basic bWU6c2VjcmV0"), "{tunnelled}");
        for (url, direct) in [
            ("http://a.test", "a.test:80 "),
            ("https://[::1]:5", "::1:5 "),
            ("https://a.inside.test", "a.inside.test:443 "),
        ] {
            assert_eq!(received(url, 200).await.unwrap(), direct);
        }
    }

    #[tokio::test]
    async fn a_refusal_names_the_proxy_without_its_password() {
        let error = received("https://a.test", 407)
            .await
            .unwrap_err()
            .to_string();
        assert_eq!(
            error,
            "proxy http://proxy.test:3128 (see HTTPS_PROXY and NO_PROXY): 407 Proxy Authentication Required"
        );
    }
}
