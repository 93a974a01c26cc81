//! Signs X.509 structures with the keys that kubeadm creates. Start at [`Signer`].

use std::sync::Arc;

use rustls::{SignatureScheme, sign::SigningKey};
use yasna::{DERWriter, construct_der, models::ObjectIdentifier, tags::TAG_UTCTIME};

use crate::utc;

/// The signature algorithm for each kind of key.
const ALGORITHMS: [(SignatureScheme, &[u64]); 4] = [
    (
        SignatureScheme::RSA_PKCS1_SHA256,
        &[1, 2, 840, 113_549, 1, 1, 11],
    ),
    (
        SignatureScheme::ECDSA_NISTP256_SHA256,
        &[1, 2, 840, 10_045, 4, 3, 2],
    ),
    (
        SignatureScheme::ECDSA_NISTP384_SHA384,
        &[1, 2, 840, 10_045, 4, 3, 3],
    ),
    (SignatureScheme::ED25519, &[1, 3, 101, 112]),
];

/// A key with its algorithm.
pub(crate) struct Signer {
    signer: Box<dyn rustls::sign::Signer>,
    algorithm: &'static [u64],
}

impl Signer {
    /// `None`: the key is of an unknown kind.
    pub(crate) fn of(key: &dyn SigningKey) -> Option<Self> {
        ALGORITHMS.into_iter().find_map(|(scheme, algorithm)| {
            let signer = key.choose_scheme(&[scheme])?;
            Some(Self { signer, algorithm })
        })
    }

    /// Writes the `AlgorithmIdentifier` of its signatures.
    pub(crate) fn write_algorithm(&self, out: DERWriter<'_>) {
        out.write_sequence(|out| {
            oid(out.next(), self.algorithm);
            if self.signer.scheme() == SignatureScheme::RSA_PKCS1_SHA256 {
                out.next().write_null();
            }
        });
    }

    /// The certificate or request with this content, as DER.
    pub(crate) fn sign(&self, content: &[u8]) -> Option<Vec<u8>> {
        let signature = self.signer.sign(content).ok()?;
        Some(construct_der(|out| {
            out.write_sequence(|out| {
                out.next().write_der(content);
                self.write_algorithm(out.next());
                out.next()
                    .write_bitvec_bytes(&signature, signature.len() * 8);
            });
        }))
    }
}

pub(crate) fn oid(out: DERWriter<'_>, parts: &[u64]) {
    out.write_oid(&ObjectIdentifier::from_slice(parts));
}

/// Writes `YYMMDDHHMMSSZ`, or the same with the century from 2050 on.
pub(crate) fn time(out: DERWriter<'_>, at_s: u64) {
    let digits: String = utc::stamp(at_s)
        .chars()
        .filter(char::is_ascii_digit)
        .collect();
    let (tag, digits) = match digits.as_str() < "2050" {
        true => (TAG_UTCTIME, &digits[2..]),
        false => (yasna::tags::TAG_GENERALIZEDTIME, digits.as_str()),
    };
    out.write_tagged_implicit(tag, |out| out.write_bytes(format!("{digits}Z").as_bytes()));
}

/// `None`: the text has no key that can sign.
pub(crate) fn signing_key(pem: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let key = quorate_tls::private_key(pem)?;
    quorate_tls::provider()
        .key_provider
        .load_private_key(key)
        .ok()
}
