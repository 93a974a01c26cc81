//! The requests of `status`, `check` and `monitor test` to a host. None needs the lock, and none changes what the host or the cluster runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use crate::{
    NodeName,
    kubeadm::Peer,
    observation::{Receiver, Standby, Trial, TrialKind, TrialResult},
    spec::monitoring::AlertUrls,
};

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CheckCall {
    /// To a control-plane node. Ends with [`CheckReply::Standby`].
    Standby {
        /// The kubelets that its API server has to reach.
        kubelets: BTreeSet<NodeName>,
        /// Whether it also looks at pods.
        lists_pods: bool,
    },
    /// To a node: name your sandbox image. Ends with [`CheckReply::Image`].
    Image,
    /// To a control-plane node: start a pod with this image on each node. The host removes them if the connection closes. Ends with
    /// [`CheckReply::Started`].
    Start(BTreeMap<NodeName, String>),
    /// To a node: accept connections in your pod of this namespace.
    Listen(String),
    /// To a node: connect from your pod to these others.
    Connect(NodeName, Pods),
    /// To a control-plane node: read the logs of the pods, run a command in them, and send a token to these API servers.
    Serve(NodeName, Pods, Vec<Peer>),
    /// To the node that has started them: delete the pods and their namespace. `true`: wait until it is gone.
    End(bool),
    /// To a node. Ends with [`CheckReply::Baseline`].
    ReadBaseline,
    /// To a node: keep this baseline, or none.
    KeepBaseline(Option<Baseline>),
    /// To a control-plane node: keep these URLs in memory, for the step that names their digest.
    OfferUrls(AlertUrls),
    /// To a control-plane node: let your monitor send a test message. Ends with [`CheckReply::Tested`].
    TestMonitor,
}

/// A response. Calls that name none end with [`CheckReply::Trials`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CheckReply {
    /// What the node has found.
    Standby(Box<Standby>),
    /// The reference of an image.
    Image(String),
    /// The pods that run, and the results so far.
    Started(Pods, Vec<Trial>),
    /// Results.
    Trials(Vec<Trial>),
    /// The baseline that the host keeps.
    Baseline(Option<Baseline>),
    /// The result for each URL that the monitor has.
    Tested(BTreeMap<Receiver, TrialResult>),
}

/// The running pods of a check.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pods {
    /// Their namespace.
    pub namespace: String,
    /// The pods by node.
    pub on: BTreeMap<NodeName, Pod>,
    /// Whether network policies may apply to them.
    pub have_policies: bool,
}

/// A running pod of a check.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pod {
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: IpAddr,
    /// The address of a new Service for it alone. Only a few pods have one.
    pub service: Option<IpAddr>,
    /// Its IPv6 address, in a dual-stack cluster.
    pub ipv6: Option<IpAddr>,
    /// That of its Service.
    pub service_ipv6: Option<IpAddr>,
}

/// What a node passed before a rolling operation took it out of service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Baseline {
    /// A digest that identifies the operation.
    pub operation: String,
    /// What passed.
    pub passed: BTreeSet<TrialKind>,
}

impl Baseline {
    /// The digest for an operation, which is the same when it is continued.
    pub fn operation_of(intent: &crate::Intent) -> String {
        let goal = match &intent.goal {
            // Their other fields are options that a later run may leave out.
            crate::Goal::Upgrade { .. } => "upgrade".to_owned(),
            goal => crate::primitives::digest::digest(goal),
        };
        crate::primitives::digest::digest(&(goal, &intent.spec.kubernetes, &intent.spec.settings))
    }
}
