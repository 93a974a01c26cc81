//! Whether every control-plane node could do the work alone. Start at [`Judge::standbys`].

use std::collections::BTreeSet;

use super::{Judge, Problem, ProblemKind, names};
use crate::{
    Intent, NodeName, Observation,
    derived::dry_run,
    observation::{Pki, Standby},
};

/// How the names of the API server's flags begin that change no answer.
const ONLY_TUNING: [&str; 16] = [
    "--audit-",
    "--default-watch-cache",
    "--enable-priority",
    "--event-ttl",
    "--goaway",
    "--http2-",
    "--log",
    "--max-",
    "--min-request",
    "--peer-",
    "--profiling",
    "--request-timeout",
    "--shutdown-",
    "--tracing",
    "--vmodule",
    "--watch-cache",
];

fn known(seen: &Observation) -> impl Iterator<Item = (&NodeName, &Standby)> {
    seen.standbys
        .iter()
        .filter_map(|(node, standby)| Some((node, standby.get().ok()?)))
}

/// The control-plane nodes whose keys are not those of most, each with the problem.
pub(super) fn with_other_keys(intent: &Intent, seen: &Observation) -> Vec<(NodeName, Problem)> {
    let with_pki = |node| {
        seen.api_at(node).ok()??;
        Some((node, seen.host(node).ok()?.pki.get().ok()?))
    };
    let all: Vec<(&NodeName, &Pki)> = intent
        .spec
        .control_plane
        .keys()
        .filter_map(with_pki)
        .collect();
    let alike = |pki: &Pki| {
        Vec::from_iter(
            all.iter()
                .filter(|(_, other)| pki.differs_from(other).is_empty())
                .map(|(node, _)| *node),
        )
    };
    let Some((_, usual)) = all.iter().rev().max_by_key(|(_, pki)| alike(pki).len()) else {
        return Vec::new();
    };
    let problem = |(node, pki): &(&NodeName, &Pki)| {
        let files = pki.differs_from(usual);
        let harm = match files.first()? {
            file if file.starts_with("sa.") => {
                "the API servers reject each other's service account tokens"
            }
            _ => "it does not trust the same certificates",
        };
        let what = format!(
            "it has another {} than {}: {harm}",
            files.join(" and "),
            names(alike(usual))
        );
        let problem = Problem::on_node(ProblemKind::KeysDiffer, node, what);
        // Without a majority, nothing shows which keys are the cluster's.
        let is_clear = 2 * alike(usual).len() > intent.spec.control_plane.len();
        Some((
            (*node).clone(),
            if is_clear {
                problem
            } else {
                problem.run("quorate explain foreign-authority")
            },
        ))
    };
    all.iter().filter_map(problem).collect()
}

/// The nodes whose API server has settings that no other one has, with their names. `matter`: those that change its answers, or else the others.
pub(super) fn with_other_flags(
    intent: &Intent,
    seen: &Observation,
    matter: bool,
) -> Vec<(NodeName, String)> {
    let spec = &intent.spec;
    let is_changing =
        seen.upgrading_to(spec).is_some() || !super::pending::of_tune(spec, seen).is_empty();
    if seen.standbys.is_empty() || is_changing {
        return Vec::new();
    }
    let of_node = |(node, settings): (NodeName, BTreeSet<String>)| {
        let is_tuning = |name: &str| {
            name == "--v"
                || name.starts_with("mount ")
                || name.contains("audit")
                || ONLY_TUNING.iter().any(|begin| name.starts_with(begin))
        };
        // Encryption is compared by its keys.
        let counts = |name: &&String| is_tuning(name) != matter && !name.contains("encryption");
        let names = Vec::from_iter(settings.iter().filter(counts).map(String::as_str));
        (!names.is_empty()).then(|| (node, names.join(", ")))
    };
    dry_run::odd_api_servers(seen)
        .into_iter()
        .filter_map(of_node)
        .collect()
}

