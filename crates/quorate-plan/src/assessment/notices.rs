//! What the cluster's owner has changed or should know, although nothing is broken. Notices change neither the health nor an exit code.

use quorate_base::releases;
use serde::{Deserialize, Serialize};

use crate::{
    Intent, Observation,
    derived::{calico, edited, next_boot, revocation, unknown_version},
    observation::{ApiView, Monitor},
};

/// Something that is no problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Notice {
    /// The subject: a node's name, or `cluster`.
    pub on: String,
    /// Its kind.
    pub code: NoticeKind,
    /// What was observed, and what follows from it.
    pub what: String,
}

/// The kind of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NoticeKind {
    /// Someone has changed files that Quorate wrote.
    FileEdited,
    /// The owner has revoked admin.conf.
    AdminRevoked,
    /// A node may not come back after a reboot.
    WouldNotStart,
    /// Calico may choose the shared address for a node.
    CalicoAddress,
    /// An API server has other settings than its peers, which change no answer.
    FlagsDiffer,
    /// A node's monitor does not run, or a call of a URL has failed.
    Monitor,
    /// A CA expires within a year.
    CaExpires,
    /// The cluster has a later version of Kubernetes than this program knows.
    UnknownVersion,
    /// kube-proxy uses IPVS.
    ProxyIpvs,
    /// A command would change something.
    Pending,
    /// `apply` would be refused.
    Refused,
}

/// All notices about a cluster.
pub fn all(intent: &Intent, seen: &Observation) -> Vec<Notice> {
    let (spec, mut found) = (&intent.spec, Vec::new());
    for (node, ..) in spec.machines() {
        let Ok(facts) = seen.host(node) else { continue };
        let mut note = |code, what| {
            let on = node.to_string();
            found.push(Notice { on, code, what });
        };
        for why in next_boot::lost_settings(facts) {
            note(
                NoticeKind::WouldNotStart,
                format!("{why}; see `quorate explain would-not-start`"),
            );
        }
        if next_boot::lacks_runtime_at_boot(facts) {
            note(
                NoticeKind::WouldNotStart,
                "containerd does not start at boot: run `systemctl enable containerd` there"
                    .to_owned(),
            );
        }
        for what in seen.monitor(node).into_iter().flat_map(of_monitor) {
            note(NoticeKind::Monitor, what);
        }
        let files = edited::all(spec, facts);
        if !files.is_empty() && edited::breakage(spec, facts).is_none() {
            let files = edited::describe(&files);
            note(
                NoticeKind::FileEdited,
                format!(
                    "edited, and no longer updated: {files}; see `quorate explain file-edited`"
                ),
            );
        }
    }
    for (node, settings) in super::standbys::with_other_flags(intent, seen, false) {
        found.push(Notice {
            on: node.to_string(),
            code: NoticeKind::FlagsDiffer,
            what: format!("its API server differs from the others in {settings}"),
        });
    }
    if !revocation::seen_by(spec, seen).is_empty() {
        found.push(Notice {
            on: "cluster".to_owned(),
            code: NoticeKind::AdminRevoked,
            what: "admin.conf is revoked, and stays so; see `quorate explain admin-revoked`"
                .to_owned(),
        });
    }
    let cas = super::certificates::CaExpiry::first_on(spec.machines().map(|(node, ..)| node), seen);
    found.extend(cas.and_then(|first| first.notice()).map(|what| Notice {
        on: "cluster".to_owned(),
        code: NoticeKind::CaExpires,
        what,
    }));
    let versions = [
        (
            NoticeKind::UnknownVersion,
            unknown_version::of(spec, seen).map(releases::unknown),
        ),
        (
            NoticeKind::ProxyIpvs,
            seen.api().ok().flatten().and_then(ApiView::ipvs_warning),
        ),
    ];
    for (code, what) in versions {
        let on = "cluster".to_owned();
        found.extend(what.map(|what| Notice { on, code, what }));
    }
    if let Some(address) = calico::at_risk(spec, seen) {
        found.push(Notice {
            on: "cluster".to_owned(),
            code: NoticeKind::CalicoAddress,
            what: format!("Calico may choose the shared address {address} for a node, whose pods are then cut off when it moves: {}", super::ProblemKind::CalicoAddress.next().text()),
        });
    }
    found
}

fn of_monitor(monitor: &Monitor) -> impl Iterator<Item = String> {
    const IDLE_MAX_S: u64 = 300;
    let idle = (monitor.idle_s > IDLE_MAX_S).then(|| format!(
        "its monitor has not run for {} minutes: run `systemctl start quorate-monitor.timer` there, and read `journalctl -u quorate-monitor`",
        monitor.idle_s / 60
    ));
    let failures = monitor.failures.iter().map(|(receiver, why)| {
        format!(
            "its last call of the {receiver} has failed: {why}; `quorate monitor test` tries again"
        )
    });
    idle.into_iter().chain(failures)
}
