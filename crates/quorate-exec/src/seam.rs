//! The interfaces between the runner and the outside: hosts, machines and the cloud's load balancer.

use std::collections::BTreeMap;

use quorate_plan::{
    Claim, Fence, HostState, InfraState, MemberId, NodeName, Operator, Refusal, Request, Sealed,
    SecretTransfer, Seen,
    control_plane::certificates::{Question, Reply},
    drill::{DrillCall, DrillReply},
    guard::admit::Recipient,
    observation::{Fencing, HostReport, InfraView, Receipt, Target},
    protocol::check::{CheckCall, CheckReply},
    protocol::wire::{ImageQuestion, Outcome, PortQuestion},
    spec::ports::Probe,
};

pub use quorate_plan::observation::Look;

use crate::{identity, observe::Looks};

/// Data that another program needs in order to relay a request to a host.
#[derive(Clone, Debug)]
pub struct Ticket {
    /// The host's public key for encrypted secrets. It remains valid after the session.
    pub recipient: Recipient,
    /// For [`HostState::BackupOffHost`]: the receipt of the host's backup on this machine.
    pub receipt: Option<Receipt>,
}

/// The hosts of one cluster, each with its own connection.
///
/// Implementations do not repeat a request. A failed observation returns [`Seen::Unknown`], and the caller decides how to continue. For a host that
/// counts as down, that may be the result of a recent attempt to connect.
#[allow(
    async_fn_in_trait,
    reason = "driven on one task; no adapter has to be Send"
)]
pub trait Hosts {
    /// Reads all facts of a host in one round trip. The implementation sets the time limit.
    async fn report(&self, on: &NodeName) -> Seen<HostReport>;

    /// Reads the recent logs of a host's components, by name and without secrets.
    ///
    /// # Errors
    /// If the host does not respond.
    async fn logs(&self, on: &NodeName) -> Result<BTreeMap<String, String>, HostError>;

    /// Returns the images that the question asks for, each with the cause or its ID. The implementation sets the time limit.
    async fn ask_about_images(
        &self,
        on: &NodeName,
        question: ImageQuestion,
    ) -> Seen<BTreeMap<String, String>>;

    /// Tests ports, and returns the probes that failed.
    ///
    /// # Errors
    /// If the host does not respond.
    async fn probe(&self, on: &NodeName, question: PortQuestion) -> Result<Vec<Probe>, HostError>;

    /// Lets a host take part in a check. The implementation sets the time limit.
    ///
    /// # Errors
    /// If the host fails or does not respond.
    async fn check(&self, on: &NodeName, call: CheckCall) -> Result<CheckReply, HostError>;

    /// Takes the lock on a host.
    ///
    /// # Errors
    /// [`HostError::Refused`] if another operation is running or the token is not the highest.
    async fn claim(&self, on: &NodeName, claim: &Claim) -> Result<Fencing, HostError>;

    /// Releases the lock on a host.
    ///
    /// # Errors
    /// [`HostError::Refused`] if another operator holds it.
    async fn release(&self, on: &NodeName, fence: Fence) -> Result<(), HostError>;

    /// Gets a temporary public key of a host. Other hosts encrypt secrets for it in this session.
    ///
    /// # Errors
    /// If the host does not respond.
    async fn recipient(&self, on: &NodeName) -> Result<Recipient, HostError>;

    /// Prepares a host for a request that another program relays, and returns the data for it. Uploads the bundle files that the host needs for the
    /// request, and downloads the backup that the request relies on.
    ///
    /// # Errors
    /// If the host does not respond, or does not accept a file.
    async fn ticket(&self, on: &NodeName, ensure: &HostState) -> Result<Ticket, HostError>;

    /// Lets the host `what.from()` encrypt a secret for another host.
    ///
    /// # Errors
    /// If that host refuses, fails or does not respond.
    async fn seal(
        &self,
        fence: Fence,
        what: &SecretTransfer,
        to: &Recipient,
    ) -> Result<Sealed, HostError>;

    /// Lets a host create signing requests, or check signed certificates. It needs no lock, because nothing changes.
    ///
    /// # Errors
    /// If the host fails or does not respond.
    async fn certificates(&self, on: &NodeName, question: &Question) -> Result<Reply, HostError>;

