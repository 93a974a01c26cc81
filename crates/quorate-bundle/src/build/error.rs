//! Why a bundle could not be built.

use std::path::PathBuf;

use quorate_base::version::UnknownMinor;
use quorate_base::version::Version;
use thiserror::Error;

use crate::folder::FolderError;
use crate::go::GoError;
use crate::network_root::NetworkRootError;

/// Why a bundle could not be built.
#[derive(Debug, Error)]
pub enum BuildError {
    /// The minor version is not supported.
    #[error(transparent)]
    Minor(#[from] UnknownMinor),
    /// Bundles cannot be built on this architecture.
    #[error("bundles are built on amd64 and arm64 machines, this one is {0}")]
    Processor(&'static str),
    /// The source directory of a component, or one of its files, is missing.
    #[error(
        "{path} is missing: expected the sources of {component} there\nhint: name the folder `bundle` of Quorate's source"
    )]
    NoSources {
        /// The missing file.
        path: PathBuf,
        /// The component.
        component: &'static str,
    },
    /// The go.mod does not require the component's own module.
    #[error("{path} requires no version of {module}")]
    NoVersion {
        /// The go.mod.
        path: PathBuf,
        /// The module.
        module: &'static str,
    },
    /// The sources pin another patch version.
    #[error(
        "asked for Kubernetes {asked}, but {path} pins {pinned}\nhint: ask for {pinned}, or change the versions in that file and run `go mod tidy` beside it"
    )]
    OtherVersion {
        /// The requested version.
        asked: Version,
        /// The version of the sources.
        pinned: String,
        /// The file that pins it.
        path: PathBuf,
    },
    /// A constant in the source differs from this program's table.
    #[error(
        "{file} has {name} = {found}, but this program expects {expected:?}: image names would differ from those that kubeadm expects"
    )]
    Constant {
        /// The source file, relative to its module.
        file: &'static str,
        /// The constant.
        name: &'static str,
        /// The value in the source.
        found: String,
        /// The value in this program's table.
        expected: &'static str,
    },
    /// A `go` command failed.
    #[error("building {component} failed")]
    Go {
        /// The component.
        component: &'static str,
        /// The cause.
        #[source]
        err: GoError,
    },
    /// There is no usable Go toolchain.
    #[error("no usable Go toolchain")]
    Toolchain(#[source] GoError),
    /// Debian's packages could not be downloaded.
    #[error(
        "cannot download Debian's packages for the images of kube-proxy and flannel\nhint: without apt or a mirror, name a Debian 12 system with `--debian-root`"
    )]
    Packages(#[source] std::io::Error),
    /// The files for the network images could not be collected.
    #[error("the images of kube-proxy and flannel cannot be built")]
    Network(#[from] NetworkRootError),
    /// A file could not be read or written.
    #[error(transparent)]
    Folder(#[from] FolderError),
}
