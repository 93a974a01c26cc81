//! The operator's key for backups: reads it, tells which backups it opens, and creates one. Start at [`Key::own`].

use std::{
    fmt, fs,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use quorate_backup::keys::{Identities, IdentityFile};
use quorate_base::file;
use zeroize::Zeroizing;

use crate::{console::Console, exit::Exit, failure::Failure, state::Directories, text_file};

/// An RSA key has a few KiB.
const BYTES_MAX: u64 = 1 << 20;

/// The place of a key, which may not exist.
pub(crate) struct Key {
    pub(crate) path: PathBuf,
    file: Option<IdentityFile>,
}

impl Key {
    /// The key of this machine.
    pub(crate) fn own(directories: &Directories) -> Result<Self, Failure> {
        let path = directories.backup_identity();
        // A link whose target is missing is no reason for a new key.
        match path.exists() || path.is_symlink() {
            true => Self::read(&path),
            false => Ok(Self { path, file: None }),
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let bytes = Zeroizing::new(
            text_file::bytes(BYTES_MAX, "the age identity", path)
                .map_err(|failure| failure.hint(OTHER))?,
        );
        let file = IdentityFile::parse(path, &bytes)
            .map_err(|error| Failure::from_error(Exit::Unexpected, &error))?;
        Ok(Self {
            path: path.to_owned(),
            file: Some(file),
        })
    }

    pub(crate) fn exists(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn needs_passphrase(&self) -> bool {
        !matches!(self.file, None | Some(IdentityFile::Plain(_)))
    }

    /// `None`: only its passphrase shows them.
    pub(crate) fn recipients(&self) -> Option<Vec<String>> {
        self.file
            .as_ref()
            .map_or(Some(Vec::new()), IdentityFile::recipients)
    }

    /// Whether it opens a backup for these recipients. `None`: they were not recorded, or its own are not known.
    pub(crate) fn opens(&self, recipients: &[String]) -> Option<bool> {
        let own = self.recipients()?;
        (own.is_empty() || !recipients.is_empty())
            .then(|| own.iter().any(|one| recipients.contains(one)))
    }

    /// Asks for the passphrase, if it has one.
    pub(crate) fn unlock(self, console: &mut Console) -> Result<Identities, Failure> {
        let shown = self.path.display();
        match self.file {
            None => Err(Failure::usage(format!(
                "this machine has no key for backups: `{shown}` does not exist"
            ))
            .hint(OTHER)),
            Some(IdentityFile::Plain(identities)) => Ok(identities),
            Some(_) if !console.terminal.stdin => Err(Failure::usage(format!(
                "`{shown}` needs a passphrase, and there is no terminal to type it on"
            ))
            .hint("use a key without a passphrase in scripts")),
            Some(file) => {
                let passphrase = console.secret(&format!("Passphrase of `{shown}`: "))?;
                file.unlock(&self.path, &passphrase)
                    .map_err(|error| Failure::from_error(Exit::Usage, &error))
            }
        }
    }
}

const OTHER: &str = "use --identity with the identity of the recipient that it was encrypted for";

/// A key that is only in memory.
pub struct NewKey {
    text: Zeroizing<String>,
    pub(crate) recipient: String,
}

impl fmt::Debug for NewKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.recipient)
    }
}

impl NewKey {
    pub(crate) fn generate() -> Self {
        let (text, recipient) = Identities::generate();
        Self { text, recipient }
    }

    pub(crate) fn identities(&self) -> Identities {
        match IdentityFile::parse(Path::new(""), self.text.as_bytes()) {
            Ok(IdentityFile::Plain(identities)) => identities,
            _ => unreachable!("a generated key is valid, and has no passphrase"),
        }
    }

    /// Creates a file that only its owner can read. It only gets its name when it is complete and on disk, and never replaces another.
    pub(crate) fn save(&self, path: &Path) -> Result<(), Failure> {
        let folder = path.parent().unwrap_or(Path::new("/"));
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .and_then(|()| file::create(path, self.text.as_bytes(), 0o600))
            .map_err(|error| {
                Failure::doing(
                    Exit::Unexpected,
                    format!("cannot keep the backup's identity, `{}`", path.display()),
                    &error,
                )
            })
    }
}

/// The recipients of this machine's key, for the backup in the middle of a conversion. Creates the key if there is none.
pub(crate) fn without_a_terminal(directories: &Directories) -> Result<Vec<String>, Failure> {
    let own = Key::own(directories)?;
    if own.exists() {
        return own.recipients().ok_or_else(|| {
            Failure::usage(format!(
                "`{}` is encrypted: name its public key with --recipient",
                own.path.display()
            ))
        });
    }
    let new = NewKey::generate();
    new.save(&own.path)?;
    Ok(vec![new.recipient])
}
