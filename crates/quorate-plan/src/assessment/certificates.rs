//! The CAs and the certificate that expire first, in files and as API servers serve them. etcd reads its files for every connection, so it serves no others.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Problem, ProblemKind};
use crate::{
    Intent, NodeName, Observation,
    control_plane::certificates::{KUBELET_SERVING, KUBERNETES, RENEWABLE, SERVING},
};

/// A certificate that is valid for fewer days is a problem. kubeadm issues leaf certificates for a year.
const PROBLEM_DAYS: i64 = 30;

/// With fewer days left, the problem is urgent.
const URGENT_DAYS: i64 = 7;

/// A CA that is valid for fewer days gets a notice, because every node and every kubeconfig has a copy of it.
const CA_NOTICE_DAYS: i64 = 365;

/// The expiry of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Expiry {
    /// Time of expiry, in seconds since 1970.
    pub not_after: i64,
    /// Days left by the host's own clock.
    pub days_left: i64,
    /// The node that has the certificate.
    pub node: NodeName,
    /// Path below `/etc/kubernetes`, or an absolute one.
    pub file: String,
    /// The API server serves this certificate instead of the one in the file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub served: bool,
    /// The key of its CA is not on the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external_ca: bool,
}

impl Expiry {
    /// The certificate's name for users.
    pub fn name(&self) -> &str {
        match self.served {
            true => "the certificate that the API server serves",
            false => &self.file,
        }
    }

    /// What renews it. `None`: the kubelet does that itself, until it has expired.
    pub fn remedy(&self) -> Option<&'static str> {
        match (self.file.as_str(), self.external_ca) {
            _ if self.served => Some("it has not loaded pki/apiserver.crt, and its log shows why"),
            ("kubelet.conf", false) if self.days_left >= 0 => None,
            ("kubelet.conf", true) => Some("your CA has to sign the kubelet's request"),
            (_, false) => Some("`quorate certs renew` renews it"),
            (_, true) => Some("`quorate certs csr --out DIR` writes the request for your CA"),
        }
    }

    /// When it expires, unless it has already: `in 3 days`.
    pub fn time_left(&self) -> Option<String> {
        time_left(self.days_left)
    }

    /// The problem, if it expires soon.
    pub(super) fn problem(&self) -> Option<Problem> {
        let when = match (self.time_left(), self.days_left) {
            (None, _) => "has expired".to_owned(),
            (Some(left), ..URGENT_DAYS) => format!("expires {left}, which is urgent"),
            (Some(left), URGENT_DAYS..PROBLEM_DAYS) => format!("expires {left}"),
            (Some(_), PROBLEM_DAYS..) => return None,
        };
        let kind = match self.days_left {
            ..0 => ProblemKind::CertificateExpired,
            0.. => ProblemKind::CertificateExpires,
        };
        let node = &self.node;
        let problem = Problem::on_node(kind, node, format!("{} {when}", self.name()));
        Some(match self.remedy() {
            None => problem.by_hand(format!(
                "the kubelet has not renewed it: read `journalctl -u kubelet` on {node}"
            )),
            Some(remedy) if self.served || self.external_ca => problem.by_hand(remedy),
            Some(_) => problem,
        })
    }
}

fn time_left(days: i64) -> Option<String> {
    Some(match days {
        ..0 => return None,
        0 => "within a day".to_owned(),
        1 => "in 1 day".to_owned(),
        days => format!("in {days} days"),
    })
}

/// The CAs that expire first, on the same day.
pub(super) struct CaExpiry<'a> {
    days_left: i64,
    files: Vec<&'a str>,
}

impl<'a> CaExpiry<'a> {
    /// `None`: none of these nodes has reported a CA.
    pub(super) fn first_on<'n>(
        nodes: impl IntoIterator<Item = &'n NodeName>,
        seen: &'a Observation,
    ) -> Option<Self> {
        let on = |node: &NodeName| {
            let facts = seen.host(node).ok()?;
            let now_s = (facts.machine.get().ok()?.clock_ms / 1000).cast_signed();
            let cas = facts.pki.get().ok()?.ca_not_after.iter();
            let cas = cas.map(|(file, at_s)| (file.as_str(), *at_s));
            // A running etcd keeps the CA with which it has started.
            let loaded = facts
                .maintenance
                .get()
                .ok()
                .and_then(|own| own.unloaded.etcd_ca_not_after);
            let cas = cas.chain(loaded.map(|at_s| ("the running etcd", at_s)));
            Some(cas.map(move |(file, at_s)| ((at_s - now_s).div_euclid(86_400), file)))
        };
        let all = BTreeSet::from_iter(nodes.into_iter().filter_map(on).flatten());
        let days_left = all.first()?.0;
        let first = all.into_iter().take_while(|(days, _)| *days == days_left);
        let files = first.map(|(_, file)| file).collect();
        Some(Self { days_left, files })
    }

    fn sentence(&self) -> String {
        let files = self.files.join(", ");
        match (time_left(self.days_left), self.files.len()) {
            (None, 1) => format!("the CA in {files} has expired"),
            (None, _) => format!("the CAs in {files} have expired"),
            (Some(left), 1) => format!("the CA in {files} expires {left}"),
            (Some(left), _) => format!("the CAs in {files} expire {left}"),
        }
    }

    /// The problem of this subject, in the last month.
    pub(super) fn problem(&self, subject: &str) -> Option<Problem> {
        let kind = match self.days_left {
            ..0 => ProblemKind::CaExpired,
            0..PROBLEM_DAYS => ProblemKind::CaExpires,
            PROBLEM_DAYS.. => return None,
        };
        Some(Problem::on(kind, subject, self.sentence()))
    }

    /// The notice in the last year, until it becomes a problem.
    pub(super) fn notice(&self) -> Option<String> {
        let next = ProblemKind::CaExpires.next();
        (PROBLEM_DAYS..CA_NOTICE_DAYS)
            .contains(&self.days_left)
            .then(|| {
                format!(
                    "{}; `{}` re-signs with the same keys",
                    self.sentence(),
                    next.text()
                )
            })
    }
}

/// For each node, the certificate that expires first.
pub(super) fn first_of_each_node(intent: &Intent, seen: &Observation) -> Vec<Expiry> {
    let machines = intent.spec.machines();
    machines.filter_map(|(node, ..)| on(node, seen)).collect()
}

pub(super) fn on(node: &NodeName, seen: &Observation) -> Option<Expiry> {
    let facts = seen.host(node).ok()?;
    let pki = facts.pki.get().ok()?;
    let now_s = (facts.machine.get().ok()?.clock_ms / 1000).cast_signed();
    let expiry = |file: &str, not_after: i64, served| {
        let listed = RENEWABLE.into_iter().find(|(name, _)| *name == file);
        let ca = listed.map_or(KUBERNETES, |(_, ca)| ca);
        Expiry {
            not_after,
            days_left: (not_after - now_s).div_euclid(86_400),
            node: node.clone(),
            file: file.to_owned(),
            served,
            external_ca: pki.missing.contains(ca.key),
        }
    };
    let api = seen.api.get(node).and_then(|api| api.get().ok()?.as_ref());
    let served = api.and_then(|api| Some(expiry(SERVING, api.served_not_after?, true)));
    let files = pki
        .certificates
        .iter()
        .map(|(file, certificate)| (file.as_str(), certificate));
    let files = files.chain(
        pki.kubelet_serving
            .as_deref()
            .map(|own| (KUBELET_SERVING, own)),
    );
    let files = files.map(|(file, certificate)| expiry(file, certificate.not_after, false));
    files.chain(served).min()
}
