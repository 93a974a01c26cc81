//! Seals secrets that one host sends to another, with age. The receiver generates the identity for its session, or for a request that another program
//! relays (see `ticket`). The identity never leaves the receiver's memory. The types with plaintext have neither `Debug` nor `Serialize`, and wipe
//! their memory. Start at [`Identity`].

#![expect(deprecated, reason = "stored tickets have X25519 identities")]

use std::io::Read as _;

use age::{armor::ArmoredReader, x25519};
use quorate_plan::{Sealed, guard::admit::Recipient};
use zeroize::Zeroizing;

use quorate_backup::age_header;

/// The CA set, as paths below the `pki` folder: everything that a control-plane node cannot generate itself.
pub(crate) const CA_FILES: [&str; 8] = [
    "ca.key",
    "ca.crt",
    "front-proxy-ca.key",
    "front-proxy-ca.crt",
    "etcd/ca.key",
    "etcd/ca.crt",
    "sa.key",
    "sa.pub",
];

/// Maximum length of a part in a sealed message, in bytes. Keys and certificates have less than 10 KiB.
const PART_BYTES_MAX: usize = 64 << 10;

/// Why a secret was not sealed or not opened. The message never contains its content.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SealError {
    /// Not an age recipient.
    #[error("`{0}` is not an age recipient")]
    Recipient(String),
    /// The secret could not be encrypted.
    #[error("cannot seal")]
    Encrypt(#[source] age::EncryptError),
    /// The data was sealed for another recipient, or damaged during the transfer.
    #[error(
        "the encrypted data cannot be decrypted: it is for another session or damaged; request a new recipient and encrypt it again"
    )]
    Decrypt(#[source] age::DecryptError),
    /// The decrypted secret has another type.
    #[error("the encrypted data is not {expected}")]
    Other {
        /// The expected type.
        expected: &'static str,
    },
    /// The request contains no sealed secret.
    #[error("the request contains no {expected} encrypted for this session")]
    Nothing {
        /// The expected type.
        expected: &'static str,
    },
}

/// The identity of a session or of a ticket.
pub(crate) struct Identity(x25519::Identity);

impl Identity {
    pub(crate) fn generate() -> Self {
        Self(x25519::Identity::generate())
    }

    pub(crate) fn recipient(&self) -> Recipient {
        Recipient(self.0.to_public().to_string())
    }

    /// The text that is stored for a ticket.
    pub(crate) fn reveal(&self) -> Zeroizing<String> {
        use age::secrecy::ExposeSecret as _;
        Zeroizing::new(self.0.to_string().expose_secret().to_owned())
    }

    /// Parses a stored identity. `None`: the text is invalid.
    pub(crate) fn revealed(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }

    fn open(&self, sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let open = || {
            let sealed = age_header::checked(ArmoredReader::new(sealed.0.as_bytes()))?;
            let identity = std::iter::once(&self.0 as &dyn age::Identity);
            let mut plain = Zeroizing::new(Vec::new());
            age::Decryptor::new(sealed)?
                .decrypt(identity)?
                .read_to_end(&mut plain)?;
            Ok(plain)
        };
        open().map_err(SealError::Decrypt)
    }
}

/// A secret that one host sends to another, in plaintext.
pub(crate) trait Secret: Sized {
    /// The name of the type, for messages. It is also the first part of the sealed message, so that two types cannot be confused.
    const NAME: &'static str;

    /// The parts of the secret, always in the same order and number.
    fn parts(&self) -> Vec<&[u8]>;

    /// Creates the secret from its parts. `None`: the parts are invalid.
    fn from_parts(parts: Vec<Zeroizing<Vec<u8>>>) -> Option<Self>;
}

/// The CA set with its private keys, in the order of [`CA_FILES`].
pub(crate) struct CaSet {
    pub(crate) files: Vec<(&'static str, Zeroizing<Vec<u8>>)>,
}

impl Secret for CaSet {
    const NAME: &'static str = "CA set";

