//! Gives nodes the encryption keys, signed certificates for their kubelets, and hardened files. Start at [`Convergence::secure`].

use std::collections::BTreeSet;

use super::Convergence;
use crate::{
    Goal, Missing, NodeName, Observation, Reason, Refusal, SecretTransfer, Spec, Step,
    control_plane::{certificates::KUBERNETES, inheritance::KUBELET, pods::API_SERVER},
    derived::encryption,
    planner::draft::Draft,
    state,
};

/// Whether Quorate has signed the serving certificate of this node's kubelet.
pub(in crate::planner) fn is_signed(seen: &Observation, node: &NodeName) -> bool {
    let pki = seen.host(node).and_then(|facts| facts.pki.get());
    pki.is_ok_and(|pki| pki.kubelet_serving.is_some())
}

/// The step for the serving certificate of a kubelet. A control-plane node signs its own, and `signer` that of a worker.
pub(in crate::planner) fn signed(
    spec: &Spec,
    signer: &NodeName,
    node: &NodeName,
    within_days: u32,
) -> Option<Step> {
    let peer = spec.peer(node)?;
    let transfer = SecretTransfer::KubeletCertificate {
        from: signer.clone(),
        node: peer.clone(),
    };
    let state = state::KubeletServing {
        node: peer,
        within_days,
    };
    Some(Step {
        secret_transfer: spec.workers.contains_key(node).then_some(transfer),
        ..Step::on_host(node, state.into(), Reason::Secures)
    })
}

/// The step that gives a host the encryption keys of another one, or new ones.
pub(in crate::planner) fn keys_copied(
    node: &NodeName,
    of: Option<&NodeName>,
    because: Reason,
) -> Step {
    let copied = state::EncryptionCopied { of: of.cloned() };
    Step {
        secret_transfer: of
            .cloned()
            .map(|from| SecretTransfer::EncryptionKeys { from }),
        ..Step::on_host(node, copied.into(), because)
    }
}

