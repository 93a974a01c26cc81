//! Finds the images that a joining host could get neither from a node nor from a registry, without changing a host. Start at [`check_images`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{
    Intent, Missing, NodeName, Observation, Seen,
    planner::image_supply::{Need, needs},
    protocol::wire::ImageQuestion,
};

use crate::{seam::Hosts, side_by_side::side_by_side};

/// Fills in [`Observation::unavailable_images`] for a conversion. A registry is only asked for images that cannot be copied.
pub async fn check_images<H: Hosts>(hosts: &H, intent: &Intent, seen: &mut Observation) {
    let needs = needs(intent, seen);
    let (nowhere, unknown) = on_no_node(hosts, seen, &needs).await;
    let official = intent.spec.official();
    let answers = side_by_side(needs.iter().map(async |(node, need)| {
        let images = &(&need.copyable & &nowhere) | &need.pulled;
        if images.is_empty() {
            return None;
        }
        let question = ImageQuestion::Unpullable {
            images,
            mirrors: official.map(|own| own.mirrors.clone()).unwrap_or_default(),
            proxy: official.and_then(|own| own.proxy.clone()),
        };
        let answer = hosts.ask_about_images(node, question).await;
        let answer = match (answer.get(), &unknown) {
            (Ok(causes), _) if causes.is_empty() => return None,
            // The node that did not list its images may have them.
            (Ok(causes), Some(missing)) if causes.keys().any(|image| nowhere.contains(image)) => {
                Seen::Unknown(missing.clone())
            }
            (Ok(_) | Err(_), _) => answer,
        };
        Some((node.clone(), answer))
    }))
    .await;
    seen.unavailable_images = answers.into_iter().flatten().collect();
}

/// Returns the images to copy that no reachable host has with all their layers, and the error of a host that could not list its images.
///
/// The planned sources are asked first. They usually have all images, and then no other host is asked.
async fn on_no_node<H: Hosts>(
    hosts: &H,
    seen: &Observation,
    needs: &BTreeMap<NodeName, Need>,
) -> (BTreeSet<String>, Option<Missing>) {
    let wanted = needs.values().flat_map(|need| &need.copyable);
    let mut nowhere: BTreeSet<String> = wanted.cloned().collect();
    let mut unknown = None;
    let (sources, others): (Vec<&NodeName>, Vec<&NodeName>) = (seen.hosts.keys())
        .filter(|node| seen.host(node).is_ok())
        .partition(|node| {
            needs
                .values()
                .any(|need| need.source.as_ref() == Some(*node))
        });
    for nodes in [sources, others] {
        if nowhere.is_empty() {
            break;
        }
        let asked = nodes
            .into_iter()
            .map(|node| hosts.ask_about_images(node, ImageQuestion::Unexportable(nowhere.clone())));
        let answers = side_by_side(asked).await;
        for answer in answers {
            match answer.get() {
                Ok(absent) => nowhere.retain(|image| absent.contains_key(image)),
                Err(missing) => unknown = unknown.or(Some(missing)),
            }
        }
    }
    (nowhere, unknown)
}