    fn parts(&self) -> Vec<&[u8]> {
        self.files
            .iter()
            .map(|(_, bytes)| bytes.as_slice())
            .collect()
    }

    fn from_parts(parts: Vec<Zeroizing<Vec<u8>>>) -> Option<Self> {
        (parts.len() == CA_FILES.len()).then(|| Self {
            files: CA_FILES.into_iter().zip(parts).collect(),
        })
    }
}

/// The cluster CA's certificate.
pub(crate) struct ClusterCa {
    pub(crate) pem: Zeroizing<Vec<u8>>,
}

impl Secret for ClusterCa {
    const NAME: &'static str = "cluster CA";

    fn parts(&self) -> Vec<&[u8]> {
        vec![&self.pem]
    }

    fn from_parts(parts: Vec<Zeroizing<Vec<u8>>>) -> Option<Self> {
        let [pem] = <[_; 1]>::try_from(parts).ok()?;
        Some(Self { pem })
    }
}

/// A bootstrap token, and the hash with which the joining node verifies the cluster.
pub(crate) struct JoinToken {
    pub(crate) token: Zeroizing<String>,
    pub(crate) ca_hash: String,
}

impl Secret for JoinToken {
    const NAME: &'static str = "join token";

    fn parts(&self) -> Vec<&[u8]> {
        vec![self.token.as_bytes(), self.ca_hash.as_bytes()]
    }

    fn from_parts(parts: Vec<Zeroizing<Vec<u8>>>) -> Option<Self> {
        let [token, hash] = <[_; 2]>::try_from(parts).ok()?;
        Some(Self {
            token: Zeroizing::new(std::str::from_utf8(&token).ok()?.to_owned()),
            ca_hash: std::str::from_utf8(&hash).ok()?.to_owned(),
        })
    }
}

/// The file with the monitor's URLs.
pub(crate) struct SealedUrls {
    pub(crate) json: Zeroizing<Vec<u8>>,
}

impl Secret for SealedUrls {
    const NAME: &'static str = "URLs of the monitor";

    fn parts(&self) -> Vec<&[u8]> {
        vec![&self.json]
    }

    fn from_parts(parts: Vec<Zeroizing<Vec<u8>>>) -> Option<Self> {
        let [json] = <[_; 1]>::try_from(parts).ok()?;
        Some(Self { json })
    }
}

/// The text of Quorate's encryption configuration.
pub(crate) struct EncryptionKeys(pub(crate) Zeroizing<Vec<u8>>);

/// The serving certificate of a kubelet and its key, as PEM.
pub(crate) struct KubeletPair(pub(crate) Zeroizing<Vec<u8>>);

macro_rules! of_one_part {
    ($($Type:ident $name:literal),*) => {$(
        impl Secret for $Type {
            const NAME: &'static str = $name;

            fn parts(&self) -> Vec<&[u8]> {
                vec![&self.0]
            }

            fn from_parts(parts: Vec<Zeroizing<Vec<u8>>>) -> Option<Self> {
                let [part] = <[_; 1]>::try_from(parts).ok()?;
                Some(Self(part))
            }
        }
    )*};
}
of_one_part!(EncryptionKeys "encryption keys", KubeletPair "serving certificate");

/// Seals a secret to a recipient.
pub(crate) fn seal<S: Secret>(secret: &S, to: &Recipient) -> Result<Sealed, SealError> {
    let recipient: x25519::Recipient =
        to.0.parse()
            .map_err(|_| SealError::Recipient(crate::system::shown::line(&to.0)))?;
    let parts: Vec<&[u8]> = std::iter::once(S::NAME.as_bytes())
        .chain(secret.parts())
        .collect();
    // Allocate the buffer once: a growing one would leave copies in memory.
    let length = parts.iter().map(|part| 4 + part.len()).sum();
    let mut plain = Zeroizing::new(Vec::with_capacity(length));
    for part in parts {
        let length = u32::try_from(part.len()).expect("keys and certificates are small");
        plain.extend_from_slice(&length.to_be_bytes());
        plain.extend_from_slice(part);
    }
    age::encrypt_and_armor(&recipient, &plain)
        .map(Sealed)
        .map_err(SealError::Encrypt)
}

/// Opens the secret of that type among those that were sealed for this session.
pub(crate) fn open<S: Secret>(identity: &Identity, sealed: &[Sealed]) -> Result<S, SealError> {
    let mut result = Err(SealError::Nothing { expected: S::NAME });
    for sealed in sealed {
        result = identity
            .open(sealed)
            .and_then(|plain| read(&plain).ok_or(SealError::Other { expected: S::NAME }));
        if result.is_ok() {
            break;
        }
    }
    result
}

fn read<S: Secret>(mut plain: &[u8]) -> Option<S> {
    let mut parts = Vec::new();
    while !plain.is_empty() {
        let (length, rest) = plain.split_at_checked(4)?;
        let length = u32::from_be_bytes(length.try_into().ok()?) as usize;
        if length > PART_BYTES_MAX {
            return None;
        }
        let (part, rest) = rest.split_at_checked(length)?;
        parts.push(Zeroizing::new(part.to_vec()));
        plain = rest;
    }
    if parts.is_empty() || parts.remove(0).as_slice() != S::NAME.as_bytes() {
        return None;
    }
    S::from_parts(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            token: Zeroizing::new("abcdef.0123456789abcdef".into()),
            ca_hash: "sha256:00".into(),
        }
    }

