//! Conclusions from an observation, which guards, the planner and the assessment share.

pub mod bypass;
pub mod calico;
pub mod cas;
pub mod dry_run;
pub mod edited;
pub mod encryption;
pub mod health;
pub mod next_boot;
pub mod peer_links;
pub mod peer_manifests;
pub mod quorum;
pub(crate) mod revocation;
pub mod unknown_version;
