//! A cluster with a later minor version of Kubernetes than this program knows. Start at [`of`].

use quorate_base::releases::KNOWN;

use crate::{Observation, Spec, control_plane::pods::API_SERVER, primitives::version::Version};

/// The version in the file, if it is unknown.
pub fn in_file(spec: &Spec) -> Option<Version> {
    Version::parse(&spec.kubernetes).filter(is_unknown)
}

/// An unknown version in the file, or in the manifest of an API server.
pub fn of(spec: &Spec, seen: &Observation) -> Option<Version> {
    let running = seen.images_of(spec, API_SERVER);
    in_file(spec).or_else(|| running.filter_map(Version::of_image).find(is_unknown))
}

fn is_unknown(version: &Version) -> bool {
    version.0[0] == 1 && version.minor() > *KNOWN.end()
}
