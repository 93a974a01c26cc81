//! Finds the nodes that the failed trials of `check` have in common. Start at [`Judge::checks`].

use std::collections::BTreeSet;

use super::{Judge, Problem, ProblemKind, names, standbys::no_sandbox};
use crate::{
    NodeName,
    observation::{Checked, Trial, TrialKind, TrialResult},
};

/// The fewest nodes that explain these failures between two nodes, each with those that it explains. Of equally likely nodes, one that has found
/// a cause on itself is taken, or else the one with fewer successes. Two that cannot be told apart are both named.
fn suspects<'a>(all: &[&'a Trial]) -> Vec<(BTreeSet<&'a NodeName>, Vec<&'a Trial>)> {
    let mut left = Vec::from_iter(all.iter().copied().filter(|one| one.error().is_some()));
    if left.len() == all.len() && all.len() > 2 {
        let nodes = all.iter().flat_map(|one| [&one.on, &one.with]).flatten();
        return vec![(nodes.collect(), left)];
    }
    let mut found = Vec::new();
    while !left.is_empty() {
        let score = |node: &NodeName| {
            let passed = all
                .iter()
                .filter(|one| one.involves(node) && one.result == TrialResult::Passed);
            (
                left.iter().filter(|one| one.involves(node)).count(),
                left.iter()
                    .any(|one| one.has_local_cause && one.on.as_ref() == Some(node)),
                std::cmp::Reverse(passed.count()),
            )
        };
        let mut nodes: BTreeSet<&NodeName> = left
            .iter()
            .flat_map(|one| [&one.on, &one.with])
            .flatten()
            .collect();
        let best = nodes.iter().map(|node| score(node)).max();
        nodes.retain(|node| Some(score(node)) == best);
        let (mut explained, rest): (Vec<&Trial>, _) = left
            .iter()
            .partition(|one| nodes.is_empty() || nodes.iter().any(|node| one.involves(node)));
        explained.sort_by_key(|one| {
            !(one.has_local_cause && nodes.iter().any(|node| one.on.as_ref() == Some(node)))
        });
        found.push((nodes, explained));
        left = rest;
    }
    found
}

/// One failure between two nodes as a sentence.
fn sentence(trial: &Trial) -> String {
    let [on, with] =
        [&trial.on, &trial.with].map(|node| node.as_ref().map_or("", NodeName::as_str));
    let what = match trial.kind {
        TrialKind::Reach => format!("a pod on {on} does not reach one on {with}"),
        TrialKind::Token => format!("the API server of {on} rejects a token from that of {with}"),
        kind => format!(
            "the API server of {with} fails at {} of a pod on {on}",
            kind.name()
        ),
    };
    format!("{what}: {}", trial.error().unwrap_or_default())
}

