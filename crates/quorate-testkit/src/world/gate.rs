//! Access to a host: its fencing token, and the secrets that it seals for other hosts. Start at [`World::claim`].

use std::sync::Arc;

use quorate_plan::{
    Claim, Fence, NodeName, Operator, Refusal, Sealed, SecretTransfer,
    control_plane::encryption::Encryption, guard::admit::Recipient, observation::Fencing,
};
use serde::{Deserialize, Serialize};

use super::{
    World,
    act::{ActError, failed},
};

/// A secret that one host seals for another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Parcel {
    to: String,
    what: Contents,
}

/// The contents of a [`Parcel`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Contents {
    CaSet { authority: String },
    ClusterCa { ca: String },
    JoinToken { id: String, ca: String },
    EncryptionKeys(Encryption),
    KubeletCertificate,
    AlertUrls,
}

/// The cluster CA of a CA set.
pub(super) fn cluster_ca(authority: &str) -> String {
    format!("ca of {authority}")
}

impl World {
    /// The fencing state that a host reports.
    pub fn fencing(&self, node: &NodeName) -> Fencing {
        let machine = self.machine(node);
        Fencing {
            highest: machine.disk.fence,
            claim: machine.disk.claim.as_deref().cloned(),
            connected: machine.memory.connected,
        }
    }

    /// An operator claims a host with a fencing token.
    ///
    /// # Errors
    /// If the host has received a higher token, or if another operation is running here that this operator may not take over.
    pub fn claim(&mut self, node: &NodeName, claim: &Claim) -> Result<Fencing, ActError> {
        if !self.machine(node).answers() {
            return Err(ActError::Gone);
        }
        let fencing = self.fencing(node);
        if claim.fence < fencing.highest {
            return Err(Self::superseded(&fencing, claim.fence).into());
        }
        match &fencing.claim {
            // The same run again, possibly over a new connection.
            Some(held) if held.operator == claim.operator => {}
            _ if claim.fence == fencing.highest => {
                return Err(Self::superseded(&fencing, claim.fence).into());
            }
            // Another operator may finish this operation, but may not start a different one over it.
            Some(held) => {
                let own = (&held.operator.user, &held.operator.machine)
                    == (&claim.operator.user, &claim.operator.machine);
                if fencing.connected || !(own || held.intent.yields_to(&claim.intent)) {
                    return Err(Refusal::OperationInProgress {
                        holder: held.operator.to_string(),
                        goal: held.intent.goal.to_string(),
                        hosts: [node.clone()].into(),
                    }
                    .into());
                }
            }
            None => {}
        }
        let machine = self.machine_mut(node);
        machine.disk.fence = claim.fence;
        machine.disk.claim = Some(Arc::new(claim.clone()));
        machine.memory.connected = true;
        Ok(self.fencing(node))
    }

    /// An operator releases its claim on a host.
    ///
    /// # Errors
    /// If the claim belongs to another operation.
    pub fn release(&mut self, node: &NodeName, fence: Fence) -> Result<(), ActError> {
        if !self.machine(node).answers() {
            return Err(ActError::Gone);
        }
        let fencing = self.fencing(node);
        let own = match &fencing.claim {
            Some(claim) => claim.fence == fence,
            None => fencing.highest == fence,
        };
        if !own {
            return Err(Self::superseded(&fencing, fence).into());
        }
        let machine = self.machine_mut(node);
        machine.disk.claim = None;
        machine.memory.connected = false;
        Ok(())
    }

    /// The operator's connections close, and the hosts notice it.
    pub fn hang_up(&mut self, operator: &Operator) {
        for machine in self.machines.values_mut() {
            let claim = machine.disk.claim.as_ref();
            if machine.memory.connected && claim.is_some_and(|claim| claim.operator == *operator) {
                Arc::make_mut(machine).memory.connected = false;
            }
        }
    }

    pub(super) fn superseded(fencing: &Fencing, token: Fence) -> Refusal {
        Refusal::LockLost {
            token,
            highest: fencing.highest,
            holder: fencing.claim.as_ref().map_or_else(
                || "an operation that has ended".into(),
                |claim| claim.operator.to_string(),
            ),
        }
    }

    /// A host creates a recipient, for which other hosts will seal secrets.
    ///
    /// # Errors
    /// If the host does not respond.
    pub fn recipient(&mut self, node: &NodeName) -> Result<Recipient, ActError> {
        let machine = self.machine_mut(node);
        if !machine.answers() {
            return Err(ActError::Gone);
        }
        machine.memory.recipients += 1;
        let (boot, number) = (machine.boots, machine.memory.recipients);
        Ok(Recipient(format!("{node}/boot {boot}/{number}")))
    }

    /// The host `what.from()` seals a secret for another host.
    ///
    /// # Errors
    /// If the host does not have the secret, or has received a higher token.
    pub fn seal(
        &mut self,
        fence: Fence,
        what: &SecretTransfer,
        to: &Recipient,
    ) -> Result<Sealed, ActError> {
        let from = what.from();
        let machine = self.machine(from);
        if !machine.answers() {
            return Err(ActError::Gone);
        }
        let fencing = self.fencing(from);
        if fence < fencing.highest {
            return Err(Self::superseded(&fencing, fence).into());
        }
        let authority = machine.disk.pki.authority.clone();
        let authority = authority.ok_or_else(|| failed(format!("{from} has no CA set")))?;
        let contents = match what {
            SecretTransfer::CaSet { .. } => Contents::CaSet { authority },
            SecretTransfer::ClusterCa { .. } => Contents::ClusterCa {
                ca: cluster_ca(&authority),
            },
            SecretTransfer::EncryptionKeys { .. } => {
                let own = machine.disk.pki.encryption.clone();
                Contents::EncryptionKeys(
                    *own.ok_or_else(|| failed(format!("{from} has no encryption keys")))?,
                )
            }
            SecretTransfer::KubeletCertificate { .. } => Contents::KubeletCertificate,
            SecretTransfer::AlertUrls { .. } => Contents::AlertUrls,
            SecretTransfer::JoinToken { .. } => {
                let kube = self
                    .kube_mut(from)
                    .ok_or_else(|| failed(format!("{from}: its API is not ready")))?;
                if kube.cluster_info.is_none() {
                    return Err(failed("cluster-info is not published"));
                }
                kube.tokens_made += 1;
                let id = format!("t{:05}", kube.tokens_made);
                kube.tokens.insert(id.clone());
                Contents::JoinToken {
                    id,
                    ca: cluster_ca(&authority),
                }
            }
        };
        let parcel = Parcel {
            to: to.0.clone(),
            what: contents,
        };
        let text = serde_json::to_string(&parcel).expect("plain data has a JSON form");
        Ok(Sealed(text))
    }

    /// Opens a secret that was sealed for this host since its last boot.
    pub(super) fn open(
        &self,
        node: &NodeName,
        sealed: &[Sealed],
    ) -> Result<Option<Contents>, ActError> {
        let Some(Sealed(text)) = sealed.first() else {
            return Ok(None);
        };
        let parcel: Parcel =
            serde_json::from_str(text).map_err(|_| failed("what was handed over is damaged"))?;
        let boot = format!("{node}/boot {}/", self.machine(node).boots);
        if parcel.to.starts_with(&boot) {
            Ok(Some(parcel.what))
        } else {
            Err(failed("what was handed over is not sealed to this host"))
        }
    }
}
