//! Gives a kubelet a new certificate if its own has expired or is lost. The old files are archived.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_plan::{Permit, state};
use zeroize::Zeroizing;

use super::{Act, TOOL_WITHIN, Work, authority, kubelet, kubelet_exits};
use crate::{
    error::ActionError,
    facts::{
        self,
        broken_files::{BOOTSTRAP_KUBECONFIG, KUBELET_CERTIFICATE},
    },
    kubernetes::{
        clients,
        kubeadm::{Extra, Kubeadm, Private},
        servers,
    },
    seal::JoinToken,
    system::{archive_dir::ArchiveDir, durable, shown},
};

const KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";

impl Act for state::KubeletCredentials {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let spec = &work.claim.intent.spec;
        let server = work
            .seen
            .host(work.node)?
            .kubeconfigs
            .get()?
            .get("kubelet.conf");
        if spec.control_plane.contains_key(work.node) {
            return issue(work, server.map(String::as_str)).await;
        }
        request(
            work,
            server.unwrap_or(&format!("https://{}", spec.endpoint)),
        )
        .await
    }
}

/// Issues it with the CA on this host, which needs no API server. The kubelet keeps its server.
async fn issue(work: &Work<'_>, server: Option<&str>) -> Result<(), ActionError> {
    let paths = work.paths;
    let (settings, node) = authority::settings(work)?;
    let folder = Private::folder(paths, "kubelet")?;
    Kubeadm::new(
        paths,
        work.tools,
        &settings,
        &node,
        &Extra::default(),
        TOOL_WITHIN,
    )?
    .phase_with(
        &["kubeconfig", "kubelet"],
        &[("--kubeconfig-dir", folder.path())],
    )
    .await?;
    let mut new = Zeroizing::new(clients::needed(folder.path().join("kubelet.conf"))?);
    if let Some(server) = server {
        let pointed =
            servers::pointed_at(&String::from_utf8_lossy(&new), server).ok_or_else(|| {
                durable::FileError::senseless(
                    &paths.at(KUBECONFIG),
                    "kubeadm has written no server",
                )
            })?;
        new = Zeroizing::new(pointed.as_bytes().to_vec());
    }
    archive_old(work)?;
    durable::write(&paths.at(KUBECONFIG), &new, 0o600)?;
    kubelet::rotating(paths)?;
    work.systemctl(&["restart", "kubelet.service"]).await
}

/// Lets the kubelet request it with a bootstrap token, as during its join.
async fn request(work: &Work<'_>, server: &str) -> Result<(), ActionError> {
    let paths = work.paths;
    let token: JoinToken = work.open()?;
    let ca = clients::needed(paths.pki("ca.crt"))?;
    if facts::public_key_hash(Path::new("ca.crt"), &ca)? != token.ca_hash {
        return Err(ActionError::new(
            "this host trusts another CA than the cluster's",
            "check whether this host belongs to this cluster",
        ));
    }
    let text = Zeroizing::new(format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: bootstrap\n\
         clusters: [{{ name: cluster, cluster: {{ server: {server:?}, certificate-authority-data: {:?} }} }}]\n\
         contexts: [{{ name: bootstrap, context: {{ cluster: cluster, user: bootstrap }} }}]\n\
         users: [{{ name: bootstrap, user: {{ token: {:?} }} }}]\n",
        STANDARD.encode(ca),
        token.token.as_str()
    ));
    work.systemctl(&["stop", "kubelet.service"]).await?;
    durable::write(&paths.at(BOOTSTRAP_KUBECONFIG), text.as_bytes(), 0o600)?;
    archive_old(work)?;
    kubelet_exits::unless_they_last(work, kubelet::start(work)).await?;
    let issued = work.wait("the kubelet's new certificate", || async {
        let found = facts::kubeconfig_certificate(paths, "kubelet.conf")
            .map_err(|error| shown::chain(&error))?;
        found
            .map(drop)
            .ok_or_else(|| "it has none yet: see `kubectl get csr`".to_owned())
    });
    kubelet_exits::unless_they_last(work, issued).await?;
    Ok(durable::remove(&paths.at(BOOTSTRAP_KUBECONFIG))?)
}

fn archive_old(work: &Work<'_>) -> Result<(), ActionError> {
    let archive = ArchiveDir::new(work.paths);
    for path in [KUBELET_CERTIFICATE, KUBECONFIG] {
        archive.take(path)?;
    }
    Ok(())
}