impl Judge<'_> {
    pub(super) fn checks(&mut self) {
        let Some(checked) = &self.seen.checked else {
            return;
        };
        let network = self.between(checked, TrialKind::Reach, ProblemKind::PodNetworkFails);
        for kind in [TrialKind::Token, TrialKind::Logs, TrialKind::Exec] {
            self.between(checked, kind, ProblemKind::CheckFails);
        }
        let is_dns_down = self.dns_for_all(checked, &network);
        let is_left =
            |one: &&Trial| one.with.is_none() && !(is_dns_down && one.kind == TrialKind::Resolve);
        for trial in checked.trials.iter().filter(is_left) {
            let (Some(error), name) = (trial.error(), trial.kind.name()) else {
                continue;
            };
            let Some(node) = &trial.on else {
                self.note(Problem::on(
                    ProblemKind::CheckFails,
                    "cluster",
                    format!("{name} fails: {error}"),
                ));
                continue;
            };
            let mut problem = match trial.kind {
                TrialKind::Start if error.contains("sandbox") => no_sandbox(node, error),
                TrialKind::Start => Problem::on_node(
                    ProblemKind::CheckFails,
                    node,
                    format!("a new pod does not start: {error}"),
                ),
                TrialKind::Resolve => Problem::on_node(
                    ProblemKind::DnsFails,
                    node,
                    format!("a pod resolves no name: {error}"),
                ),
                _ => Problem::on_node(
                    ProblemKind::CheckFails,
                    node,
                    format!("a pod fails at {name}: {error}"),
                ),
            };
            if matches!(trial.kind, TrialKind::Resolve | TrialKind::Service) {
                // The pods that it needs may be on the node whose network fails.
                problem = network
                    .first()
                    .map_or(problem.clone(), |cause| problem.about(cause));
            }
            if !self.problems.iter().any(|known| {
                known.code == ProblemKind::NoSandbox
                    && (known.code, &known.on) == (problem.code, &problem.on)
            }) {
                self.note(problem);
            }
        }
        // The advice to run this command would go in a circle.
        for problem in self
            .problems
            .iter_mut()
            .filter(|it| it.code == ProblemKind::DnsFails)
        {
            if let Some(cause) = network.first().filter(|_| !is_dns_down) {
                *problem = problem.clone().about(cause);
            }
            *problem = problem.clone().run("quorate explain check-failed");
        }
    }

    /// Reports one problem, with the nodes of the name servers, if no pod resolves a name. Returns whether it did. `network` are the nodes whose pod
    /// network fails.
    fn dns_for_all(&mut self, checked: &Checked, network: &[&NodeName]) -> bool {
        let trials = checked
            .trials
            .iter()
            .filter(|one| one.kind == TrialKind::Resolve);
        let errors = trials.map(Trial::error).collect::<Option<Vec<_>>>();
        let Some([error, _, ..]) = errors.as_deref() else {
            return false;
        };
        let api = self.seen.api().ok().flatten();
        let dns = api.and_then(|api| api.cluster_dns.get().ok());
        let servers = Vec::from_iter(dns.into_iter().flat_map(|dns| &dns.nodes));
        let mut what = format!("no pod resolves a name: {error}");
        if !servers.is_empty() {
            what += &format!("; cluster DNS runs on {}", names(servers.iter().copied()));
        }
        let problem = Problem::on(ProblemKind::DnsFails, "cluster", what);
        self.note(match network.iter().find(|node| servers.contains(node)) {
            Some(cause) => problem.about(cause),
            None => problem,
        });
        true
    }

    /// Reports the failures of one kind of trial between two nodes. Returns the nodes that are blamed alone.
    fn between<'a>(
        &mut self,
        checked: &'a Checked,
        kind: TrialKind,
        code: ProblemKind,
    ) -> Vec<&'a NodeName> {
        let is_wanted = |one: &&Trial| one.kind == kind && one.with.is_some();
        let trials = Vec::from_iter(checked.trials.iter().filter(is_wanted));
        let mut blamed = Vec::new();
        for (nodes, failures) in suspects(&trials) {
            let mut what = sentence(failures[0]);
            if failures.len() > 1 {
                what += &format!(", and {} more like it", failures.len() - 1);
            }
            let Some(node) = nodes.first().filter(|_| nodes.len() == 1) else {
                let what = match nodes.len() > 2 && failures.len() == trials.len() {
                    true => format!("{what}; it works on no node"),
                    false => format!(
                        "{what}; it is unknown which of {} is at fault",
                        names(nodes)
                    ),
                };
                self.note(Problem::on(code, "cluster", what).run("quorate explain check-failed"));
                continue;
            };
            let firewall = self.seen.system(node).and_then(|system| system.firewall);
            if let Some(firewall) = firewall.filter(|_| kind == TrialKind::Reach) {
                what += &format!("; {} is active there", firewall.name());
            }
            self.problem(code, node, what);
            blamed.push(*node);
        }
        blamed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blamed(count: u8, fails: impl Fn(u8, u8) -> bool) -> Vec<String> {
        let node = |number| format!("n{number}").parse::<NodeName>().unwrap();
        let pairs = (1..=count).flat_map(|from| (1..=count).map(move |to| (from, to)));
        let trials = Vec::from_iter(pairs.filter(|(from, to)| from != to).map(|(from, to)| {
            let result = if fails(from, to) {
                Err(String::new())
            } else {
                Ok(())
            };
            Trial::of(TrialKind::Reach, Some(&node(from)), result).with(&node(to))
        }));
        suspects(&Vec::from_iter(&trials))
            .into_iter()
            .map(|(nodes, _)| names(nodes))
            .collect()
    }

    #[test]
    fn the_node_that_the_failures_have_in_common_is_blamed() {
        assert_eq!(blamed(4, |from, _| from == 3), ["n3"]);
        assert_eq!(blamed(4, |_, to| to == 3), ["n3"]);
        assert_eq!(
            blamed(5, |from, to| from == 2 || to == 2 || to == 4),
            ["n2", "n4"]
        );
        assert!(blamed(4, |_, _| false).is_empty());
    }

    #[test]
    fn of_two_nodes_the_one_without_a_route_is_blamed() {
        let [a, b] = ["a", "b"].map(|name| name.parse::<NodeName>().unwrap());
        let failed = |on, with, has_local_cause| Trial {
            has_local_cause,
            ..Trial::of(TrialKind::Reach, Some(on), Err(String::new())).with(with)
        };
        let (there, back) = (failed(&a, &b, false), failed(&b, &a, true));
        assert_eq!(
            suspects(&[&there, &back]),
            [([&b].into(), vec![&back, &there])]
        );
    }

    #[test]
    fn no_node_is_blamed_alone_without_evidence() {
        assert_eq!(blamed(4, |from, to| from * to == 2), ["n1 and n2"]);
        assert_eq!(blamed(3, |_, _| true), ["n1, n2 and n3"]);
    }
}