    /// Lets a follower's host hold back its API server's writes in the moment in which `leader` hands over etcd's leadership. Returns after that.
    ///
    /// # Errors
    /// If the host refuses, fails or does not respond.
    async fn hold_writes(
        &self,
        on: &NodeName,
        fence: Fence,
        leader: MemberId,
    ) -> Result<(), HostError>;

    /// Brings a host into an end state, and uploads missing files of the bundle. `progress` receives a line now and then.
    ///
    /// # Errors
    /// If the host refuses, is busy, fails, or no longer responds. In the last case the action may still be running there.
    async fn ensure(
        &self,
        on: &NodeName,
        request: Request,
        progress: &mut dyn FnMut(String),
    ) -> Result<Outcome, HostError>;
}

/// Hosts that can take part in a drill.
#[allow(
    async_fn_in_trait,
    reason = "driven on one task; no adapter has to be Send"
)]
pub trait DrillHosts: Hosts {
    /// Sends a request.
    ///
    /// # Errors
    /// If the host refuses, fails or does not respond. In the last case a fault may be in effect.
    async fn drill(&self, on: &NodeName, call: DrillCall) -> Result<DrillReply, HostError>;

    /// Closes the connections to a host that has restarted.
    async fn disconnect(&self, on: &NodeName);
}

/// The machines of the hosts, and the cloud's load balancer.
#[allow(
    async_fn_in_trait,
    reason = "driven on one task; no adapter has to be Send"
)]
pub trait Infra {
    /// Observes every machine that this provider creates. Empty for existing hosts.
    async fn observe(&self) -> BTreeMap<NodeName, Seen<InfraView>>;

    /// Reads the state of every control-plane node that is or may become a target of the cloud's load balancer. The implementation sets the time
    /// limit. Empty if there is no such load balancer.
    async fn targets(&self) -> BTreeMap<NodeName, Seen<Target>>;

    /// Brings a machine or a target into an end state.
    ///
    /// # Errors
    /// If the provider fails.
    async fn ensure(
        &self,
        what: &InfraState,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), InfraError>;
}

/// Everything that a run acts on.
#[derive(Debug)]
pub struct Environment<H, I> {
    /// The hosts.
    pub hosts: H,
    /// The machines of the hosts.
    pub infra: I,
    /// The operator, without a run.
    operator: Operator,
    /// How often each host was observed, by all plans and runs of this process.
    pub(crate) looks: Looks,
}

impl<H, I> Environment<H, I> {
    /// Starts without observations. The operator is this process.
    pub fn new(hosts: H, infra: I) -> Self {
        Self::of(identity::operator(""), hosts, infra)
    }

    /// Like [`Environment::new`], for another operator.
    pub fn of(operator: Operator, hosts: H, infra: I) -> Self {
        Self {
            hosts,
            infra,
            operator,
            looks: Looks::default(),
        }
    }

    /// The operator of the run with this ID.
    pub fn operator(&self, run: &str) -> Operator {
        Operator {
            run: run.to_owned(),
            ..self.operator.clone()
        }
    }
}

/// Why a host did not do what was requested.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The host, or the guard on it, refused.
    #[error("{node} refuses")]
    Refused {
        /// The host.
        node: NodeName,
        /// Why.
        refusal: Box<Refusal>,
    },
    /// An action of an earlier session is still running there.
    #[error("{node} has been busy with `{action}` for {since_ms} ms (token {fence})")]
    Busy {
        /// The host.
        node: NodeName,
        /// The running action.
        action: String,
        /// For how long, in milliseconds.
        since_ms: u64,
        /// The fencing token of the session that started it.
        fence: Fence,
    },
    /// The action failed on the host.
    #[error("{node}: {error}")]
    Failed {
        /// The host.
        node: NodeName,
        /// The expected and actual state, escaped and shortened.
        error: String,
    },
    /// The host did not respond. It is unknown whether the action ran.
    #[error("{node} does not answer: {detail}")]
    Unreachable {
        /// The host.
        node: NodeName,
        /// One line, escaped and shortened.
        detail: String,
    },
}

/// Why the provider did not do what was requested.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {detail}")]
pub struct InfraError {
    /// The requested action.
    pub what: String,
    /// The expected and actual state.
    pub detail: String,
}
