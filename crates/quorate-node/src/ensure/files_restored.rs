//! Writes lost files of a node again, and no others. kubeadm renders them as it does for a new node.

use std::path::Path;

use quorate_kube::Kubeconfig;
use quorate_plan::{
    Permit,
    control_plane::inheritance::KUBELET,
    observation::{FileFault, FileKind},
    state,
};

use super::{Act, TOOL_WITHIN, Work, certificates, control_plane::rendered_nothing, guarded};
use crate::{
    error::ActionError,
    facts::{KUBECONFIGS, LEAVES},
    kubernetes::{
        clients,
        kubeadm::{Extra, Kubeadm},
        kubelet_config,
        manifest::like_peers,
        settings,
    },
    system::{archive_dir::ArchiveDir, durable},
};

impl Act for state::FilesRestored {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let paths = work.paths;
        let mut lost = work.seen.host(work.node)?.broken_files.get()?.clone();
        lost.retain(|path, _| self.files.contains(path));
        let archive = ArchiveDir::new(paths);
        for (path, file) in &lost {
            if file.fault == FileFault::Invalid
                && let Some(place) = archive.take(path)?
            {
                work.progress
                    .say(format!("{path} is archived in {}", place.display()));
            }
        }
        let is_lost = |name: &str| {
            lost.keys()
                .any(|path| paths.at(path) == paths.kubernetes(name))
        };
        let (mut leaves, mut kubeconfigs) = (LEAVES.to_vec(), KUBECONFIGS.to_vec());
        leaves.retain(|leaf| {
            is_lost(&format!("pki/{leaf}.crt")) || is_lost(&format!("pki/{leaf}.key"))
        });
        kubeconfigs.retain(|name| is_lost(name));
        certificates::issue_leaves(work, &self.settings, &self.node, &leaves).await?;
        certificates::issue_kubeconfigs(work, &self.settings, &self.node, &kubeconfigs).await?;
        for (path, file) in &lost {
            let path = paths.at(path);
            match file.kind {
                FileKind::Guard => guarded::install(work).await?,
                FileKind::Manifest => manifest(work, self, &path).await?,
                FileKind::KubeletSettings => kubelet_settings(work, self, &path).await?,
                FileKind::Authority if path == paths.pki("ca.crt") => {
                    let kubeconfig = Kubeconfig::load(&paths.kubernetes("kubelet.conf"))?;
                    durable::write(&path, kubeconfig.ca_pem(), 0o644)?;
                }
                // These are issued above, or come from other steps.
                FileKind::Issued
                | FileKind::Authority
                | FileKind::EtcdManifest
                | FileKind::KubeletCredentials
                | FileKind::KernelSettings
                | FileKind::Component
                | FileKind::Other => {}
            }
        }
        if lost
            .values()
            .any(|file| file.kind == FileKind::KubeletSettings)
        {
            // It may have started without its flags.
            work.systemctl(&["try-restart", "kubelet.service"]).await?;
        }
        Ok(())
    }
}

fn kubeadm<'a>(
    work: &Work<'a>,
    wanted: &state::FilesRestored,
    certificates: Option<&Path>,
) -> Result<Kubeadm<'a>, ActionError> {
    let restarts_soon = work.claim.intent.spec.control_plane.contains_key(work.node);
    let extra = Extra {
        certificates,
        restarts_soon,
        ..Extra::default()
    };
    Kubeadm::new(
        work.paths,
        work.tools,
        &wanted.settings,
        &wanted.node,
        &extra,
        TOOL_WITHIN,
    )
}

async fn manifest(
    work: &Work<'_>,
    wanted: &state::FilesRestored,
    path: &Path,
) -> Result<(), ActionError> {
    let name = &*path.file_stem().unwrap_or_default().to_string_lossy();
    let manifests = kubeadm(work, wanted, None)?
        .manifests(&["control-plane", "all"])
        .await?;
    let text = manifests.get(name).ok_or_else(|| rendered_nothing(name))?;
    let text = match wanted.peers.get(name) {
        Some(common) => like_peers(text, common).ok_or_else(|| rendered_nothing(name))?,
        None => text.clone(),
    };
    settings::write_files(work.paths, &wanted.settings.extra)?;
    settings::record(work.paths, &wanted.settings.extra, &[name])?;
    Ok(durable::write(path, text.as_bytes(), 0o600)?)
}

async fn kubelet_settings(
    work: &Work<'_>,
    wanted: &state::FilesRestored,
    path: &Path,
) -> Result<(), ActionError> {
    // kubeadm would take a worker's ca.crt for an external CA, and demand the certificates of a control plane.
    const NO_CERTIFICATES: &str = "/run/quorate/no-certificates";
    let folder = kubeadm(work, wanted, Some(Path::new(NO_CERTIFICATES)))?
        .dry_run(&["kubelet-start"])
        .await?;
    let bytes = clients::needed(folder.path().join(path.file_name().unwrap_or_default()))?;
    let text = String::from_utf8_lossy(&bytes).replace(NO_CERTIFICATES, &work.paths.pki_folder());
    durable::write(path, text.as_bytes(), 0o644)?;
    if path == work.paths.at(kubelet_config::FILE) {
        let fields = wanted.settings.extra.of(KUBELET).config.own();
        kubelet_config::normalise(work.paths, &fields, &fields)?;
    }
    Ok(())
}
