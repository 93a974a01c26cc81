//! How long the Kubernetes project still fixes the version that a cluster runs. This is no part of its health.

use quorate_base::{releases, utc};
use serde::Serialize;

use crate::{Observation, Spec, control_plane::pods::API_SERVER, primitives::version::Version};

/// About the time from one minor version to the next.
const WARNING_DAYS: i64 = 90;

/// The end of a minor version's support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Support {
    /// As in `1.35`.
    pub version: String,
    /// The last day.
    pub ends: &'static str,
    /// Negative afterwards.
    pub days_left: i64,
}

impl Support {
    /// That of the oldest API server, by the clock of a host.
    pub fn of(spec: &Spec, seen: &Observation) -> Option<Self> {
        let known = releases::minor_of(
            seen.images_of(spec, API_SERVER)
                .filter_map(Version::of_image)
                .min()?
                .0,
        )?;
        let now_ms = seen
            .hosts
            .values()
            .find_map(|facts| Some(facts.get().ok()?.machine.get().ok()?.clock_ms))?;
        let day = |ms: u64| (ms / 86_400_000).cast_signed();
        Some(Self {
            version: format!("1.{}", known.minor),
            ends: known.support_ends,
            days_left: day(utc::parse_ms(&format!("{}T00:00:00Z", known.support_ends))?)
                - day(now_ms),
        })
    }

    /// A sentence, if it has ended or ends soon.
    pub fn warning(&self) -> Option<String> {
        let Self {
            version,
            ends,
            days_left,
        } = self;
        let verb = if *days_left < 0 { "ended" } else { "ends" };
        (*days_left <= WARNING_DAYS).then(|| format!("upstream support of Kubernetes {version} {verb} on {ends}: see `quorate upgrade --help`"))
    }
}
