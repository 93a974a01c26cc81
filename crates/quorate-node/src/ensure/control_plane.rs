//! Ensures that the static pod manifests of API server, controller manager and scheduler exist, as kubeadm renders them.

use quorate_plan::{
    Permit,
    control_plane::{inheritance::KUBELET, pods::KUBERNETES_PODS},
    state,
};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    kubernetes::kubeadm::{Extra, Kubeadm},
    system::durable,
};

impl Act for state::ControlPlane {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        let extra = Extra::default();
        let kubeadm = Kubeadm::new(work.paths, work.tools, settings, node, &extra, TOOL_WITHIN)?;
        let manifests = kubeadm.manifests(&["control-plane", "all"]).await?;
        crate::kubernetes::settings::write_files(work.paths, &settings.extra)?;
        // The kubelet's arguments are among them, because other nodes inherit from one that has an API server.
        let names = [KUBERNETES_PODS.as_slice(), &[KUBELET]].concat();
        crate::kubernetes::settings::record(work.paths, &settings.extra, &names)?;
        super::kube_vip::install(work.paths, settings, node)?;
        for name in KUBERNETES_PODS {
            let text = manifests.get(name).ok_or_else(|| rendered_nothing(name))?;
            durable::write_if_different(&work.paths.manifest(name), text.as_bytes(), 0o600)?;
        }
        Ok(())
    }
}

/// The error for a manifest that is missing although kubeadm succeeded.
pub(super) fn rendered_nothing(name: &str) -> ActionError {
    ActionError::new(
        format!("kubeadm did not render {name}.yaml"),
        "check whether the bundle's kubeadm is the version of the cluster file",
    )
}
