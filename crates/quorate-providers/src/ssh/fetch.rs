//! Downloads a host's backup, which the host has encrypted. The file only gets its final name when it is complete, on disk, and identical to what the
//! host sent.

use std::{
    collections::BTreeSet,
    io::{self, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_backup::{Partial, has_room};
use quorate_base::sha256::Sha256;
use quorate_plan::{NodeName, observation::Receipt, protocol::wire::BACKUP_PART_BYTES_MAX};
use tokio::{
    fs::File,
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _,
    },
    time::{Instant, timeout},
};

use super::{
    archives::SILENCE_MAX,
    channel::{GREETING_MAX, Process, greeting},
    command::{Control, SshAccess, backup_script},
    failure::SshFailure,
};

/// How long a transfer may stall before the connection counts as lost. Reading a slow disk next to a busy etcd may take some seconds.
const STALL_MAX: Duration = Duration::from_secs(60);

/// How often progress is reported.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The header of an age file.
const AGE: &[u8] = b"age-encryption.org/v1\n";

/// The operation, for messages.
const DOING: &str = "copying the backup to this machine";

/// Where to store backups, and for whom to encrypt them.
#[derive(Clone)]
pub struct Backups {
    /// The folder on this machine. If it is missing, it is created, and only its owner can access it.
    pub folder: PathBuf,
    /// Looks up the age recipients when a backup is encrypted. The error is a message.
    pub recipients: Arc<dyn Fn() -> Result<Vec<String>, String> + Send + Sync>,
}

impl std::fmt::Debug for Backups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Backups({})", self.folder.display())
    }
}

impl Backups {
    /// Downloads the backup of a host and returns the receipt for it.
    pub(crate) async fn fetch(
        &self,
        control: &Control,
        access: &SshAccess,
        hashes: &[String],
        node: &NodeName,
        progress: &mut dyn FnMut(String),
    ) -> Result<Receipt, SshFailure> {
        let recipients = (self.recipients)().map_err(|detail| SshFailure::Here { detail })?;
        if recipients.is_empty() {
            return Err(SshFailure::Here {
                detail: "there is no age recipient to encrypt the backup for".into(),
            });
        }
        let partial = begin(&self.folder)?;
        let mut process = Process::start(control, access, &backup_script(hashes, &recipients))?;
        drop(process.stdin.take());
        greeted(&mut process, hashes).await?;
        first_byte(&mut process, progress).await?;
        let (bytes, sha256) = download(&mut process, &partial, progress).await?;
        let name = quorate_backup::store::conversion_name(&stem(node), &sha256);
        let path = self.folder.join(name);
        let (from, to) = (partial.path().to_owned(), path.clone());
        tokio::task::spawn_blocking(move || quorate_base::file::rename(&from, &to))
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(here(&path))?;
        progress(format!("the backup is in {}", path.display()));
        Ok(Receipt {
            bytes,
            sha256,
            recipients: BTreeSet::from_iter(recipients),
            machine: nix::unistd::gethostname()
                .map(|name| name.to_string_lossy().into_owned())
                .unwrap_or_default(),
            file: path.display().to_string(),
        })
    }
}

/// Waits while the host takes and verifies its backup. The download reports a host that has ended instead.
async fn first_byte(
    process: &mut Process,
    progress: &mut dyn FnMut(String),
) -> Result<(), SshFailure> {
    const REPORT_EVERY: Duration = Duration::from_secs(10);
    let began = Instant::now();
    while timeout(REPORT_EVERY, process.stdout.fill_buf())
        .await
        .is_err()
    {
        let waited_s = began.elapsed().as_secs();
        if waited_s > SILENCE_MAX.as_secs() {
            return Err(SshFailure::TimedOut {
                detail: format!("no backup within {} s", SILENCE_MAX.as_secs()),
            });
        }
        progress(format!("taking and verifying the backup: {waited_s} s"));
    }
    Ok(())
}

/// Waits for the greeting of the binary with one of these hashes.
pub(super) async fn greeted(process: &mut Process, hashes: &[String]) -> Result<(), SshFailure> {
    let greeted = timeout(GREETING_MAX, greeting(process, hashes)).await;
    match greeted {
        Ok(Ok(None)) => {}
        Ok(Ok(Some(_))) => {
            return Err(SshFailure::NotGreeted {
                seen: "its binary was deleted".into(),
            });
        }
        Ok(Err(failure)) => return Err(failure),
        Err(_) => {
            return Err(SshFailure::TimedOut {
                detail: format!("no greeting within {} s", GREETING_MAX.as_secs()),
            });
        }
    }
    Ok(())
}

