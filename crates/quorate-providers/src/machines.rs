//! The machines of a cluster: existing ones, or local hosts on this machine. Start at [`Machines`].

use std::collections::BTreeMap;

use quorate_exec::{Infra, InfraError};
use quorate_plan::{
    InfraState, NodeName, Seen,
    observation::{InfraView, Target},
};

use crate::nlb::Nlb;

/// The provider of a cluster's machines.
#[derive(Debug)]
pub enum Machines {
    /// The machines exist, and Quorate does not manage them.
    Given,
    /// The machines exist. Quorate manages the targets of the Network Load Balancer in front of them.
    BehindNlb(Box<Nlb>),
    /// Local hosts on this machine. Boxed because this variant is much larger than the others.
    #[cfg(all(target_os = "linux", feature = "local"))]
    Local(Box<crate::LocalMachines>),
}

impl Infra for Machines {
    async fn observe(&self) -> BTreeMap<NodeName, Seen<InfraView>> {
        match self {
            Self::Given | Self::BehindNlb(_) => BTreeMap::new(),
            #[cfg(all(target_os = "linux", feature = "local"))]
            Self::Local(local) => local.observe().await,
        }
    }

    async fn targets(&self) -> BTreeMap<NodeName, Seen<Target>> {
        match self {
            Self::Given => BTreeMap::new(),
            #[cfg(all(target_os = "linux", feature = "local"))]
            Self::Local(local) => local.targets().await,
            Self::BehindNlb(nlb) => nlb.targets().await,
        }
    }

    #[cfg_attr(
        not(all(target_os = "linux", feature = "local")),
        expect(unused_variables, reason = "only local hosts report progress")
    )]
    async fn ensure(
        &self,
        what: &InfraState,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), InfraError> {
        match self {
            Self::Given => Err(given(what)),
            Self::BehindNlb(nlb) => nlb.ensure(what).await,
            #[cfg(all(target_os = "linux", feature = "local"))]
            Self::Local(local) => local.ensure(what, progress).await,
        }
    }
}

/// The error for a request to create or stop an existing machine.
pub(crate) fn given(what: &InfraState) -> InfraError {
    InfraError {
        what: format!("making {}", what.node()),
        detail: "this provider uses existing hosts and cannot create machines".into(),
    }
}
