//! A plan as text: its stages, with their effect on the etcd quorum. Steps are grouped by host, and each group has its reason. The numbers come from
//! the observation on which the plan is based. Start at [`text`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::escape;
use quorate_plan::{
    Change, Ensure, Goal, HostState, MemberId, Missing, NodeName, Observation, Place, Plan, Quorum,
    Spec, Stage, Step,
    derived::quorum::{needed, tolerance},
    plan::interruption::{self, Expected},
    spec::BalancerSpec,
    state::{self, InfraState},
};

use super::{counted, details};
use crate::console::{Paint, Style};

/// Maximum line length.
const WIDTH: usize = 100;

/// Printed above the stage after which `convert --undo` is refused.
const NO_RETURN: &str =
    "--- point of no return: after the next stage the conversion cannot be rolled back ---";

/// The expected interruptions of each stage of a conversion. `None`: the plan is no conversion, and each change shows its effect on the quorum
/// instead.
pub fn expected(plan: &Plan, goal: &Goal, seen: &Observation) -> Option<Vec<Expected>> {
    match goal {
        Goal::Convert { .. } | Goal::Unconvert => {
            let joined = matches!(Quorum::of(seen), Ok(Some(quorum)) if quorum.voter_count() > 1);
            Some(interruption::of_all(&plan.stages, joined))
        }
        Goal::RetireOldAddress { .. }
        | Goal::KeepOldAddress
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
        | Goal::Restore { .. }
        | Goal::Converge
        | Goal::Replace { .. }
        | Goal::Remove { .. }
        | Goal::Repair => None,
    }
}

/// The plan as text.
pub fn text(plan: &Plan, goal: &Goal, seen: &Observation, verbose: bool, paint: Paint) -> String {
    let mut out = String::new();
    let mut voters = Voters::seen(seen);
    let mut before: Option<&Change> = None;
    let expected = expected(plan, goal, seen);
    for (i, stage) in plan.stages.iter().enumerate() {
        let expected = expected.as_ref().and_then(|all| all.get(i));
        if expected.is_some_and(|expected| expected.point_of_no_return) {
            out += &paint.paint(Style::Warn, NO_RETURN);
            out.push('\n');
        }
        let number = format!("{}/{}", i + 1, plan.stages.len());
        out += &format!(
            "{} {}\n",
            paint.paint(Style::Dim, number),
            paint.paint(Style::Bold, &stage.title)
        );
        match &stage.change {
            Some(change) if before == Some(change) => {
                out += &paint.paint(Style::Dim, "    quorum: the same change continues");
                out.push('\n');
            }
            Some(change) => {
                let line = format!("    quorum: {change}: {}", voters.after(change));
                out += &paint.paint(Style::Warn, line);
                out.push('\n');
            }
            None => {}
        }
        before = stage.change.as_ref();
        if let Some(expected) = expected {
            let mut lines = vec![format!("    interruption: {}", expected.interruption)];
            if *goal != Goal::Unconvert {
                lines.push(format!("    rollback: {}", expected.undo.text()));
            }
            for line in lines {
                out += &paint.paint(Style::Dim, line);
                out.push('\n');
            }
        }
        for group in groups(stage) {
            out += &group.text(verbose, paint);
        }
    }
    if verbose {
        out += &details::kubeadm(plan, paint);
    }
    out
}

/// A summary in one line: `3 stages, 12 steps on 4 machines`.
pub fn size(plan: &Plan) -> String {
    let mut machines: Vec<String> = plan.steps().map(where_of).collect();
    machines.sort();
    machines.dedup();
    format!(
        "{}, {} on {}",
        counted(plan.stages.len(), "stage"),
        counted(plan.len(), "step"),
        counted(machines.len(), "machine")
    )
}

