//! Creates the key of a client.

use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair as _},
};
use zeroize::Zeroizing;

/// A key on the curve P-256.
pub struct NewKey {
    /// The private key, as PKCS #8 in PEM.
    pub pem: Zeroizing<Vec<u8>>,
    /// The public key, as an uncompressed point.
    pub public: Vec<u8>,
}

impl NewKey {
    /// `None`: the system provides no random numbers.
    pub fn generate() -> Option<Self> {
        let random = SystemRandom::new();
        let der = EcdsaKeyPair::generate_pkcs8(&P256, &random).ok()?;
        let pair = EcdsaKeyPair::from_pkcs8(&P256, der.as_ref(), &random).ok()?;
        Some(Self {
            pem: Zeroizing::new(crate::to_pem("PRIVATE KEY", der.as_ref()).into_bytes()),
            public: pair.public_key().as_ref().to_vec(),
        })
    }
}