    #[test]
    fn there_and_back() {
        let identity = Identity::generate();
        let sealed = seal(&token(), &identity.recipient()).unwrap();
        assert!(sealed.0.starts_with("-----BEGIN AGE ENCRYPTED FILE-----"));
        let back: JoinToken = open(&identity, &[sealed]).ok().unwrap();
        assert_eq!(back.token, token().token);
        assert_eq!(back.ca_hash, "sha256:00");
    }

    #[test]
    fn only_the_session_it_was_sealed_to_opens_it() {
        let sealed = seal(&token(), &Identity::generate().recipient()).unwrap();
        let result: Result<JoinToken, _> = open(&Identity::generate(), &[sealed]);
        assert!(matches!(result, Err(SealError::Decrypt(_))));
        let result: Result<JoinToken, _> = open(&Identity::generate(), &[]);
        assert!(matches!(result, Err(SealError::Nothing { .. })));
    }

    #[test]
    fn one_secret_is_not_taken_for_another() {
        let identity = Identity::generate();
        let sealed = seal(&token(), &identity.recipient()).unwrap();
        let result: Result<CaSet, _> = open(&identity, std::slice::from_ref(&sealed));
        assert!(matches!(result, Err(SealError::Other { .. })));
        let ca = ClusterCa {
            pem: Zeroizing::new(b"pem".to_vec()),
        };
        let both = [sealed, seal(&ca, &identity.recipient()).unwrap()];
        let found: Result<ClusterCa, _> = open(&identity, &both);
        assert_eq!(found.ok().unwrap().pem.as_slice(), b"pem");
    }

    #[test]
    fn damaged_plaintext_is_nothing() {
        for bytes in [
            &b""[..],
            b"\0\0\0",
            b"\0\0\0\x09join",
            b"\xff\xff\xff\xffx",
            b"\0\0\0\x0ajoin token",
            b"\0\0\0\x0ajoin token\0\0\0\x01\xff\0\0\0\x01x",
        ] {
            assert!(read::<JoinToken>(bytes).is_none(), "{bytes:?}");
        }
    }

    #[test]
    fn what_is_no_recipient_is_refused() {
        let refused = seal(&token(), &Recipient("age1\u{1b}[2J".into()));
        let text = match refused {
            Err(err) => err.to_string(),
            Ok(_) => panic!("sealed to nobody"),
        };
        assert!(!text.contains('\u{1b}'), "{text}");
    }
}
