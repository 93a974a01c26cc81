//! What etcd members and API servers report about the cluster. Each view comes from one of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use quorate_base::releases::IPVS_DEPRECATED_SINCE;
use serde::{Deserialize, Serialize};

use super::{ApiConversion, Compatibility, Readyz};
use crate::{
    MemberId, NodeName,
    control_plane::{
        kubeadm_config::KubeadmConfig,
        settings::{node::NodeSettings, proxy::ProxyMode},
    },
    primitives::seen::{Missing, Seen},
};

/// etcd as one member reports it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdView {
    /// etcd's cluster ID, as hex.
    pub cluster_id: String,
    /// The member that reports.
    pub member: MemberId,
    /// etcd's version.
    pub version: String,
    /// The leader according to this member. `None`: it knows no leader.
    pub leader: Option<MemberId>,
    /// Raft term.
    pub raft_term: u64,
    /// Raft index of this member's log.
    pub raft_index: u64,
    /// Raft index up to which this member has applied its log.
    pub raft_applied: u64,
    /// Size of the database file in bytes.
    pub db_bytes: u64,
    /// The part of it that is in use, in bytes.
    pub db_in_use_bytes: u64,
    /// The size at which etcd raises the NOSPACE alarm, in bytes.
    pub db_quota_bytes: u64,
    /// 99 of 100 syncs of the write-ahead log to disk took at most this long since the member started, in milliseconds. The value is the upper bound
    /// of a bucket of `etcd_disk_wal_fsync_duration_seconds`, so the only other thing known is that more of them took longer than the next lower
    /// bound. Unknown while there were too few syncs.
    pub fsync_p99_ms: Seen<u64>,
    /// The median round trip to its farthest peer, rounded up to a bucket's bound. `None`: it has measured too few.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<u64>,
    /// Members that it was in contact with during the last 5 s. Only the leader knows this, because every follower responds to it ten times per
    /// second. During the first 5 s of observing a host, an open stream counts as a response, although it can outlive a dead peer by minutes.
    pub active_peers: Seen<BTreeSet<MemberId>>,
    /// Whether a linearizable read succeeded. If so, this member had a quorum just now.
    pub linearizable: bool,
    /// The member list, according to this member.
    pub members: BTreeMap<MemberId, Member>,
    /// Raised alarms: kind and member. Only a member with a quorum reports them. [`EtcdView::raised`] also has those that are known without one.
    pub alarms: BTreeSet<(String, MemberId)>,
    /// The errors in its status. etcd repeats the alarms of all members among the errors of each one: see [`EtcdView::own_errors`].
    pub errors: BTreeSet<String>,
}

impl EtcdView {
    /// The quota for this value of `--quota-backend-bytes`. `None`: a negative value turns it off, and etcd does not start with a word.
    pub fn quota_bytes(flag: Option<&str>) -> Option<u64> {
        const DEFAULT_BYTES: u64 = 2 << 30;
        flag.unwrap_or("0")
            .parse()
            .ok()
            .map(|bytes| if bytes == 0 { DEFAULT_BYTES } else { bytes })
    }

    /// Alarms of all members that this member knows of: kind and member. ID 0 stands for the whole cluster.
    pub fn raised(&self) -> BTreeSet<(String, MemberId)> {
        let repeated = self.errors.iter().filter_map(|error| alarm_of(error));
        self.alarms.iter().cloned().chain(repeated).collect()
    }

    /// Whether any member has reached its quota, so that all of them reject writes.
    pub fn is_out_of_space(&self) -> bool {
        self.raised().iter().any(|(kind, _)| kind == "NOSPACE")
    }

    /// Errors that are about this member itself.
    pub fn own_errors(&self) -> impl Iterator<Item = &str> {
        let errors = self.errors.iter().map(String::as_str);
        errors.filter(|error| alarm_of(error).is_none())
    }
}

/// Parses an error in a member's status that repeats the alarm of any member: `memberID:17 alarm:NOSPACE`. `None`: it is another error.
pub fn alarm_of(error: &str) -> Option<(String, MemberId)> {
    let words = error.replace(':', " ");
    let words: Vec<&str> = words.split_whitespace().collect();
    match words[..] {
        ["memberID", id, "alarm", kind] => Some((kind.to_owned(), MemberId(id.parse().ok()?))),
        // etcd does not print an ID of 0.
        ["alarm", kind] => Some((kind.to_owned(), MemberId(0))),
        _ => None,
    }
}

/// An etcd member, as in the member list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Its name. Empty until it has started once.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: BTreeSet<String>,
    /// The URLs at which clients reach it. Empty until it has started once.
    pub client_urls: BTreeSet<String>,
    /// Whether it is a learner, which does not vote yet.
    pub learner: bool,
}

impl Member {
    /// Whether it has started at least once. Before that it has no name.
    pub fn started(&self) -> bool {
        !self.name.is_empty()
    }
}

