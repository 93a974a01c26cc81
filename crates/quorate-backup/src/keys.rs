//! Encrypts and decrypts backups with age. Hosts only get recipients; identities stay on the operator's machine.

#![expect(
    deprecated,
    reason = "existing backups and distributions' `age` need keys that are not post-quantum"
)]

use std::{
    io::{ErrorKind, Read, Write},
    path::{Path, PathBuf},
};

use age::{
    armor::ArmoredReader,
    scrypt,
    secrecy::{ExposeSecret as _, SecretString},
    ssh,
    stream::StreamWriter,
    x25519,
};
use quorate_base::escape;
use quorate_plan::spec::schedule::BackupSchedule;
use zeroize::Zeroizing;

use crate::age_header;

/// Why a backup was not encrypted or decrypted. The message never contains a private key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The recipient is invalid.
    #[error(
        "`{0}` is not a recipient of age: expected `age1…`, as `age-keygen -y` prints it, `ssh-ed25519 …`, or `ssh-rsa …` with 2048 to 4096 bits. Post-quantum keys (`age-keygen -pq`) are not supported"
    )]
    Recipient(String),
    /// The backup could not be opened again.
    #[error(
        "there are too many recipients: expected at most {}; an RSA key counts as 7",
        BackupSchedule::RECIPIENTS_MAX
    )]
    TooMany,
    /// The file contains no identity.
    #[error("`{}` holds no age identity: expected a line `AGE-SECRET-KEY-1…`, or a private Ed25519 or RSA key of OpenSSH", .0.display())]
    Identity(PathBuf),
    /// The passphrase does not unlock the file.
    #[error("the passphrase of `{}` is wrong, or the file is damaged", .0.display())]
    Passphrase(PathBuf),
    /// The backup could not be encrypted.
    #[error("cannot encrypt")]
    Encrypt(#[source] age::EncryptError),
    /// The file is encrypted for other recipients, is no age file, or is damaged.
    #[error(
        "it cannot be decrypted: it is encrypted for another identity, is not an age file, or is damaged"
    )]
    Decrypt(#[source] age::DecryptError),
}

/// The private keys of an identity file.
pub struct Identities(Vec<(Box<dyn age::Identity + Send + Sync>, String)>);

/// An identity file, which may need a passphrase.
pub enum IdentityFile {
    /// It needs none.
    Plain(Identities),
    /// An SSH key with a passphrase, and its recipient.
    Ssh(ssh::EncryptedKey, String),
    /// A file that `age --passphrase` has encrypted.
    Encrypted(Vec<u8>),
}

impl IdentityFile {
    /// Reads the content of a file, in any encoding that editors write.
    ///
    /// # Errors
    /// [`KeyError::Identity`] if it contains no identity.
    pub fn parse(file: &Path, bytes: &[u8]) -> Result<Self, KeyError> {
        if bytes.starts_with(b"age-encryption.org/") {
            return Ok(Self::Encrypted(bytes.to_vec()));
        }
        let invalid = || KeyError::Identity(file.to_owned());
        let (text, _) = quorate_plan::primitives::text::decode(bytes).map_err(|_| invalid())?;
        let lines = text.trim().lines().flat_map(|line| [line.trim(), "\n"]);
        let text = Zeroizing::new(lines.collect::<String>());
        if text.starts_with("-----BEGIN AGE ENCRYPTED FILE-----") {
            return Ok(Self::Encrypted(text.as_bytes().to_vec()));
        }
        let Ok(key) = ssh::Identity::from_buffer(text.as_bytes(), None) else {
            return Identities::parse(file, &text).map(Self::Plain);
        };
        let recipient = ssh::Recipient::try_from(key.clone())
            .map_err(|_| invalid())?
            .to_string();
        Ok(match key {
            ssh::Identity::Encrypted(key) => Self::Ssh(key, recipient),
            key => Self::Plain(Identities(vec![(Box::new(key), recipient)])),
        })
    }

    /// Its recipients. `None`: only the passphrase shows them.
    pub fn recipients(&self) -> Option<Vec<String>> {
        match self {
            Self::Plain(identities) => Some(identities.recipients()),
            Self::Ssh(_, recipient) => Some(vec![recipient.clone()]),
            Self::Encrypted(_) => None,
        }
    }

    /// Its keys.
    ///
    /// # Errors
    /// If the passphrase is wrong, or the file has no identity inside.
    pub fn unlock(self, file: &Path, passphrase: &str) -> Result<Identities, KeyError> {
        /// age's own limit. The library's depends on the speed of this machine, and so may refuse a file from a faster one.
        const WORK_FACTOR_MAX: u8 = 22;
        let (passphrase, wrong) = (SecretString::from(passphrase), || {
            KeyError::Passphrase(file.to_owned())
        });
        match self {
            Self::Plain(identities) => Ok(identities),
            Self::Ssh(key, recipient) => {
                let key = key.decrypt(passphrase).map_err(|_| wrong())?;
                Ok(Identities(vec![(
                    Box::new(ssh::Identity::from(key)),
                    recipient,
                )]))
            }
            Self::Encrypted(bytes) => {
                let mut key = scrypt::Identity::new(passphrase);
                key.set_max_work_factor(WORK_FACTOR_MAX);
                let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
                age::Decryptor::new(ArmoredReader::new(&bytes[..]))
                    .and_then(|encrypted| {
                        Ok(encrypted
                            .decrypt(std::iter::once(&key as _))?
                            .read_to_string(&mut text)?)
                    })
                    .map_err(|_| wrong())?;
                Identities::parse(file, &text)
            }
        }
    }
}

