//! Saves etcd's snapshot to a file without filling the disk. Start at [`save`].

use std::{
    fs,
    io::{self, Read as _, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_base::sha256::Sha256;
use quorate_plan::{
    guard::{needed_for_snapshot, snapshot_reserve},
    observation::{Kubelet, Snapshot},
};
use tokio::io::AsyncWriteExt as _;

use crate::{
    error::ActionError,
    facts::{self, Disk},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// Maximum time until the first byte of etcd's snapshot, and between two parts of it.
const SNAPSHOT_BEGINS_WITHIN: Duration = Duration::from_secs(30);
const SNAPSHOT_STALLS_MAX: Duration = Duration::from_secs(30);

/// SHA-256 of the beginning of a file.
pub(crate) fn sum_of_first(path: &Path, bytes: u64) -> Result<[u8; 32], FileError> {
    let file = fs::File::open(path).map_err(FileError::new("read", path))?;
    let mut file = file.take(bytes);
    let mut digest = Sha256::new();
    let mut chunk = vec![0; 64 << 10];
    loop {
        let n = file
            .read(&mut chunk)
            .map_err(FileError::new("read", path))?;
        if n == 0 {
            return Ok(digest.finalize().into());
        }
        digest.update(&chunk[..n]);
    }
}

/// Number of bytes to write between two checks of the free space.
const LOOKS_EVERY_BYTES: u64 = 64 << 20;

/// Checks that this much can be written to a folder, and that enough is left for etcd and the kubelet.
pub(crate) fn has_room_for(folder: &Path, bytes: u64) -> Result<(), ActionError> {
    let disk = facts::disk(folder)?;
    has_room(
        disk,
        needed_for_snapshot(bytes, eviction_bytes(disk)),
        folder,
    )
}

/// The free space below which the kubelet of this machine evicts pods. The operator's machine has no kubelet.
fn eviction_bytes(disk: Disk) -> u64 {
    let kubelet = facts::kubelet::look(&Paths::host()).unwrap_or_else(|_| Some(Kubelet::default()));
    kubelet.map_or(0, |kubelet| kubelet.eviction_bytes(disk.bytes))
}

fn has_room(disk: Disk, needed: u64, folder: &Path) -> Result<(), ActionError> {
    if disk.free_bytes >= needed {
        return Ok(());
    }
    Err(ActionError::new(
        format!(
            "etcd's snapshot needs {} MiB free in {}, but there are only {} MiB",
            needed >> 20,
            folder.display(),
            disk.free_bytes >> 20
        ),
        "free space on that disk, or compact and defragment etcd, and run the command again",
    ))
}

/// A writer that stops before it uses up the reserve of a disk, which others may fill meanwhile.
pub(super) struct Reserving<'a, W> {
    to: W,
    folder: &'a Path,
    written_bytes: u64,
}

impl<'a, W> Reserving<'a, W> {
    /// `to` writes a file in `folder`.
    pub(super) fn new(to: W, folder: &'a Path) -> Self {
        Self {
            to,
            folder,
            written_bytes: 0,
        }
    }
}

impl<W: Write> Write for Reserving<'_, W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let after = self.written_bytes + data.len() as u64;
        keep_reserve(self.folder, self.written_bytes, after)
            .map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error.to_string()))?;
        let written = self.to.write(data)?;
        self.written_bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Checks the reserve at intervals, while a file grows from one size to another.
fn keep_reserve(path: &Path, before_bytes: u64, after_bytes: u64) -> Result<(), ActionError> {
    if before_bytes / LOOKS_EVERY_BYTES == after_bytes / LOOKS_EVERY_BYTES {
        return Ok(());
    }
    let disk = facts::disk(path)?;
    has_room(
        disk,
        snapshot_reserve(after_bytes, eviction_bytes(disk)),
        path,
    )
}

