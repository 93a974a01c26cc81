//! Opens an encrypted backup of either format: for `quorate backup verify`, `show` and `unpack`, and for a restore.

#[cfg(linux)]
mod trial;

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use quorate_backup::{
    SecretsCheck,
    archive::{self, ArchiveError},
    format_1::{BackupContents, read_backup},
    keys::Identities,
};
use quorate_plan::backup::BackupDescription;
use quorate_providers::RestoreSource;
use serde::Serialize;

use crate::{
    args::{Output, OutputArgument},
    backup_key::Key,
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
    show::{self, json},
};

/// What opens a backup.
#[derive(Debug, Args)]
pub(in crate::commands) struct IdentityArgument {
    /// The file with the key that decrypts backups: an age identity or a private SSH key, with or without a passphrase. Default: the one that Quorate created on this machine.
    #[arg(short, long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

impl IdentityArgument {
    pub(in crate::commands) fn key(&self, reach: &impl Reach) -> Result<Key, Failure> {
        match &self.identity {
            Some(file) => Key::read(file),
            None => Key::own(&reach.directories()?),
        }
    }
}

/// Which backup, and how to write what is in it.
#[derive(Debug, Args)]
pub struct ShowArguments {
    /// The encrypted file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    identity: IdentityArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// Which backup, and how far to test it.
#[derive(Debug, Args)]
pub struct VerifyArguments {
    #[command(flatten)]
    show: ShowArguments,
    /// Also restore it into a temporary etcd on this machine, compare its revision and keys, and decrypt a Secret with the keys in the backup.
    #[arg(long)]
    restore: bool,
    /// The directory with `etcd` and `etcdutl`. Default: the bundle of the backup's Kubernetes version, or else PATH.
    #[arg(long, value_name = "DIR", requires = "restore")]
    etcd_dir: Option<PathBuf>,
}

/// Which backup, and where to.
#[derive(Debug, Args)]
pub struct UnpackArguments {
    /// The encrypted file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    identity: IdentityArgument,
    /// The folder. It must not exist yet.
    #[arg(value_name = "DIR")]
    into: PathBuf,
}

#[derive(Serialize)]
struct Opened {
    file: String,
    #[serde(flatten)]
    contents: BackupContents,
    /// `None`: it has format 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupDescription>,
    /// `None`: it was not restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    secrets: Option<SecretsCheck>,
}

/// An encrypted backup with its key.
pub(in crate::commands) struct Encrypted {
    path: PathBuf,
    identities: Identities,
}

impl Encrypted {
    pub(in crate::commands) fn new(
        path: &Path,
        identity: &IdentityArgument,
        console: &mut Console,
        reach: &impl Reach,
    ) -> Result<Self, Failure> {
        Self::with(path, identity.key(reach)?.unlock(console)?)
    }

    pub(in crate::commands) fn with(path: &Path, identities: Identities) -> Result<Self, Failure> {
        File::open(path).map_err(|error| unopened(Exit::Usage, path, &error))?;
        Ok(Self {
            path: path.to_owned(),
            identities,
        })
    }

    pub(super) fn decrypt(&self) -> io::Result<Box<dyn Read>> {
        let file = BufReader::new(File::open(&self.path)?);
        Ok(Box::new(
            self.identities.decrypt(file).map_err(io::Error::other)?,
        ))
    }

    /// Verifies the whole archive, and prepares it for the hosts.
    pub(in crate::commands) fn for_restore(
        self,
    ) -> Result<(BackupDescription, RestoreSource), Failure> {
        let plain = self
            .decrypt()
            .map_err(|error| unopened(Exit::Usage, &self.path, &error))?;
        let mut contents = archive::read(plain, None)
            .map_err(|error| unopened(Exit::Usage, &self.path, &error))?;
        quorate_backup::authority::identify(&mut contents.description, &contents.authority_files);
        let source = RestoreSource {
            snapshot_bytes: contents.description.summary.snapshot_bytes,
            open: Arc::new(move || self.decrypt()),
        };
        Ok((contents.description, source))
    }

