//! Finds the nodes that the failed trials of `check` have in common. Start at [`Judge::checks`].

use std::collections::BTreeSet;

use super::{Judge, Problem, ProblemKind, names, standbys::no_sandbox};
use crate::{
    NodeName,
    observation::{Checked, Trial, TrialKind, TrialResult},
};

/// The fewest nodes that explain these failures between two nodes, each with those that it explains. Of equally likely nodes, the one with fewer
/// successes is taken. Two that cannot be told apart are both named.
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
        let (explained, rest) = left
            .iter()
            .partition(|one| nodes.is_empty() || nodes.iter().any(|node| one.involves(node)));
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
        for trial in checked.trials.iter().filter(|one| one.with.is_none()) {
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
            if let Some(cause) = network.first() {
                *problem = problem.clone().about(cause);
            }
            *problem = problem.clone().run("quorate explain check-failed");
        }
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
    fn no_node_is_blamed_alone_without_evidence() {
        assert_eq!(blamed(4, |from, to| from * to == 2), ["n1 and n2"]);
        assert_eq!(blamed(3, |_, _| true), ["n1, n2 and n3"]);
    }
}