/// Writes the snapshot. Its hash is verified during the transfer, and once more from the disk.
pub(crate) async fn save(
    etcd: &quorate_etcd::Client,
    path: &Path,
) -> Result<Snapshot, ActionError> {
    let path = path.to_owned();
    durable::write(&path, &[], 0o600)?;
    let mut file = tokio::fs::OpenOptions::new()
        .write(true)
        .open(&path)
        .await
        .map_err(FileError::new("open", &path))?;
    let mut snapshot = etcd
        .snapshot(SNAPSHOT_BEGINS_WITHIN, SNAPSHOT_STALLS_MAX)
        .await
        .map_err(ActionError::etcd("beginning a snapshot"))?;
    let mut bytes = 0u64;
    while let Some(part) = snapshot
        .next()
        .await
        .map_err(ActionError::etcd("taking a snapshot"))?
    {
        file.write_all(&part)
            .await
            .map_err(FileError::new("write", &path))?;
        let before = bytes;
        bytes += part.len() as u64;
        keep_reserve(&path, before, bytes)?;
    }
    file.sync_all()
        .await
        .map_err(FileError::new("sync", &path))?;
    drop(file);
    let sha256 = verified(path.clone(), bytes).await?;
    Ok(Snapshot { bytes, sha256 })
}

/// Checks that the hash at the end of a stored snapshot matches the rest of it, and returns it.
async fn verified(path: PathBuf, bytes: u64) -> Result<String, ActionError> {
    const SUM: u64 = 32;
    let read = move || -> Result<String, FileError> {
        let there = fs::metadata(&path).map_err(FileError::new("look at", &path))?;
        if there.len() != bytes || bytes <= SUM {
            return Err(FileError::senseless(&path, "the snapshot is incomplete"));
        }
        let file = fs::File::open(&path).map_err(FileError::new("read", &path))?;
        let mut end = [0u8; SUM as usize];
        std::os::unix::fs::FileExt::read_exact_at(&file, &mut end, bytes - SUM)
            .map_err(FileError::new("read", &path))?;
        if sum_of_first(&path, bytes - SUM)? != end {
            return Err(FileError::senseless(
                &path,
                "the snapshot does not match its checksum",
            ));
        }
        Ok(facts::hex(&end))
    };
    let read = tokio::task::spawn_blocking(read).await;
    Ok(read.expect("reading files does not panic")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn a_snapshot_leaves_room_for_all_else() {
        const GIB: u64 = 1 << 30;
        let judge = |db: u64, free: u64, size: u64| {
            let disk = Disk {
                free_bytes: free * GIB,
                bytes: size * GIB,
            };
            let needed =
                needed_for_snapshot(db * GIB, Kubelet::default().eviction_bytes(disk.bytes));
            has_room(disk, needed, Path::new("/x")).map_err(|err| err.to_string())
        };
        judge(6, 8, 10).unwrap();
        assert!(judge(6, 7, 10).unwrap_err().contains("needs 8192 MiB free"));
        assert!(judge(1, 15, 100).is_err(), "the kubelet evicts below 15 %");
        judge(1, 16, 100).unwrap();
    }

    #[test]
    fn a_small_snapshot_fits_on_a_large_disk_that_is_mostly_full() {
        assert_eq!(needed_for_snapshot(3 << 20, 250 << 30) >> 20, 2048 + 3);
        assert_eq!(needed_for_snapshot(50 << 20, 250 << 30) >> 20, 5000 + 50);
    }

    #[test]
    fn an_archive_stops_at_the_reserve() {
        // The file system of processes has no free space.
        let mut writer = Reserving::new(io::sink(), Path::new("/proc"));
        let mib = vec![0; 1 << 20];
        for _ in 1..LOOKS_EVERY_BYTES >> 20 {
            writer.write_all(&mib).unwrap();
        }
        let error = writer.write_all(&mib).unwrap_err();
        assert!(error.to_string().contains("MiB free"), "{error}");
    }

    #[tokio::test]
    async fn a_snapshot_is_what_its_end_says() {
        let machine = testing::machine();
        let data = vec![7u8; 1024];
        let whole = [data.as_slice(), &Sha256::digest(&data)].concat();
        machine.write("/s", &whole);
        let path = machine.paths.at("/s");
        let bytes = whole.len() as u64;
        let digest = verified(path.clone(), bytes).await.unwrap();
        assert_eq!(digest, facts::hex(&Sha256::digest(&data)));
        assert!(verified(path.clone(), bytes - 1).await.is_err());
        let mut flipped = whole;
        flipped[3] ^= 1;
        machine.write("/s", &flipped);
        assert!(verified(path, bytes).await.is_err());
    }
}
