//! API servers that cannot read what another one stores.

use super::{Problem, ProblemKind};
use crate::{Intent, Observation, control_plane::pods::API_SERVER};

pub(super) fn problems(intent: &Intent, seen: &Observation) -> Vec<Problem> {
    let of = |node| {
        Some((
            node,
            seen.host(node)
                .ok()?
                .manifests
                .get()
                .ok()?
                .get(API_SERVER)?
                .encryption_at_rest()?,
        ))
    };
    let all: Vec<_> = intent.spec.control_plane.keys().filter_map(of).collect();
    all.iter()
        .filter_map(|(node, own)| {
            let (writer, what) = all
                .iter()
                .find_map(|(writer, other)| Some((writer, own.cannot_read(other)?)))?;
            Some(Problem::on_node(
                ProblemKind::EncryptionDiffers,
                node,
                format!("its encryption configuration cannot read what {writer} stores: {what}"),
            ))
        })
        .collect()
}