/// The API as one API server reports it. Facts that need a ready API server are unknown while it is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiView {
    /// Its `/readyz`.
    pub readyz: Readyz,
    /// Its version, without `v`.
    pub version: String,
    /// When the certificate that it serves expires, in seconds since 1970. `None`: this was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_not_after: Option<i64>,
    /// It does not treat the user in this host's admin.conf as an administrator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forbids_admin: bool,
    /// The cluster is known to run a Calico that [guesses addresses](crate::derived::calico::guesses_addresses).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub calico_guesses_addresses: bool,
    /// Admission webhooks that reject writes because they cannot be called: the name, and why.
    #[serde(default = "none_recorded")]
    pub unreachable_webhooks: Seen<BTreeMap<String, String>>,
    /// The [objects](super::Owner::objects) that do not exist. Only observed in clusters that Quorate created, otherwise empty.
    #[serde(default = "none_recorded")]
    pub absent_objects: Seen<BTreeSet<String>>,
    /// Whether kube-proxy's configuration has no value for `conntrack.maxPerCore`, so that it sets the connection tracking limit of every node.
    #[serde(default = "none_recorded")]
    pub proxy_sets_conntrack_limit: Seen<bool>,
    /// The mode in kube-proxy's configuration. `None`: it has no configuration.
    #[serde(default = "none_recorded")]
    pub proxy_mode: Seen<Option<String>>,
    /// Node objects.
    pub nodes: Seen<BTreeMap<NodeName, Node>>,
    /// Addresses of the `kubernetes` service. These are the API servers that consider themselves alive.
    pub endpoints: Seen<BTreeSet<IpAddr>>,
    /// The `kubeadm-config` ConfigMap. `None`: not uploaded yet.
    pub kubeadm: Seen<Option<KubeadmConfig>>,
    /// The server that `cluster-info` gives to joining nodes. `None`: not published yet.
    pub cluster_info: Seen<Option<String>>,
    /// DaemonSets and Deployments of `kube-system` and `kube-flannel`, by `namespace/name`.
    pub workloads: Seen<BTreeMap<String, Workload>>,
    /// Images that control-plane nodes run in addition to the static pods: those of DaemonSets with pods there, and of cluster DNS. Only observed in
    /// clusters that another tool created, otherwise empty.
    #[serde(default = "super::nothing_yet")]
    pub node_images: Seen<BTreeSet<String>>,
    /// Where cluster DNS runs.
    #[serde(default = "ClusterDns::not_recorded")]
    pub cluster_dns: Seen<ClusterDns>,
    /// Quorate's own notes in the cluster (ConfigMap `kube-system/quorate`): what was applied, by digest. `None`: there are none.
    pub notes: Seen<Option<BTreeMap<String, String>>>,
    /// Existing bootstrap tokens that Quorate created, by token ID.
    pub tokens: Seen<BTreeSet<String>>,
    /// Whether the Secret `kube-system/kubeadm-certs` exists, whichever tool uploaded it. It has the certificate authorities, encrypted.
    pub uploaded_certs: Seen<bool>,
    /// Facts for a conversion. `None`: these were not requested.
    #[serde(default = "super::not_asked")]
    pub conversion: Seen<Option<Box<ApiConversion>>>,
    /// `None`: this was not requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Box<Seen<Compatibility>>>,
}

/// For records that were written before this was asked for.
fn none_recorded<T: Default>() -> Seen<T> {
    Seen::now(T::default())
}

/// Where cluster DNS runs, and where it could run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterDns {
    /// Nodes on which it has a ready pod.
    pub nodes: BTreeSet<NodeName>,
    /// Whether its Deployment has a node selector or affinity that kubeadm does not write.
    pub pinned: bool,
    /// Whether its Deployment has Quorate's topology spread constraint, which needs two nodes that accept pods.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_constraint: bool,
    /// Whether the scheduler has found no node for one of its pods.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unschedulable: bool,
    /// Nodes that accept no new pods.
    pub cordoned: BTreeSet<NodeName>,
    /// Those of them that Quorate has drained.
    #[serde(default)]
    pub drained: BTreeSet<NodeName>,
    /// Those that Quorate has begun to drain.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub draining: BTreeSet<NodeName>,
}

impl ClusterDns {
    /// Whether Quorate has taken this node out of service, and has not brought it back.
    pub fn is_cordoned_by_quorate(&self, node: &NodeName) -> bool {
        self.drained.contains(node) || self.draining.contains(node)
    }

    /// For records that were written before this was asked for.
    fn not_recorded() -> Seen<Self> {
        Seen::Unknown(Missing::not_looked("where cluster DNS runs"))
    }
}

/// The Deployment of cluster DNS.
pub(crate) const DNS: &str = "kube-system/coredns";

