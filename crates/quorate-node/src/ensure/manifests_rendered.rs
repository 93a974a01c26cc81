//! Ensures that kubeadm has rendered this host's static pod manifests as for a join, without installing them. The relevant parts are stored in
//! memory, and compared with the manifests of running control-plane nodes.

use quorate_plan::{Permit, control_plane::pods::STATIC_PODS, observation::DryRun, state};

use super::{Act, TOOL_WITHIN, Work, control_plane::rendered_nothing};
use crate::{
    error::ActionError,
    facts,
    kubernetes::kubeadm::{Extra, Kubeadm},
    system::durable,
};

impl Act for state::ManifestsRendered {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        let extra = Extra::default();
        let kubeadm = Kubeadm::new(work.paths, work.tools, settings, node, &extra, TOOL_WITHIN)?;
        let mut rendered = kubeadm.manifests(&["control-plane", "all"]).await?;
        rendered.extend(kubeadm.manifests(&["etcd", "local"]).await?);
        super::kube_vip::render(work.paths, settings, node)?;
        // Their digests are compared too.
        crate::kubernetes::settings::write_files(work.paths, &settings.extra)?;
        let mut dry_run = DryRun {
            settings: settings.digest(),
            manifests: [].into(),
            // In clusters that Quorate created, all kubelets have the same arguments.
            kubelet: settings.adopted.as_ref().map(|_| settings.kubelet()),
        };
        for name in STATIC_PODS {
            let text = rendered.get(name).ok_or_else(|| rendered_nothing(name))?;
            let manifest = facts::parse_manifest(&work.paths.manifest(name), text)?;
            dry_run.manifests.insert(name.to_owned(), manifest);
        }
        Ok(durable::write_json(
            &work.paths.run(facts::DRY_RUN),
            &dry_run,
        )?)
    }
}