impl Convergence<'_> {
    /// Signs the certificates of these nodes' kubelets and hardens their files, if the cluster has that.
    pub(in crate::planner) fn secure<'n>(
        &self,
        draft: &mut Draft,
        signer: &NodeName,
        nodes: impl IntoIterator<Item = &'n NodeName>,
    ) {
        let Self { spec, seen, .. } = self;
        // The API servers may verify all kubelets, whatever this file says.
        let signs = spec.settings.signs_kubelets
            || spec.control_plane.keys().any(|node| is_signed(seen, node));
        let mut steps = Vec::new();
        for node in nodes {
            let step = signed(spec, signer, node, 0).filter(|_| signs);
            let step = draft.open(seen, Vec::from_iter(step)).pop();
            let signer = if spec.workers.contains_key(node) {
                signer
            } else {
                node
            };
            let pki = seen.host(signer).and_then(|facts| facts.pki.get());
            if !pki.is_ok_and(|pki| pki.missing.contains(KUBERNETES.key)) {
                steps.extend(step);
            } else if step.is_some()
                && matches!(self.intent.goal, Goal::Converge | Goal::Tune { .. })
            {
                draft.refuse(Refusal::CannotSign {
                    node: signer.clone(),
                    what: format!("a certificate for the kubelet of {node}"),
                    why: format!("it lacks {}", KUBERNETES.key),
                });
            }
            let hardened = self.host(node, state::Hardened {}.into(), Reason::Secures);
            steps.extend(spec.settings.hardens.then_some(hardened));
        }
        steps.retain(|step| !draft.plans(step));
        draft.stage(seen, "Secure the kubelets", None, steps);
    }

    /// Gives the initial members of an encrypted cluster its first key.
    pub(super) fn create_key(&self, draft: &mut Draft, nodes: &BTreeSet<NodeName>) {
        let has_key = |node: &&NodeName| {
            let pki = self.seen.host(node).and_then(|facts| facts.pki.get());
            pki.is_ok_and(|pki| pki.encryption.is_some())
        };
        let source = nodes.iter().find(has_key).or(nodes.first());
        let Some(source) = source.filter(|_| self.settings.by_hand.managed_encryption().is_some())
        else {
            return;
        };
        let created = vec![keys_copied(source, None, Reason::Secures)];
        draft.stage(self.seen, "Create the encryption key", None, created);
        self.copy_keys_of(draft, source, nodes.iter().filter(|node| *node != source));
    }

    /// Gives joining nodes the encryption keys. Those of any API server are right, also during a rotation.
    pub(super) fn copy_keys(&self, draft: &mut Draft, joining_nodes: &[NodeName]) {
        let Self { spec, seen, .. } = self;
        let serving = spec
            .control_plane
            .keys()
            .filter(|node| !joining_nodes.contains(node));
        let Some(source) = encryption::source(seen, serving.clone()).or_else(|| {
            // In a serial bootstrap, the first node has yet to start.
            let is_new =
                self.bootstrap.is_some() && self.settings.by_hand.managed_encryption().is_some();
            serving.clone().next().filter(|_| is_new)
        }) else {
            return;
        };
        let is_empty = |node: &&NodeName| {
            draft.to_be_removed.contains(*node) || encryption::api_server(seen, node).is_none()
        };
        let nodes = Vec::from_iter(joining_nodes.iter().filter(is_empty));
        self.copy_keys_of(draft, source, nodes);
    }

    fn copy_keys_of<'n>(
        &self,
        draft: &mut Draft,
        source: &NodeName,
        nodes: impl IntoIterator<Item = &'n NodeName>,
    ) {
        let steps = nodes
            .into_iter()
            .map(|node| keys_copied(node, Some(source), Reason::Secures));
        let steps = steps.filter(|step| !draft.plans(step)).collect();
        draft.stage(self.seen, "Copy the encryption keys", None, steps);
    }

    /// Refuses arguments with which the API servers could not reach all kubelets. Those that the cluster runs with already are its owner's choice.
    pub(in crate::planner) fn keeps_logs_working(&self) -> Result<(), Refusal> {
        const VERIFIES: &str = "kubelet-certificate-authority";
        const REQUESTS: &str = "rotate-server-certificates";
        const INSTEAD: &str = "write `kubelet: { servingCertificates: true }`";
        let Self { spec, seen, .. } = self;
        let is_new = |component, name: &str| {
            let has_it = |node| {
                let own = seen.host(node).and_then(|facts| facts.maintenance.get());
                own.is_ok_and(|own| own.settings.of(component).arguments.contains_key(name))
            };
            let values = spec.settings.components.of(component).arguments.get(name);
            values.is_some_and(|values| {
                values
                    .iter()
                    .any(|value| !["", "false"].contains(&value.as_str()))
            }) && !spec.control_plane.keys().any(has_it)
        };
        let unsigned = || {
            let nodes = seen.api().ok()??.nodes.get().ok()?;
            let is_named = |name, addresses: &BTreeSet<_>| {
                let own = spec.peer(name);
                own.is_some_and(|own| addresses.is_empty() || addresses.contains(&own.address))
            };
            nodes
                .iter()
                .find(|(name, node)| !is_named(name, &node.addresses))
        };
        let (argument, why) = if is_new(KUBELET, REQUESTS) {
            (
                REQUESTS,
                format!("nothing approves the kubelets' requests; {INSTEAD} instead"),
            )
        } else if !is_new(API_SERVER, VERIFIES) {
            return Ok(());
        } else if !spec.settings.signs_kubelets {
            (
                VERIFIES,
                format!("the kubelets sign their certificates themselves; also {INSTEAD}"),
            )
        } else if let Some((node, _)) = unsigned() {
            (
                VERIFIES,
                format!("the cluster file lacks {node} or its address, so it gets no certificate"),
            )
        } else {
            return Ok(());
        };
        let first = spec.control_plane.keys().next();
        let refusal = Refusal::BreaksLogs {
            node: first
                .ok_or_else(|| Missing::not_looked("a control-plane node"))?
                .clone(),
            argument: argument.to_owned(),
            why,
        };
        match refusal.accepted(&self.intent.accepted) {
            true => Ok(()),
            false => Err(refusal),
        }
    }
}
