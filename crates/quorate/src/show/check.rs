//! What `check` has tried. Failures are shown as problems. Start at [`lines`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::escape;
use quorate_plan::{
    NodeName, Spec,
    observation::{Checked, TrialKind, TrialResult},
};

/// What has passed everywhere, on which nodes, and what was not checked.
pub fn lines(spec: &Spec, checked: &Checked) -> String {
    let kinds = |is_wanted: fn(&TrialResult) -> bool| -> BTreeSet<TrialKind> {
        checked
            .trials
            .iter()
            .filter(|one| is_wanted(&one.result))
            .map(|one| one.kind)
            .collect()
    };
    let passed = &kinds(|result| *result == TrialResult::Passed)
        - &kinds(|result| matches!(result, TrialResult::Failed(_)));
    let mut out = String::new();
    if !passed.is_empty() {
        out += &format!(
            "  passed: {}\n",
            Vec::from_iter(passed.into_iter().map(TrialKind::name)).join(", ")
        );
    }
    let all = spec.control_plane.len() + spec.workers.len();
    let names =
        |nodes: Vec<&NodeName>| Vec::from_iter(nodes.into_iter().map(NodeName::as_str)).join(", ");
    if checked.nodes.is_empty() {
        out += "  not checked: pods, because no node is Ready\n";
    } else if checked.nodes.len() < all {
        out += &format!(
            "  pods on {} of {all} nodes: {}\n",
            checked.nodes.len(),
            names(checked.nodes.iter().collect())
        );
    }
    let mut left_out: BTreeMap<_, BTreeSet<&NodeName>> = BTreeMap::new();
    for trial in &checked.trials {
        if let TrialResult::NotChecked(why) = &trial.result {
            left_out
                .entry((trial.kind, why))
                .or_default()
                .extend(&trial.on);
        }
    }
    for ((kind, why), nodes) in left_out {
        let on = if nodes.is_empty() {
            String::new()
        } else {
            format!(" on {}", names(nodes.into_iter().collect()))
        };
        out += &format!(
            "  not checked: {}{on}: {}\n",
            kind.name(),
            escape::line(why)
        );
    }
    out
}
