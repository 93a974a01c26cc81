//! Assesses a cluster that another tool created, before anything is changed. Start at [`assess`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use super::note::Note;
use super::{
    Foreign, client_check, foreseen, inherited,
    note::{LABELS_AND_TAINTS, TAINTS},
};
use crate::{
    Goal, Intent, Missing, Observation, Refusal, Seen,
    observation::{HostMark, Stored},
    planner::{plan, upgrade},
    refusal::RefusalCode,
};

/// The result of an assessment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// `convert` can start.
    Ready,
    /// `convert` can start after every finding was fixed, or accepted by name.
    ReadyAfterFixes,
    /// The cluster cannot be converted: no fix helps.
    NotConvertible,
    /// The facts that decide it were not observed.
    #[serde(rename = "unseen")]
    Unknown,
}

/// The assessment of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adoption {
    /// The result.
    pub verdict: Verdict,
    /// What prevents a conversion, each with its fix.
    pub findings: Vec<Refusal>,
    /// Differences from an ordinary cluster that Quorate handles, and other things to know.
    pub notes: Vec<Note>,
    /// Objects in the cluster that contain an old address. No node joins until they are changed, or accepted.
    pub stored: Vec<Stored>,
}

impl Adoption {
    /// Number of findings that must be fixed, because they cannot be accepted.
    pub fn fixes(&self) -> usize {
        self.findings.len() - self.risks()
    }

    /// Number of findings that can be accepted by name instead.
    pub fn risks(&self) -> usize {
        let findings = self.findings.iter();
        findings
            .filter(|one| one.acceptable_for().is_some())
            .count()
    }
}

/// Assesses the cluster for an intent whose goal is a conversion.
pub fn assess(intent: &Intent, seen: &Observation) -> Adoption {
    let planning = plan(intent, seen);
    let mut findings = planning.refused;
    findings.extend(planning.waiting.iter().map(|waiting| Refusal::Missing {
        missing: Missing::no_answer("the cluster", format!("waiting for {}", waiting.what)),
    }));
    let mut notes = Vec::new();
    let mut stored = Vec::new();
    // If this fails, the findings already have the reason.
    if let Ok(foreign) = Foreign::of(intent, seen) {
        match foreseen::fixes(&foreign) {
            Ok(more) => findings.extend(more),
            Err(refusal) => add(&mut findings, refusal),
        }
        match foreseen::notes(&foreign) {
            Ok(all) => notes = all,
            Err(missing) => add(&mut findings, missing.into()),
        }
        match inherited::notes(&foreign) {
            Ok(more) => notes.extend(more),
            Err(refusal) => add(&mut findings, refusal),
        }
        match client_check::stored(&foreign) {
            Ok(refusals) => {
                for refusal in refusals {
                    match refusal {
                        Refusal::OldAddressStored { stored: found, .. } => stored.extend(found),
                        other => add(&mut findings, other),
                    }
                }
            }
            Err(missing) => add(&mut findings, missing.into()),
        }
    }
    findings.retain(|finding| !finding.accepted(&intent.accepted));
    Adoption {
        verdict: verdict(&findings),
        findings,
        notes,
        stored,
    }
}

/// The notes of [`assess`] on labels and taints in which new control-plane nodes will differ from the first one. Empty for other goals than a
/// conversion, once no node is left to join, and if the observation is incomplete.
pub fn labels_and_taints(intent: &Intent, seen: &Observation) -> Vec<Note> {
    if !matches!(intent.goal, Goal::Convert { .. }) {
        return Vec::new();
    }
    let Ok(foreign) = Foreign::of(intent, seen) else {
        return Vec::new();
    };
    if foreign.voters.len() >= intent.spec.control_plane.len() {
        return Vec::new();
    }
    let mut notes = foreseen::notes(&foreign).unwrap_or_default();
    notes.extend(inherited::notes(&foreign).unwrap_or_default());
    notes.retain(|note| [TAINTS, LABELS_AND_TAINTS].contains(&note.about.as_str()));
    notes
}

/// Whether the cluster already has several control-plane nodes, and no conversion has added them.
pub fn has_several(intent: &Intent, seen: &Observation) -> bool {
    Foreign::of(intent, seen)
        .is_ok_and(|foreign| foreign.voters.len() > 1 && matches!(foreign.kept(), Ok(None)))
}

