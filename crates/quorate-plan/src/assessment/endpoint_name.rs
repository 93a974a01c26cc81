//! Checks that the endpoint responds, and compares what its name resolves to with the cluster file.

use std::collections::{BTreeMap, BTreeSet};

use super::Judge;
use crate::{NodeName, observation::EndpointAnswer, seen::Missing, spec::BalancerSpec};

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
                Ok(Some(view)) if view.resolves.is_empty() => {
                    self.problem(node, format!("`{name}` does not resolve"))
                }
                Ok(Some(view)) => match &view.answer {
                    EndpointAnswer::Apiserver(readyz) if readyz.ready => {}
                    EndpointAnswer::Apiserver(readyz) => self.problem(
                        node,
                        format!(
                            "/readyz through {name}: expected ok, seen {}",
                            readyz.status
                        ),
                    ),
                    EndpointAnswer::Nobody => {
                        self.problem(node, format!("{name} does not respond"));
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

    /// Reports hosts whose clients fail together with one control-plane node, because the endpoint's name points to that node.
    pub(super) fn bypasses(&mut self) {
        let spec = &self.intent.spec;
        let (name, declared) = (&spec.endpoint.host, crate::bypass::declared(spec));
        for (node, bypass) in crate::bypass::found(self.intent, self.seen) {
            self.problem(
                node,
                format!("`{name}`: expected to point to {declared}, seen {bypass}"),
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
                        format!("`{name}`: expected a record {address} for {node}, seen none")
                    }
                    (true, false) => format!(
                        "`{name}`: a record points to {address}, but {node} does not serve there"
                    ),
                };
                told.entry(what).or_default().insert(from);
            }
            for address in unexpected {
                let what = format!(
                    "`{name}`: a record points to {address}, which is no control-plane node of the cluster file"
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
            self.problem("endpoint", what);
        }
    }
}
