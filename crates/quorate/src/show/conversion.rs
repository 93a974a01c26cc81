//! How far the conversion of a cluster with one control-plane node is, and which command comes next.

use std::{path::Path, time::Duration};

use quorate_plan::{Goal, Intent, Observation, Quorum, state::ADOPTED};

use super::duration;

/// The status after an operation whose goal is not the cluster of the file, but a state on the way there or back. `None`: the goal is the
/// cluster of the file.
pub fn status(file: &Path, intent: &Intent, seen: &Observation) -> Option<String> {
    let file = super::path_word(file);
    let next = format!(
        "`quorate convert -f {file}` continues, `quorate convert -f {file} --undo` rolls it back"
    );
    match &intent.goal {
        Goal::Convert {
            pause_after: Some(checkpoint),
        } => Some(format!("paused after {checkpoint}: {next}")),
        Goal::Unconvert => Some("rolled back: all clients use the old address again".to_owned()),
        Goal::RetireOldAddress { quiet_for_s } => {
            let again = format!("quorate {} -f {file}", intent.goal);
            let undo = format!("quorate convert --keep-old-endpoint -f {file}");
            Some(old_address(seen, *quiet_for_s, &again, &undo))
        }
        Goal::KeepOldAddress => Some("all clients may use the old address".to_owned()),
        Goal::Repair => is_unfinished(intent, seen).then(|| {
            format!("a conversion is unfinished, and one control-plane node votes: {next}")
        }),
        Goal::Convert { pause_after: None }
        | Goal::Converge
        | Goal::Replace { .. }
        | Goal::Remove { .. }
        | Goal::RenewCertificates { .. }
        | Goal::Reboot { .. }
        | Goal::Defragment { .. }
        | Goal::Encrypt { .. }
        | Goal::Drill
        | Goal::PlanUpgrade
        | Goal::UpgradeEtcd { .. }
        | Goal::Tune { .. }
        | Goal::Maintain { .. }
        | Goal::Upgrade { .. }
        | Goal::ScheduleBackups { .. }
        | Goal::Restore { .. } => None,
    }
}

/// Whether clients outside the cluster are refused at the old address, by node.
fn old_address(seen: &Observation, quiet_for_s: u64, again: &str, undo: &str) -> String {
    let rules = seen.hosts.iter().filter_map(|(node, facts)| {
        let facts = facts.get().ok()?;
        Some((node, facts.old_address.get().ok()?.as_ref()?))
    });
    let texts = rules.map(|(node, now)| {
        let address = now.rule.address;
        let clients: Vec<String> = now.connected_clients.iter().map(ToString::to_string).collect();
        let clients = match clients.is_empty() {
            true => "no client".to_owned(),
            false => clients.join(", "),
        };
        if now.rule.refuse {
            let period = duration(Duration::from_secs(now.rule.remember_s));
            format!(
                "{node}: clients outside the cluster are refused at {address}:6443; refused in the last {period}: {clients}. `{undo}` reverts this"
            )
        } else {
            let left = duration(Duration::from_secs(quiet_for_s).saturating_sub(now.over));
            format!(
                "{node}: no client is refused at {address}:6443 yet. Quorate records who connects there, so far: {clients}. If no client connects for {left}, run `{again}` again"
            )
        }
    });
    texts.collect::<Vec<_>>().join("; ")
}

/// Whether a conversion has started, and the original control-plane node is still the only one that votes.
fn is_unfinished(intent: &Intent, seen: &Observation) -> bool {
    let one_votes = matches!(Quorum::of(seen), Ok(Some(quorum)) if quorum.voter_count() == 1);
    let started = seen.api().is_ok_and(|api| {
        let notes = api.map(|api| api.notes.get());
        matches!(notes, Some(Ok(Some(notes))) if notes.contains_key(ADOPTED))
    });
    one_votes && started && intent.spec.control_plane.len() > 1
}