/// Assesses a cluster that already has several control-plane nodes: whether Quorate can take it over, and which commands work after that. The intent's
/// goal is [`Goal::Converge`].
pub fn assess_existing(intent: &Intent, seen: &Observation) -> Adoption {
    let planning = plan(intent, seen);
    let mut findings = planning.refused;
    findings.extend(planning.waiting.iter().map(|waiting| Refusal::Missing {
        missing: Missing::no_answer("the cluster", format!("waiting for {}", waiting.what)),
    }));
    let seen = with_marks(intent, seen);
    let refused = |goal: Result<Goal, Missing>| match goal {
        Ok(goal) => {
            let intent = Intent {
                goal,
                ..intent.clone()
            };
            plan(&intent, &seen).refused
        }
        Err(missing) => vec![missing.into()],
    };
    let nodes = intent.spec.control_plane.keys().cloned();
    let replace = nodes.flat_map(|node| refused(Goal::replace(intent, node, None, &seen)));
    let renew = Goal::RenewCertificates {
        nodes: BTreeSet::new(),
        within_days: 90,
        signed: Default::default(),
    };
    let components =
        "`components: { source: hosts }` in the cluster file cannot install a new version";
    let components = intent.spec.installs_nothing.then_some(components);
    let notes = [
        readiness("replace", replace.collect(), None),
        readiness("repair", refused(Ok(Goal::Repair)), None),
        readiness("certs renew", refused(Ok(renew)), None),
        readiness("upgrade", upgrade::blockers(intent, &seen), components),
    ];
    Adoption {
        verdict: verdict(&findings),
        findings,
        notes: notes.into(),
        stored: Vec::new(),
    }
}

/// Whether a command works, from its refusals and one more problem.
fn readiness(command: &str, refused: Vec<Refusal>, other: Option<&str>) -> Note {
    let mut problems: BTreeSet<String> = refused.iter().map(Refusal::to_string).collect();
    problems.extend(other.map(str::to_owned));
    let what = match problems.first() {
        None => "ready".to_owned(),
        Some(first) if problems.len() == 1 => format!("ready after 1 fix: {first}"),
        Some(first) => format!("ready after {} fixes, such as: {first}", problems.len()),
    };
    Note {
        about: command.to_owned(),
        what,
    }
}

/// The observation after the cluster was taken over: its hosts have Quorate's ownership marker.
fn with_marks(intent: &Intent, seen: &Observation) -> Observation {
    let mut seen = seen.clone();
    for (node, host) in &mut seen.hosts {
        if let Seen::Known { value, .. } = host
            && matches!(value.mark.get(), Ok(None))
        {
            value.mark = Seen::now(Some(HostMark {
                cluster: intent.spec.name.clone(),
                node: node.clone(),
                disposable: false,
            }));
        }
    }
    seen
}

fn add(findings: &mut Vec<Refusal>, finding: Refusal) {
    if !findings.contains(&finding) {
        findings.push(finding);
    }
}

fn verdict(findings: &[Refusal]) -> Verdict {
    let never =
        |finding: &Refusal| matches!(finding, Refusal::NotConvertible { fixable: false, .. });
    let unknown = |finding: &Refusal| finding.code() == RefusalCode::Missing;
    if findings.iter().any(never) {
        Verdict::NotConvertible
    } else if findings.iter().any(unknown) {
        Verdict::Unknown
    } else if findings.is_empty() {
        Verdict::Ready
    } else {
        Verdict::ReadyAfterFixes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_fixed_has_no_fix() {
        let obstacle = |fixable| Refusal::NotConvertible {
            what: "x".into(),
            seen: "y".into(),
            way: "z".into(),
            fixable,
        };
        assert_eq!(verdict(&[]), Verdict::Ready);
        assert_eq!(verdict(&[obstacle(true)]), Verdict::ReadyAfterFixes);
        let both = [obstacle(true), obstacle(false)];
        assert_eq!(verdict(&both), Verdict::NotConvertible);
        let unknown = Missing::not_looked("x").into();
        assert_eq!(verdict(&[obstacle(true), unknown]), Verdict::Unknown);
    }
}