/// Receives an archive and reads it back from the disk. Returns its size and SHA-256.
pub(super) async fn download(
    process: &mut Process,
    partial: &Partial,
    progress: &mut dyn FnMut(String),
) -> Result<(u64, String), SshFailure> {
    let mut file = File::from_std(partial.file().try_clone().map_err(here(partial.path()))?);
    let taken = match take(&mut process.stdout, &mut file, progress).await {
        Ok(taken) => taken,
        Err(Broken::Here(error)) => return Err(here(partial.path())(error)),
        Err(Broken::Stalled) => {
            return Err(SshFailure::TimedOut {
                detail: format!("{DOING}: no data received for {} s", STALL_MAX.as_secs()),
            });
        }
        // The host ended the transfer early. Its own error explains why.
        Err(Broken::There) => {
            process.success(DOING).await?;
            return Err(SshFailure::NotUnderstood {
                expected: "a whole backup",
                seen: "a truncated one".into(),
            });
        }
        Err(Broken::Senseless(seen)) => {
            return Err(SshFailure::NotUnderstood {
                expected: "the parts of a backup",
                seen,
            });
        }
    };
    process.success(DOING).await?;
    progress("verifying the received file".into());
    let (bytes, sha256) = read_back(&mut file).await.map_err(here(partial.path()))?;
    if (bytes, &sha256) != (taken.bytes, &taken.sha256) {
        return Err(SshFailure::Damaged {
            what: partial.path().display().to_string(),
            expected: format!("{} bytes with SHA-256 {}", taken.bytes, taken.sha256),
            seen: format!("{bytes} bytes with SHA-256 {sha256}"),
        });
    }
    Ok((bytes, sha256))
}

/// The part of a file name that identifies the host. File names have at most 255 bytes, so a long host name is shortened and gets a hash of the
/// complete name.
fn stem(node: &NodeName) -> String {
    const WHOLE_MAX: usize = 200;
    let name = node.as_str();
    if name.len() <= WHOLE_MAX {
        return name.to_owned();
    }
    let digest = format!("{:x}", Sha256::digest(name));
    format!("{}-{}", &name[..WHOLE_MAX], &digest[..12])
}

/// The file for a download, if the disk has its reserve.
pub(super) fn begin(folder: &Path) -> Result<Partial, SshFailure> {
    let partial = Partial::create(folder).map_err(here(folder))?;
    has_room(partial.file(), 0).map_err(here(folder))?;
    Ok(partial)
}

pub(super) fn here(path: &Path) -> impl FnOnce(io::Error) -> SshFailure {
    let path = path.to_owned();
    move |error| SshFailure::Here {
        detail: format!("cannot keep the backup in `{}`: {error}", path.display()),
    }
}

/// Size and hash of a transferred backup, which the host has confirmed.
#[derive(Debug, PartialEq, Eq)]
struct Taken {
    bytes: u64,
    sha256: String,
}

#[derive(Debug)]
enum Broken {
    /// Writing on this machine failed.
    Here(io::Error),
    /// The transfer has stalled.
    Stalled,
    /// The transfer ended early.
    There,
    /// The data is invalid.
    Senseless(String),
}

async fn fill(from: &mut (impl AsyncRead + Unpin), to: &mut [u8]) -> Result<(), Broken> {
    match timeout(STALL_MAX, from.read_exact(to)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(Broken::There),
        Err(_) => Err(Broken::Stalled),
    }
}

/// Writes the parts of a backup to a file and flushes it to disk. Checks that size and hash match those that the host reports.
async fn take(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut File,
    progress: &mut dyn FnMut(String),
) -> Result<Taken, Broken> {
    let mut digest = Sha256::new();
    let mut bytes = 0u64;
    let mut part = vec![0; BACKUP_PART_BYTES_MAX as usize];
    let mut told = Instant::now();
    loop {
        let mut length = [0; 4];
        fill(from, &mut length).await?;
        let length = u32::from_be_bytes(length);
        if length == 0 {
            break;
        }
        if length > BACKUP_PART_BYTES_MAX {
            return Err(Broken::Senseless(format!("a part of {length} bytes")));
        }
        let part = &mut part[..length as usize];
        fill(from, part).await?;
        if bytes == 0 && !part.starts_with(AGE) {
            return Err(Broken::Senseless(
                "data that is not encrypted with age".into(),
            ));
        }
        digest.update(&*part);
        bytes += u64::from(length);
        has_room(&*to, length.into()).map_err(Broken::Here)?;
        to.write_all(part).await.map_err(Broken::Here)?;
        if told.elapsed() >= PROGRESS_EVERY {
            told = Instant::now();
            progress(format!("{DOING}: {} MB", bytes / 1_000_000));
        }
    }
    let (mut said, mut sum) = ([0; 8], [0; 32]);
    fill(from, &mut said).await?;
    fill(from, &mut sum).await?;
    let seen = digest.finalize();
    if u64::from_be_bytes(said) != bytes || sum != *seen || bytes == 0 {
        return Err(Broken::Senseless(
            "data that does not match the host's checksum".into(),
        ));
    }
    // Only `flush` reports an error of the last write.
    to.flush().await.map_err(Broken::Here)?;
    to.sync_all().await.map_err(Broken::Here)?;
    Ok(Taken {
        bytes,
        sha256: format!("{seen:x}"),
    })
}

