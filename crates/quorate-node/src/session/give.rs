//! Seals a secret of this host for another host. Start at [`give`].

use std::time::{Duration, Instant};

use quorate_kube::Client;
use quorate_plan::{Sealed, SecretTransfer, control_plane::encryption, guard::admit::Recipient};
use tokio::time::sleep;
use zeroize::Zeroizing;

use crate::{
    ensure::kubelet_serving,
    error::ActionError,
    facts,
    kubernetes::{
        clients,
        token::{self, Token},
    },
    seal::{CA_FILES, CaSet, ClusterCa, EncryptionKeys, JoinToken, SealedUrls, seal},
    system::{
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

/// Time limit for one response of the API.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Maximum time until the controller manager signs `cluster-info` for a new token. It takes a fraction of a second, or some seconds after an
/// election.
const SIGNED_WITHIN: Duration = Duration::from_secs(60);

/// The interval at which the signature is checked.
const POLL: Duration = Duration::from_millis(100);

/// Seals the requested secret for the recipient.
///
/// # Errors
/// If this host does not have the secret, or cannot create it.
pub(crate) async fn give(
    paths: &Paths,
    what: &SecretTransfer,
    to: &Recipient,
) -> Result<Sealed, ActionError> {
    let mark = facts::mark(paths)?;
    if mark.as_ref().map(|mark| &mark.node) != Some(what.from()) {
        return Err(ActionError::because(
            format!("the request is for the secrets of {}", what.from()),
            match mark {
                Some(mark) => format!("this is {}", mark.node),
                None => "this host has no name in a cluster".to_owned(),
            },
            "look at the address of that host in the cluster file",
        ));
    }
    Ok(match what {
        SecretTransfer::CaSet { .. } => seal(&ca_set(paths)?, to)?,
        SecretTransfer::ClusterCa { .. } => {
            let pem = Zeroizing::new(needed(paths, "ca.crt")?);
            seal(&ClusterCa { pem }, to)?
        }
        SecretTransfer::JoinToken { .. } => seal(&join_token(paths).await?, to)?,
        SecretTransfer::EncryptionKeys { .. } => {
            let text = Zeroizing::new(needed(paths, encryption::FILE)?);
            seal(&EncryptionKeys(text), to)?
        }
        SecretTransfer::KubeletCertificate { from, node } => {
            seal(&kubelet_serving::sign(paths, from, node)?, to)?
        }
        SecretTransfer::AlertUrls { .. } => {
            let json = Zeroizing::new(clients::needed(paths.state(facts::monitor::URLS))?);
            seal(&SealedUrls { json }, to)?
        }
    })
}

fn ca_set(paths: &Paths) -> Result<CaSet, ActionError> {
    let mut files = Vec::new();
    for name in CA_FILES {
        files.push((name, Zeroizing::new(needed(paths, name)?)));
    }
    Ok(CaSet { files })
}

fn needed(paths: &Paths, name: &str) -> Result<Vec<u8>, FileError> {
    let path = paths.pki(name);
    durable::read(&path)?
        .ok_or_else(|| FileError::new("read", &path)(std::io::ErrorKind::NotFound.into()))
}

async fn join_token(paths: &Paths) -> Result<JoinToken, ActionError> {
    let ca_hash = facts::public_key_hash(&paths.pki("ca.crt"), &needed(paths, "ca.crt")?)?;
    let manifests = facts::manifests(paths)?;
    let address = clients::apiserver_address(&manifests).ok_or_else(ActionError::no_api_server)?;
    let client = clients::admin(paths, address)?;
    let token = Token::generate()?;
    token
        .publish(&client, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("making a bootstrap token"))?;
    if let Err(err) = signed(&client, token.id()).await {
        // The token would be useless. If it cannot be deleted either, it expires.
        let _ = token::withdraw(&client, token.id(), ANSWER_WITHIN).await;
        return Err(err);
    }
    Ok(JoinToken {
        token: token.reveal().clone(),
        ca_hash,
    })
}

/// Waits until `cluster-info` is signed for the token. A join that starts earlier would wait five seconds more.
async fn signed(client: &Client, id: &str) -> Result<(), ActionError> {
    let path = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    let signature = format!("jws-kubeconfig-{id}");
    let started = Instant::now();
    loop {
        let seen = match client.get(path, ANSWER_WITHIN).await {
            Ok(map) if map["data"][&signature].is_string() => return Ok(()),
            Ok(_) => "cluster-info without it".to_owned(),
            Err(err) => shown::line(&shown::chain(&err)),
        };
        if started.elapsed() >= SIGNED_WITHIN {
            return Err(ActionError::Late {
                what: "the controller manager to sign cluster-info for a new token".to_owned(),
                waited_s: started.elapsed().as_secs(),
                seen,
            });
        }
        sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{seal, testing};

    #[tokio::test]
    async fn the_ca_set_reaches_its_receiver_and_nobody_else() {
        let machine = testing::machine();
        let receiver = seal::Identity::generate();
        let what = SecretTransfer::CaSet {
            from: "cp-1".parse().unwrap(),
        };
        let asked = async || give(&machine.paths, &what, &receiver.recipient()).await;
        let err = asked().await.unwrap_err();
        assert!(err.to_string().contains("no name in a cluster"), "{err}");
        machine.write(
            "/var/lib/quorate/mark.json",
            r#"{"cluster":"demo","node":"cp-1","disposable":true}"#,
        );
        let err = asked().await.unwrap_err();
        assert!(matches!(err, ActionError::File(_)), "{err}");
        for name in CA_FILES {
            machine.write(&format!("/etc/kubernetes/pki/{name}"), name);
        }
        let sealed = asked().await.unwrap();
        let set: CaSet = seal::open(&receiver, &[sealed]).ok().unwrap();
        assert!(
            set.files
                .iter()
                .all(|(name, bytes)| bytes.as_slice() == name.as_bytes())
        );
        let other = SecretTransfer::ClusterCa {
            from: "cp-2".parse().unwrap(),
        };
        let err = give(&machine.paths, &other, &receiver.recipient())
            .await
            .unwrap_err();
        assert!(err.to_string().contains("this is cp-1"), "{err}");
    }
}
