//! Decides whether an etcd member is healthy, possibly dead or certainly dead. Start at [`Condition::of`].
//!
//! A member that did not respond once is not dead. The verdict needs three independent sources: the checks of its host, the leader of etcd, and the
//! lease of its kubelet. The first two must report that it is gone, and the third must not report that it is alive. Each report is an [`Account`].

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Goal, Intent, MemberId, Missing, NodeName, Observation, Seen,
    derived::quorum::{Quorum, needed},
    observation::{Member, Power, Sightings},
    primitives::address::peer_url,
};

/// Number of consecutive checks that a host has to leave unanswered: one for a lost packet, one for a restart of its SSH daemon, and one more.
pub const SILENT_LOOKS_MIN: u32 = 3;

/// The time that these checks have to span. etcd's leader notices a missing follower after 5 s, and a kubelet renews its lease every 10 s. Before
/// that, the other sources cannot have noticed anything.
pub const SILENT_MIN: Duration = Duration::from_secs(10);

/// The age from which a kubelet's lease shows that the kubelet is gone. At this age it has missed one renewal, which is due every 10 s, even if the
/// clocks of the two hosts differ by the allowed 5 s.
pub const HEARTBEAT_AGE_MIN: Duration = Duration::from_secs(20);

/// The time after which every source has noticed that a host is gone. The slowest one is the lease of its kubelet, which may have been renewed
/// immediately before. If the sources still contradict each other after this time, waiting does not help.
pub const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Describes the rule of the verdict as the reason of a step. The text only has the constants above, never measured values.
pub(crate) fn verdict_rule(f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(
        f,
        "it is dead: {SILENT_LOOKS_MIN} checks over {} s without a response or its machine off, no contact with etcd's leader, no lease renewal for {} s",
        SILENT_MIN.as_secs(),
        HEARTBEAT_AGE_MIN.as_secs()
    )
}

impl Goal {
    /// The goal of replacing `node`, with its member according to the observation. `intent` is the one that the observation was made for; its own
    /// goal does not matter. If a host reports that a replacement of this node is already running, that one is continued.
    ///
    /// # Errors
    /// [`Missing`] if etcd's members are unknown, or the Node of a worker.
    pub fn replace(
        intent: &Intent,
        node: NodeName,
        with: Option<NodeName>,
        seen: &Observation,
    ) -> Result<Self, Missing> {
        for facts in seen.hosts.values().filter_map(|facts| facts.get().ok()) {
            if let Ok(fencing) = facts.fencing.get()
                && let Some(claim) = &fencing.claim
                && let Self::Replace {
                    node: old,
                    with: old_with,
                    ..
                } = &claim.intent.goal
                && (old, old_with) == (&node, &with)
            {
                return Ok(claim.intent.goal.clone());
            }
        }
        let quorum = Quorum::of(seen)?.ok_or_else(|| Missing::not_looked("a running etcd"))?;
        let moved = moved_member(intent, &quorum, &node).filter(|_| with.is_none());
        let member = member_of(intent, &quorum, &node).or(moved);
        let mut uid = None;
        if with.is_none() && intent.spec.workers.contains_key(&node) {
            let api = seen.api()?;
            let api = api.ok_or_else(|| Missing::not_looked("the cluster's API"))?;
            uid = api.nodes.get()?.get(&node).map(|object| object.uid.clone());
        }
        Ok(Self::Replace {
            node,
            with,
            member,
            uid,
        })
    }
}

/// What one source reports about a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Account {
    /// The member is gone. The text is the evidence.
    Gone(String),
    /// The member is alive. The text is the evidence.
    Alive(String),
    /// The source does not know. The text is the reason.
    Unknown(String),
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gone(how) | Self::Alive(how) | Self::Unknown(how) => f.write_str(how),
        }
    }
}

/// What all sources report about a member whose host does not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Accounts {
    /// The checks of its host, and the state of the machine according to its provider.
    pub host: Account,
    /// Whether etcd's leader is in contact with it.
    pub peers: Account,
    /// The lease of its kubelet.
    pub kubelet: Account,
    /// How long its host has not responded.
    pub silent: Duration,
}

