//! Brings the images and packages of a new version to this host, and checks them against its settings. Nothing that runs is changed.

use std::collections::BTreeMap;

use quorate_plan::{
    Permit, Refusal,
    control_plane::pods::{API_SERVER, STATIC_PODS},
    observation::UpgradeRecord,
    primitives::{image::Image, version::Version},
    state,
};

use super::{
    Staged,
    checks::{self, Findings},
    configuration, folder,
    images::get_images,
    kubelet, new_program, runtime, supersedes, takeover,
};
use crate::{
    ensure::{Act, Work, components, node_api, own_node, packages},
    error::ActionError,
    facts::{CONTAINERD, Installed, maintenance::UPGRADE},
    kubernetes::{kubeadm::Kubeadm, yaml},
    system::{durable, shown},
};

impl Act for state::UpgradeStaged {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (paths, intent) = (work.paths, &work.claim.intent);
        let facts = work.seen.host(work.node)?;
        let target = Version::parse(&self.version).ok_or_else(super::not_staged)?;
        let installed = Installed::read(paths)?;
        durable::private_folder(&folder(paths))?;
        let command_line = kubelet::command_line(work).await?;
        let mut staged = Staged {
            is_bundled: !self.pulls,
            kubelet: command_line[0].clone().into(),
            ..Staged::default()
        };
        if intent.spec.official().is_some() {
            let mut found = Findings::default();
            found.attempt(super::unpacked::ensure(work, installed.as_ref(), &staged.kubelet).await);
            judge(work, found)?;
        }
        let client = node_api(work).await?;
        serves(work).await?;
        let config = configuration::read(&client).await?;
        staged.images = wanted_images(self, work, &config, installed.is_some()).await?;

        let mut found = Findings::default();
        let has_images = found.attempt(get_images(work, &staged).await).is_some();
        // Otherwise the kernel would write the new programs later, and stall etcd while another member is stopped.
        crate::ensure::sync::file_system(paths, "/var/lib").await?;
        checks::kubelet(work, &command_line[1..], target, &mut found).await?;
        staged.static_pods = Box::pin(takeover::check(work, target, &mut found)).await?;
        found.attempt(components::same_source(
            installed.as_ref(),
            intent.spec.packages.as_ref(),
        ));
        if installed
            .as_ref()
            .is_none_or(|installed| installed.from_packages)
        {
            if found.attempt(checks::is_packaged(work, &staged.kubelet).await) == Some(true) {
                let own = intent
                    .spec
                    .packages
                    .as_ref()
                    .filter(|_| installed.is_some());
                staged.packages = found
                    .attempt(packages::download(work, own, &self.version).await)
                    .unwrap_or_default();
                if own.is_some() && !staged.packages.is_empty() {
                    let earlier = Staged::read(paths).unwrap_or_default().runtime_packages;
                    match Box::pin(packages::runtime::download(work, &earlier)).await {
                        Ok(wanted) => staged.runtime_packages = wanted,
                        Err(error) => found.risks.push(format!(
                            "containerd and the CNI plugins cannot be updated: {}",
                            shown::chain(&error)
                        )),
                    }
                }
            }
            Box::pin(runtime::stage(work, target, &mut staged, &mut found)).await?;
        }
        if let Some(server) = facts.manifests.get()?.get(API_SERVER) {
            let running = Version::of_image(&server.image)
                .unwrap_or(target)
                .to_string();
            let old = configuration::at_version(&config, &running, &Staged::default())?;
            let new = configuration::at_version(&config, &self.version, &staged)?;
            let new_kubeadm = new_program(work, "kubeadm");
            let has_begun =
                running == self.version || facts.upgrade()?.is_some_and(UpgradeRecord::has_begun);
            let old_kubeadm = if has_begun { &new_kubeadm } else { "kubeadm" };
            staged.old = render(self, work, old_kubeadm, &old).await?;
            staged.new = render(self, work, &new_kubeadm, &new).await?;
            if has_images {
                checks::control_plane(work, &staged, &mut found).await?;
            }
            serves(work).await?;
            checks::removed_apis(&client, target, &mut found).await;
            // All nodes would find the same.
            if intent.spec.control_plane.keys().next() == Some(work.node) {
                checks::webhooks(work, &client, &mut found).await?;
                if !has_begun {
                    found.attempt(super::addons::are_available(work, &client).await);
                }
            }
        }
        judge(work, found)?;

