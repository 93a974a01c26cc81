//! Gives running nodes the timers, arguments and files of the cluster file, one node at a time. Start at [`plan`].

use std::collections::BTreeSet;

use super::{
    converge::Convergence,
    draft::Draft,
    maintain::interrupted,
    preflight, proxy_mode,
    rolling::{Roll, Visit, asked, votes},
};
use crate::{
    Goal, Intent, Missing, NodeName, Observation, Planning, Reason, Refusal, Spec,
    control_plane::{
        settings::Settings,
        timers::{EtcdTimers, EtcdTimersSpec, TimerFlags},
    },
    derived::next_boot,
    guard::near_quota,
    observation::EtcdView,
    state,
};

impl Goal {
    /// The timers of the file, or those of an interrupted run. They are part of the goal, because a restart of etcd resets its measurements.
    ///
    /// # Errors
    /// If they depend on a measurement that is missing.
    pub fn tune(spec: &Spec, seen: &Observation) -> Result<Self, Missing> {
        if let Some(begun) = interrupted(seen).find(|goal| matches!(goal, Self::Tune { .. })) {
            return Ok(begun.clone());
        }
        let mut timers = spec.timers;
        if timers.etcd == Some(EtcdTimersSpec::Auto) {
            timers.etcd = Some(EtcdTimersSpec::Fixed(measured(spec, seen)?));
        }
        Ok(Self::Tune {
            flags: timers.flags(),
        })
    }
}

fn measured(spec: &Spec, seen: &Observation) -> Result<EtcdTimers, Missing> {
    let (mut latency_ms, mut current) = (0, None);
    for node in spec.control_plane.keys() {
        let view = seen
            .etcd_at(node)?
            .ok_or_else(|| Missing::not_looked(format!("etcd on {node}")))?;
        let round_trip_ms = view.round_trip_ms.or((!votes(spec, node)).then_some(0));
        let round_trip_ms = round_trip_ms.ok_or_else(|| {
            Missing::no_answer(
                format!("the round trips of etcd on {node}"),
                "too few since etcd started",
            )
        })?;
        latency_ms = latency_ms.max(round_trip_ms.saturating_add(*view.fsync_p99_ms.get()?));
        current = current.or(seen
            .host(node)?
            .manifests
            .get()?
            .get("etcd")
            .map(EtcdTimers::of));
    }
    Ok(current.unwrap_or(EtcdTimers::DEFAULT).adjusted(latency_ms))
}

pub(super) fn plan(intent: &Intent, seen: &Observation, flags: &TimerFlags) -> Planning {
    let mut draft = Draft {
        refused: preflight::held(intent, seen),
        ..Draft::default()
    };
    if let Err(refusal) = add(intent, seen, flags, &mut draft) {
        draft.refuse(refusal);
    }
    draft.finish()
}

fn add(
    intent: &Intent,
    seen: &Observation,
    flags: &TimerFlags,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let spec = &intent.spec;
    let mut states = state::Tuned::all(spec, flags).peekable();
    // The only control-plane node may be down because of settings that an interrupted run did not roll back.
    if let Some(state) = states
        .peek()
        .filter(|_| spec.control_plane.len() == 1 && seen.api().is_err())
        && seen
            .host(&state.node.name)?
            .maintenance
            .get()?
            .restarts_pods
    {
        let node = &state.node.name;
        let title = format!("Finish or roll back the settings of {node}");
        draft.add(&title, None, vec![asked(node, state.clone())]);
        return Ok(());
    }
    let roll = Roll {
        convergence: &Convergence::of_running(intent, seen, BTreeSet::new(), Reason::Asked)?,
        verb: "Tune",
        drains_pods: false,
        restarts_pods: true,
    };
    roll.convergence.keeps_logs_working()?;
    // The API servers only verify kubelets after all of them have their certificates.
    let has_joined =
        |node: &&NodeName| seen.host(node).is_err() || next_boot::has_joined(spec, seen, node);
    if let Some(signer) = spec
        .control_plane
        .keys()
        .next()
        .filter(|_| spec.settings.signs_kubelets)
    {
        roll.convergence
            .secure(draft, signer, spec.nodes().filter(has_joined));
    }
    for state in states {
        let node = &state.node.name.clone();
        let exceeded = exceeded_quota(seen, node, &state.settings)?;
        if let Some(refusal) = exceeded.filter(|refusal| !refusal.accepted(&intent.accepted)) {
            return Err(refusal);
        }
        can_add_names(seen, &state)?;
        let visit = Visit {
            node,
            states: vec![state.into()],
            old_boot: None,
        };
        roll.add(draft, &[visit])?;
    }
    proxy_mode::add(roll.convergence, draft)?;
    for first in spec.control_plane.keys().take(1) {
        roll.convergence.label(draft, first, spec.nodes());
    }
    let flannel = spec
        .control_plane
        .keys()
        .next()
        .filter(|_| spec.network.cni == crate::spec::Cni::Flannel);
    let step = flannel.map(|first| asked(first, state::FlannelAddresses {}));
    // While the API is down for another step, it is not known whether this one is needed.
    if seen.api().is_ok() {
        draft.stage(
            seen,
            "Give Flannel the nodes' addresses",
            None,
            Vec::from_iter(step),
        );
    }
    Ok(())
}

/// Refuses new names for the API server's certificate on a host that cannot issue it.
fn can_add_names(seen: &Observation, state: &state::Tuned) -> Result<(), Refusal> {
    use crate::control_plane::certificates::{KUBERNETES, SERVING};
    let node = &state.node.name;
    // The step itself refuses a host that was not observed.
    if let Ok(pki) = seen.host(node).and_then(|facts| facts.pki.get())
        && pki.missing.contains(KUBERNETES.key)
        && let Some(own) = pki.certificates.get(SERVING)
        && !own.sans.is_superset(&state.sans)
    {
        return Err(Refusal::ExternalCa {
            node: node.clone(),
            keys: [KUBERNETES.key.to_owned()].into(),
        });
    }
    Ok(())
}

/// Refuses a new quota that etcd's database does not fit into. The member would start, and then raise an alarm that stops all writes and outlasts a
/// rollback.
fn exceeded_quota(
    seen: &Observation,
    node: &NodeName,
    wanted: &Settings,
) -> Result<Option<Refusal>, Missing> {
    let quota = |settings: &Settings| {
        settings
            .of("etcd")
            .arguments
            .get("quota-backend-bytes")?
            .last()
            .cloned()
    };
    let (old, new) = (
        quota(&seen.host(node)?.maintenance.get()?.settings),
        quota(wanted),
    );
    if !wanted.0.contains_key("etcd") || old == new {
        return Ok(None);
    }
    let Some(db_quota_bytes) = EtcdView::quota_bytes(new.as_deref()) else {
        return Ok(None);
    };
    // A member that is down is not restarted, unless for a rollback.
    let view = seen.etcd_at(node).ok().flatten();
    Ok(view.and_then(|view| {
        near_quota(
            node,
            &EtcdView {
                db_quota_bytes,
                ..view.clone()
            },
        )
    }))
}
