//! A lock file. It keeps the operation lock over several commands, while another program relays requests to the hosts. The file is neither secret nor
//! a permission: the hosts store the lock themselves, and a higher fencing token replaces it.

use std::path::{Path, PathBuf};

use quorate_plan::Claim;
use serde::{Deserialize, Serialize};

use crate::{
    cluster::{BackupPlace, ClusterFile},
    failure::Failure,
    saved::{check_parts, cluster_of, parse_saved, write_saved},
    show::json::API_VERSION,
    state::Directories,
    text_file,
};

/// Value of `kind` in the file.
const KIND: &str = "HeldFence";

/// The content of a lock file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FenceFile {
    api_version: String,
    kind: String,
    /// Absolute path of the cluster file. Paths in the intent are relative to it.
    cluster_file: PathBuf,
    /// Where to store off-host backups, and for whom to encrypt them.
    #[serde(default)]
    backup: BackupPlace,
    /// The claim that the hosts have acknowledged.
    pub claim: Claim,
}

impl FenceFile {
    /// Creates the content for a lock that was just taken.
    pub fn new(cluster: &ClusterFile, claim: &Claim) -> Self {
        Self {
            api_version: API_VERSION.into(),
            kind: KIND.into(),
            cluster_file: cluster.path.clone(),
            backup: cluster.backup.clone(),
            claim: claim.clone(),
        }
    }

    /// Writes the file, or replaces an existing one. Only its owner can read it.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        write_saved(path, "fence", self)
    }

    /// Reads a lock file.
    ///
    /// # Errors
    /// If it cannot be read or is no lock file.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = text_file::read_up_to(text_file::SAVED_BYTES_MAX, "the lock file", path)?;
        let none = |detail: String| {
            Failure::usage(format!("`{}` is not a lock file: {detail}", path.display()))
                .hint("`quorate lock take --out FILE` writes one")
        };
        parse_saved(&text, KIND).map_err(none)
    }

    /// The cluster of the lock, with the data that is needed to connect to it.
    pub fn cluster(&self, directories: Directories) -> ClusterFile {
        ClusterFile {
            default_backups: false,
            backup: self.backup.clone(),
            ..cluster_of(&self.cluster_file, &self.claim.intent, directories)
        }
    }

    /// Like [`Self::cluster`], to run steps.
    ///
    /// # Errors
    /// If the lock was taken with other components or another binary than those on this machine.
    pub fn cluster_for_steps(&self, directories: Directories) -> Result<ClusterFile, Failure> {
        let cluster = self.cluster(directories);
        let again = "take the lock again: `quorate lock take --out FILE`";
        check_parts(&cluster, &self.claim.intent, "fence", again)?;
        Ok(cluster)
    }
}
