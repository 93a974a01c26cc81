//! Plans the steps from the observed state to the wanted one. Start at [`plan`], which names the file of each goal. The goals share stages:
//! [`converge`] has the joins, the removals and the order of both, and [`rolling`] takes a node out of service and back, and [`passes`] does that
//! several times. Each goal fills a [`Draft`].

mod arriving;
mod backups;
mod cas;
mod certificates;
mod converge;
mod convert;
mod defragment;
mod draft;
mod edits;
mod encryption;
pub mod existing;
pub mod firewall;
mod leaving_node;
mod lost;
mod maintain;
mod networks;
mod old_address;
mod old_address_rule;
mod other_runtime;
mod passes;
mod peer_proxy;
mod preflight;
mod proxy_mode;
mod records;
mod rejoin;
mod remove;
mod remove_worker;
mod repair;
mod replace;
mod replace_worker;
mod restore;
mod rolling;
pub mod route;
mod situation;
mod system;
mod tune;
mod unconvert;
mod upgrade;
pub mod upgrade_etcd;
mod urgent;

pub use convert::{adoption, image_supply};

use quorate_base::releases::KNOWN;

use crate::{Intent, Observation, Refusal, derived::unknown_version, intent::Goal, plan::Planning};
use draft::Draft;

/// Whether `apply` creates the cluster: its control-plane nodes are empty, or their bootstrap is not finished.
pub fn creates_cluster(intent: &Intent, seen: &Observation) -> bool {
    intent.goal == Goal::Converge && matches!(situation::bootstrap(intent, seen), Ok(Some(_)))
}

/// What an operator should know before approving this plan.
pub fn warnings(intent: &Intent, seen: &Observation, plan: &crate::Plan) -> Vec<String> {
    [
        firewall::warnings(intent, seen, plan),
        upgrade::warnings(intent, seen, plan),
        Vec::from_iter(
            other_runtime::limits(intent, seen).filter(|_| intent.goal == Goal::Converge),
        ),
    ]
    .concat()
}

/// Refuses a goal that depends on the version of Kubernetes, if this program does not know that version.
pub fn version_refusal(intent: &Intent, seen: &Observation) -> Option<Refusal> {
    let version = unknown_version::of(&intent.spec, seen)
        .filter(|_| intent.goal.profile().depends_on_version)?;
    let command = intent.goal.to_string();
    let words = command.split(' ').take_while(|word| !word.starts_with('-'));
    Some(Refusal::UnknownVersion {
        command: Vec::from_iter(words).join(" "),
        version: version.to_string(),
        known: format!("1.{}", KNOWN.end()),
    })
}

/// Makes a plan. This never fails: the result may also be to wait or to refuse.
///
/// A planner lists every stage from empty hosts to the goal, in order. Steps whose [`crate::Step::status`] is reached are left out. So after any part of a
/// plan, planning again results in exactly the rest.
pub fn plan(intent: &Intent, seen: &Observation) -> Planning {
    if let Some(refusal) = version_refusal(intent, seen)
        .or_else(|| restore::in_the_way(intent, seen))
        .or_else(|| upgrade::in_the_way(intent, seen))
    {
        let mut draft = Draft::default();
        draft.refuse(refusal);
        return draft.finish();
    }
    let mut planning = match &intent.goal {
        Goal::Converge => converge::plan(intent, seen),
        Goal::Replace {
            node,
            with,
            member,
            uid,
        } => match with {
            Some(with) if intent.spec.workers.contains_key(with) => {
                Draft::of(|draft| replace_worker::by_another(intent, seen, node, with, draft))
            }
            None if intent.spec.workers.contains_key(node) => Draft::of(|draft| {
                replace_worker::in_place(intent, seen, node, uid.as_deref(), draft)
            }),
            Some(with) => replace::by_another(intent, seen, node, with),
            None => replace::in_place(intent, seen, node, *member),
        },
        Goal::Remove { node } => remove::plan(intent, seen, node),
        Goal::Defragment { id, last, compact } => {
            defragment::plan(intent, seen, id, last.as_ref(), *compact)
        }
        Goal::Tune { flags } => tune::plan(intent, seen, flags),
        Goal::Drill | Goal::PlanUpgrade => Draft::default().finish(),
        Goal::UpgradeEtcd { image } => {
            Draft::of(|draft| upgrade_etcd::add(intent, seen, image, draft))
        }
        Goal::Repair => repair::plan(intent, seen),
        Goal::Convert { pause_after } => convert::plan(intent, seen, *pause_after),
        Goal::Unconvert => unconvert::plan(intent, seen),
        Goal::RetireOldAddress { quiet_for_s } => old_address::retire(intent, seen, *quiet_for_s),
        Goal::KeepOldAddress => old_address::keep(intent, seen),
        Goal::RenewCertificates {
            nodes,
            within_days,
            signed,
            cas: false,
        } => certificates::renew(intent, seen, nodes, *within_days, signed),
        Goal::RenewCertificates { within_days, .. } => {
            Draft::of(|draft| cas::add(intent, seen, *within_days, draft))
        }
        Goal::Encrypt { key, takes_over } => {
            Draft::of(|draft| encryption::add(intent, seen, key, *takes_over, draft))
        }
        Goal::Reboot { boots, parallel } => {
            maintain::plan(intent, seen, boots, *parallel, None, true)
        }
        Goal::Maintain {
            boots,
            parallel,
            command,
            reboot,
        } => maintain::plan(intent, seen, boots, *parallel, Some(command), *reboot),
        Goal::Upgrade {
            pause_after,
            parallel,
            ..
        } => upgrade::plan(intent, seen, pause_after.as_ref(), *parallel),
        Goal::ScheduleBackups { schedule } => backups::schedule(intent, seen, schedule.as_ref()),
        Goal::Restore { restore, backup } => restore::plan(intent, seen, restore, backup),
    };
    edits::respect(intent, seen, &mut planning);
    other_runtime::refuse(intent, seen, &mut planning);
    arriving::wait_for_hosts(intent, seen, &mut planning);
    repair::or_by_hand(intent, seen, &mut planning.refused);
    planning
}
