//! The cluster file as it would be at each version of an upgrade, with the components of that version. Start at [`all`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_base::releases;
use quorate_bundle::Bundle;
use quorate_plan::{
    Goal, Intent, Observation, Refusal,
    planner::{
        existing,
        route::{self, Release},
    },
    primitives::version::Version,
};

use super::{refuse, version_of};
use crate::{cluster::ClusterFile, console::Console, exit::Exit, failure::Failure};

/// Those of `--via`.
pub(super) fn named(cluster: &ClusterFile, via: &[PathBuf]) -> Result<Vec<ClusterFile>, Failure> {
    via.iter().map(|via| on_the_way(cluster, via)).collect()
}

/// Those that are left, sorted. The last one is the file itself.
pub(super) fn all(
    cluster: &ClusterFile,
    named: &[ClusterFile],
    intent: &Intent,
    seen: &Observation,
    console: &mut Console,
) -> Result<Vec<ClusterFile>, Failure> {
    let begun = route::unfinished(intent, seen);
    // The plan of the last step reports versions that are unknown or too old.
    let running = begun
        .or_else(|| existing::version(&cluster.spec, seen))
        .filter(|running| releases::minor_of(running.0).is_some());
    let Some((running, target)) = running.zip(version_of(cluster)) else {
        return Ok(vec![cluster.clone()]);
    };
    let mut found: Vec<ClusterFile> = named
        .iter()
        .filter(|one| version_of(one) > Some(running) || version_of(one) == begun)
        .cloned()
        .collect();
    let mut missing = Vec::new();
    for known in releases::MINORS.iter().filter(|known| {
        (running.minor() + u32::from(begun.is_none())..target.minor()).contains(&known.minor)
    }) {
        let exact = begun.filter(|begun| begun.minor() == known.minor);
        let version = exact.unwrap_or(Version([1, known.minor, known.via_patch]));
        let is_of_it = |one: &ClusterFile| version_of(one).map(Version::minor) == Some(known.minor);
        if found.iter().any(is_of_it) {
            continue;
        }
        let one = match cluster.spec.official() {
            Some(_) => Some(with_version(cluster, &version.to_string())?),
            None => bundles(cluster)
                .filter(|one| is_of_it(one) && (exact.is_none() || version_of(one) == exact))
                .max_by_key(version_of),
        };
        match one {
            Some(one) => found.push(one),
            None => missing.push(version),
        }
    }
    let node = cluster
        .spec
        .control_plane
        .keys()
        .next()
        .expect("a cluster has a control-plane node");
    let lacks = |version: &Version| Refusal::UpgradeBlocked {
        node: node.clone(),
        reason: format!(
            "the way from {running} to {target} needs a bundle of 1.{}, such as {version}: get one with `quorate bundle`, or name its folder with --via",
            version.minor()
        ),
    };
    refuse(missing.iter().map(lacks).collect(), console)?;
    found.sort_by_key(version_of);
    found.push(cluster.clone());
    Ok(found)
}

/// The cluster file with the version that runs. `None`: its components are not here.
pub(in crate::commands) fn running(
    cluster: &ClusterFile,
    seen: &Observation,
) -> Option<ClusterFile> {
    let running = existing::version(&cluster.spec, seen)?;
    let found = match cluster.spec.official() {
        Some(_) => with_version(cluster, &running.to_string()).ok(),
        None => bundles(cluster).find(|one| version_of(one) == Some(running)),
    };
    found.filter(|_| releases::SUPPORTED.contains(&running.minor()))
}

/// Its version and its etcd. This also finds out whether its bundle is missing.
pub(super) fn release(cluster: &ClusterFile) -> Result<Release, Failure> {
    let images = cluster.intent(Goal::PlanUpgrade, &[])?.bundle.images;
    Ok(Release {
        version: version_of(cluster).expect("the file was checked"),
        etcd: images
            .get("etcd")
            .and_then(|image| Version::of_image(image)),
    })
}

/// The cluster with each bundle in the standard location, and beside its own.
fn bundles(cluster: &ClusterFile) -> impl Iterator<Item = ClusterFile> {
    let folders = [
        cluster.directories.bundles(),
        cluster.bundle_path().with_file_name(""),
    ];
    let mut paths: Vec<PathBuf> = folders
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    paths.sort();
    paths
        .into_iter()
        .filter_map(|path| with_bundle(cluster, &path).ok())
        .filter(|one| release(one).is_ok())
}

/// The cluster at an intermediate version.
fn on_the_way(cluster: &ClusterFile, via: &Path) -> Result<ClusterFile, Failure> {
    let leg = match cluster.spec.official() {
        Some(_) => with_version(cluster, &via.to_string_lossy())?,
        None => with_bundle(cluster, via)?,
    };
    if version_of(&leg) >= version_of(cluster) {
        return Err(Failure::usage(format!(
            "{} is not on the way to {}",
            leg.spec.kubernetes, cluster.spec.kubernetes
        )));
    }
    Ok(leg)
}

/// The cluster with the official components of another version.
fn with_version(cluster: &ClusterFile, text: &str) -> Result<ClusterFile, Failure> {
    let version = Version::parse(text).ok_or_else(|| {
        Failure::usage(format!("`{text}` is not a Kubernetes version"))
            .hint("official components need no bundle: write a version, as in `--via 1.35.4`")
    })?;
    let mut leg = cluster.clone();
    leg.spec.kubernetes = version.to_string();
    let packages = cluster.spec.packages.as_ref();
    leg.spec.packages = packages.map(|packages| packages.for_version(&leg.spec.kubernetes));
    Ok(leg)
}

/// The cluster at the version of another bundle.
fn with_bundle(cluster: &ClusterFile, path: &Path) -> Result<ClusterFile, Failure> {
    let bundle = Bundle::open(path).map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let path =
        std::path::absolute(path).map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let mut leg = cluster.clone();
    leg.spec.kubernetes = bundle.manifest().kubernetes.to_string();
    if let Some(packages) = &mut leg.spec.packages {
        let line = |version: &str| format!("v{}/", version.rsplit_once('.').unwrap_or_default().0);
        let (last, own) = (&cluster.spec.kubernetes, &leg.spec.kubernetes);
        // Each minor version has its own repository, unless a mirror has them all in one.
        packages.repository = packages.repository.replace(&line(last), &line(own));
        packages.version.clone_from(own);
    }
    leg.spec.bundle = Some(path.display().to_string());
    Ok(leg)
}
