//! Gives `status` the judgement of the other commands, by planning them on its observation. Start at [`advise`].

use std::collections::BTreeMap;

use crate::{
    Acceptance, Goal, Intent, Observation, Place, Planning, Refusal, Status,
    assessment::{Assessment, Health, Next, Notice, NoticeKind, pending},
    control_plane::pods::API_SERVER,
    observation::HostFacts,
    plan,
    refusal::RefusalCode,
};

/// Number of remedies that are followed from one refusal to the next.
const REMEDIES_MAX: usize = 3;

/// Replaces each next command that would be refused by the remedy, and adds notices for what commands would change. `intent` is that of `apply`.
pub fn advise(intent: &Intent, seen: &Observation, assessment: &mut Assessment) {
    let mut known = BTreeMap::new();
    for problem in &mut assessment.problems {
        if let Next::Command(command) = &problem.next {
            let found = known
                .entry(command.clone())
                .or_insert_with(|| instead_of(intent, seen, command));
            if let Some((remedy, why)) = found.clone() {
                (problem.next, problem.instead) = (Next::Command(remedy), Some(why));
            }
        }
    }
    // With a problem, these plans mostly repeat it.
    if assessment.health == Health::Healthy && seen.upgrading_to(&intent.spec).is_none() {
        assessment.notices.extend(notices(intent, seen));
    }
}

/// The plan of a command that `status` prints. `None`: it needs another observation or more arguments, or it changes nothing.
fn plan_of(intent: &Intent, seen: &Observation, command: &str) -> Option<Planning> {
    let mut parts = command.split(" --accept ");
    let goal = match Vec::from_iter(parts.next()?.split(' '))[1..] {
        ["apply"] => Goal::Converge,
        ["repair"] => Goal::Repair,
        ["tune"] => Goal::tune(&intent.spec, seen).ok()?,
        ["replace", node] => Goal::replace(intent, node.parse().ok()?, None, seen).ok()?,
        ["certs", "renew", ref options @ ..] => Goal::RenewCertificates {
            cas: options == ["--ca"],
            nodes: [].into(),
            within_days: 30,
            signed: [].into(),
        },
        ["etcd", "defrag", ..] => Goal::Defragment {
            id: String::new(),
            last: None,
            compact: true,
        },
        _ => return None,
    };
    let accepted = parts
        .filter_map(|text| text.parse::<Acceptance>().ok())
        .collect();
    Some(plan(
        &Intent {
            goal,
            accepted,
            ..intent.clone()
        },
        seen,
    ))
}

/// The first refusal that neither waiting nor the command's own observations can end.
fn lasting(planning: Planning) -> Option<Refusal> {
    // The command waits for hosts, and watches a silent one until it counts as dead.
    let may_pass = |one: &Refusal| {
        one.is_transient()
            || matches!(
                one.code(),
                RefusalCode::NotProvenDead | RefusalCode::OperationInProgress
            )
    };
    planning
        .refused
        .into_iter()
        .find(|one| !may_pass(one))
        .filter(|_| planning.waiting.is_empty())
}

/// The command to run instead of a refused one, and the reason.
fn instead_of(intent: &Intent, seen: &Observation, command: &str) -> Option<(String, String)> {
    let mut refusal = lasting(plan_of(intent, seen, command)?)?;
    let why = format!("`{command}` would be refused: {refusal}");
    for _ in 0..REMEDIES_MAX {
        let remedy = match &refusal {
            Refusal::DataLost { node, .. } => format!("quorate replace {node}"),
            Refusal::LearnerPresent { .. } | Refusal::MemberUnstarted { .. } => {
                "quorate repair".to_owned()
            }
            Refusal::NearQuota { .. } => "quorate etcd defrag --compact".to_owned(),
            // No risk is accepted for the operator.
            _ => break,
        };
        match plan_of(intent, seen, &remedy).map(lasting) {
            Some(None) => return Some((remedy, why)),
            Some(Some(next)) => refusal = next,
            None => break,
        }
    }
    Some((format!("quorate explain {}", refusal.code()), why))
}

fn notices(intent: &Intent, seen: &Observation) -> Vec<Notice> {
    let notice = |on: &str, code, what| Notice {
        on: on.to_owned(),
        code,
        what,
    };
    let pending = pending::all(&intent.spec, seen);
    let mut found = Vec::from_iter(
        pending
            .iter()
            .map(|one| notice("cluster", NoticeKind::Pending, one.to_string())),
    );
    let has_new_cas = |facts: &HostFacts| {
        let unloaded = facts.maintenance.get().map(|own| &own.unloaded.readers);
        unloaded.is_ok_and(|readers| readers.iter().any(|reader| reader != API_SERVER))
    };
    let mut hosts = seen.hosts.values().filter_map(|facts| facts.get().ok());
    let renewal = match hosts.any(has_new_cas) {
        true => "quorate certs renew --ca",
        false => "quorate certs renew",
    };
    for command in ["quorate apply", "quorate repair", renewal] {
        let Some(planning) = plan_of(intent, seen, command) else {
            continue;
        };
        let first = planning
            .plan
            .steps()
            .find_map(|step| match step.status(seen) {
                Status::Differs(differences) => {
                    Some((step.on.clone(), differences.into_iter().next()?))
                }
                Status::Reached(_) | Status::Unknown(_) => None,
            });
        if let Some((on, difference)) = first {
            let on = if let Place::Host(node) = &on {
                node.as_str()
            } else {
                "cluster"
            };
            found.push(notice(
                on,
                NoticeKind::Pending,
                format!("`{command}` has something to do: {difference}"),
            ));
        } else if let Some(refusal) =
            lasting(planning).filter(|_| pending.is_empty() && command == "quorate apply")
            // It has a notice of its own.
            && refusal.code() != RefusalCode::UnknownVersion
        {
            found.push(notice(
                "cluster",
                NoticeKind::Refused,
                format!("`{command}` would be refused: {refusal}"),
            ));
        }
    }
    found
}
