//! Why a drill has no verdict.

use quorate_exec::HostError;
use quorate_kube::KubeError;
use quorate_plan::{NodeName, Refusal};

/// Why a drill did not begin, or did not end. A missed objective is no error: it is in the report.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The cluster has these problems.
    #[error("the cluster is not healthy before the test: {0}")]
    NotHealthy(String),
    /// This cluster cannot have the fault, for this reason.
    #[error("{0}")]
    Inapplicable(String),
    /// The guard or the lock refuses.
    #[error("refused: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Refused(Vec<Refusal>),
    /// A host has failed, or does not respond.
    #[error(transparent)]
    Host(HostError),
    /// A local host could not be stopped or started.
    #[error(transparent)]
    Local(Box<dyn std::error::Error + Send + Sync>),
    /// The fault did not show.
    #[error("the fault had no effect: {0}")]
    NoEffect(String),
    /// The figures would be too good.
    #[error(
        "the fault on {0} ended early, so there is no verdict: a reload of its firewall, a reboot or its timer has removed it"
    )]
    EndedEarly(NodeName),
    /// The fault may still be there.
    #[error(
        "it is unknown whether the fault on {node} is gone; the host reverts it by itself {after_s} s after it began"
    )]
    NotReverted {
        /// The host.
        node: NodeName,
        /// Its timer.
        after_s: u64,
        /// Why it has not confirmed that.
        source: HostError,
    },
    /// Requests of the load fail with this error even without a fault.
    #[error("the load fails before the fault: {0}")]
    NoBaseline(String),
    /// A request to the API failed.
    #[error("failed to {what}")]
    Api {
        /// The failed action.
        what: &'static str,
        /// Why it failed.
        source: Box<KubeError>,
    },
    /// Ctrl-C.
    #[error("interrupted; no fault is left")]
    Interrupted,
}

impl DrillError {
    pub(crate) fn api(what: &'static str) -> impl Fn(KubeError) -> Self {
        move |error| Self::Api {
            what,
            source: Box::new(error),
        }
    }
}

impl From<Refusal> for DrillError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(vec![refusal])
    }
}

impl From<HostError> for DrillError {
    fn from(error: HostError) -> Self {
        match error {
            HostError::Refused { refusal, .. } => (*refusal).into(),
            other => Self::Host(other),
        }
    }
}