impl Identities {
    /// Generates an identity. Returns the text of its file, and its recipient.
    pub fn generate() -> (Zeroizing<String>, String) {
        let identity = x25519::Identity::generate();
        let recipient = identity.to_public().to_string();
        let secret = identity.to_string();
        let text = format!("# public key: {recipient}\n{}\n", secret.expose_secret());
        (Zeroizing::new(text), recipient)
    }

    /// Reads the text that `age-keygen` writes.
    ///
    /// # Errors
    /// [`KeyError::Identity`] if it contains none.
    pub fn parse(file: &Path, text: &str) -> Result<Self, KeyError> {
        let found: Vec<_> = text
            .lines()
            .filter_map(|line| {
                let line = Zeroizing::new(line.trim().to_ascii_uppercase());
                let key: x25519::Identity = line.parse().ok()?;
                let recipient = key.to_public().to_string();
                Some((
                    Box::new(key) as Box<dyn age::Identity + Send + Sync>,
                    recipient,
                ))
            })
            .collect();
        match found.is_empty() {
            true => Err(KeyError::Identity(file.to_owned())),
            false => Ok(Self(found)),
        }
    }

    /// Their recipients.
    pub fn recipients(&self) -> Vec<String> {
        self.0
            .iter()
            .map(|(_, recipient)| recipient.clone())
            .collect()
    }

    /// Decrypts a stream. Only reading to its end shows that it is complete.
    ///
    /// # Errors
    /// [`KeyError::Decrypt`].
    pub fn decrypt<R: Read>(&self, encrypted: R) -> Result<impl Read + use<R>, KeyError> {
        age_header::checked(encrypted)
            .map_err(|error| match error.kind() {
                ErrorKind::InvalidData => age::DecryptError::InvalidHeader,
                _ => error.into(),
            })
            .and_then(age::Decryptor::new)
            .and_then(|file| {
                file.decrypt(self.0.iter().map(|(key, _)| &**key as &dyn age::Identity))
            })
            .map_err(KeyError::Decrypt)
    }
}

/// Checks a recipient, and returns it in the form that records have.
///
/// # Errors
/// [`KeyError::Recipient`].
pub fn recipient(text: &str) -> Result<String, KeyError> {
    parse_recipient(text).map(|(_, text)| text)
}

fn parse_recipient(text: &str) -> Result<(Box<dyn age::Recipient>, String), KeyError> {
    if let Ok(key) = text
        .trim()
        .to_ascii_lowercase()
        .parse::<x25519::Recipient>()
    {
        return Ok((Box::new(key.clone()), key.to_string()));
    }
    if let Some(Ok(key)) =
        BackupSchedule::recipient(text).map(|text| text.parse::<ssh::Recipient>())
    {
        return Ok((Box::new(key.clone()), key.to_string()));
    }
    let secret = ["AGE-SECRET-KEY-", "PRIVATE KEY"]
        .into_iter()
        .find(|word| text.to_ascii_uppercase().contains(word));
    Err(KeyError::Recipient(secret.map_or_else(
        || escape::line(text),
        |word| format!("{word}…"),
    )))
}

/// Encrypts everything that is written to the result, which has to be finished.
///
/// # Errors
/// If a recipient is invalid, or the header cannot be written.
pub fn encrypt<W: Write>(recipients: &[String], out: W) -> Result<StreamWriter<W>, KeyError> {
    if !BackupSchedule::fit_one_backup(recipients) {
        return Err(KeyError::TooMany);
    }
    let to: Vec<_> = recipients
        .iter()
        .map(|text| parse_recipient(text))
        .collect::<Result<_, _>>()?;
    age::Encryptor::with_recipients(to.iter().map(|(key, _)| &**key))
        .and_then(|encryptor| Ok(encryptor.wrap_output(out)?))
        .map_err(KeyError::Encrypt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_for_the_most_recipients_opens() {
        let (key, recipient) = Identities::generate();
        let mut recipients = vec![recipient; BackupSchedule::RECIPIENTS_MAX];
        let sealed = encrypt(&recipients, Vec::new()).unwrap().finish().unwrap();
        let identities = Identities::parse(Path::new("key"), &key).unwrap();
        assert!(identities.decrypt(sealed.as_slice()).is_ok());
        recipients.push(recipients[0].clone());
        assert!(matches!(
            encrypt(&recipients, Vec::new()),
            Err(KeyError::TooMany)
        ));
    }
}