/// The nodes whose API server could not serve all clients alone.
pub(super) fn unfit_api_servers(intent: &Intent, seen: &Observation) -> BTreeSet<NodeName> {
    let keys = with_other_keys(intent, seen)
        .into_iter()
        .map(|(node, _)| node);
    let flags = with_other_flags(intent, seen, true)
        .into_iter()
        .map(|(node, _)| node);
    let failures = |own: &Standby| own.unreachable_kubelets.len() + own.failing_apis.len();
    let fewest = known(seen).map(|(_, own)| failures(own)).min();
    let worse = known(seen).filter(|(_, own)| Some(failures(own)) > fewest);
    keys.chain(flags)
        .chain(worse.map(|(node, _)| node.clone()))
        .collect()
}

/// Whether a controller manager or scheduler is known to be unable to take over.
pub(super) fn lacks_lease(seen: &Observation, node: &NodeName, component: &str) -> bool {
    known(seen).any(|(other, own)| other == node && own.without_lease.contains_key(component))
}

impl Judge<'_> {
    pub(super) fn standbys(&mut self) {
        let (intent, seen) = (self.intent, self.seen);
        self.problems.extend(
            with_other_keys(intent, seen)
                .into_iter()
                .map(|(_, problem)| problem),
        );
        for (node, settings) in with_other_flags(intent, seen, true) {
            self.problem(
                ProblemKind::FlagsDiffer,
                &node,
                format!("its API server differs from the others in {settings}"),
            );
        }
        self.unknown.extend(
            seen.standbys
                .values()
                .filter_map(|standby| standby.get().err()),
        );
        for (node, own) in known(seen) {
            self.leases(node, own);
            for (on, what) in &own.without_sandbox {
                self.note(no_sandbox(on, what));
            }
        }
        self.kubelets();
        self.aggregated_apis();
    }

    fn leases(&mut self, node: &NodeName, own: &Standby) {
        let pki = self.seen.host(node).and_then(|facts| facts.pki.get());
        for (component, error) in &own.without_lease {
            let what =
                format!("{component} cannot take over, because it cannot read its Lease: {error}");
            let problem = Problem::on_node(ProblemKind::CannotTakeOver, node, what);
            let has_old_certificate = pki
                .as_ref()
                .is_ok_and(|pki| pki.outdated.contains(component));
            self.note(if has_old_certificate {
                problem.run("quorate certs renew")
            } else {
                problem
            });
        }
    }

    /// A kubelet that no API server reaches is at fault, and otherwise the API server that does not.
    fn kubelets(&mut self) {
        let mut told = BTreeSet::new();
        for (server, own) in known(self.seen) {
            for (kubelet, error) in &own.unreachable_kubelets {
                let mut others = known(self.seen).filter(|(other, _)| *other != kubelet);
                let (node, what) = match others
                    .all(|(_, other)| other.unreachable_kubelets.contains_key(kubelet))
                {
                    true => (
                        kubelet,
                        format!("the API servers do not reach its kubelet: {error}"),
                    ),
                    false => (
                        server,
                        format!("its API server does not reach the kubelet of {kubelet}: {error}"),
                    ),
                };
                if told.insert(node) {
                    self.problem(ProblemKind::KubeletUnreachable, node, what);
                }
            }
        }
    }

    fn aggregated_apis(&mut self) {
        let mut told = BTreeSet::new();
        for (server, own) in known(self.seen) {
            for (api, error) in &own.failing_apis {
                if !known(self.seen).all(|(_, other)| other.failing_apis.contains_key(api)) {
                    self.problem(
                        ProblemKind::ApiUnavailable,
                        server,
                        format!("its API server does not serve {api}: {error}"),
                    );
                } else if told.insert(api) {
                    self.note(Problem::on(
                        ProblemKind::ApiUnavailable,
                        "cluster",
                        format!("no API server serves {api}: {error}"),
                    ));
                }
            }
        }
    }
}

/// The problem of a node on which a pod gets no sandbox.
pub(super) fn no_sandbox(node: &NodeName, error: &str) -> Problem {
    let problem = Problem::on_node(
        ProblemKind::NoSandbox,
        node,
        format!(
            "a new pod gets no sandbox: {}",
            error.trim_start_matches("its sandbox: ")
        ),
    );
    match error.contains("no IP addresses available") {
        true => problem.by_hand(format!("on {node}, delete those files in /var/lib/cni/networks/*/ that are named after an address which no pod has")),
        false => problem,
    }
}