    fn read(&self, into: Option<&Path>) -> Result<Opened, Failure> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            unopened(Exit::Unexpected, &self.path, error)
        };
        let plain = || self.decrypt().map_err(|error| failed(&error));
        let (contents, backup) = match archive::read(plain()?, into) {
            Ok(archive::Contents {
                description,
                entries,
                ..
            }) => {
                let summary = &description.summary;
                let snapshot = Some((summary.snapshot_bytes, summary.snapshot_sha256.clone()));
                (BackupContents { entries, snapshot }, Some(description))
            }
            Err(ArchiveError::NotCompressed) => (
                read_backup(plain()?, into).map_err(|error| failed(&error))?,
                None,
            ),
            Err(error) => return Err(failed(&error)),
        };
        Ok(Opened {
            file: self.path.display().to_string(),
            contents,
            backup,
            secrets: None,
        })
    }
}

pub(super) fn unopened(
    exit: Exit,
    path: &Path,
    error: &(dyn std::error::Error + 'static),
) -> Failure {
    Failure::doing(
        exit,
        format!("could not open the backup `{}`", path.display()),
        error,
    )
}

pub(super) fn show(
    arguments: &ShowArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let opened =
        Encrypted::new(&arguments.file, &arguments.identity, console, reach)?.read(None)?;
    if arguments.output.output == Output::Text {
        for entry in &opened.contents.entries {
            console.line(format!(
                "{:04o} {:>12}  {}",
                entry.mode, entry.bytes, entry.path
            ))?;
        }
    }
    report(&opened, arguments.output.output, console)
}

pub(super) async fn verify(
    arguments: &VerifyArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let ShowArguments {
        file,
        identity,
        output,
    } = &arguments.show;
    if arguments.restore {
        Failure::unless_linux("`quorate backup verify --restore`").map_err(|failure| {
            failure.hint("`quorate drill run --suite standard` restores the newest backup into a temporary etcd on a node")
        })?;
    }
    let encrypted = Encrypted::new(file, identity, console, reach)?;
    #[cfg_attr(
        not(linux),
        expect(unused_mut, reason = "only a test restore changes it")
    )]
    let mut opened = encrypted.read(None)?;
    #[cfg(linux)]
    if arguments.restore {
        let backup = opened.backup.as_ref();
        let backup =
            backup.ok_or_else(|| unopened(Exit::Usage, file, &ArchiveError::NotCompressed))?;
        let etcd_dir = arguments.etcd_dir.as_deref();
        let directories = reach.directories()?;
        opened.secrets =
            Some(trial::run(&encrypted, backup, etcd_dir, &directories, console).await?);
    }
    report(&opened, output.output, console)
}

fn report(opened: &Opened, output: Output, console: &mut Console) -> Result<(), Failure> {
    if output == Output::Json {
        return console.data(&json::text("Backup", opened));
    }
    console.say(match (&opened.backup, &opened.contents.snapshot) {
        (Some(backup), _) => format!("The backup is complete. It is the {}", show::backup::summary(&backup.summary)),
        (None, Some((bytes, sha256))) => format!(
            "The backup is complete. The etcd snapshot of {bytes} bytes matches its own hash and the one that the host recorded: {sha256}"
        ),
        (None, None) => "The backup is complete. It contains no etcd snapshot, because its host is not a control-plane node.".to_owned(),
    });
    if let Some(secrets) = opened.secrets {
        console.say(format!(
            "A temporary etcd has restored it with that revision and these keys, and {secrets}."
        ));
    }
    Ok(())
}

pub(super) fn unpack(
    arguments: &UnpackArguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let opened = Encrypted::new(&arguments.file, &arguments.identity, console, reach)?
        .read(Some(&arguments.into))?;
    console.say(format!(
        "Unpacked and verified {} entries in `{}`. They include private keys of the cluster.",
        opened.contents.entries.len(),
        arguments.into.display()
    ));
    Ok(())
}
