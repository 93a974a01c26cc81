//! etcd's quorum, members, alarms and quota. Start at [`Judge::etcd`].

use std::collections::BTreeSet;

use super::{Judge, Problem, ProblemKind, names};
use crate::{
    MemberId, NodeName, Observation,
    derived::{
        health::{host_of, moved_member},
        next_boot::is_own,
        peer_links,
        quorum::{Quorum, needed},
    },
    guard::{QUOTA_PERCENT_MAX, near_quota},
    observation::Member,
    primitives::{address::peer_url, seen::Missing},
};

/// Whether etcd is known to accept no writes. A voter whose host does not respond to the operator may be healthy.
pub(super) fn has_lost_quorum(
    seen: &Observation,
    quorum: &Result<Option<Quorum>, Missing>,
) -> bool {
    match quorum {
        Ok(Some(quorum)) => {
            let is_unreached = |(id, member): &(&MemberId, &Member)| {
                host_of(seen, **id, member).is_some_and(|node| seen.host(&node).is_err())
            };
            quorum.healthy.len() + quorum.voters().filter(is_unreached).count()
                < needed(quorum.voter_count())
        }
        Ok(None) => false,
        Err(_) => {
            let has_one = |node| matches!(seen.etcd_at(node), Ok(Some(view)) if view.linearizable);
            !seen.etcd.keys().any(has_one) && !without_quorum(seen).is_empty()
        }
    }
}

/// The hosts whose member shows that it has no quorum.
fn without_quorum(seen: &Observation) -> Vec<&NodeName> {
    let shows_it = |node: &&NodeName| match seen.etcd_at(node) {
        Ok(view) => view.is_some_and(|view| !view.linearizable),
        Err(_) => seen.host(node).is_ok_and(|facts| facts.etcd_lacks_leader),
    };
    seen.etcd.keys().filter(shows_it).collect()
}

