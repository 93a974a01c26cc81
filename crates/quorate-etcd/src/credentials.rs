//! The TLS setup for connections that authenticate both ends with etcd's certificates.

use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::connect::EndpointError;

/// A certificate with its key, and the CAs that the other end's certificate must chain to.
pub struct Credentials {
    /// The CA certificates, at least one.
    pub roots: Arc<RootCertStore>,
    /// The own certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key of the leaf.
    pub key: PrivateKeyDer<'static>,
}

impl Credentials {
    /// Parses the three parts.
    ///
    /// # Errors
    /// If a part is empty or not PEM, or if a CA certificate is not usable.
    pub fn from_pem(
        authority: &[u8],
        certificate: &[u8],
        key: &[u8],
    ) -> Result<Self, EndpointError> {
        let pem = |what| move |source| EndpointError::Pem { what, source };
        let mut roots = RootCertStore::empty();
        for cert in CertificateDer::pem_slice_iter(authority) {
            let cert = cert.map_err(pem("CA certificate"))?;
            roots
                .add(cert)
                .map_err(|source| EndpointError::Certificate {
                    what: "CA certificate",
                    source,
                })?;
        }
        if roots.is_empty() {
            return Err(EndpointError::Pem {
                what: "CA certificate",
                source: rustls_pki_types::pem::Error::NoItemsFound,
            });
        }
        let chain = CertificateDer::pem_slice_iter(certificate)
            .collect::<Result<Vec<_>, _>>()
            .map_err(pem("client certificate"))?;
        if chain.is_empty() {
            return Err(EndpointError::Pem {
                what: "client certificate",
                source: rustls_pki_types::pem::Error::NoItemsFound,
            });
        }
        // The parser's error may quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| EndpointError::Pem {
            what: "client key",
            source: rustls_pki_types::pem::Error::NoItemsFound,
        })?;
        Ok(Self {
            roots: Arc::new(roots),
            chain,
            key,
        })
    }

    /// The configuration of a client that verifies the server's certificate and name, and presents its own certificate.
    ///
    /// # Errors
    /// If the key is not usable or does not belong to the certificate.
    pub fn into_client_config(
        self,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ClientConfig, rustls::Error> {
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(versions)?
            .with_root_certificates(self.roots)
            .with_client_auth_cert(self.chain, self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_does_not_quote_a_key_that_lost_its_line_breaks() {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::default();
        let certificate = params.self_signed(&key).unwrap().pem();
        let broken = key.serialize_pem().replacen('\n', " ", 1);
        let pem = certificate.as_bytes();
        assert!(matches!(
            Credentials::from_pem(pem, pem, broken.as_bytes()),
            Err(EndpointError::Pem {
                what: "client key",
                source: rustls_pki_types::pem::Error::NoItemsFound
            })
        ));
    }
}
