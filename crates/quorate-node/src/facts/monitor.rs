//! The monitor of this host, and the ports at which it shares metrics. Start at [`look`] and [`shared_metrics`].

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::{Duration, SystemTime},
};

use quorate_plan::{
    ClusterName,
    alerts::Memory,
    kubeadm::Peer,
    observation::{Monitor, MonitorSettings, Receiver, SharedMetrics},
    spec::monitoring::AlertUrls,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::usable::has_content;
use crate::{
    programs::binary::is_startable,
    system::{
        durable::{self, FileError},
        paths::Paths,
        process::Process,
    },
};

/// Names in Quorate's state.
pub(crate) const CONFIG: &str = "monitor.json";
pub(crate) const URLS: &str = "monitor-urls.json";
pub(crate) const STATE: &str = "monitor-state.json";
pub(crate) const METRICS: &str = "shared-metrics.json";

/// Among the files of this boot: an operator's request for a test message, and its result.
pub(crate) const TEST_REQUEST: &str = "monitor-test";
pub(crate) const TEST_RESULT: &str = "monitor-test.json";

/// The file for node_exporter.
pub(crate) const TEXTFILE: &str = "quorate.prom";

/// The units.
pub(crate) const TIMER: &str = "quorate-monitor.timer";
pub(crate) const SERVICE: &str = "quorate-monitor.service";
pub(crate) const SOCKET: &str = "quorate-metrics.socket";
pub(crate) const FORWARDER: &str = "quorate-metrics@.service";

/// What a step has given to the monitor.
#[derive(Serialize, Deserialize)]
pub(crate) struct Config {
    pub(crate) cluster: ClusterName,
    pub(crate) node: Peer,
    pub(crate) settings: MonitorSettings,
    pub(crate) binary: String,
}

/// What the monitor keeps between its runs.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    pub(crate) memory: Memory,
    /// The voters that etcd has named last. A member that starts without a quorum names none.
    pub(crate) voters: BTreeSet<Peer>,
    pub(crate) failures: BTreeMap<Receiver, String>,
}

/// Reads one of these files. A damaged one is lost, and is written again. The parser's error could quote a URL.
pub(crate) fn read<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, FileError> {
    Ok(durable::read(file)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}

/// The URLs in a file, if they have this digest.
pub(crate) fn urls(file: &Path, digest: &str) -> Result<Option<AlertUrls>, FileError> {
    Ok(read::<AlertUrls>(file)?.filter(|urls| urls.digest() == digest))
}

/// Whether `unit` is enabled in `target`, and the service that it starts finds its binary.
fn starts(
    paths: &Paths,
    target: &str,
    [unit, service]: [&str; 2],
    binary: &str,
) -> Result<bool, FileError> {
    let text = durable::read_text(&paths.unit(service))?.unwrap_or_default();
    Ok(paths.unit(target).join(unit).is_symlink()
        && has_content(&paths.unit(unit))?
        && is_startable(paths, &text, binary))
}

pub(crate) fn look(paths: &Paths) -> Result<Option<Box<Monitor>>, FileError> {
    let Some(Config {
        settings, binary, ..
    }) = read(&paths.state(CONFIG))?
    else {
        return Ok(None);
    };
    let has_urls = match &settings.urls {
        Some(digest) => urls(&paths.state(URLS), digest)?.is_some(),
        None => true,
    };
    let works = has_urls && starts(paths, "timers.target.wants", [TIMER, SERVICE], &binary)?;
    let changed = [CONFIG, STATE].map(|name| {
        paths
            .state(name)
            .metadata()
            .and_then(|about| about.modified())
            .ok()
    });
    let booted = Process::init(paths)
        .started(paths)?
        .map(|since| SystemTime::UNIX_EPOCH + since);
    let idle = changed
        .into_iter()
        .chain([booted])
        .flatten()
        .max()
        .and_then(|last| last.elapsed().ok());
    Ok(Some(Box::new(Monitor {
        settings,
        binary: if works { binary } else { String::new() },
        idle_s: idle.unwrap_or(Duration::ZERO).as_secs(),
        failures: read::<State>(&paths.state(STATE))?
            .unwrap_or_default()
            .failures,
    })))
}

pub(crate) fn shared_metrics(paths: &Paths) -> Result<Option<Box<SharedMetrics>>, FileError> {
    let Some(mut own) = read::<Box<SharedMetrics>>(&paths.state(METRICS))? else {
        return Ok(None);
    };
    // Without a free port, there is no socket.
    let has_socket = paths.unit(SOCKET).exists() || paths.unit(FORWARDER).exists();
    if has_socket
        && !starts(
            paths,
            "sockets.target.wants",
            [SOCKET, FORWARDER],
            &own.binary,
        )?
    {
        own.binary.clear();
    }
    Ok(Some(own))
}
