//! Checks whether a member responds to a TLS ClientHello. Hosts that have no certificate of the cluster yet can use it. Start at [`answers`].

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rustls::RootCertStore;
use rustls_pki_types::ServerName;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

/// The size of the packets that are exchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hello {
    /// One small packet in each direction. The ClientHello offers only a protocol that etcd does not support, so etcd responds with an alert.
    Small,
    /// Packets of full size in each direction, even with jumbo frames. The ClientHello is padded, and etcd responds with its certificate.
    Full,
}

/// The longest protocol name that TLS allows.
const NAME_BYTES: usize = 255;

/// Enough names for a ClientHello of 10 KB, which is more than a jumbo frame holds.
const PADDING_NAMES: usize = 40;

impl Hello {
    fn protocols(self) -> Vec<Vec<u8>> {
        match self {
            Self::Small => vec![b"none".to_vec()],
            Self::Full => {
                let padding = std::iter::repeat_n(vec![b'-'; NAME_BYTES], PADDING_NAMES);
                [b"h2".to_vec()].into_iter().chain(padding).collect()
            }
        }
    }
}

/// Returns whether the server sends any TLS message within this time. The server is not verified, and nothing is sent after its response.
pub async fn answers(address: SocketAddr, hello: Hello, within: Duration) -> bool {
    // Without trusted roots the handshake fails at the server's certificate.
    let mut config = quorate_tls::client(RootCertStore::empty());
    config.alpn_protocols = hello.protocols();
    let asked = async {
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::IpAddress(address.ip().into());
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    };
    match timeout(within, asked).await {
        Ok(Ok(_)) => true,
        // A TLS alert or a certificate that is not trusted proves a response.
        Ok(Err(err)) => quorate_tls::cause(&err).is_some(),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt as _, net::TcpListener};

    use super::*;

    /// Returns the ClientHello of one connection.
    async fn sent(hello: Hello) -> Vec<u8> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let asking = tokio::spawn(answers(address, hello, Duration::from_secs(5)));
        let (mut client, _) = listener.accept().await.unwrap();
        let mut header = [0; 5];
        client.read_exact(&mut header).await.unwrap();
        let length = usize::from(u16::from_be_bytes([header[3], header[4]]));
        let mut message = vec![0; length];
        client.read_exact(&mut message).await.unwrap();
        drop(client);
        assert!(!asking.await.unwrap(), "a closed connection is no answer");
        message
    }

    #[tokio::test]
    async fn hellos_have_the_sizes_that_they_are_for() {
        let (small, full) = (sent(Hello::Small).await, sent(Hello::Full).await);
        assert!(small.len() < 400, "{}", small.len());
        assert!(full.len() > 9000, "{}", full.len());
    }

    #[tokio::test]
    async fn silence_is_no_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let within = Duration::from_millis(50);
        assert!(!answers(address, Hello::Full, within).await);
    }
}
