//! The result of trying the keys in a backup on its Secrets.

use std::fmt;

use serde::Serialize;

/// What is known about the Secrets in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum SecretsCheck {
    /// There are none.
    None,
    /// Most of those that were tried are not encrypted at rest.
    Plaintext,
    /// Their keys are in a key management service.
    NeedKms,
    /// No key in the backup opens one of them.
    Unreadable,
    /// A key in the backup has opened one.
    Decrypted,
}

impl fmt::Display for SecretsCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "the snapshot has no Secrets",
            Self::Plaintext => "Secrets are not encrypted at rest",
            Self::NeedKms => "Secrets can only be read with your key management service",
            Self::Unreadable => "no key in the backup decrypts the Secrets",
            Self::Decrypted => "a key in the backup decrypts a Secret",
        })
    }
}
