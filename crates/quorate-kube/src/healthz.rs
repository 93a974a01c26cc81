//! Checks the health of a Kubernetes component, as its kubelet does.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const REQUEST: &[u8] = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

/// The longest response that is accepted, in bytes. It lists the failing checks by name.
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// Returns the HTTP status of a component's `/healthz`.
///
/// kube-controller-manager and kube-scheduler create a self-signed certificate at each start, so it cannot be verified. Use this function only on the
/// host where they run. It sends nothing but this request, and uses nothing but the status.
///
/// # Errors
/// If there is no response, or it is not HTTP over TLS.
pub async fn healthz(address: SocketAddr, within: Duration) -> std::io::Result<u16> {
    let late = || {
        std::io::Error::new(
            std::io::ErrorKind::TimedOut,
            format!("no answer within {} s", within.as_secs()),
        )
    };
    timeout(within, ask(address)).await.map_err(|_| late())?
}

async fn ask(address: SocketAddr) -> std::io::Result<u16> {
    let tcp = TcpStream::connect(address).await?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(quorate_tls::unverified_client()));
    let mut stream = connector
        .connect(ServerName::from(address.ip()), tcp)
        .await?;
    stream.write_all(REQUEST).await?;
    let mut answer = Vec::new();
    let read = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await;
    match status(&answer) {
        Some(status) => Ok(status),
        None => {
            read?;
            Err(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                "the answer is not HTTP",
            ))
        }
    }
}

fn status(answer: &[u8]) -> Option<u16> {
    let line = answer.split(|byte| *byte == b'\r').next()?;
    let line = std::str::from_utf8(line).ok()?.strip_prefix("HTTP/1.")?;
    line.split(' ').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::PrivateKeyDer;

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
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (tcp, _) = listener.accept().await.unwrap();
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
            let mut stream = acceptor.accept(tcp).await.unwrap();
            let mut request = vec![0; REQUEST.len()];
            stream.read_exact(&mut request).await.unwrap();
            assert_eq!(request, REQUEST);
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        });
        address
    }

    #[tokio::test]
    async fn a_status_from_a_certificate_of_its_own() {
        let within = Duration::from_secs(5);
        let well = served("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
        assert_eq!(healthz(well, within).await.unwrap(), 200);
        let ill =
            served("HTTP/1.1 500 Internal Server Error\r\n\r\n[-]leaderElection failed").await;
        assert_eq!(healthz(ill, within).await.unwrap(), 500);
        let other = served("SSH-2.0-OpenSSH\r\n").await;
        assert!(healthz(other, within).await.is_err());
    }

    #[tokio::test]
    async fn nobody_and_silence() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let silent = healthz(address, Duration::from_millis(50))
            .await
            .unwrap_err();
        assert_eq!(silent.kind(), std::io::ErrorKind::TimedOut);
        drop(listener);
        let refused = healthz(address, Duration::from_secs(5)).await.unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
