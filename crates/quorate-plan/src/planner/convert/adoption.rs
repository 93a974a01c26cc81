//! Assesses a cluster that another tool created, before anything is changed. Start at [`assess`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use super::note::Note;
use super::{
    Foreign, client_check, foreseen, inherited,
    note::{LABELS_AND_TAINTS, TAINTS},
    obstacles,
};
use crate::{
    Goal, Intent, Missing, Observation, Refusal, Seen,
    observation::{HostMark, Stored},
    planner::{existing, other_runtime, plan, upgrade},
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
    if let Some(adoption) = expired(intent, seen) {
        return adoption;
    }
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
    notes.extend(layout(intent, seen));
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

/// Whether the file has one control-plane node, and the endpoint that the cluster has.
pub fn stays_single(intent: &Intent, seen: &Observation) -> bool {
    let (spec, config) = (
        &intent.spec,
        seen.api()
            .ok()
            .flatten()
            .and_then(|api| api.kubeadm.get().ok()?.as_ref()),
    );
    spec.control_plane.len() == 1
        && config.is_some_and(|config| config.has_endpoint(&spec.endpoint, spec.only_address()))
}

/// Assesses a cluster that keeps its control-plane nodes: whether Quorate can take it over, and which commands work after that. The intent's
/// goal is [`Goal::Converge`].
pub fn assess_existing(intent: &Intent, seen: &Observation) -> Adoption {
    if let Some(adoption) = expired(intent, seen) {
        return adoption;
    }
    let planning = plan(intent, seen);
    let mut findings = planning.refused;
    findings.extend(planning.waiting.iter().map(|waiting| Refusal::Missing {
        missing: Missing::no_answer("the cluster", format!("waiting for {}", waiting.what)),
    }));
    if let Err(refusal) = obstacles::external_etcd(seen) {
        findings = vec![refusal];
    }
    if let Ok(foreign) = Foreign::of(intent, seen)
        && let Ok(adopted) = foreign.adopted()
    {
        findings.extend(
            adopted
                .obstacles()
                .into_iter()
                .filter(|one| !one.fixable)
                .map(obstacles::of_configuration),
        );
    }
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
    let (nodes, is_single) = (
        intent.spec.control_plane.keys().cloned(),
        intent.spec.control_plane.len() == 1,
    );
    let replace = nodes.flat_map(|node| refused(Goal::replace(intent, node, None, &seen)));
    let renew = Goal::RenewCertificates {
        cas: false,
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
        // The only node cannot be replaced.
        notes: notes
            .into_iter()
            .skip(usize::from(is_single))
            .chain(
                obstacles::too_old(&intent.spec.kubernetes)
                    .filter(|_| is_single)
                    .map(|one| readiness("convert", vec![one], None)),
            )
            .chain(layout(intent, &seen))
            .collect(),
        stored: Vec::new(),
    }
}

/// With expired certificates, nothing else about a cluster can be observed.
fn expired(intent: &Intent, seen: &Observation) -> Option<Adoption> {
    let spec = &intent.spec;
    let of_node = |node| {
        let facts = seen.host(node).ok()?;
        let now_s = (facts.machine.get().ok()?.clock_ms / 1000).cast_signed();
        let (file, _) = facts
            .pki
            .get()
            .ok()?
            .certificates
            .iter()
            .find(|(_, one)| one.not_after < now_s)?;
        Some(obstacles::obstacle(
            format!("{file} of {node}"),
            "it has expired, so nothing else was checked",
            "run `quorate certs renew` first",
        ))
    };
    let mut findings: Vec<Refusal> = spec.control_plane.keys().filter_map(of_node).collect();
    if findings.is_empty() || (seen.api().is_ok() && crate::Quorum::of(seen).is_ok()) {
        return None;
    }
    let other = existing::version(spec, seen)
        .map(|running| running.to_string())
        .filter(|running| *running != spec.kubernetes);
    findings.extend(other.map(|running| {
        obstacles::obstacle(
            "kubernetes of the cluster file",
            &spec.kubernetes,
            format!("write `kubernetes: {running}`"),
        )
    }));
    Some(Adoption {
        verdict: Verdict::ReadyAfterFixes,
        findings,
        notes: layout(intent, seen),
        stored: Vec::new(),
    })
}

/// Notes on kube-vip and on other container runtimes.
fn layout(intent: &Intent, seen: &Observation) -> Vec<Note> {
    let kube_vip = existing::uncopied_kube_vip(seen).or_else(|| {
        Some(format!(
            "it moves {}, and new control-plane nodes get its static pod",
            seen.kube_vip()?.address
        ))
    });
    [
        ("kube-vip", kube_vip),
        ("container runtime", other_runtime::limits(intent, seen)),
    ]
    .into_iter()
    .filter_map(|(about, what)| {
        Some(Note {
            about: about.into(),
            what: what?,
        })
    })
    .collect()
}

/// Whether a command works, from its refusals and one more problem.
fn readiness(command: &str, refused: Vec<Refusal>, other: Option<&str>) -> Note {
    let mut problems: BTreeSet<String> = refused
        .iter()
        .map(|one| one.to_string().replace('\n', " "))
        .collect();
    problems.extend(other.map(str::to_owned));
    let what = match problems.first() {
        None => "ready".to_owned(),
        Some(first) if problems.len() == 1 => format!("ready after 1 fix: {first}"),
        Some(first) => format!("ready after {} fixes; one of them: {first}", problems.len()),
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
