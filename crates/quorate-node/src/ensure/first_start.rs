//! Runs a joining node's etcd once before the kubelet starts it, until the leader has sent it the cluster's data.
//!
//! A member serves clients after it has published its name through the log. The leader creates the snapshot for a new learner when it applies its
//! next entry, which is often this publication. The entry then arrives with the snapshot, the learner never notices that its request was applied, and
//! repeats it after 7 s (`publishV3` and `applyAll` in etcd 3.6.16). If etcd is restarted with its data, it needs no snapshot and serves within a
//! tenth of a second. See `docs/contributing/design/0003-what-a-join-waits-for.md`.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use quorate_plan::{
    observation::Manifest,
    primitives::image::{canonical, minor_version},
};
use tokio::time::sleep;

use super::{NEWS_AFTER, NEWS_EVERY, Work};
use crate::{
    error::ActionError,
    facts,
    programs::bundle::{self, Role},
    runtime::containers::copy_programs,
    system::{
        command::{Command, Tools},
        durable, removal, shown,
    },
};

/// Maximum time for the transfer: etcd's largest database, 8 GiB, at 1 MiB/s. The kubelet would restart an etcd that takes longer than four minutes,
/// and the transfer would start again.
const WITHIN: Duration = Duration::from_secs(8192);

/// Maximum time without new data. After that, the etcd that the kubelet starts has to fetch it. Rebuilding the index of a large database also takes a
/// part of this time.
const STALLED_MAX: Duration = Duration::from_secs(60);

/// The interval at which etcd's progress is read.
const POLL: Duration = Duration::from_millis(20);

/// Runs etcd from the bundle, or else from its image, with the flags of the manifest until it has data. No process of it is left when this returns. If no data arrives, the
/// kubelet starts etcd for the first time.
///
/// # Errors
/// If the bundle on the host does not match its manifest.
pub(super) async fn ensure(work: &Work<'_>, manifest: &Manifest) -> Result<(), ActionError> {
    // A running kubelet starts etcd as soon as it finds the manifest.
    let kubelet = work.seen.host(work.node)?.units.get()?.get("kubelet");
    if kubelet.is_some_and(|unit| unit.kept_running()) {
        return Ok(());
    }
    let Some(metrics) = facts::metrics_address(manifest) else {
        return Ok(());
    };
    let copies = work.paths.state("first-start");
    let etcd = if work.claim.intent.bundle.id.is_empty() {
        of_image(work, manifest, &copies).await?
    } else {
        of_bundle(work, manifest)?
    };
    let Some(etcd) = etcd else {
        return Ok(removal::remove_folder(&copies)?);
    };
    let data = manifest.flag("data-dir").unwrap_or(facts::ETCD_DATA);
    let data = work.paths.at(data);
    let views = work.seen.etcd.values();
    let sizes = views.filter_map(|view| Some(view.get().ok()?.as_ref()?.db_bytes));
    let whole = sizes.max().unwrap_or_default();
    let tell = |bytes: u64| {
        work.progress.say(format!(
            "etcd fetches the cluster's data: {} of about {} MiB",
            bytes >> 20,
            whole.max(bytes) >> 20
        ));
    };
    if let Err(why) = run(work.tools, &etcd, &manifest.flags, metrics, &data, tell).await {
        work.progress.say(format!(
            "etcd's data was not fetched before the kubelet starts it: {why}"
        ));
    }
    Ok(removal::remove_folder(&copies)?)
}

/// The bundle's etcd, if it fits the manifest.
fn of_bundle(work: &Work<'_>, manifest: &Manifest) -> Result<Option<PathBuf>, ActionError> {
    let bundle = &work.claim.intent.bundle;
    // Another minor version of etcd may not be able to read the data.
    let own = bundle.images.get("etcd").map(String::as_str);
    if own.and_then(minor_version) != minor_version(&manifest.image) {
        return Ok(None);
    }
    let folder = work.paths.bundle(&bundle.id);
    let files = bundle::Manifest::read(&folder, &bundle.id)?;
    let Some(etcd) = files.of(Role::Binary).find(|file| file.name() == "etcd") else {
        return Ok(None);
    };
    etcd.check(&folder, &mut std::io::sink())?;
    Ok(Some(etcd.under(&folder)))
}

/// Copies etcd from the manifest's image into a folder.
async fn of_image(
    work: &Work<'_>,
    manifest: &Manifest,
    folder: &Path,
) -> Result<Option<PathBuf>, ActionError> {
    durable::private_folder(folder)?;
    let image = canonical(&manifest.image);
    let copied = copy_programs(work.tools, &image, &["etcd"], folder).await;
    if let Err(error) = copied {
        let why = shown::chain(&error);
        work.progress.say(format!(
            "etcd was not copied from its image, so the kubelet starts it first: {why}"
        ));
        return Ok(None);
    }
    Ok(Some(folder.join("etcd")).filter(|etcd| etcd.exists()))
}

/// Runs this etcd until it has applied an entry of the cluster's log. `tell` is called from time to time with the number of received bytes.
///
/// # Errors
/// A text that describes what happened instead.
pub(super) async fn run(
    tools: &Tools,
    etcd: &Path,
    flags: &[String],
    metrics: SocketAddr,
    data: &Path,
    tell: impl Fn(u64),
) -> Result<(), String> {
    // setpriv(1) kills etcd when this process is killed. The host lock is held until then.
    let command = Command::new("setpriv", WITHIN)
        .args(["--pdeathsig", "KILL"])
        .arg(etcd)
        .args(flags);
    let fetched = async {
        let (mut arrived, mut since) = (0, Instant::now());
        let mut tells = Instant::now() + NEWS_AFTER;
        while !matches!(facts::etcd_applied(metrics).await, Some(1..)) {
            let bytes = received(data);
            if bytes != arrived {
                (arrived, since) = (bytes, Instant::now());
            }
            if since.elapsed() >= STALLED_MAX {
                return Err(format!(
                    "no data arrived for {} s, after {} MiB",
                    STALLED_MAX.as_secs(),
                    arrived >> 20
                ));
            }
            if Instant::now() >= tells {
                tell(arrived);
                tells = Instant::now() + NEWS_EVERY;
            }
            sleep(POLL).await;
        }
        Ok(())
    };
    // etcd may be killed at any moment, as by a power cut: its data is on the disk.
    let ran = tools.run_until(command, fetched).await;
    ran.map_err(|err| shown::chain(&err))?
}

/// Number of bytes in the folder to which etcd writes a snapshot while it receives it. Files that disappear meanwhile are ignored.
fn received(data: &Path) -> u64 {
    let files = fs::read_dir(data.join("member/snap")).into_iter().flatten();
    files
        .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
        .sum()
}