/// Reads the file again and returns its size and SHA-256 hash. Drops the file from the page cache first, as far as the kernel allows, so that the
/// data comes from the disk.
async fn read_back(file: &mut File) -> io::Result<(u64, String)> {
    #[cfg(target_os = "linux")]
    let _ = nix::fcntl::posix_fadvise(
        &*file,
        0,
        0,
        nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED,
    );
    file.seek(SeekFrom::Start(0)).await?;
    let mut digest = Sha256::new();
    let mut bytes = 0;
    let mut block = vec![0; 1 << 20];
    loop {
        let read = file.read(&mut block).await?;
        if read == 0 {
            return Ok((bytes, format!("{:x}", digest.finalize())));
        }
        digest.update(&block[..read]);
        bytes += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(parts: &[&[u8]]) -> Vec<u8> {
        let mut stream = Vec::new();
        for part in parts {
            stream.extend_from_slice(&u32::try_from(part.len()).unwrap().to_be_bytes());
            stream.extend_from_slice(part);
        }
        let all = parts.concat();
        stream.extend_from_slice(&0u32.to_be_bytes());
        stream.extend_from_slice(&(all.len() as u64).to_be_bytes());
        stream.extend_from_slice(&Sha256::digest(&all));
        stream
    }

    async fn taken(stream: &[u8]) -> (Result<Taken, Broken>, Vec<u8>) {
        let dir = tempfile::tempdir().unwrap();
        let partial = Partial::create(dir.path()).unwrap();
        let path = partial.path().to_owned();
        let mut file = File::from_std(partial.file().try_clone().unwrap());
        let result = take(&mut &*stream, &mut file, &mut drop).await;
        file.sync_all().await.unwrap();
        if let Ok(taken) = &result {
            let (bytes, sha256) = read_back(&mut file).await.unwrap();
            assert_eq!((bytes, &sha256), (taken.bytes, &taken.sha256));
        }
        use std::os::unix::fs::PermissionsExt as _;
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        (result, std::fs::read(&path).unwrap())
    }

    #[test]
    fn the_longest_name_of_a_host_fits_into_a_files() {
        let folder = tempfile::tempdir().unwrap();
        let label = "x".repeat(63);
        let named = |last: &str| {
            let name = format!("{label}.{label}.{label}.{}{last}", &label[..60]);
            assert_eq!(name.len(), 253);
            stem(&name.parse().unwrap())
        };
        let (one, other) = (named("1"), named("2"));
        assert_ne!(one, other);
        std::fs::write(folder.path().join(format!("{one}-0123456789ab.age")), "").unwrap();
        assert_eq!(
            stem(&"cp-1.example.org".parse().unwrap()),
            "cp-1.example.org"
        );
    }

    #[tokio::test]
    async fn parts_become_a_file() {
        let whole = stream(&[AGE, b"more", b"and more"]);
        let (result, file) = taken(&whole).await;
        assert_eq!(result.unwrap().bytes, file.len() as u64);
        assert_eq!(file, [AGE, b"moreand more"].concat());
        for cut in 0..whole.len() {
            let (result, _) = taken(&whole[..cut]).await;
            assert!(matches!(result, Err(Broken::There)), "cut at {cut}");
        }
    }

    #[tokio::test]
    async fn what_is_something_else_is_no_backup() {
        let mut flipped = stream(&[AGE, b"more"]);
        flipped[AGE.len() + 10] ^= 1;
        let long = (BACKUP_PART_BYTES_MAX + 1).to_be_bytes().to_vec();
        for wrong in [
            flipped,
            long,
            stream(&[]),
            stream(&[b"-----BEGIN PRIVATE KEY"]),
        ] {
            let (result, _) = taken(&wrong).await;
            assert!(matches!(result, Err(Broken::Senseless(_))), "{result:?}");
        }
    }
}