impl Judge<'_> {
    pub(super) fn etcd(&mut self, quorum: &Result<Option<Quorum>, Missing>) {
        let is_lost = has_lost_quorum(self.seen, quorum);
        let clusters = self.seen.etcd_clusters();
        let quorum = match quorum {
            Ok(Some(quorum)) => quorum,
            Ok(None) => {
                return self.note(Problem::on(
                    ProblemKind::NoQuorum,
                    "etcd",
                    "no control-plane node runs a member",
                ));
            }
            Err(_) if clusters.len() > 1 => {
                let parts: Vec<String> = clusters
                    .iter()
                    .map(|(id, nodes)| format!("{id} on {}", names(nodes.iter().copied())))
                    .collect();
                let what = format!("the nodes run separate clusters: {}", parts.join("; "));
                return self.note(Problem::on(ProblemKind::SplitCluster, "etcd", what));
            }
            Err(_) if is_lost => return self.no_quorum(),
            Err(missing) => return self.unknown.push(missing.clone()),
        };
        for node in self.intent.spec.control_plane.keys() {
            self.member(node, quorum);
        }
        for (from, to) in peer_links::stalled(self.seen, quorum) {
            self.problem(
                ProblemKind::PeerStalled,
                from,
                format!("its etcd does not reach that of {to}, so they could not elect a leader"),
            );
        }
        self.unwanted_members(quorum);
        self.alarms(quorum);
        if is_lost {
            let (healthy, voters) = (quorum.healthy.len(), quorum.voter_count());
            let what = format!(
                "{healthy} healthy of {voters} voters, {} needed",
                needed(voters)
            );
            self.note(Problem::on(ProblemKind::NoQuorum, "etcd", what));
        }
    }

    fn no_quorum(&mut self) {
        let nodes = self.intent.spec.control_plane.keys();
        let silent: Vec<&NodeName> = nodes.filter(|node| self.seen.host(node).is_err()).collect();
        let members = without_quorum(self.seen);
        let what = match members.len() {
            1 => format!("{} has no quorum", names(members)),
            _ => format!("{} have no quorum", names(members)),
        };
        self.note(match silent.len() {
            0 => Problem::on(ProblemKind::NoQuorum, "etcd", what),
            count => {
                let (verb, silent) = (if count == 1 { "does" } else { "do" }, names(silent));
                Problem::on(
                    ProblemKind::VotersDown,
                    "etcd",
                    format!("{what}, and {silent} {verb} not respond"),
                )
                .by_hand(format!(
                    "start {silent}; run `quorate recover` only if their data is lost for good"
                ))
            }
        });
    }

    fn member(&mut self, node: &NodeName, quorum: &Quorum) {
        let url = peer_url(self.intent.spec.control_plane[node].address);
        if let Some(cluster) = self.seen.stray_cluster(node) {
            let others = self
                .seen
                .etcd_clusters()
                .remove(quorum.cluster_id.as_str())
                .unwrap_or_default();
            let what = format!(
                "its etcd is a stray cluster ({cluster}) beside that of {} ({}): writes to it do not reach the others",
                names(others),
                quorum.cluster_id
            );
            self.problem(ProblemKind::StrayMember, node, what);
        } else if let Some(id) = moved_member(self.intent, quorum, node) {
            let what = format!(
                "its member {id} is at {}, but the cluster file has {url}",
                urls(&quorum.members[&id])
            );
            self.problem(ProblemKind::AddressChanged, node, what);
        } else {
            match quorum.by_peer_url(&url) {
                None => {
                    let problem = Problem::on_node(
                        ProblemKind::NotJoined,
                        node,
                        format!("etcd has no member at {url}"),
                    );
                    // `apply` does not reset the host of a removed member.
                    let was_voter = self
                        .seen
                        .host(node)
                        .and_then(|facts| facts.etcd_data.get())
                        .is_ok_and(|data| data.wal && data.marker.is_some());
                    let is_own = self
                        .seen
                        .host(node)
                        .is_ok_and(|facts| is_own(&self.intent.spec, node, facts));
                    self.note(match was_voter && is_own {
                        true => problem.run(format!("quorate replace {node}")),
                        false => problem,
                    });
                }
                Some((id, member)) if member.learner => self.problem(
                    ProblemKind::NotJoined,
                    node,
                    format!("member {id} is still a learner"),
                ),
                Some((id, _)) if quorum.healthy.contains(&id) => self.guard(node),
                // The list of unknown facts already has the host.
                Some(_) if self.seen.host(node).is_err() && self.is_down(node).is_none() => {}
                Some((id, _))
                    if self
                        .seen
                        .host(node)
                        .and_then(|facts| facts.etcd_data.get())
                        .is_ok_and(|data| !data.wal && data.marker.is_none()) =>
                {
                    self.problem(
                        ProblemKind::DataLost,
                        node,
                        format!("the host no longer has the data of member {id}"),
                    );
                }
                Some((id, _)) => {
                    let what = format!(
                        "member {id} is unhealthy: it does not follow the leader, or it raises an alarm"
                    );
                    self.problem(ProblemKind::MemberUnhealthy, node, what);
                }
            }
        }
        if let Ok(Some(view)) = self.seen.etcd_at(node)
            && near_quota(node, view).is_some()
        {
            let (size, quota) = (view.db_bytes >> 20, view.db_quota_bytes >> 20);
            let what = format!(
                "etcd's database has {size} MiB, over {QUOTA_PERCENT_MAX} % of the {quota} MiB at which it rejects writes"
            );
            self.problem(ProblemKind::NearQuota, node, what);
        }
    }

    fn guard(&mut self, node: &NodeName) {
        if let Ok(facts) = self.seen.host(node)
            && matches!(facts.components.get(), Ok(Some(_)))
            && facts
                .etcd_data
                .get()
                .is_ok_and(|data| data.marker.is_none())
        {
            self.problem(ProblemKind::Unguarded, node, "/var/lib/quorate/etcd-member.json is missing, so etcd would start even if its data were gone");
        }
    }

    fn unwanted_members(&mut self, quorum: &Quorum) {
        let nodes = self.intent.spec.control_plane.keys();
        let moved: BTreeSet<MemberId> = nodes
            .filter_map(|node| moved_member(self.intent, quorum, node))
            .collect();
        let expected: BTreeSet<String> = self
            .intent
            .spec
            .peers()
            .iter()
            .map(|peer| peer.peer_url())
            .collect();
        for (id, member) in &quorum.members {
            if !member.peer_urls.is_disjoint(&expected) || moved.contains(id) {
                continue;
            }
            let (name, kind) = match (member.started(), member.learner) {
                (true, false) => (member.name.as_str(), ProblemKind::MemberUnwanted),
                (true, true) => ("a learner", ProblemKind::LearnerLeft),
                (false, _) => ("never started", ProblemKind::LearnerLeft),
            };
            let what = format!(
                "member {id} ({name}, {}) is not in the cluster file",
                urls(member)
            );
            let problem = Problem::on(kind, "etcd", what);
            let problem = match member.name.parse() {
                Ok(node) => problem.about(&node),
                Err(_) => problem,
            };
            self.note(problem);
        }
    }

    fn alarms(&mut self, quorum: &Quorum) {
        for (alarm, member) in &quorum.alarms {
            let problem = |on: &str| {
                Problem::on(ProblemKind::Alarm, "etcd", format!("alarm {alarm} on {on}"))
            };
            let found = if *member == MemberId(0) {
                problem("an unknown member")
            } else if quorum.has_left(*member) {
                problem(&format!("the removed member {member}")).run("quorate repair")
            } else if alarm == "NOSPACE" {
                problem(&format!("member {member}")).run("quorate etcd defrag --compact")
            } else {
                problem(&format!("member {member}"))
            };
            self.note(found);
        }
    }
}

fn urls(member: &Member) -> String {
    Vec::from_iter(member.peer_urls.iter().map(String::as_str)).join(", ")
}