/// The servers that the user has to configure in an external load balancer or in DNS once the plan's new control-plane nodes serve. `None`: Quorate
/// manages the load balancer, or no node joins.
pub fn to_register(plan: &Plan, spec: &Spec) -> Option<String> {
    let comes = |step: &Step| match &step.ensure {
        Ensure::Host(HostState::ControlPlane(state::ControlPlane { node, .. })) => {
            Some(node.name.clone())
        }
        Ensure::Host(_) | Ensure::Infra(_) => None,
    };
    let coming: BTreeSet<NodeName> = plan.steps().filter_map(comes).collect();
    let backends: Vec<String> = coming
        .iter()
        .filter_map(|node| Some((node, spec.control_plane.get(node)?)))
        .map(|(node, machine)| format!("{node} ({})", Spec::apiserver(machine)))
        .collect();
    let records: Vec<String> = coming
        .iter()
        .filter_map(|node| Some((node, spec.control_plane.get(node)?)))
        .map(|(node, machine)| format!("{} ({node})", machine.address))
        .collect();
    match spec.balancer {
        BalancerSpec::Quorate { .. }
        | BalancerSpec::Shared { .. }
        | BalancerSpec::Nlb { .. } => None,
        BalancerSpec::External => (!backends.is_empty()).then(|| {
            format!(
                "Register {} at your load balancer {}. The pod network and workers need it.",
                backends.join(", "),
                spec.endpoint
            )
        }),
        BalancerSpec::Dns => (!coming.is_empty()).then(|| {
            format!(
                "You manage the DNS records of {}: add one for each new control-plane node as soon as it serves, not before: {}. `quorate status` shows which are missing.",
                spec.endpoint.host,
                records.join(", ")
            )
        }),
    }
}

/// The machine of a step.
pub fn where_of(step: &Step) -> String {
    match (&step.ensure, &step.on) {
        (Ensure::Infra(infra), _) => infra.node().to_string(),
        (Ensure::Host(_), Place::Host(node)) => node.to_string(),
        (Ensure::Host(_), Place::Operator) => Place::Operator.to_string(),
    }
}

/// The message about a failed step. Its end state is quoted, because it would read like a success.
pub fn failure(step: &Step, error: &str) -> String {
    let (place, state) = (where_of(step), what_of(step));
    format!(
        "{place}: the step \"{state}\" failed: {}",
        escape::text(error)
    )
}

/// The end state of a step. Leaves out the machine's address, because its name is printed next to it.
pub fn what_of(step: &Step) -> String {
    match &step.ensure {
        Ensure::Infra(InfraState::Machine { .. }) => "machine runs and answers SSH".to_owned(),
        Ensure::Infra(
            InfraState::MachineOff { .. }
            | InfraState::Target { .. }
            | InfraState::TargetRemoved { .. },
        ) => step.ensure.to_string(),
        Ensure::Host(ensure) => ensure.to_string(),
    }
}

/// Hosts with the same steps for the same reasons.
struct Group<'a> {
    hosts: Vec<String>,
    steps: Vec<&'a Step>,
}

/// Groups hosts with the same steps, in the order in which the hosts first appear.
fn groups(stage: &Stage) -> Vec<Group<'_>> {
    let mut order: Vec<String> = Vec::new();
    let mut by_host: BTreeMap<String, Vec<&Step>> = BTreeMap::new();
    for step in &stage.steps {
        let host = where_of(step);
        if !by_host.contains_key(&host) {
            order.push(host.clone());
        }
        by_host.entry(host).or_default().push(step);
    }
    let mut groups: Vec<Group<'_>> = Vec::new();
    for host in order {
        let steps = by_host.remove(&host).unwrap_or_default();
        let same = |other: &Group<'_>| {
            other.steps.len() == steps.len()
                && other
                    .steps
                    .iter()
                    .zip(&steps)
                    .all(|(a, b)| what_of(a) == what_of(b) && a.because == b.because)
        };
        match groups.iter_mut().find(|group| same(group)) {
            Some(group) => group.hosts.push(host),
            None => groups.push(Group {
                hosts: vec![host],
                steps,
            }),
        }
    }
    groups
}

impl Group<'_> {
    fn text(&self, verbose: bool, paint: Paint) -> String {
        let mut out = String::new();
        let hosts = self.hosts.join(", ");
        let reason = &self.steps[0].because;
        let one_reason = self.steps.iter().all(|step| step.because == *reason);
        for (i, line) in wrapped(&hosts, WIDTH - 4).into_iter().enumerate() {
            let line = if i == 0 { line } else { format!("  {line}") };
            out += &format!("    {}\n", paint.paint(Style::Bold, line));
        }
        if one_reason {
            out += &format!(
                "      {}\n",
                paint.paint(Style::Dim, format!("because {reason}"))
            );
        }
        for step in &self.steps {
            out += &format!("      - {}\n", what_of(step));
            if !one_reason {
                let because = format!("because {}", step.because);
                out += &format!("          {}\n", paint.paint(Style::Dim, because));
            }
            if verbose {
                for line in details::of(step) {
                    out += &format!("          {}\n", paint.paint(Style::Dim, line));
                }
            }
        }
        out
    }
}

