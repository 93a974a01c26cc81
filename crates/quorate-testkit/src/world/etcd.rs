//! etcd's membership rules: when a member may be added, promoted and removed, which members have a quorum, and what a member without data
//! becomes. Start at [`EtcdCluster`]. Every error has etcd's own wording.

use std::collections::{BTreeMap, BTreeSet};

use quorate_plan::{MemberId, NodeName, derived::quorum::needed, kubeadm::Peer};

use super::{World, kube::Kube, machine::Pod};

/// Ticks without interruption after which a member counts as connected. A tick is half a second, so this is 5 s.
pub const HEALTH_TICKS: u8 = 10;

/// A cluster's ID. Each static initial member computes it from its own `initial-cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// One etcd cluster: the state in its log, as members with a quorum have it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct EtcdCluster {
    /// Members.
    pub members: BTreeMap<MemberId, RaftMember>,
    /// Members that were removed. None of them ever returns under its old ID.
    pub removed: BTreeSet<MemberId>,
    /// Number of members added so far. It is part of the next member's ID.
    pub added: u64,
    /// Length of the log.
    pub index: u64,
    /// Number of elections so far.
    pub term: u64,
    /// The current leader.
    pub leader: Option<MemberId>,
    /// Alarms: kind and member. An alarm remains after its member is removed, until it is disarmed.
    pub alarms: BTreeSet<(String, MemberId)>,
    /// Voters that restarted under their old ID with an empty log. Their votes and acknowledgements are lost.
    pub amnesiacs: BTreeSet<MemberId>,
    /// The cluster has accepted a write. From then on it contains data that must not be lost.
    pub served: bool,
    /// A load balancer of Quorate or of a cloud has forwarded clients to one of its control-plane nodes.
    pub has_clients: bool,
    /// The cluster had clients, and a bootstrap was restarted over its data.
    pub restarted: bool,
    /// What Kubernetes stores in it.
    pub kube: Kube,
}

/// A member, as the log records it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RaftMember {
    /// Its name. An initial member has one from the start, an added member gets one when it starts.
    pub name: String,
    /// The URL that its peers connect to.
    pub peer_url: String,
    /// The URL that clients connect to. The member publishes it when it starts.
    pub client_url: Option<String>,
    /// It does not vote yet.
    pub learner: bool,
    /// How much of the log it has confirmed to the current leader. The leader keeps this value when the member dies.
    pub confirmed: u64,
    /// Ticks for which it has been connected without interruption, up to [`HEALTH_TICKS`].
    pub connected: u8,
}

impl World {
    /// Records that a load balancer forwards clients to that control-plane node.
    pub(super) fn forwarded_to(&mut self, control_plane_node: &NodeName) {
        let data = self.machine(control_plane_node).disk.etcd.as_ref();
        let cluster = data.map(|data| data.cluster);
        if let Some(cluster) = cluster.and_then(|id| self.clusters.get_mut(&id)) {
            cluster.has_clients = true;
        }
    }
}

impl EtcdCluster {
    /// Members that vote.
    pub fn voters(&self) -> impl Iterator<Item = (MemberId, &RaftMember)> {
        self.members
            .iter()
            .filter(|(_, member)| !member.learner)
            .map(|(id, member)| (*id, member))
    }

    /// Makes that member the leader, in a new term.
    pub(super) fn led_by(&mut self, member: MemberId) {
        self.leader = Some(member);
        for member in self.members.values_mut() {
            member.confirmed = 0;
        }
        self.term += 1;
        self.index += 1;
    }

    /// The member with that peer URL.
    pub fn by_peer_url(&self, url: &str) -> Option<(MemberId, &RaftMember)> {
        self.members
            .iter()
            .find(|(_, member)| member.peer_url == url)
            .map(|(id, member)| (*id, member))
    }

    /// `--initial-cluster` for a member that joins now, by kubeadm's rule: the member list, with the joining node's own name filled in.
    pub fn initial_cluster_for(&self, joining_node: &Peer) -> String {
        let url = joining_node.peer_url();
        let entries: BTreeSet<String> = self
            .members
            .values()
            .map(|member| {
                let name = if member.peer_url == url {
                    joining_node.name.as_str()
                } else {
                    &member.name
                };
                format!("{name}={}", member.peer_url)
            })
            .collect();
        entries.into_iter().collect::<Vec<_>>().join(",")
    }
}

