//! The protocol between the operator's machine and `quorate node serve` on a host: one [`Call`], then [`Answer`]s until one of them ends it.
//!
//! A frame is a length (u32, big endian, at most [`FRAME_BYTES_MAX`]) and that many bytes of JSON. It has no version, because the operator's machine
//! runs its own binary on the host, identified by its hash. Bulk data never travels in frames.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    ClusterName, MemberId, NodeName, Observation,
    backup::BackupSummary,
    control_plane::certificates::{Question, Reply},
    drill::{DrillCall, DrillReply},
    guard::admit::{Recipient, Request, Sealed},
    intent::claim::{Claim, Fence},
    observation::{Fencing, HostReport, Look},
    refusal::Refusal,
    spec::{Proxy, ports::Probe},
    state::Difference,
    step::SecretTransfer,
};

/// Maximum length of a frame in bytes. The observation of a large cluster has a few hundred KiB.
pub const FRAME_BYTES_MAX: u32 = 8 << 20;

/// Maximum length in bytes of one part of a backup that a host sends to the operator's machine. A backup uses a separate channel: first the greeting
/// line, then the parts, each with its length (u32, big endian) and that many encrypted bytes. A length of 0 ends the parts. After it come the total
/// number of bytes (u64, big endian) and their SHA-256.
pub const BACKUP_PART_BYTES_MAX: u32 = 256 << 10;

/// What `quorate node send-archive` reads on its input.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupOrder {
    /// The cluster. A host of an existing cluster does not know this name.
    pub cluster: ClusterName,
    /// The host.
    pub node: NodeName,
    /// Which backup to send.
    pub source: BackupSource,
}

/// Where a host gets a backup from.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupSource {
    /// From its running etcd member.
    Member {
        /// The age recipients.
        recipients: Vec<String>,
    },
    /// From the data of its etcd member, which has no quorum.
    DataDirectory {
        /// The age recipients.
        recipients: Vec<String>,
    },
    /// From its scheduled backups.
    Scheduled(BackupSummary),
}

/// A line of JSON that `quorate node send-archive` writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupLine {
    /// What the host does now.
    Progress(String),
    /// The last line. The parts of the archive follow, see [`BACKUP_PART_BYTES_MAX`].
    Archive(BackupSummary),
}

/// A question to a host about images, which are named as containerd stores them. Answering it changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImageQuestion {
    /// Which of these images cannot be copied from this host, because it lacks `ctr`, the image, or one of its layers?
    Unexportable(BTreeSet<String>),
    /// Which ID has each of these images that containerd has? It is the digest of the image's configuration, so it is the same whichever index,
    /// mirror or archive the build came from.
    Ids(BTreeSet<String>),
    /// Which of these images could containerd certainly not pull, once it is installed with these settings?
    Unpullable {
        /// The images.
        images: BTreeSet<String>,
        /// The mirrors in the cluster file, by registry.
        mirrors: BTreeMap<String, String>,
        /// The proxy in the cluster file.
        proxy: Option<Proxy>,
    },
}

/// A host's part in a test of ports. It changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PortQuestion {
    /// Open these TCP connections, and send a few packets of the other protocols.
    Send(Vec<Probe>),
    /// Wait for those packets. Their sender cannot tell whether they arrive.
    Receive(Vec<Probe>),
}