/// Wraps a list after commas, to lines of at most `width` characters.
fn wrapped(list: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for item in list.split_inclusive(", ") {
        let last = lines.last_mut().expect("there is one");
        if !last.is_empty() && last.len() + item.trim_end().len() > width {
            lines.push(item.to_owned());
        } else {
            last.push_str(item);
        }
    }
    lines
        .iter()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

/// Tracks etcd's voters through the stages of a plan, starting with the observed ones.
struct Voters {
    now: Result<(usize, usize), Missing>,
    /// IDs of the observed voters. Nodes that join in the plan have no ID yet, and the plan removes none of them.
    voting: BTreeSet<MemberId>,
}

impl Voters {
    fn seen(seen: &Observation) -> Self {
        let quorum = Quorum::of(seen);
        let voting = match &quorum {
            Ok(Some(quorum)) => quorum.voters().map(|(id, _)| *id).collect(),
            Ok(None) | Err(_) => BTreeSet::new(),
        };
        Self {
            now: quorum.map(|quorum| {
                quorum.map_or((0, 0), |quorum| {
                    (quorum.voter_count(), quorum.healthy.len())
                })
            }),
            voting,
        }
    }

    /// Describes the effect of a change on the quorum, and applies it for the next one.
    fn after(&mut self, change: &Change) -> String {
        if let Change::Restore { restore, .. } = change {
            if let [only] = Vec::from_iter(restore.nodes())[..] {
                return format!("the API is down until {only} serves as the only voter");
            }
            let voters = counted(restore.members.len(), "new voter");
            return format!("the API is down until {voters} serve");
        }
        let (voters, healthy) = match &self.now {
            Ok(now) => *now,
            Err(missing) => return format!("voters not known ({missing})"),
        };
        if let Change::RemoveMember { id, .. } = change
            && !self.voting.contains(id)
        {
            return format!("it has no vote, {} as before", counted(voters, "voter"));
        }
        let (then, healthy_then) = match change {
            Change::Bootstrap { nodes } => (nodes.len(), nodes.len()),
            Change::Restore { .. } => (voters, healthy),
            Change::AddVoter { .. } => (voters + 1, healthy + 1),
            Change::RemoveMember { .. } => (
                voters.saturating_sub(1),
                healthy.min(voters.saturating_sub(1)),
            ),
            Change::Interrupt { .. } => (voters, healthy.saturating_sub(1)),
        };
        let text = match change {
            Change::Interrupt { .. } => format!(
                "{healthy_then} of {voters} voters stay up, and a quorum needs {}",
                needed(voters)
            ),
            Change::Bootstrap { .. }
            | Change::Restore { .. }
            | Change::AddVoter { .. }
            | Change::RemoveMember { .. } => {
                format!(
                    "voters {voters} -> {then}; a quorum needs {}, so it survives {}",
                    needed(then),
                    losses(tolerance(then, healthy_then))
                )
            }
        };
        match change {
            // An interrupted voter comes back.
            Change::Restore { .. } | Change::Interrupt { .. } => {}
            Change::Bootstrap { .. } | Change::AddVoter { .. } | Change::RemoveMember { .. } => {
                self.now = Ok((then, healthy_then));
            }
        }
        text
    }
}

/// `no loss`, `1 loss`, `2 losses`.
fn losses(n: usize) -> String {
    match n {
        0 => "no loss".to_owned(),
        1 => "1 loss".to_owned(),
        n => format!("{n} losses"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_broken_after_commas() {
        assert_eq!(wrapped("a, b, c", 5), ["a, b,", "c"]);
        assert_eq!(wrapped("a-long-one", 3), ["a-long-one"]);
    }

    #[test]
    fn a_member_without_a_vote_costs_no_majority() {
        let id = |text: &str| text.parse::<MemberId>().unwrap();
        let remove = |member: &str| Change::RemoveMember {
            id: id(member),
            next: None,
        };
        let mut voters = Voters {
            now: Ok((1, 1)),
            voting: [id("a1")].into(),
        };
        assert_eq!(
            voters.after(&remove("b1")),
            "it has no vote, 1 voter as before"
        );
        let node = "cp-2".parse().unwrap();
        assert_eq!(
            voters.after(&Change::AddVoter { node }),
            "voters 1 -> 2; a quorum needs 2, so it survives no loss"
        );
        assert_eq!(
            voters.after(&remove("a1")),
            "voters 2 -> 1; a quorum needs 1, so it survives no loss"
        );
    }
}
