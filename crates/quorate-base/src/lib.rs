//! Functions and data that all other crates need. They are independent of clusters and hosts.
//!
//! - [`debian`] finds a mirror of Debian's archive, and downloads packages from it.
//! - [`duration`] reads lengths of time.
//! - [`escape`] makes untrusted text safe for terminals, logs and messages.
//! - [`file`] writes files that are either complete or absent, also after a power loss.
//! - [`flannel`] has the names, images and leftovers of the pod network that Quorate installs.
//! - [`image`] splits image references.
//! - [`lock`] locks files.
//! - [`releases`] has everything that depends on the version of Kubernetes or etcd.
//! - [`sha256`] computes digests.
//! - [`timeouts`] lengthens time limits for slow hosts.
//! - [`utc`] reads the clock, and converts times to text and back.
//! - [`version`] reads and compares versions.

pub mod debian;
pub mod duration;
pub mod escape;
pub mod file;
pub mod flannel;
pub mod image;
pub mod lock;
pub mod releases;
pub mod sha256;
pub mod timeouts;
pub mod utc;
pub mod version;