impl Accounts {
    fn verdict(self) -> Condition {
        match (&self.host, &self.peers, &self.kubelet) {
            (Account::Gone(_), Account::Gone(_), Account::Gone(_) | Account::Unknown(_)) => {
                Condition::Dead(self)
            }
            (Account::Gone(_), Account::Gone(_), Account::Alive(_))
            | (
                Account::Gone(_),
                Account::Alive(_) | Account::Unknown(_),
                Account::Gone(_) | Account::Alive(_) | Account::Unknown(_),
            )
            | (
                Account::Alive(_) | Account::Unknown(_),
                Account::Gone(_) | Account::Alive(_) | Account::Unknown(_),
                Account::Gone(_) | Account::Alive(_) | Account::Unknown(_),
            ) => Condition::Doubtful(self),
        }
    }

    /// Whether further checks may lead to a verdict, because not every source can have noticed yet.
    pub fn may_become_a_verdict(&self) -> bool {
        self.silent < SILENCE_MAX
    }
}

impl fmt::Display for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            host,
            peers,
            kubelet,
            silent: _,
        } = self;
        write!(f, "{host}; {peers}; {kubelet}")
    }
}

/// The condition of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Condition {
    /// It responds itself, follows the quorum's leader and raises no alarm.
    Healthy,
    /// It was added and never started, so it never voted.
    Unstarted,
    /// Its host responds and has no etcd data: the member is lost for good.
    Emptied,
    /// Its host responds and its etcd does not, but the leader is in contact with it. Either a check failed, or etcd is too busy to respond.
    Mute {
        /// What etcd's leader reports.
        why: String,
    },
    /// Its host responds, but the member does not take part in the cluster.
    Sick {
        /// What was observed.
        why: String,
    },
    /// The address of its host is unknown. Only etcd's leader and the lease of its kubelet provide evidence.
    Unreached(Accounts),
    /// Its host does not respond, and the sources do not agree, or not yet, that it is gone.
    Doubtful(Accounts),
    /// Its host does not respond, and the sources agree that it is gone.
    Dead(Accounts),
}

impl Condition {
    /// Determines the condition of one member.
    pub fn of(seen: &Observation, quorum: &Quorum, id: MemberId, member: &Member) -> Self {
        if quorum.healthy.contains(&id) {
            return Self::Healthy;
        }
        if !member.started() {
            return Self::Unstarted;
        }
        let Some(node) = host_of(seen, id, member) else {
            let node = member.name.parse().ok();
            return Self::Unreached(Accounts {
                host: Account::Unknown("the address of its host is unknown".into()),
                peers: peers_account(seen, quorum, id),
                kubelet: node.map_or_else(
                    || Account::Unknown("its name is not valid for a node".into()),
                    |node| kubelet_account(seen, &node),
                ),
                silent: Duration::ZERO,
            });
        };
        match seen.hosts.get(&node) {
            Some(Seen::Known { value, .. }) => {
                if let Ok(data) = value.etcd_data.get()
                    && !data.wal
                {
                    return Self::Emptied;
                }
                match (seen.etcd_at(&node), peers_account(seen, quorum, id)) {
                    (Err(_), Account::Alive(why)) => Self::Mute { why },
                    (Err(_), Account::Gone(_) | Account::Unknown(_)) | (Ok(_), _) => Self::Sick {
                        why: sickness(seen, &node),
                    },
                }
            }
            Some(Seen::Unknown(_)) | None => Accounts {
                host: host_account(seen, &node),
                peers: peers_account(seen, quorum, id),
                kubelet: kubelet_account(seen, &node),
                silent: seen
                    .sightings
                    .get(&node)
                    .map_or(Duration::ZERO, |sightings| sightings.silent),
            }
            .verdict(),
        }
    }

