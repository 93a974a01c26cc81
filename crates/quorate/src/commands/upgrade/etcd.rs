//! `quorate etcd upgrade`: gives etcd another patch release. `convert` offers the same.

use clap::Args;
use quorate_backup::store::Store;
use quorate_plan::{
    Goal, Intent, Refusal,
    planner::{self, existing::unconverted, upgrade_etcd},
    primitives::{image::Image, version::Version},
};

use super::{BackupArguments, Destination, operate};
use crate::{
    cluster::ClusterFile,
    commands::{existing, verb::VerbArguments},
    console::Console,
    exit::Exit,
    failure::Failure,
    reach::Reach,
};

/// Which release.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The patch release, from the repository of the running image. An earlier one undoes an upgrade. Default: the one that etcd's next minor version requires.
    #[arg(long, value_name = "VERSION", value_parser = super::version)]
    to: Option<Version>,
    /// The whole name of the image instead, as in `mirror.example.org/etcd:3.5.32-0`.
    #[arg(long, value_name = "IMAGE", value_parser = image, conflicts_with = "to")]
    image: Option<String>,
    #[command(flatten)]
    backup: BackupArguments,
    #[command(flatten)]
    verb: VerbArguments,
}

/// kubeadm can give new nodes no other form.
fn image(text: &str) -> Result<String, &'static str> {
    let Image {
        repository,
        name,
        tag,
    } = Image::of(text);
    let is_plain = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "._-/:".contains(c))
        && !text.starts_with('-');
    (is_plain && !repository.is_empty() && name == "etcd" && Version::parse(tag).is_some())
        .then(|| text.to_owned())
        .ok_or("expected REPOSITORY/etcd:TAG, with the version in the tag")
}

pub(in crate::commands) async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    verb.check_unsaved("etcd upgrade", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    let backup = arguments.backup.of(&cluster)?;
    let cluster = existing::as_it_runs(cluster, console, reach).await?;
    let (intent, seen) = existing::look(
        &cluster,
        Goal::Converge,
        &verb.accept.accept,
        console,
        reach,
    )
    .await?;
    cluster.hint_at_trust(&seen, console);
    let image = arguments
        .image
        .clone()
        .map_or_else(
            || upgrade_etcd::image(&cluster.spec, &seen, arguments.to),
            Ok,
        )
        .map_err(unknown)?;
    Box::pin(operate(
        verb,
        &cluster,
        &Intent {
            goal: Goal::UpgradeEtcd { image },
            ..intent
        },
        &backup,
        None,
        console,
        reach,
    ))
    .await
}

fn unknown(missing: quorate_plan::Missing) -> Failure {
    Failure::new(Exit::Unknown, missing.to_string())
        .hint("`quorate status` shows which hosts respond")
}

/// Upgrades an etcd that is the only obstacle to a conversion. That interrupts the API, which `--yes` alone does not permit in a conversion.
/// Returns whether the conversion can be planned now.
pub(in crate::commands) async fn before_conversion(
    verb: &VerbArguments,
    is_wanted: bool,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<bool, Failure> {
    // Later versions come with etcd 3.6.
    if !is_wanted
        && super::version_of(cluster)
            .is_some_and(|version| quorate_base::releases::SUPPORTED.contains(&version.minor()))
    {
        return Ok(true);
    }
    let (intent, seen) = existing::look(
        cluster,
        Goal::Convert { pause_after: None },
        &verb.accept.accept,
        console,
        reach,
    )
    .await?;
    let refused = planner::plan(&intent, &seen).refused;
    let is_needed = matches!(refused[..], [Refusal::KnownBadVersion { .. }])
        || upgrade_etcd::begun(&seen).is_some();
    let Some(spec) = unconverted(&cluster.spec, &seen).filter(|_| is_needed) else {
        return Ok(true);
    };
    let image = upgrade_etcd::image(&spec, &seen, None).map_err(unknown)?;
    console.say(format!("This etcd cannot safely add members. It needs {image} first, and the API is down for about a minute meanwhile."));
    if !is_wanted && (verb.yes || verb.plan_only) {
        console.say("Add --upgrade-etcd to do that before the conversion.");
        return Ok(true);
    }
    verb.check_unsaved("convert --upgrade-etcd", console)?;
    let backup = Destination {
        store: Store {
            folder: cluster.backup_folder(),
            cluster: spec.name.clone(),
        },
        recipients: cluster.conversion_recipients().to_vec(),
    };
    let intent = Intent {
        goal: Goal::UpgradeEtcd { image },
        spec: spec.clone(),
        ..intent
    };
    Box::pin(operate(
        verb,
        &ClusterFile {
            spec,
            ..cluster.clone()
        },
        &intent,
        &backup,
        None,
        console,
        reach,
    ))
    .await?;
    Ok(!verb.plan_only)
}
