//! Folders on the operator's machine, according to the XDG specification. Other operators do not need their content, because the cluster itself
//! stores the state of operations.

use std::{
    fs,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use etcetera::BaseStrategy as _;
use quorate_plan::ClusterName;
use tempfile::TempDir;

use crate::{exit::Exit, failure::Failure};

/// The folders of this operator.
#[derive(Clone, Debug)]
pub struct Directories {
    state: PathBuf,
    data: PathBuf,
    /// `$XDG_RUNTIME_DIR` or its fallback.
    runtime: Option<PathBuf>,
}

impl Directories {
    /// Determines the folders from the environment.
    ///
    /// # Errors
    /// If there is no home folder.
    pub fn of_process() -> Result<Self, Failure> {
        let xdg = etcetera::base_strategy::Xdg::new().map_err(|error| {
            Failure::doing(Exit::Unexpected, "there is no home directory", &error)
                .hint("set HOME, or XDG_STATE_HOME and XDG_DATA_HOME")
        })?;
        let home = xdg.home_dir();
        Ok(Self {
            state: xdg
                .state_dir()
                .unwrap_or_else(|| home.join(".local/state"))
                .join("quorate"),
            data: xdg.data_dir().join("quorate"),
            runtime: xdg.runtime_dir(),
        })
    }

    /// Uses subfolders of `root`, for scripts and tests.
    pub fn below(root: &Path) -> Self {
        Self {
            state: root.join("state"),
            data: root.join("data"),
            runtime: Some(root.join("run")),
        }
    }

    /// The folder of one cluster.
    pub fn cluster(&self, name: &ClusterName) -> ClusterState {
        ClusterState {
            root: self.state.join("clusters").join(name.as_str()),
        }
    }

    /// The default folder of the components for a Kubernetes version.
    pub fn bundle(&self, kubernetes: &str) -> PathBuf {
        self.bundles().join(kubernetes)
    }

    /// The folder with all bundles.
    pub fn bundles(&self) -> PathBuf {
        self.data.join("bundles")
    }

    /// The folder with programs that are not in their bundle yet.
    pub fn downloads(&self) -> PathBuf {
        self.data.join("downloads")
    }

    /// Creates a temporary folder for sensitive files. Only this user can access it, and it is deleted on drop.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn private(&self) -> Result<TempDir, Failure> {
        make(&self.state)?;
        tempfile::Builder::new()
            .prefix("private-")
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir_in(&self.state)
            .map_err(|error| {
                let doing = format!("could not create a directory in `{}`", self.state.display());
                Failure::doing(Exit::Unexpected, doing, &error)
            })
    }

    /// The age identity for which this operator's backups are encrypted, unless other recipients are given.
    pub fn backup_identity(&self) -> PathBuf {
        self.state.join("backup-identity.txt")
    }

    /// The folder for the control sockets of SSH. Its path is short, because a socket's path may have at most 107 bytes. The caller has to check that
    /// no other user can access it.
    pub fn sockets(&self) -> PathBuf {
        match &self.runtime {
            Some(runtime) if runtime.is_dir() => runtime.join("quorate"),
            _ => PathBuf::from(format!("/tmp/quorate-{}", nix::unistd::getuid())),
        }
    }
}

/// The folder with this operator's data about one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    root: PathBuf,
}

impl ClusterState {
    /// The pinned host keys.
    pub fn known_hosts(&self) -> PathBuf {
        self.root.join("known_hosts")
    }

    /// The journals of runs.
    pub fn runs(&self) -> PathBuf {
        self.root.join("runs")
    }

    /// The cluster's current and former control-plane nodes, with the data to connect to them.
    pub fn control_plane_nodes(&self) -> PathBuf {
        self.root.join("masters.json")
    }

    /// An empty file that exists from the start of a cluster's creation until the cluster has its backup schedule.
    pub fn schedule_pending(&self) -> PathBuf {
        self.root.join("schedule-pending")
    }

    /// Encrypted backups of the cluster's hosts.
    pub fn backups(&self) -> PathBuf {
        self.root.join("backups")
    }

    /// Creates the folder if it is missing.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn make(&self) -> Result<(), Failure> {
        make(&self.root)
    }
}

fn make(directory: &Path) -> Result<(), Failure> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(|error| {
            let doing = format!("could not create the directory `{}`", directory.display());
            Failure::doing(Exit::Unexpected, doing, &error)
        })
}
