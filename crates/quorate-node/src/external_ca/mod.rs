//! Certificates whose CA has no key on this host: requests for them, checks of the signed ones, and their installation. Start at [`reply`].
//!
//! A request is for the key that the certificate already has. So the host stores nothing between request and installation, and one rename replaces a
//! certificate: no component can read a key and a certificate that do not match.

mod check;
mod leaf;
mod request;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, path::PathBuf};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use quorate_base::sha256::Sha256;
use quorate_plan::{
    Refusal,
    control_plane::{
        certificates::{KUBELET, Question, Reply, SERVING, SignedCertificate, signable, stem},
        pods::CONTROLLER_MANAGER,
    },
    state::CertificatesInstalled,
};
use quorate_tls::to_pem;
use rustls_pki_types::CertificateDer;

use crate::{
    error::ActionError,
    facts,
    kubernetes::clients,
    system::{durable, paths::Paths, shown},
    utc,
};
use leaf::Leaf;

/// The kubeconfig whose change restarts the controller manager.
const CONTROLLER_MANAGER_CONF: &str = "controller-manager.conf";

/// Creates requests, or checks signed certificates. Changes nothing.
///
/// # Errors
/// If a certificate or a key of this host cannot be used.
pub(crate) fn reply(paths: &Paths, question: &Question) -> Result<Reply, ActionError> {
    let mut reply = Reply::default();
    let unsigned = facts::pki::look(paths)?.unsigned;
    for (file, ca) in signable() {
        let external =
            !paths.kubernetes(ca.key).exists() && (file != KUBELET || unsigned.contains(file));
        let offered = question.signed.as_ref().and_then(|signed| signed.get(file));
        if !external && offered.is_none() {
            continue;
        }
        let Some(mut leaf) = Leaf::read(paths, file)? else {
            if offered.is_some() {
                let why = "the host has no such certificate".to_owned();
                reply.rejected.insert(file.to_owned(), why);
            }
            continue;
        };
        if file == SERVING {
            leaf.current.sans.extend(question.sans.iter().cloned());
        }
        if question.signed.is_none() {
            reply.requests.insert(file.into(), request::create(&leaf)?);
            continue;
        }
        let checked = match offered {
            Some(offered) => decoded(offered).and_then(|chain| {
                let trusted = durable::read(&paths.kubernetes(ca.certificate));
                let trusted = trusted.map_err(|error| shown::chain(&error))?;
                let trusted = quorate_tls::certificates(&trusted.unwrap_or_default())
                    .next()
                    .flatten()
                    .ok_or_else(|| {
                        format!("the host has no CA certificate in {}", ca.certificate)
                    })?;
                check::signed(&leaf, &chain, (ca, &trusted), utc::now())
            }),
            None => Err("the signed certificate is missing".to_owned()),
        };
        match checked {
            Ok(signed) => {
                if signed.not_after < leaf.current.not_after && !unsigned.contains(file) {
                    reply.expire_earlier.insert(file.into());
                }
                reply.accepted.insert(file.into(), signed);
            }
            Err(why) => {
                reply.rejected.insert(file.into(), shown::line(&why));
            }
        }
    }
    if reply.accepted.contains_key(CONTROLLER_MANAGER_CONF)
        && let Some(key) = missing_signing_key(paths)?
    {
        reply.accepted.remove(CONTROLLER_MANAGER_CONF);
        let why = format!(
            "the controller manager would not start again: its --cluster-signing-key-file is {key}, which does not exist"
        );
        let why = shown::line(&why);
        reply.rejected.insert(CONTROLLER_MANAGER_CONF.into(), why);
    }
    Ok(reply)
}

fn decoded(offered: &[String]) -> Result<Vec<CertificateDer<'static>>, String> {
    let decode = |text: &String| BASE64.decode(text.as_bytes());
    let chain = offered
        .iter()
        .map(|text| decode(text).map(CertificateDer::from));
    let chain: Result<Vec<_>, _> = chain.collect();
    chain.map_err(|_| "its PEM is damaged".to_owned())
}

/// The key with which the controller manager is to sign, if it was removed. A running controller manager does not notice that.
fn missing_signing_key(paths: &Paths) -> Result<Option<String>, ActionError> {
    let manifests = facts::manifests(paths)?;
    let (component, flag) = (CONTROLLER_MANAGER, "cluster-signing-key-file");
    let key = clients::flag_of(&manifests, component, flag);
    // Other folders of the host may have another path in the pod.
    let key = key.filter(|key| key.starts_with("/etc/kubernetes/pki/"));
    Ok(key.filter(|key| !paths.at(key).exists()).map(Into::into))
}

/// Checks all certificates again, and then replaces those that differ. Returns the folder with the previous ones, if it replaced any.
///
/// # Errors
/// [`Refusal::CertificateRejected`] before the first change, or if a file cannot be used.
pub(crate) fn install(
    paths: &Paths,
    wanted: &CertificatesInstalled,
) -> Result<Option<PathBuf>, ActionError> {
    let node = &wanted.node.name;
    let question = Question {
        signed: Some(offered(&wanted.certificates)),
        ..Question::default()
    };
    let reply = reply(paths, &question)?;
    if let Some((file, problem)) = reply.rejected.into_iter().next() {
        return Err(Refusal::CertificateRejected {
            node: node.clone(),
            file,
            problem,
        }
        .into());
    }
    // The name is the same if an interrupted installation is repeated.
    let digests: String = reply.accepted.values().map(|one| &*one.digest).collect();
    let id = facts::hex(&Sha256::digest(digests)[..6]);
    let previous = paths.state("certificates").join(format!("before-{id}"));
    let mut replaced = false;
    for (file, ca) in signable() {
        if let Some(signed) = reply.accepted.get(file)
            && let Some(leaf) = Leaf::read(paths, file)?
            && leaf.current.digest.as_ref() != Some(&signed.digest)
        {
            let copy = previous.join(format!("{}.crt", stem(node, file, ca)));
            let chain = leaf.chain.iter().map(|der| to_pem("CERTIFICATE", der));
            durable::write(&copy, chain.collect::<String>().as_bytes(), 0o644)?;
            leaf.replace(&signed.pem)?;
            replaced = true;
        }
    }
    Ok(replaced.then_some(previous))
}

/// Checked certificates in the form of a [`Question`].
fn offered(signed: &BTreeMap<String, SignedCertificate>) -> BTreeMap<String, Vec<String>> {
    let chain = |pem: &str| -> Vec<String> {
        let chain = quorate_tls::certificates(pem.as_bytes()).map_while(|one| one);
        chain.map(|der| BASE64.encode(der)).collect()
    };
    let files = signed.iter();
    files
        .map(|(file, one)| (file.clone(), chain(&one.pem)))
        .collect()
}
