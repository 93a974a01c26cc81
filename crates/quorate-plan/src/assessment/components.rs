//! Whether the components of every control-plane node run, and why not.

use std::collections::BTreeSet;

use super::{Judge, Problem, ProblemKind};
use crate::{
    NodeName,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    observation::{HostFacts, StaticPod},
    spec::BalancerSpec,
};

/// Components whose state no other check reports, by manifest, with the names that users know.
const CONTROLLERS: [(&str, &str); 2] = [
    (CONTROLLER_MANAGER, "controller manager"),
    (SCHEDULER, "scheduler"),
];

impl Judge<'_> {
    /// Checks the controller manager and the scheduler on every control-plane node, and finds kubelets that start no pods.
    pub(super) fn components(&mut self) {
        for node in self.intent.spec.control_plane.keys() {
            // The list of unknown facts already has the host itself.
            if let Ok(facts) = self.seen.host(node) {
                self.components_of(node, facts);
            }
        }
    }

    fn components_of(&mut self, node: &NodeName, facts: &HostFacts) {
        let pods = match facts.static_pods.get() {
            Ok(pods) => pods,
            Err(missing) => return self.unknown.push(missing),
        };
        let not_started = pods.iter().filter_map(|(name, pod)| match pod {
            StaticPod::NotStarted { error } => Some((name.as_str(), error)),
            StaticPod::Running | StaticPod::Failing { .. } => None,
        });
        let (names, errors): (Vec<&str>, BTreeSet<&String>) = not_started.unzip();
        if let Some(error) = errors.first() {
            let what = if names.len() == pods.len() {
                "starts no pods".to_owned()
            } else {
                format!("does not start {}", names.join(", "))
            };
            self.problem(
                ProblemKind::PodsNotStarted,
                node,
                format!("its kubelet {what}: {error}"),
            );
        }
        for (file, name) in CONTROLLERS {
            match pods.get(file) {
                Some(StaticPod::Failing { error }) => {
                    self.problem(
                        ProblemKind::ComponentFails,
                        node,
                        format!("{name} is unhealthy: {error}"),
                    );
                }
                // A host without an API server is reported as such.
                None if pods.contains_key(API_SERVER) => {
                    self.note(
                        Problem::on_node(
                            ProblemKind::ComponentFails,
                            node,
                            format!("{name} has no manifest"),
                        )
                        .run("quorate apply"),
                    );
                }
                Some(StaticPod::Running | StaticPod::NotStarted { .. }) | None => {}
            }
        }
        // Only this check knows why these do not respond.
        let answers = [
            (
                "etcd",
                self.seen.etcd_at(node).is_ok() || facts.etcd_lacks_leader,
            ),
            (API_SERVER, self.seen.api_at(node).is_ok()),
        ];
        for (file, answers) in answers {
            if let (Some(StaticPod::Failing { error }), false) = (pods.get(file), answers) {
                self.problem(
                    ProblemKind::ComponentFails,
                    node,
                    format!("{file} is not running: {error}"),
                );
            }
        }
        // Quorate cannot find out what an external load balancer checks.
        let accepts = matches!(pods.get(API_SERVER), Some(StaticPod::Running));
        if accepts
            && self.seen.api_at(node).is_err()
            && self.intent.spec.balancer == BalancerSpec::External
        {
            self.problem(
                ProblemKind::ApiUnready,
                node,
                "kube-apiserver accepts connections but does not respond: a load balancer that only checks the port keeps sending clients there; let it check /readyz over HTTPS",
            );
        }
    }
}
