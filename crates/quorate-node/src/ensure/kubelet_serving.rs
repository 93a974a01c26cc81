//! Gives the kubelet a serving certificate of the cluster's CA.
//!
//! A kubelet without further settings serves `kubelet.crt` and `kubelet.key`, and only creates them if they are missing. Both become links to one
//! file, so that no crash leaves a certificate beside another key.

use std::{net::SocketAddr, time::Duration};

use quorate_base::file::replace_link;
use quorate_plan::{
    NodeName, Permit, Refusal, control_plane::certificates::KUBELET_SERVING, kubeadm::Peer, state,
};
use zeroize::Zeroizing;

use super::{ANSWER_WITHIN, Act, Work, kubelet, static_pods::HEALTHY_WITHIN};
use crate::{
    error::ActionError,
    facts::pki::KUBELET_PAIR,
    kubernetes::{client_certificate, clients},
    seal::KubeletPair,
    system::{
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

const PORT: u16 = 10250;

/// Time for a kubelet to notice the new file. Earlier versions than 1.31 never do.
const RELOADS_WITHIN: Duration = Duration::from_secs(5);

/// Signs the certificate of a kubelet on this host, which is `signer`.
pub(crate) fn sign(
    paths: &Paths,
    signer: &NodeName,
    node: &Peer,
) -> Result<KubeletPair, ActionError> {
    let pem = client_certificate::for_kubelet(paths, node).ok_or_else(|| Refusal::CannotSign {
        node: signer.clone(),
        what: format!("a certificate for the kubelet of {}", node.name),
        why: "it lacks pki/ca.key, or a valid certificate for it".to_owned(),
    })?;
    Ok(KubeletPair(pem))
}

impl Act for state::KubeletServing {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let paths = work.paths;
        let KubeletPair(new) = match work.sealed.is_empty() {
            true => sign(paths, work.node, &self.node)?,
            false => work.open()?,
        };
        let previous = join_files(paths)?;
        durable::write(&paths.at(KUBELET_PAIR), &new, 0o600)?;
        link_files(paths)?;
        let is_served = || serves(paths, &self.node, &new);
        let what = "the kubelet to serve its new certificate";
        let served = async {
            if work
                .wait_for(what, RELOADS_WITHIN, is_served)
                .await
                .is_err()
            {
                kubelet::restart(work, HEALTHY_WITHIN).await?;
            }
            work.wait_for(what, RELOADS_WITHIN, is_served).await
        };
        let Err(error) = served.await else {
            return Ok(());
        };
        // The file would count as served.
        match previous {
            Some(previous) => durable::write(&paths.at(KUBELET_PAIR), &previous, 0o600)?,
            None => own_files(paths)
                .iter()
                .try_for_each(|file| durable::remove(file))?,
        }
        Err(ActionError::because(
            "the kubelet does not serve the certificate of the cluster's CA",
            shown::chain(&error),
            "remove `serverTLSBootstrap` and `tlsCertFile` from its configuration, or `servingCertificates` from the cluster file",
        ))
    }
}

fn own_files(paths: &Paths) -> [std::path::PathBuf; 2] {
    let certificate = paths.at(KUBELET_SERVING);
    [certificate.with_extension("key"), certificate]
}

/// Moves the kubelet's key and certificate into one file, and returns its content. `None`: it has none.
fn join_files(paths: &Paths) -> Result<Option<Zeroizing<Vec<u8>>>, FileError> {
    let [key, certificate] = own_files(paths);
    let pair = match (
        durable::read(&certificate)?,
        durable::read(&key)?.map(Zeroizing::new),
    ) {
        // The key is linked first, so the file has both.
        (Some(_), Some(both))
            if key.is_symlink() && key.read_link().ok() == Some(paths.at(KUBELET_PAIR)) =>
        {
            both
        }
        (Some(certificate), Some(key)) => {
            Zeroizing::new([certificate.as_slice(), b"\n", &key].concat())
        }
        (None, _) | (_, None) => return Ok(None),
    };
    durable::write_if_different(&paths.at(KUBELET_PAIR), &pair, 0o600)?;
    link_files(paths)?;
    Ok(Some(pair))
}

fn link_files(paths: &Paths) -> Result<(), FileError> {
    let pair = paths.at(KUBELET_PAIR);
    for file in own_files(paths) {
        if file.read_link().ok().as_ref() != Some(&pair) {
            replace_link(&file, &pair).map_err(FileError::new("link", &file))?;
        }
    }
    Ok(())
}

/// Verifies the kubelet as the API server does, and checks that it shows the certificate of this pair.
async fn serves(paths: &Paths, node: &Peer, pair: &[u8]) -> Result<(), String> {
    let address = SocketAddr::new(node.address, PORT);
    let client = clients::anonymous(paths.pki("ca.crt"), &format!("https://{address}"), address);
    let client = client.map_err(|error| shown::chain(&error))?;
    let connection = client
        .open(ANSWER_WITHIN)
        .await
        .map_err(|error| shown::chain(&error))?;
    let wanted = quorate_tls::certificates(pair).next().flatten();
    match connection.certificate() == wanted.as_deref() {
        true => Ok(()),
        false => Err("it serves another one".to_owned()),
    }
}
