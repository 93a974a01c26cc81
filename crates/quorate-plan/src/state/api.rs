//! Checks of the Kubernetes API that several end states share.

use super::Differences;
use crate::{
    Observation,
    observation::{ApiView, Owner},
    primitives::seen::Missing,
};

/// The API as an API server reports it. If no API server runs yet, adds that as a difference and returns `None`.
pub(super) fn view<'a>(
    found: &mut Differences,
    seen: &'a Observation,
) -> Result<Option<&'a ApiView>, Missing> {
    let view = seen.api()?;
    if view.is_none() {
        found.note("API", "serving", "not there yet");
    }
    Ok(view)
}

pub(super) fn workload(found: &mut Differences, api: &ApiView, name: &str) -> Result<(), Missing> {
    if !api.workloads.get()?.contains_key(name) {
        found.note(name, "there", "missing");
    }
    Ok(())
}

pub(super) fn objects(found: &mut Differences, api: &ApiView, owner: Owner) -> Result<(), Missing> {
    for object in api.lacks(owner)? {
        found.note(object, "there", "missing");
    }
    Ok(())
}
