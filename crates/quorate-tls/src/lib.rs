//! The TLS configurations of all clients, with ring. Start at [`client`].

mod any_certificate;
mod key;
mod pem;
mod reason;

use std::sync::Arc;

use rustls::{
    ClientConfig, ConfigBuilder, DEFAULT_VERSIONS, RootCertStore, ServerConfig,
    SupportedProtocolVersion, WantsVerifier, crypto::CryptoProvider, server::WebPkiClientVerifier,
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use any_certificate::AnyCertificate;
pub use key::NewKey;
pub use pem::{Unusable, certificates, private_key, roots, to_pem, usable_roots};
pub use reason::{TlsReason, cause};

/// The cryptography of all connections and certificate checks.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but the alternative is a second cryptographic library"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn builder(
    versions: &[&'static SupportedProtocolVersion],
) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .expect("ring supports TLS 1.2 and 1.3")
}

/// A client that verifies the server's certificate and name, and has no certificate itself.
pub fn client(roots: RootCertStore) -> ClientConfig {
    builder(DEFAULT_VERSIONS)
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// A client that accepts any server. Send nothing secret through it.
pub fn unverified_client() -> ClientConfig {
    let verifier = AnyCertificate(provider().signature_verification_algorithms);
    builder(DEFAULT_VERSIONS)
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
}

/// Like [`client`], with a certificate chain and its key in PEM.
///
/// # Errors
/// If one of them is not usable, or they do not belong together.
pub fn authenticated_client(
    roots: RootCertStore,
    certificate: &[u8],
    key: &[u8],
) -> Result<ClientConfig, Unusable> {
    let (chain, key) = identity(certificate, key)?;
    builder(DEFAULT_VERSIONS)
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .map_err(unusable_pair)
}

/// Both ends of connections between peers. They use TLS 1.3, and each requires a certificate of these CAs from the other.
///
/// # Errors
/// As for [`authenticated_client`].
pub fn peer(
    roots: RootCertStore,
    certificate: &[u8],
    key: &[u8],
) -> Result<(ServerConfig, ClientConfig), Unusable> {
    let (roots, (chain, key)) = (Arc::new(roots), identity(certificate, key)?);
    let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
        .build()
        .map_err(|err| Unusable::new(pem::AUTHORITY, err))?;
    let server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("ring supports TLS 1.3")
        .with_client_cert_verifier(clients)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(unusable_pair)?;
    let client = builder(&[&TLS13])
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .map_err(unusable_pair)?;
    Ok((server, client))
}

fn identity(
    certificate: &[u8],
    key: &[u8],
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Unusable> {
    let chain = pem::chain("client certificate", certificate)?;
    let no_key = || Unusable::new("client key", "it is not a private key in PEM format");
    Ok((chain, private_key(key).ok_or_else(no_key)?))
}

fn unusable_pair(err: rustls::Error) -> Unusable {
    Unusable::new("client certificate with its key", err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_does_not_quote_a_key_that_lost_its_line_breaks() {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::default();
        let pem = params.self_signed(&key).unwrap().pem();
        let broken = key.serialize_pem().replacen('\n', " ", 1);
        let message = |certificate: &str| {
            let roots = roots(pem.as_bytes()).unwrap();
            let config = authenticated_client(roots, certificate.as_bytes(), broken.as_bytes());
            config.unwrap_err().to_string()
        };
        assert_eq!(
            message(&pem),
            "the client key is not usable: it is not a private key in PEM format"
        );
        // One file may have both.
        assert_eq!(
            message(&format!("{pem}{broken}")),
            "the client certificate is not usable: its PEM is damaged"
        );
    }
}
