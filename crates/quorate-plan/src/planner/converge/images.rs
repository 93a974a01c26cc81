//! Decides which images a host needs before it joins, and where they come from. Start at [`Convergence::images`].
//!
//! In a cluster that Quorate created, all images come from the bundle, or with official components from their registries. In other clusters, new nodes run the same images as the existing ones, with
//! the same references: an image from the bundle never gets the reference of another image.

use std::collections::BTreeSet;

use quorate_base::flannel;

use super::Convergence;
use crate::{
    Goal, NodeName, Refusal,
    control_plane::pods::{API_SERVER, STATIC_PODS},
    planner::{backups, draft::Draft},
    primitives::{image::canonical, seen::Missing},
    spec::{Cni, Role},
    state::{self, HostState},
};

impl Convergence<'_> {
    /// The reference of the bundle's image for a role.
    pub(super) fn bundled(&self, role: &str) -> String {
        let images = &self.settings.images;
        images.get(role).cloned().unwrap_or_default()
    }

    /// The image that installs Flannel's CNI plugin, if no bundle does.
    pub(super) fn flannel_plugin(&self) -> Option<String> {
        self.intent
            .bundle
            .images
            .get(flannel::PLUGIN_IMAGE_ROLE)
            .cloned()
    }

    /// Refuses to mix official images and those of a bundle in a cluster that Quorate created: a new node would lack the images of the add-ons.
    pub(super) fn other_image_source(&self) -> Option<Refusal> {
        if self.settings.adopted.is_some() || self.spec.installs_nothing {
            return None;
        }
        let wants_official = self.spec.official().is_some();
        let differs = self.voters.iter().any(|node| {
            let components = self.seen.host(node).and_then(|facts| facts.components.get());
            matches!(components, Ok(Some(installed)) if installed.bundle.is_empty() != wants_official)
        });
        let name = |official| if official { "official" } else { "a bundle" }.to_owned();
        differs.then(|| Refusal::Unchangeable {
            what: "the source of the images".into(),
            is: name(!wants_official),
            wanted: name(wants_official),
        })
    }

    /// # Errors
    /// [`Missing`] if the cluster was created by another tool and the images of its nodes are unknown.
    pub(in crate::planner) fn images(
        &self,
        draft: &Draft,
        node: &NodeName,
        role: Role,
    ) -> Result<Vec<HostState>, Missing> {
        let bundle = &self.intent.bundle;
        let images = |images, of| {
            HostState::Images(state::Images {
                bundle: bundle.id.clone(),
                images,
                of,
            })
        };
        if self.settings.adopted.is_none() {
            let (own, pulled): (BTreeSet<_>, BTreeSet<_>) =
                self.own_images(role).into_iter().partition(|image| {
                    bundle.id.is_empty()
                        || *image != self.bundled("etcd")
                        || bundle.images.get("etcd").is_none_or(|own| own == image)
                });
            let pulled = pulled
                .first()
                .map(|image| state::Images::pulled(image).into());
            return Ok([images(own, None)].into_iter().chain(pulled).collect());
        }
        let mut wanted = BTreeSet::new();
        let source = if self.runs_already(draft, node) {
            None
        } else {
            self.source(node)?
        };
        if let Some(source) = &source {
            wanted = self.images_of(source, node, role)?;
        }
        let has_bundle = self.spec.official().is_none();
        let (mut bundled, others): (BTreeSet<String>, BTreeSet<String>) = wanted
            .into_iter()
            .partition(|image| has_bundle && bundle.images.values().any(|own| own == image));
        // containerd is configured with the bundle's sandbox image.
        bundled.insert(self.bundled("pause"));
        let mut found = vec![images(bundled, None)];
        if !others.is_empty() {
            // Hosts compare these references with containerd's list.
            let stored = others.iter().map(|image| canonical(image)).collect();
            found.push(images(stored, source));
        }
        Ok(found)
    }

    /// The image with `etcdutl` for a control-plane node that takes or restores backups. A bundle has that program.
    pub(super) fn etcdutl(&self, node: &NodeName) -> Option<HostState> {
        self.spec.official()?;
        let of_voter = |voter| {
            Some(
                self.seen
                    .host(voter)
                    .ok()?
                    .manifests
                    .get()
                    .ok()?
                    .get("etcd")?
                    .image
                    .clone(),
            )
        };
        let etcd = match &self.intent.goal {
            Goal::Restore { backup, .. } => backup.manifests.get("etcd")?.image.clone(),
            _ if self.spec.backups.is_none() && self.seen.backup_schedule(self.spec).is_none() => {
                return None;
            }
            _ => self
                .voters
                .iter()
                .find_map(of_voter)
                .unwrap_or_else(|| self.bundled("etcd")),
        };
        backups::etcdutl(self.seen, node, &etcd).map(Into::into)
    }

    fn own_images(&self, role: Role) -> BTreeSet<String> {
        // After the first control-plane node is lost, cluster DNS may be scheduled on any node.
        let mut roles = vec!["kube-proxy", "pause", "coredns"];
        let mut images = BTreeSet::new();
        match self.spec.network.cni {
            Cni::Flannel => {
                roles.push(flannel::IMAGE_ROLE);
                images.extend(self.flannel_plugin());
            }
            Cni::None | Cni::Manifest { .. } => {}
        }
        match role {
            Role::ControlPlane => roles.extend(STATIC_PODS),
            Role::Worker | Role::Balancer => {}
        }
        images.extend(roles.into_iter().map(|role| self.bundled(role)));
        images
    }

    /// Whether the node runs already. Then it has pulled its images, and its kubelet keeps them. A node that is removed first comes back as a new
    /// one.
    fn runs_already(&self, draft: &Draft, node: &NodeName) -> bool {
        let joined = || {
            let facts = self.seen.host(node).ok()?;
            Some(facts.kubeconfigs.get().ok()?.contains_key("kubelet.conf"))
        };
        !draft.to_be_removed.contains(node) && joined().unwrap_or(false)
    }

    /// A control-plane node that serves, other than this one.
    fn source(&self, node: &NodeName) -> Result<Option<NodeName>, Missing> {
        let serves = |other: &&NodeName| {
            let manifests = self
                .seen
                .host(other)
                .and_then(|facts| facts.manifests.get());
            *other != node && manifests.is_ok_and(|manifests| manifests.contains_key(API_SERVER))
        };
        if let Goal::Restore { .. } = self.intent.goal
            && self.voters.is_empty()
        {
            // If no old node is left, the host can only pull them.
            let source = self.spec.control_plane.keys().find(serves);
            return Ok(Some(source.unwrap_or(node).clone()));
        }
        match self.voters.iter().find(serves) {
            Some(source) => Ok(Some(source.clone())),
            None => Err(Missing::not_looked(format!(
                "a control-plane node that has the images for {node}"
            ))),
        }
    }

    /// The images that the host will run: those of `source`, and those in the manifests that kubeadm has rendered for this host, if they differ.
    fn images_of(
        &self,
        source: &NodeName,
        node: &NodeName,
        role: Role,
    ) -> Result<BTreeSet<String>, Missing> {
        if let Goal::Restore { backup, .. } = &self.intent.goal
            && self.voters.is_empty()
        {
            return Ok(backup.images.clone());
        }
        let api = self.seen.api()?;
        let api = api.ok_or_else(|| Missing::not_looked("the cluster's API"))?;
        let mut found = api.node_images.get()?.clone();
        if role == Role::ControlPlane {
            found.extend(self.settings.kube_vip().map(|pod| pod.image.clone()));
            let running = self.seen.host(source)?.manifests.get()?;
            let rendered = self.seen.host(node).and_then(|facts| facts.rendered.get());
            let rendered = rendered.ok().and_then(Option::as_ref);
            let manifests = [Some(running), rendered.map(|dry_run| &dry_run.manifests)];
            for manifests in manifests.into_iter().flatten() {
                let own = STATIC_PODS.iter().filter_map(|file| manifests.get(*file));
                found.extend(own.map(|manifest| manifest.image.clone()));
            }
        }
        Ok(found)
    }
}