impl ApiView {
    /// The node on which all pods of cluster DNS run, although they could run on several nodes.
    ///
    /// # Errors
    /// [`Missing`] if it was not observed where they run.
    pub fn dns_on_one_node(&self) -> Result<Option<&NodeName>, Missing> {
        // A pod that does not run yet may be scheduled on another node.
        let all_run = self
            .dns()?
            .is_some_and(|dns| dns.wanted >= 2 && dns.ready >= dns.wanted);
        if !all_run {
            return Ok(None);
        }
        let dns = self.cluster_dns.get()?;
        let nodes = self.nodes.get()?.iter();
        let takes_pods = nodes.filter(|(name, node)| node.ready && !dns.cordoned.contains(*name));
        let could = takes_pods.count() >= 2 && !dns.pinned;
        Ok(dns.nodes.first().filter(|_| could && dns.nodes.len() == 1))
    }

    /// The warning that later versions drop IPVS, if kube-proxy is configured for it.
    pub fn ipvs_warning(&self) -> Option<String> {
        let is_installed = self
            .workloads
            .get()
            .ok()?
            .contains_key("kube-system/kube-proxy");
        (is_installed && self.proxy_mode.get().ok()?.as_deref()? == ProxyMode::IPVS).then(|| format!(
            "kube-proxy uses IPVS, which Kubernetes 1.{IPVS_DEPRECATED_SINCE} deprecates and a later version drops: write `kubeProxyMode: nftables` in `network`, and run `quorate tune`"
        ))
    }

    /// The Deployment of cluster DNS. `None`: there is none.
    ///
    /// # Errors
    /// [`Missing`] if it was not observed.
    pub fn dns(&self) -> Result<Option<&Workload>, Missing> {
        Ok(self.workloads.get()?.get(DNS))
    }
}

/// A Node object.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Distinguishes it from an earlier Node with the same name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// Its Ready condition is `True`.
    pub ready: bool,
    /// Why it is not ready, by the message of the condition.
    pub reason: String,
    /// What its kubelet is short of, by the conditions that are `True`: `DiskPressure`, `MemoryPressure`, `PIDPressure`. Such a node can be ready,
    /// but accepts no new pods.
    #[serde(default)]
    pub pressures: BTreeSet<String>,
    /// Whether it has the control-plane label.
    pub control_plane: bool,
    /// Whether it has the control-plane taint.
    pub tainted: bool,
    /// The kubelet's version, without `v`.
    pub kubelet: String,
    /// Its internal addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// The address at which Flannel receives its pods' traffic, if that is none of them, and no annotation of the owner has chosen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_flannel_address: Option<IpAddr>,
    /// The address that Calico has chosen for it, if that is none of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_calico_address: Option<IpAddr>,
    /// The labels and taints of the cluster file that it has got, and still has.
    #[serde(default, skip_serializing_if = "NodeSettings::is_empty")]
    pub settings: NodeSettings,
    /// Something else has set the label of its zone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_other_zone: bool,
    /// How long ago its kubelet last renewed the node's lease (`kube-node-lease`), by the clock of the observing host. The value is wrong by the
    /// difference between the clocks of the two hosts. `None`: there is no lease.
    pub heartbeat: Option<Duration>,
}

impl Node {
    /// Whether it has these settings, and no earlier ones.
    pub fn has(&self, wanted: &NodeSettings) -> bool {
        let zone = wanted.zone.clone().filter(|_| !self.has_other_zone);
        self.settings
            == NodeSettings {
                zone,
                ..wanted.clone()
            }
    }

    /// Whether the pod network is the reason that it is not ready, according to its kubelet.
    pub fn lacks_network(&self) -> bool {
        self.reason.contains("network not ready")
    }
}

/// A DaemonSet or Deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Workload {
    /// Pods wanted.
    pub wanted: u32,
    /// Pods ready.
    pub ready: u32,
    /// A pod that does not start or keeps exiting, if this is kube-proxy or the pod network. Without a readiness probe, such a pod counts as ready
    /// after each start. `None`: none was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing: Option<FailingPod>,
}

/// A pod that does not start or keeps exiting.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailingPod {
    /// Its node.
    pub node: NodeName,
    /// The kubelet's reason, and the last error in the container's log.
    pub reason: String,
}

impl ApiView {
    /// The facts about the cluster that matter for a conversion.
    ///
    /// # Errors
    /// [`Missing`] if these facts were not requested, or could not be read.
    pub fn conversion(&self) -> Result<&ApiConversion, Missing> {
        let asked = self.conversion.get()?.as_deref();
        asked.ok_or_else(|| Missing::not_looked("the state of the conversion in the cluster"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_told_from_other_errors() {
        let raised = |kind: &str, id| Some((kind.to_owned(), MemberId(id)));
        // The format of 3.6, and one with other spaces, as later versions may write it.
        for text in ["memberID:17 alarm:NOSPACE ", "memberID:17  alarm:NOSPACE"] {
            assert_eq!(alarm_of(text), raised("NOSPACE", 17), "{text}");
        }
        assert_eq!(alarm_of("alarm:CORRUPT "), raised("CORRUPT", 0));
        for other in [
            "etcdserver: no leader",
            "",
            "alarm",
            "memberID:x alarm:NOSPACE",
        ] {
            assert_eq!(alarm_of(other), None, "{other}");
        }
    }
}
