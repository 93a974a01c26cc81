//! Gives etcd another patch release, one member at a time. Patch releases share their data format, so a member can always go back. Start at [`image`].

use std::collections::BTreeSet;

use super::{
    converge::Convergence,
    draft::Draft,
    maintain::interrupted,
    preflight,
    rolling::{Roll, Visit, asked, votes},
    upgrade,
};
use crate::{
    Goal, Intent, Missing, Observation, Reason, Refusal, Spec,
    primitives::{
        image::{self, Image},
        version::Version,
    },
    state,
};

/// The image of an interrupted run.
pub fn begun(seen: &Observation) -> Option<&String> {
    interrupted(seen).find_map(|goal| match goal {
        Goal::UpgradeEtcd { image } => Some(image),
        _ => None,
    })
}

/// The image of a version in the repository of the running etcd. By default, that is the patch release which the next minor version requires, or a later one
/// that a member runs.
///
/// # Errors
/// If no manifest of etcd with a version was observed.
pub fn image(spec: &Spec, seen: &Observation, wanted: Option<Version>) -> Result<String, Missing> {
    if let Some(image) = begun(seen).filter(|_| wanted.is_none()) {
        return Ok(image.clone());
    }
    let (version, running) = seen
        .images_of(spec, "etcd")
        .filter_map(|image| Some((Version::of_image(image)?, image)))
        .max()
        .ok_or_else(|| Missing::not_looked("the version in the tag of etcd's image"))?;
    let wanted =
        wanted.unwrap_or_else(|| version.max(version.required_etcd_patch().unwrap_or(version)));
    let Image {
        repository,
        name,
        tag,
    } = Image::of(running);
    Ok(match () {
        () if wanted == version => running.to_owned(),
        () if image::is_bundled(running) => format!("registry.k8s.io/etcd:{wanted}-0"),
        () if image::is_kubeadms_etcd_tag(tag) => format!("{repository}/{name}:{wanted}-0"),
        () => format!(
            "{repository}/{name}:{}",
            tag.replace(&version.to_string(), &wanted.to_string())
        ),
    })
}

pub(super) fn add(
    intent: &Intent,
    seen: &Observation,
    image: &str,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let (spec, mut states, mut restarts) = (&intent.spec, Vec::new(), false);
    draft.refused = preflight::held(intent, seen);
    for node in spec.peers() {
        let facts = seen.host(&node.name)?;
        let running = facts
            .manifests
            .get()?
            .get("etcd")
            .map_or("no etcd", |etcd| &etcd.image);
        if image::minor_version(running) != image::minor_version(image) {
            return Err(Refusal::UpgradeBlocked {
                node: node.name,
                reason: format!(
                    "it runs {running}, and {image} is no patch release of that: `quorate upgrade` changes etcd's minor version"
                ),
            });
        }
        restarts |= facts.maintenance.get()?.restarts_pods;
        states.push(state::EtcdUpgraded {
            votes: votes(spec, &node.name),
            node,
            image: image.to_owned(),
        });
    }
    if let [only] = &states[..]
        && restarts
        && seen.api().is_err()
    {
        draft.add(
            "Finish or roll back the upgrade of etcd",
            None,
            vec![asked(&only.node.name, only.clone())],
        );
        return Ok(());
    }
    let convergence = &Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)?;
    upgrade::leftover_members(spec, &convergence.quorum()?, draft);
    convergence.take_over(draft);
    let roll = Roll {
        convergence,
        verb: "Upgrade etcd on",
        drains_pods: false,
        restarts_pods: true,
    };
    let open = states
        .iter()
        .filter(|state| !roll.is_reached(&asked(&state.node.name, (*state).clone())));
    draft.stage(
        seen,
        "Get the new image",
        None,
        open.map(|state| asked(&state.node.name, state::Images::pulled(image)))
            .collect(),
    );
    for state in &states {
        roll.add(
            draft,
            &[Visit {
                node: &state.node.name,
                states: vec![state.clone().into()],
                old_boot: None,
            }],
        )?;
    }
    let recorded = states
        .first()
        .filter(|_| !image::is_bundled(image))
        .map(|first| {
            asked(
                &first.node.name,
                state::EtcdImageRecorded {
                    image: image.to_owned(),
                },
            )
        });
    draft.stage(
        seen,
        "Give new nodes that image",
        None,
        Vec::from_iter(recorded),
    );
    Ok(())
}
