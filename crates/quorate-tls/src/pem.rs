//! Reads and writes certificates and keys. The parser's errors are dropped, because they may quote a line of a key.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

pub(crate) const AUTHORITY: &str = "CA certificate";

/// A certificate or key cannot be used. The message never contains its text.
#[derive(Debug, thiserror::Error)]
#[error("the {what} is not usable: {why}")]
pub struct Unusable {
    /// For example `client key`.
    pub what: &'static str,
    /// What is wrong with it.
    pub why: String,
}

impl Unusable {
    pub(crate) fn new(what: &'static str, why: impl ToString) -> Self {
        let why = why.to_string();
        Self { what, why }
    }
}

/// The certificates in a text, in order. `None` stands for a damaged section.
pub fn certificates(pem: &[u8]) -> impl Iterator<Item = Option<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem).map(Result::ok)
}

/// The first private key in a text.
pub fn private_key(pem: &[u8]) -> Option<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(pem).ok()
}

/// All certificates in a text, at least one.
pub(crate) fn chain(
    what: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    match certificates(pem).collect::<Option<Vec<_>>>() {
        Some(chain) if !chain.is_empty() => Ok(chain),
        Some(_) => Err(Unusable::new(what, "it holds no certificate in PEM form")),
        None => Err(Unusable::new(what, "its PEM is damaged")),
    }
}

/// Trusts all certificates in a text.
///
/// # Errors
/// If there is none, or one is not usable.
pub fn roots(pem: &[u8]) -> Result<RootCertStore, Unusable> {
    let mut roots = RootCertStore::empty();
    for certificate in chain(AUTHORITY, pem)? {
        roots
            .add(certificate)
            .map_err(|err| Unusable::new(AUTHORITY, err))?;
    }
    Ok(roots)
}

/// Like [`roots`], but leaves out certificates that rustls cannot parse. Every system's CA file has a few.
///
/// # Errors
/// If the PEM is damaged, or no certificate is left.
pub fn usable_roots(pem: &[u8]) -> Result<RootCertStore, Unusable> {
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(chain(AUTHORITY, pem)?) {
        (0, _) => Err(Unusable::new(
            AUTHORITY,
            "it holds no certificate in PEM form",
        )),
        _ => Ok(roots),
    }
}

/// Writes one block with this label, such as `CERTIFICATE`.
pub fn to_pem(label: &str, der: &[u8]) -> String {
    let lines = der.chunks(48);
    let body: String = lines.map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{body}-----END {label}-----\n")
}