/// FNV-1a over text: the same IDs in every run, on every machine.
pub(super) fn id_of(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The entries of an `initial-cluster`: the name in front of `=` and the URL after it.
pub(super) fn entries(initial_cluster: &str) -> Vec<(String, String)> {
    initial_cluster
        .split(',')
        .filter_map(|entry| entry.split_once('='))
        .map(|(name, url)| (name.to_owned(), url.to_owned()))
        .collect()
}

impl World {
    /// The member that this host's etcd acts as. `None` unless its process runs, it has data, and the member has not been removed.
    pub fn participant(&self, node: &NodeName) -> Option<(ClusterId, MemberId)> {
        let machine = self.machine(node);
        let disk = machine.disk.etcd.as_ref()?;
        let running = machine.on()
            && matches!(
                machine.memory.pods.get("etcd"),
                Some(Pod::Starting | Pod::Serving)
            );
        let member = self
            .clusters
            .get(&disk.cluster)?
            .members
            .contains_key(&disk.member);
        (running && member).then_some((disk.cluster, disk.member))
    }

    /// Hosts whose etcd runs as a member of that cluster, with their members.
    pub fn participants(&self, cluster: ClusterId) -> Vec<(NodeName, MemberId)> {
        self.machines
            .iter()
            .filter(|(_, machine)| machine.disk.etcd.is_some())
            .filter_map(|(node, _)| {
                let (in_cluster, member) = self.participant(node)?;
                (in_cluster == cluster).then(|| (node.clone(), member))
            })
            .collect()
    }

    /// Whether the etcd members on two hosts can communicate: packets pass, and both trust the same certificate authority.
    pub fn peers(&self, a: &NodeName, b: &NodeName) -> bool {
        let authority = |node| &self.machine(node).disk.pki.authority;
        self.connected(a, b) && authority(a) == authority(b)
    }

    /// Number of running voters of that cluster that `node` can communicate with, including its own.
    pub fn voters_at(&self, cluster: ClusterId, node: &NodeName) -> usize {
        let Some(of) = self.clusters.get(&cluster) else {
            return 0;
        };
        self.participants(cluster)
            .iter()
            .filter(|(host, member)| !of.members[member].learner && self.peers(node, host))
            .count()
    }

    /// Whether `node` has a quorum in that cluster.
    pub fn quorum_at(&self, cluster: ClusterId, node: &NodeName) -> bool {
        let voters = self
            .clusters
            .get(&cluster)
            .map_or(0, |cluster| cluster.voters().count());
        voters > 0 && self.voters_at(cluster, node) >= needed(voters)
    }

    /// The cluster and member of a host whose etcd responds to clients and has a quorum. Learners do not serve such requests.
    ///
    /// # Errors
    /// The error message of etcd.
    pub fn etcd_client(&self, on: &NodeName) -> Result<(ClusterId, MemberId), String> {
        let machine = self.machine(on);
        let (id, member) = self
            .participant(on)
            .filter(|_| machine.serves("etcd"))
            .ok_or("connection refused")?;
        let cluster = &self.clusters[&id];
        if cluster.members[&member].learner {
            return Err("etcdserver: rpc not supported for learner".into());
        }
        if cluster.leader.is_none() || !self.quorum_at(id, on) {
            return Err("etcdserver: no leader".into());
        }
        Ok((id, member))
    }

    /// Voters that have been connected for long enough to count, as the member on `on` sees it. That member itself always counts.
    fn connected_voters(&self, id: ClusterId, on: &NodeName) -> BTreeSet<MemberId> {
        let cluster = &self.clusters[&id];
        self.participants(id)
            .into_iter()
            .filter(|(host, member)| {
                let found = &cluster.members[member];
                !found.learner
                    && (host == on || (self.peers(on, host) && found.connected >= HEALTH_TICKS))
            })
            .map(|(_, member)| member)
            .collect()
    }

    /// `member add --learner`, sent to the etcd member on `on`.
    ///
    /// # Errors
    /// The error message of etcd.
    pub fn add_learner(&mut self, on: &NodeName, peer_url: &str) -> Result<MemberId, String> {
        let (id, _) = self.etcd_client(on)?;
        let connected = self.connected_voters(id, on).len();
        let cluster = self.clusters.get_mut(&id).expect("a client has a cluster");
        // `strict-reconfig-check` counts the new member as another voter, which is down. It never refuses if there is a single voter.
        let voters = cluster.voters().count();
        if voters > 1 && connected < needed(voters + 1) {
            return Err("etcdserver: unhealthy cluster".into());
        }
        if cluster.by_peer_url(peer_url).is_some() {
            return Err("etcdserver: Peer URLs already exists".into());
        }
        // `max-learners` is one.
        if cluster.members.values().any(|member| member.learner) {
            return Err("etcdserver: too many learner members in cluster".into());
        }
        cluster.added += 1;
        let member = MemberId(id_of(&format!("{id} {peer_url} {}", cluster.added)));
        cluster.members.insert(
            member,
            RaftMember {
                name: String::new(),
                peer_url: peer_url.to_owned(),
                client_url: None,
                learner: true,
                confirmed: 0,
                connected: 0,
            },
        );
        cluster.index += 1;
        Ok(member)
    }

    /// `member promote`, sent to the etcd member on `on`. etcd does not check whether the learner is still alive.
    ///
    /// # Errors
    /// The error message of etcd.
    pub fn promote(&mut self, on: &NodeName, member: MemberId) -> Result<(), String> {
        let (id, _) = self.etcd_client(on)?;
        let cluster = self.clusters.get_mut(&id).expect("a client has a cluster");
        let Some(found) = cluster.members.get(&member) else {
            return Err("etcdserver: member not found".into());
        };
        // In sync: the learner has confirmed nine tenths of the leader's log.
        if found.learner && found.confirmed * 10 < cluster.index * 9 {
            return Err(
                "etcdserver: can only promote a learner member which is in sync with leader".into(),
            );
        }
        // The learner itself counts as started. A quorum of the voters after the promotion must have started.
        let started = 1 + cluster
            .voters()
            .filter(|(_, voter)| !voter.name.is_empty())
            .count();
        if started < needed(cluster.voters().count() + 1) {
            return Err(
                "etcdserver: re-configuration failed due to not enough started members".into(),
            );
        }
        if !found.learner {
            return Err("etcdserver: can only promote a learner member".into());
        }
        let promoted = cluster.members.get_mut(&member).expect("found above");
        promoted.learner = false;
        cluster.index += 1;
        Ok(())
    }

    /// `member remove`, sent to the etcd member on `on`.
    ///
    /// # Errors
    /// The error message of etcd.
    pub fn remove_member(&mut self, on: &NodeName, member: MemberId) -> Result<(), String> {
        let (id, _) = self.etcd_client(on)?;
        let connected = self.connected_voters(id, on);
        let streaming = self
            .participants(id)
            .iter()
            .any(|(host, of)| *of == member && self.peers(on, host));
        let cluster = self.clusters.get_mut(&id).expect("a client has a cluster");
        let Some(found) = cluster.members.get(&member) else {
            return Err("etcdserver: member not found".into());
        };
        if !found.learner {
            let remaining = cluster.voters().count() - 1;
            let started = cluster
                .voters()
                .filter(|(id, voter)| *id != member && !voter.name.is_empty())
                .count();
            if remaining == 0 || started < needed(remaining) {
                return Err(
                    "etcdserver: re-configuration failed due to not enough started members".into(),
                );
            }
            // Removing a member that is down does not reduce the active quorum.
            if streaming && connected.len().saturating_sub(1) < needed(remaining) {
                return Err("etcdserver: unhealthy cluster".into());
            }
        }
        cluster.members.remove(&member);
        cluster.removed.insert(member);
        cluster.index += 1;
        if cluster.leader == Some(member) {
            cluster.leader = None;
        }
        Ok(())
    }

    /// `alarm disarm` for members that were removed, sent to the etcd member on `on`.
    ///
    /// # Errors
    /// The error message of etcd.
    pub fn disarm_those_who_left(&mut self, on: &NodeName) -> Result<(), String> {
        let (id, _) = self.etcd_client(on)?;
        let cluster = self.clusters.get_mut(&id).expect("a client has a cluster");
        let members = &cluster.members;
        cluster
            .alarms
            .retain(|(_, of)| *of == MemberId(0) || members.contains_key(of));
        Ok(())
    }
}