    /// Whether the member may still run. Then its host may still serve clients, and its pods may still write data.
    pub fn may_still_run(&self) -> bool {
        match self {
            Self::Unreached(_) | Self::Doubtful(_) | Self::Dead(_) => true,
            Self::Healthy
            | Self::Unstarted
            | Self::Emptied
            | Self::Mute { .. }
            | Self::Sick { .. } => false,
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Healthy => f.write_str("healthy"),
            Self::Unstarted => f.write_str("never started"),
            Self::Emptied => f.write_str("its host responds and has no etcd data"),
            Self::Mute { why } | Self::Sick { why } => f.write_str(why),
            Self::Unreached(accounts) | Self::Doubtful(accounts) | Self::Dead(accounts) => {
                accounts.fmt(f)
            }
        }
    }
}

/// The host that a member runs on: the one whose etcd reports this member ID, else the one with the member's peer address, else the one with the
/// member's complete name. `None`: no observed host matches.
pub fn host_of(seen: &Observation, id: MemberId, member: &Member) -> Option<NodeName> {
    let tells =
        |node: &&NodeName| matches!(seen.etcd_at(node), Ok(Some(view)) if view.member == id);
    let has_address = |node: &&NodeName| {
        let addresses = seen
            .host(node)
            .and_then(|facts| facts.machine.get().map(|machine| machine.addresses.clone()));
        addresses.is_ok_and(|addresses| {
            addresses
                .iter()
                .any(|address| member.peer_urls.contains(&peer_url(*address)))
        })
    };
    let named = |node: &&NodeName| node.as_str() == member.name;
    let nodes = || seen.hosts.keys();
    nodes()
        .find(tells)
        .or_else(|| nodes().find(has_address))
        .or_else(|| nodes().find(named))
        .cloned()
}

/// The hosts of voters that have lost their data, if too few others are left for a quorum. The voters are those that a running member last knew.
pub(crate) fn emptied_majority(seen: &Observation) -> Option<Vec<NodeName>> {
    let views = seen.etcd.values();
    let views = views.filter_map(|view| view.get().ok()?.as_ref());
    let newest = views.max_by_key(|view| view.raft_index)?;
    let voters = || newest.members.iter().filter(|(_, one)| !one.learner);
    let has_no_data = |node: &NodeName| {
        let data = seen.host(node).and_then(|facts| facts.etcd_data.get());
        data.is_ok_and(|data| !data.wal)
    };
    let hosts = voters().filter_map(|(id, member)| host_of(seen, *id, member));
    let mut emptied = Vec::from_iter(hosts.filter(has_no_data));
    emptied.sort();
    let count = voters().count();
    (!emptied.is_empty() && count - emptied.len() < needed(count)).then_some(emptied)
}

/// The member of that control-plane node. It is matched by the peer address from the file, or from the list of machines that left the file. If no
/// address is known, it is matched by its complete name. `None`: the node has no member.
pub fn member_of(intent: &Intent, quorum: &Quorum, node: &NodeName) -> Option<MemberId> {
    match intent.machine(node) {
        Some(machine) => {
            let url = peer_url(machine.address);
            quorum.by_peer_url(&url).map(|(id, _)| id)
        }
        None => quorum
            .members
            .iter()
            .find(|(_, member)| member.name == node.as_str())
            .map(|(id, _)| *id),
    }
}

/// The voter of a control-plane node whose address has changed: it has the node's name, and an address that no machine has.
pub fn moved_member(intent: &Intent, quorum: &Quorum, node: &NodeName) -> Option<MemberId> {
    if !intent.spec.control_plane.contains_key(node) || member_of(intent, quorum, node).is_some() {
        return None;
    }
    let (id, member) = quorum
        .voters()
        .find(|(_, member)| member.name == node.as_str())?;
    let mut urls = intent
        .machines()
        .map(|(_, machine, _)| peer_url(machine.address));
    (!urls.any(|url| member.peer_urls.contains(&url))).then_some(*id)
}

fn sickness(seen: &Observation, node: &NodeName) -> String {
    match seen.etcd_at(node) {
        Ok(Some(view)) if view.leader.is_none() => "it responds and has no leader".into(),
        Ok(Some(view)) => {
            let own = |(kind, of): (String, MemberId)| {
                (of == view.member).then(|| format!("it raises {kind}"))
            };
            let told = view.own_errors().map(str::to_owned);
            let told: Vec<String> = told
                .chain(view.raised().into_iter().filter_map(own))
                .collect();
            if told.is_empty() {
                "it responds and does not follow the quorum's leader".into()
            } else {
                told.join(", ")
            }
        }
        Ok(None) => "its host runs no etcd".into(),
        Err(missing) => missing.to_string(),
    }
}