        staged.write(paths)?;
        let earlier = facts.upgrade()?;
        let record = UpgradeRecord {
            version: self.version.clone(),
            bundle: self.bundle.clone(),
            has_upgraded: earlier.is_some_and(|record| record.has_upgraded),
            unverified: earlier.and_then(|record| record.unverified),
            has_lost_etcd: earlier.is_some_and(|record| record.has_lost_etcd),
        };
        Ok(durable::write_json(&paths.state(UPGRADE), &record)?)
    }
}

/// Waits until the API lets this host read its Node. Copying a bundle or importing images can starve an API server until the kubelet restarts it, and a
/// starting one answers `403 Forbidden` until it has read its RBAC rules.
async fn serves(work: &Work<'_>) -> Result<(), ActionError> {
    work.wait_for("the API", super::HEALTHY_WITHIN, || own_node(work))
        .await
        .map(drop)
}

/// Refuses with all findings at once.
fn judge(
    work: &Work<'_>,
    Findings {
        mut blockers,
        mut risks,
    }: Findings,
) -> Result<(), Refusal> {
    let node = work.node.clone();
    let risky = Refusal::UpgradeRisk {
        node: node.clone(),
        risk: risks.join("; "),
    };
    if risky.accepted(&work.claim.intent.accepted) {
        risks.clear();
    }
    if blockers.is_empty() {
        return if risks.is_empty() { Ok(()) } else { Err(risky) };
    }
    blockers.append(&mut risks);
    Err(Refusal::UpgradeBlocked {
        node,
        reason: blockers.join("; "),
    })
}

/// The new images of this node, by component.
async fn wanted_images(
    state: &state::UpgradeStaged,
    work: &Work<'_>,
    config: &str,
    owns_runtime: bool,
) -> Result<BTreeMap<String, String>, ActionError> {
    let bundled = &work.claim.intent.bundle.images;
    let mut images = bundled.clone();
    if state.pulls {
        let config = configuration::at_version(config, &state.version, &Staged::default())?;
        let kubeadm = Kubeadm::with_configuration(
            work.paths,
            work.tools,
            &new_program(work, "kubeadm"),
            &config,
        )?;
        let listed = kubeadm.run(&["config", "images", "list"]).await?;
        images = listed
            .lines()
            .map(|image| (Image::of(image).name.to_owned(), image.to_owned()))
            .collect();
    }
    let is_control_plane = work.claim.intent.spec.control_plane.contains_key(work.node);
    images.retain(|role, _| {
        ["kube-proxy", "coredns"].contains(&role.as_str())
            || (is_control_plane && STATIC_PODS.contains(&role.as_str()))
    });
    if let Some((new, running)) = images
        .get_mut("etcd")
        .zip(work.seen.host(work.node)?.manifests.get()?.get("etcd"))
        && supersedes(&running.image, new)
    {
        new.clone_from(&running.image);
    }
    // Another tool's containerd keeps its sandbox image.
    images.extend(
        bundled
            .get("pause")
            .filter(|_| owns_runtime)
            .map(|image| ("pause".to_owned(), image.clone())),
    );
    Ok(images)
}

/// The manifests that this kubeadm renders for this node.
async fn render(
    state: &state::UpgradeStaged,
    work: &Work<'_>,
    kubeadm: &str,
    config: &str,
) -> Result<BTreeMap<String, String>, ActionError> {
    let api_version = yaml::parse(config).unwrap_or_default()["apiVersion"].take();
    let text = format!(
        "apiVersion: {api_version}\nkind: InitConfiguration\nlocalAPIEndpoint: {{ advertiseAddress: \"{}\" }}\n\
         nodeRegistration: {{ name: \"{}\", criSocket: \"unix://{CONTAINERD}\" }}\n---\n{config}",
        state.node.address, state.node.name
    );
    let kubeadm = Kubeadm::with_configuration(work.paths, work.tools, kubeadm, &text)?;
    let mut rendered = kubeadm.manifests(&["control-plane", "all"]).await?;
    rendered.extend(kubeadm.manifests(&["etcd", "local"]).await?);
    Ok(rendered)
}
