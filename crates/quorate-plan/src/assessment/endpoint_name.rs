//! Checks that the endpoint responds, and compares what its name resolves to with the cluster file.

use std::collections::{BTreeMap, BTreeSet};

use super::{Judge, Problem, ProblemKind};
use crate::{
    NodeName,
    observation::{EndpointAnswer, EndpointView},
    primitives::seen::Missing,
    spec::BalancerSpec,
};

impl Judge<'_> {
    pub(super) fn endpoint(&mut self) {
        let name = self.intent.spec.endpoint.to_string();
        for node in self
            .intent
            .spec
            .control_plane
            .keys()
            .chain(self.intent.spec.workers.keys())
        {
            match self.seen.host(node).and_then(|facts| facts.endpoint.get()) {
                Ok(Some(view)) if view.resolves.is_empty() && self.intent.spec.hosts_file => {
                    let what = format!("`{name}` is not in /etc/hosts");
                    self.note(
                        Problem::on_node(ProblemKind::EndpointName, node, what)
                            .run("quorate apply"),
                    );
                }
                Ok(Some(view)) if view.resolves.is_empty() => self.problem(
                    ProblemKind::EndpointName,
                    node,
                    format!("`{name}` does not resolve"),
                ),
                Ok(Some(view)) => match &view.answer {
                    EndpointAnswer::Apiserver(readyz) if readyz.ready => {}
                    EndpointAnswer::Apiserver(readyz) => self.problem(
                        ProblemKind::EndpointSilent,
                        node,
                        format!("/readyz through {name} returns {}", readyz.status),
                    ),
                    EndpointAnswer::Nobody => {
                        let cause = self.why_silent(node, view).unwrap_or_default();
                        self.problem(
                            ProblemKind::EndpointSilent,
                            node,
                            format!("{name} does not respond{cause}"),
                        );
                    }
                    // The host is not in the cluster yet, which is reported separately.
                    EndpointAnswer::Unverified => {}
                },
                Ok(None) => self
                    .unknown
                    .push(Missing::not_looked(format!("the endpoint from {node}"))),
                Err(_) => {}
            }
        }
    }

    /// Why the endpoint does not respond to this node although it responds to another one, as the rest of a sentence. `None`: it responds to none.
    fn why_silent(&self, node: &NodeName, view: &EndpointView) -> Option<String> {
        let spec = &self.intent.spec;
        let nodes = spec.workers.keys().chain(spec.control_plane.keys());
        let answered = nodes.filter_map(|other| {
            let theirs = self.seen.host(other).ok()?.endpoint.get().ok()?.as_ref()?;
            matches!(theirs.answer, EndpointAnswer::Apiserver(_)).then_some((other, theirs))
        });
        // A node that uses the same addresses is the better comparison.
        let (other, theirs) =
            answered.min_by_key(|(_, theirs)| theirs.resolves != view.resolves)?;
        let serves = matches!(self.seen.api_at(node), Ok(Some(api)) if api.readyz.ready);
        let managed_elsewhere = matches!(
            spec.balancer,
            BalancerSpec::External | BalancerSpec::Nlb { .. }
        );
        let cause = if theirs.resolves != view.resolves {
            let source = match view.hosts_lines.get().map(|lines| lines.first()) {
                Ok(Some(line)) => format!("line {} of /etc/hosts", line.number),
                Ok(None) if !spec.hosts_file => "DNS".to_owned(),
                Ok(None) | Err(_) => "/etc/hosts or DNS".to_owned(),
            };
            let addresses: Vec<String> = view.resolves.iter().map(ToString::to_string).collect();
            format!("here {source} points the name to {}", addresses.join(", "))
        } else if serves && managed_elsewhere {
            "the load balancer probably does not forward a node's connections to that node itself (no hairpin): see `quorate explain endpoint-hairpin`".to_owned()
        } else if view.only_connects {
            "it accepts this node's connections, so the node or an API server is too slow"
                .to_owned()
        } else {
            "both use the same address: check this node's routes and the firewalls on the way"
                .to_owned()
        };
        Some(format!(", but it does to {other}: {cause}"))
    }

    /// Reports hosts whose clients fail together with one control-plane node, because the endpoint's name points to that node.
    pub(super) fn bypasses(&mut self) {
        let spec = &self.intent.spec;
        let (name, declared) = (&spec.endpoint.host, crate::derived::bypass::declared(spec));
        for (node, bypass) in crate::derived::bypass::found(self.intent, self.seen) {
            self.problem(
                ProblemKind::EndpointName,
                &node,
                format!("`{name}` has to point to {declared}, but points to {bypass}"),
            );
        }
    }

    /// If there is no load balancer, every serving control-plane node needs a DNS record, and no other address may have one.
    pub(super) fn records(&mut self) {
        let spec = &self.intent.spec;
        if spec.balancer != BalancerSpec::Dns {
            return;
        }
        let name = &spec.endpoint.host;
        let serves = |node: &NodeName| {
            let view = self.seen.api_at(node);
            matches!(view, Ok(Some(view)) if view.readyz.ready)
        };
        let mut told: BTreeMap<String, BTreeSet<&NodeName>> = BTreeMap::new();
        for from in spec.control_plane.keys().chain(spec.workers.keys()) {
            let endpoint_view = self.seen.host(from).and_then(|facts| facts.endpoint.get());
            // A name that was not looked up, or that does not resolve, is reported separately.
            let Some(endpoint_view) = endpoint_view.ok().and_then(Option::as_ref) else {
                continue;
            };
            if endpoint_view.resolves.is_empty() {
                continue;
            }
            let mut unexpected = endpoint_view.resolves.clone();
            for (node, machine) in &spec.control_plane {
                let address = machine.address;
                let what = match (unexpected.remove(&address), serves(node)) {
                    (true, true) | (false, false) => continue,
                    (false, true) => {
                        format!("`{name}` has no record {address} for {node}")
                    }
                    (true, false) => format!(
                        "`{name}`: a record points to {address}, but {node} does not serve there"
                    ),
                };
                told.entry(what).or_default().insert(from);
            }
            for address in unexpected {
                let what = format!(
                    "`{name}`: a record points to {address}, which is not a control-plane node in the cluster file"
                );
                told.entry(what).or_default().insert(from);
            }
        }
        let told: Vec<String> = told
            .into_iter()
            .map(|(what, from)| {
                let from: Vec<&str> = from.into_iter().map(NodeName::as_str).collect();
                format!("{what} (from {})", from.join(", "))
            })
            .collect();
        for what in told {
            self.note(Problem::on(ProblemKind::EndpointName, "endpoint", what));
        }
    }
}
