//! A folder of encrypted archives. Each has a record beside it, so that listing, checking and pruning need no identity.

use std::{
    cmp::Reverse,
    fs::{self, File},
    io::{self, BufReader},
    num::NonZeroU16,
    path::{Path, PathBuf},
};

use quorate_base::{file, utc};
use quorate_plan::{ClusterName, NodeName, backup::BackupSummary};
use serde::{Deserialize, Serialize};

use crate::Hashed;

const ARCHIVE: &str = ".tar.zst.age";
pub(crate) const RECORD: &str = ".json";

/// The record of an archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The backup in it.
    #[serde(flatten)]
    pub summary: BackupSummary,
    /// The size of the encrypted file.
    pub bytes: u64,
    /// The SHA-256 of the encrypted file, hex.
    pub sha256: String,
}

/// The file name of a backup's archive.
pub fn name(summary: &BackupSummary) -> String {
    let created = utc::stamp(summary.created_s);
    format!(
        "{}-{created}-{:.8}{ARCHIVE}",
        summary.cluster, summary.snapshot_sha256
    )
}

/// The file name of a conversion's archive. `sha256` is that of the encrypted file.
pub fn conversion_name(node: &str, sha256: &str) -> String {
    format!("{node}-{sha256:.12}.age")
}

fn is_conversion_name(name: &str) -> bool {
    let parts = name
        .strip_suffix(".age")
        .and_then(|stem| stem.rsplit_once('-'));
    parts.is_some_and(|(node, hash)| {
        node.parse::<NodeName>().is_ok()
            && hash.len() == 12
            && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// The archives of one cluster in a folder. No other file there is ever changed.
#[derive(Clone, Debug)]
pub struct Store {
    /// The folder.
    pub folder: PathBuf,
    /// The cluster.
    pub cluster: ClusterName,
}

impl Store {
    /// The path of a backup's archive.
    pub fn path(&self, summary: &BackupSummary) -> PathBuf {
        self.folder.join(name(summary))
    }

    fn record_path(&self, summary: &BackupSummary) -> PathBuf {
        self.folder.join(name(summary) + RECORD)
    }

    /// Gives a complete file in the folder its name and its record. The record comes first, so that no archive is without one.
    ///
    /// # Errors
    /// If the folder cannot be changed.
    pub fn add(&self, complete: &Path, record: &Record) -> io::Result<()> {
        let json = serde_json::to_string_pretty(record)? + "\n";
        file::replace(&self.record_path(&record.summary), json.as_bytes(), 0o600)?;
        file::rename(complete, &self.path(&record.summary))
    }

    /// The archives, newest first.
    ///
    /// # Errors
    /// If the folder exists and cannot be read.
    pub fn list(&self) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        for path in self.entries()? {
            let is_record = path
                .to_string_lossy()
                .ends_with(&format!("{ARCHIVE}{RECORD}"));
            if is_record
                && path.is_file()
                && let Ok(record) = serde_json::from_slice::<Record>(&fs::read(&path)?)
                && record.summary.is_plausible()
                && record.summary.cluster == self.cluster
                && path == self.record_path(&record.summary)
                && self.path(&record.summary).is_file()
            {
                records.push(record);
            }
        }
        records.sort_by_key(|record| Reverse((record.summary.created_s, record.summary.revision)));
        Ok(records)
    }

    /// The file names of the archives that conversions have saved, sorted. They have no record, so they never expire, and their cluster is unknown.
    ///
    /// # Errors
    /// If the folder exists and cannot be read.
    pub fn conversions(&self) -> io::Result<Vec<String>> {
        let files = self.entries()?.into_iter().filter(|path| path.is_file());
        let mut names: Vec<String> = files
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .filter(|name| is_conversion_name(name))
            .collect();
        names.sort();
        Ok(names)
    }

    fn entries(&self) -> io::Result<Vec<PathBuf>> {
        match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.path())).collect(),
        }
    }

    /// The archives that are older than the newest `keep` intact ones. A damaged archive never displaces an intact one. One with a date after `now_s` neither
    /// counts nor expires.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn expired(&self, keep: NonZeroU16, now_s: u64) -> io::Result<Vec<Record>> {
        let (mut intact, mut expired) = (0, Vec::new());
        for record in self
            .list()?
            .into_iter()
            .filter(|one| !one.summary.is_from_the_future(now_s))
        {
            if intact == keep.get() {
                expired.push(record);
            } else if record.matches(&self.path(&record.summary))? {
                intact += 1;
            }
        }
        Ok(expired)
    }

    /// Deletes an archive and its record.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn delete(&self, record: &Record) -> io::Result<()> {
        fs::remove_file(self.path(&record.summary))?;
        fs::remove_file(self.record_path(&record.summary))
    }
}

impl Record {
    /// Whether the file has the recorded size and checksum.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn matches(&self, archive: &Path) -> io::Result<bool> {
        let mut file = Hashed::new(BufReader::with_capacity(1 << 20, File::open(archive)?));
        io::copy(&mut file, &mut io::sink())?;
        Ok(file.sum() == (self.bytes, self.sha256.clone()))
    }
}