/// A request from the operator's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Call {
    /// Report everything about this host. Ends with [`Answer::Report`].
    Report(Look),
    /// Return the recent logs of the components, without secrets. Ends with [`Answer::Logs`].
    Logs,
    /// Answer a question about images. Ends with [`Answer::Images`] or [`Answer::Failed`].
    Images(Box<ImageQuestion>),
    /// Test ports. Ends with [`Answer::Ports`].
    Ports(PortQuestion),
    /// Take part in a check. Ends with [`Answer::Check`] or [`Answer::Failed`].
    Check(Box<super::check::CheckCall>),
    /// Take part in a drill. Ends with [`Answer::Drill`], [`Answer::Refused`] or [`Answer::Failed`].
    Drill(DrillCall),
    /// Take the lock with a new fencing token. Ends with [`Answer::Claimed`] or [`Answer::Refused`].
    Claim(Box<Claim>),
    /// Release the lock, because the operation has ended. Its token stays the highest one. Ends with [`Answer::Claimed`].
    Release(Fence),
    /// Create an ephemeral recipient, for which other hosts encrypt their data. Ends with [`Answer::Recipient`].
    Recipient,
    /// Issue a ticket for a request that another tool relays, as a [`RelayedRequest`]. The ticket is a recipient that the host keeps for this request. Ends
    /// with [`Answer::Recipient`].
    Ticket,
    /// Encrypt something for another host. Ends with [`Answer::Sealed`] or [`Answer::Failed`].
    Seal {
        /// The operator's fencing token, because creating a join token changes the cluster.
        fence: Fence,
        /// What to encrypt.
        what: SecretTransfer,
        /// The recipient.
        to: Recipient,
    },
    /// Create signing requests, or check signed certificates. Ends with [`Answer::Certificates`] or [`Answer::Failed`].
    Certificates(Question),
    /// Hold back the writes of this host's API server in the moment in which another host moves etcd's leadership. Ends with [`Answer::Done`],
    /// [`Answer::Refused`] or [`Answer::Failed`].
    HoldWrites {
        /// The operator's fencing token.
        fence: Fence,
        /// The member that leads now.
        leader: MemberId,
    },
    /// Reach an end state. The host answers with any number of [`Answer::Progress`], then [`Answer::Outcome`], [`Answer::Refused`], [`Answer::Busy`]
    /// or [`Answer::Failed`].
    Ensure(Box<Request>),
}

/// A response of the host.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// To no call. An idle session with the lock sends it, so that TCP notices an operator who was cut off.
    KeepAlive,
    /// To [`Call::Report`].
    Report(Box<HostReport>),
    /// To [`Call::Logs`]: the text by component.
    Logs(BTreeMap<String, String>),
    /// To [`Call::Images`]: the images that were asked for, each with the cause.
    Images(BTreeMap<String, String>),
    /// To [`Call::Ports`]: the probes that failed.
    Ports(Vec<Probe>),
    /// To [`Call::Check`].
    Check(super::check::CheckReply),
    /// To [`Call::Drill`].
    Drill(DrillReply),
    /// To [`Call::Claim`] and [`Call::Release`]: the current state of the fencing token and the lock.
    Claimed(Box<Fencing>),
    /// To [`Call::Recipient`] and [`Call::Ticket`].
    Recipient(Recipient),
    /// To [`Call::Seal`].
    Sealed(Sealed),
    /// To [`Call::Certificates`].
    Certificates(Reply),
    /// To [`Call::HoldWrites`].
    Done,
    /// A line about the progress. The host has escaped it and limited its length, and the receiver does both again before it shows the line.
    Progress(String),
    /// The action succeeded, or was not needed.
    Outcome(Box<Outcome>),
    /// The fencing token is too old, or a guard refused the action.
    Refused(Box<Refusal>),
    /// An action from an earlier session is still running on this host. Repeat the call later: the host never starts an action twice.
    Busy {
        /// The running action.
        action: String,
        /// How long it has been running, in milliseconds.
        since_ms: u64,
        /// The fencing token with which it was started.
        fence: Fence,
    },
    /// The action failed.
    Failed {
        /// What was expected and what was observed. Several lines if a tool printed something, escaped and limited in length.
        error: String,
    },
}

/// A request that another tool relays to its host, such as configuration management. `quorate node run` reads it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RelayedRequest {
    /// The ticket that the host issued before the observations were collected. The host adds the time since then to all ages.
    pub ticket: Recipient,
    /// The request.
    pub request: Request,
    /// The observations of the request, if several hosts share them and the request itself does not contain them.
    #[serde(rename = "testimony", default, skip_serializing_if = "Option::is_none")]
    pub peer_observations: Option<Observation>,
}

/// The result of an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    /// What differed from the end state before the action. Empty: nothing was changed.
    pub changed: Vec<Difference>,
    /// The host's report after the action.
    pub report: HostReport,
}

/// The first line of `quorate node serve`, which identifies the binary. It is no JSON frame, so that an old or wrong binary can be reported as such.
pub const GREETING: &str = "quorate-node";
