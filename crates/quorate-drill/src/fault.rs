//! Faults, and the trait for providers that can cause them. Start at [`Faults`].

use quorate_plan::NodeName;
use serde::{Deserialize, Serialize};

/// A fault of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fault {
    /// All processes end immediately and the network is gone. The disk cache of the underlying machine is kept.
    PowerLoss,
    /// Every process stops. The kernel of the underlying machine continues to acknowledge packets.
    Freeze,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::PowerLoss => "abrupt stop, disk cache kept",
            Self::Freeze => "freeze",
        })
    }
}

/// Why a fault could not be caused or reverted.
#[derive(Debug, thiserror::Error)]
#[error("failed to {what} {node}")]
pub struct FaultError {
    /// The failed action, such as `cut the power of`.
    pub what: &'static str,
    /// The host.
    pub node: NodeName,
    /// Why it failed.
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// Causes faults on hosts and reverts them.
#[allow(
    async_fn_in_trait,
    reason = "driven on one task; no implementation has to be Send"
)]
pub trait Faults {
    /// Causes a fault on a host.
    ///
    /// # Errors
    /// If that is not possible.
    async fn strike(&self, fault: Fault, node: &NodeName) -> Result<(), FaultError>;

    /// Reverts a fault.
    ///
    /// # Errors
    /// If that is not possible.
    async fn heal(&self, fault: Fault, node: &NodeName) -> Result<(), FaultError>;
}

/// Local hosts: Quorate controls their power and their processes.
impl Faults for quorate_local::Cluster {
    async fn strike(&self, fault: Fault, node: &NodeName) -> Result<(), FaultError> {
        let host = host(node)?;
        match fault {
            Fault::PowerLoss => self
                .power_off(&host)
                .await
                .map_err(failed("cut the power of", node)),
            Fault::Freeze => self.freeze(&host).await.map_err(failed("freeze", node)),
        }
    }

    async fn heal(&self, fault: Fault, node: &NodeName) -> Result<(), FaultError> {
        let host = host(node)?;
        match fault {
            Fault::PowerLoss => self
                .power_on(&host)
                .await
                .map_err(failed("give power back to", node)),
            Fault::Freeze => self.thaw(&host).await.map_err(failed("thaw", node)),
        }
    }
}

fn host(node: &NodeName) -> Result<quorate_local::HostName, FaultError> {
    node.as_str()
        .parse()
        .map_err(|source: quorate_local::BadName| failed("find the local host", node)(source))
}

fn failed<E: std::error::Error + Send + Sync + 'static>(
    what: &'static str,
    node: &NodeName,
) -> impl Fn(E) -> FaultError {
    let node = node.clone();
    move |source| FaultError {
        what,
        node: node.clone(),
        source: Box::new(source),
    }
}
