//! The last check, on the host: first the fencing token, then the permit, with a new observation by the host itself. A host only executes what is
//! [`Admitted`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    Observation,
    control_plane::change::{Change, Permit},
    guard::{permit, promotable, resettable, restartable, serves, volume_of_nobody},
    intent::{Acceptance, claim::Fence},
    observation::{Fencing, Receipt},
    refusal::Refusal,
    state::{self, HostState, Needed},
};

/// A request to a host to reach an end state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The operator's fencing token.
    pub fence: Fence,
    /// The end state.
    pub ensure: HostState,
    /// The change of the stage that the end state belongs to.
    pub change: Option<Change>,
    /// Data from other hosts, encrypted for this one.
    pub sealed: Vec<Sealed>,
    /// The receipt of the operator's machine for this host's backup, for [`HostState::BackupOffHost`].
    #[serde(default)]
    pub receipt: Option<Receipt>,
    /// Risks that an operator accepted by name.
    pub accepted: BTreeSet<Acceptance>,
    /// What the operator's machine observed of other hosts, which this host cannot observe itself.
    #[serde(rename = "testimony")]
    pub peer_observations: Observation,
}

/// An armored age file, encrypted for one host's ephemeral recipient. No machine in between can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Sealed(pub String);

/// An age recipient (`age1…`) that a host created for one request. Its private key never leaves the host's memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Recipient(pub String);

/// A request that passed the check of its fencing token and, if it changes the quorum, the guard. Only [`admit`] creates it.
#[derive(Debug)]
#[must_use = "an admitted request is there to be executed"]
#[non_exhaustive]
pub struct Admitted {
    /// The end state.
    pub ensure: HostState,
    /// Data from other hosts, encrypted for this one.
    pub sealed: Vec<Sealed>,
    /// The permit for the change. The code that changes membership takes it by value.
    pub permit: Option<Permit>,
}

/// Admits a request or refuses it. `fencing` is this host's own state; `seen` is the request's observations combined with a new observation by this
/// host.
///
/// # Errors
/// [`Refusal::LockLost`] if this host has received a higher token; [`Refusal::Unpermitted`] if the action changes membership and the request does not
/// have exactly that change; otherwise the refusals of [`permit`].
pub fn admit(request: Request, fencing: &Fencing, seen: &Observation) -> Result<Admitted, Refusal> {
    if request.fence < fencing.highest {
        let holder = fencing.claim.as_ref().map_or_else(
            || "an operation that has ended".to_owned(),
            |claim| claim.operator.to_string(),
        );
        return Err(Refusal::LockLost {
            token: request.fence,
            highest: fencing.highest,
            holder,
        });
    }
    let needed = request.ensure.profile().change;
    let permit = match &request.change {
        None if needed == Needed::None => None,
        Some(change) if needed.covers(change) => Some(permit(seen, change, &request.accepted)?),
        None | Some(_) => {
            return Err(Refusal::Unpermitted {
                action: request.ensure.to_string(),
            });
        }
    };
    if let HostState::Voter(state::Voter { joining_node }) = &request.ensure {
        promotable(seen, joining_node)?;
    }
    if let HostState::Reset(state::Reset { node }) = &request.ensure {
        resettable(seen, node)?;
    }
    if let HostState::EtcdVolume(state::EtcdVolume { node, .. }) = &request.ensure {
        volume_of_nobody(seen, node)?;
    }
    if let HostState::BootstrapArchived(state::BootstrapArchived { bootstrap }) = &request.ensure {
        restartable(seen, &bootstrap.nodes)?;
    }
    if let HostState::Backend(state::Backend { backend, .. }) = &request.ensure {
        serves(seen, backend)?;
    }
    if let HostState::EncryptionPass(step) = &request.ensure {
        super::encryption::may_pass(seen, step)?;
    }
    Ok(Admitted {
        ensure: request.ensure,
        sealed: request.sealed,
        permit,
    })
}
