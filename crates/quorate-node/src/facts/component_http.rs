//! Anonymous requests to the components on this host, like the probes of its kubelet. Start at [`page`] or [`healthz`].

use std::{io, net::SocketAddr, sync::Arc};

use quorate_http::{Answer, Ask, Authorities, Dial, Http, HttpError, Stream};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::patience;
use crate::system::shown;

/// The text of a page that is served without TLS.
///
/// # Errors
/// One line about the cause, also for any status other than 200.
pub(super) async fn page(address: SocketAddr, path: &str) -> Result<String, String> {
    let answer = get(Dial::default(), address, path).await?;
    match answer.status().as_u16() {
        200 => Ok(String::from_utf8_lossy(answer.body()).into_owned()),
        status => Err(format!("{path} answers {status}")),
    }
}

/// The status of `/healthz` over TLS. The controller manager and the scheduler create a self-signed certificate at each start, so it cannot be
/// verified. Nothing but the status is used.
///
/// # Errors
/// One line about the cause.
pub(super) async fn healthz(address: SocketAddr) -> Result<u16, String> {
    let unverified = Dial::of(move |_, _| {
        Box::pin(async move {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let connector = TlsConnector::from(Arc::new(quorate_tls::unverified_client()));
            let name = ServerName::from(address.ip());
            io::Result::Ok(Box::new(connector.connect(name, tcp).await?) as Box<dyn Stream>)
        })
    });
    let answer = get(unverified, address, "/healthz").await?;
    Ok(answer.status().as_u16())
}

async fn get(dial: Dial, address: SocketAddr, path: &str) -> Result<Answer, String> {
    let line = |error: &(dyn std::error::Error + 'static)| shown::line(&shown::chain(error));
    let mut ask = Ask::default();
    let url = quorate_http::address(&format!("http://{address}{path}"));
    *ask.uri_mut() = url.map_err(|error| line(&error))?;
    // The scheme `http` loads no authorities, and uses no proxy.
    let http = Http::new(dial, Authorities::System { option: "" });
    let answer = Box::pin(http.ask(ask, patience(), patience())).await;
    // The errors name a URL, whose scheme is wrong for `healthz`.
    answer.map_err(|error| match &error {
        HttpError::Unreachable { source, .. } => line(source),
        HttpError::Broken { source, .. } => line(source),
        HttpError::Deadline { .. } => format!("no answer within {} s", patience().as_secs_f32()),
        _ => line(&error),
    })
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::PrivateKeyDer;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// Serves one TLS connection with a self-signed certificate.
    async fn served(answer: &'static str) -> SocketAddr {
        let own = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        let certificate = params.self_signed(&own).unwrap();
        let key = PrivateKeyDer::try_from(own.serialize_der()).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(quorate_tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (tcp, _) = listener.accept().await.unwrap();
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
            let mut stream = acceptor.accept(tcp).await.unwrap();
            let mut request = [0; 4096];
            let length = stream.read(&mut request).await.unwrap();
            assert!(request[..length].starts_with(b"GET /healthz HTTP/1.1\r\n"));
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        });
        address
    }

    #[tokio::test]
    async fn a_self_signed_component_reports_its_status() {
        let healthy = served("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
        assert_eq!(healthz(healthy).await, Ok(200));
        let failing = served("HTTP/1.1 500 Internal Server Error\r\n\r\n[-]leaderElection").await;
        assert_eq!(healthz(failing).await, Ok(500));
        assert!(healthz(served("SSH-2.0-OpenSSH\r\n").await).await.is_err());
    }

    #[tokio::test]
    async fn a_silent_port_and_a_closed_one_are_told_apart() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (tls, plain) = tokio::join!(healthz(address), page(address, "/metrics"));
        for silent in [tls.unwrap_err(), plain.unwrap_err()] {
            assert!(silent.starts_with("no answer within 2"), "{silent}");
        }
        drop(listener);
        let closed = healthz(address).await.unwrap_err();
        assert!(closed.contains("refused"), "{closed}");
    }
}