/// Whether a host has not responded for so long that waiting for it is useless. This is only the first of the sources, which alone is no verdict.
pub fn is_silent(seen: &Observation, node: &NodeName) -> bool {
    match (seen.host(node), host_account(seen, node)) {
        (Err(_), Account::Gone(_)) => true,
        (Err(_), Account::Alive(_) | Account::Unknown(_)) | (Ok(_), _) => false,
    }
}

/// Whether the lease of a node shows that its kubelet is alive.
pub(crate) fn kubelet_lives(seen: &Observation, node: &NodeName) -> bool {
    match kubelet_account(seen, node) {
        Account::Alive(_) => true,
        Account::Gone(_) | Account::Unknown(_) => false,
    }
}

/// What the checks of a host and its provider report.
pub(crate) fn host_account(seen: &Observation, node: &NodeName) -> Account {
    let power = seen.infra.get(node).and_then(|view| view.get().ok());
    match power.map(|view| view.power) {
        Some(Power::Off) => return Account::Gone(format!("the machine of {node} is off")),
        Some(Power::Absent) => return Account::Gone(format!("{node} has no machine")),
        // A frozen machine may resume at any moment, so it is judged by its responses like any other.
        Some(Power::Frozen | Power::Running) | None => {}
    }
    let Sightings {
        silent_looks,
        silent,
        ..
    } = seen.sightings.get(node).copied().unwrap_or_default();
    let told = match silent_looks {
        1 => format!("{node} did not respond to the last check"),
        _ => format!(
            "{node} did not respond to the last {silent_looks} checks in {} s",
            silent.as_secs()
        ),
    };
    if silent_looks >= SILENT_LOOKS_MIN && silent >= SILENT_MIN {
        Account::Gone(told)
    } else {
        Account::Unknown(format!(
            "{told} (a host counts as down after {SILENT_LOOKS_MIN} checks and {} s)",
            SILENT_MIN.as_secs()
        ))
    }
}

/// Only the leader is in contact with all members. If the leader dies, another member takes over within a second.
pub(crate) fn peers_account(seen: &Observation, quorum: &Quorum, id: MemberId) -> Account {
    let mut received = Vec::new();
    let mut unheard = Vec::new();
    for (node, view) in &seen.etcd {
        let Ok(Some(view)) = view.get() else { continue };
        if view.member == id || !quorum.healthy.contains(&view.member) {
            continue;
        }
        match view.active_peers.get() {
            Ok(peers) if peers.contains(&id) => received.push(node.as_str()),
            Ok(_) => unheard.push(node.as_str()),
            Err(_) => {}
        }
    }
    match (received.first(), unheard.first()) {
        (Some(leader), _) => {
            Account::Alive(format!("the etcd leader on {leader} is in contact with it"))
        }
        (None, Some(leader)) => Account::Gone(format!(
            "the etcd leader on {leader} has had no contact with it for 5 s"
        )),
        (None, None) => Account::Unknown("no etcd leader reports whether it is in contact".into()),
    }
}

pub(crate) fn kubelet_account(seen: &Observation, node: &NodeName) -> Account {
    let nodes = match seen.api() {
        Ok(Some(api)) => api.nodes.get(),
        Ok(None) => return Account::Unknown("no API is available to check its lease".into()),
        Err(missing) => Err(missing),
    };
    match nodes {
        Err(missing) => Account::Unknown(missing.to_string()),
        Ok(nodes) => match nodes.get(node) {
            None => Account::Gone(format!("there is no node {node}")),
            Some(object) => match object.heartbeat {
                None => Account::Gone(format!("node {node} has no lease")),
                Some(age) if age >= HEARTBEAT_AGE_MIN => Account::Gone(format!(
                    "its kubelet renewed its lease {} s ago",
                    age.as_secs()
                )),
                Some(age) => Account::Alive(format!(
                    "its kubelet renewed its lease {} s ago",
                    age.as_secs()
                )),
            },
        },
    }
}
