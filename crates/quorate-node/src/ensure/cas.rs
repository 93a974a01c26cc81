//! Re-signs the CAs on this host, or takes over those of another one, and restarts what has read the earlier ones.

use std::time::Duration;

use quorate_base::{file, flannel};
use quorate_kube::{Client, PatchKind};
use quorate_plan::{
    HostState, Permit, Refusal,
    control_plane::{certificates::ETCD, inheritance::KUBELET, pods::API_SERVER},
    derived::cas::{DUE_DAYS, VALID_DAYS, locks_out_etcd},
    observation::Unloaded,
    state,
};
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    ANSWER_WITHIN, Act, Work,
    cluster_config::PROXY_PODS,
    config_map, kubelet, own_api, required,
    static_pods::{self, HEALTHY_WITHIN},
    unloaded,
    upgrade::unfinished,
};
use crate::{
    error::ActionError,
    facts,
    kubernetes::{clients, resign},
    seal::{CaSet, ClusterCa},
    system::{
        durable::{self, FileError},
        paths::{BALANCER_CA, Paths},
        shown,
    },
    utc,
};

/// The CAs below the folder of the certificates, without the endings of their files.
const CAS: [&str; 3] = ["etcd/ca", "front-proxy-ca", "ca"];

/// The add-ons whose pods read the CA only when they start, with their namespaces.
const ADDONS: [(&str, &str, &str); 3] = [
    ("kube-proxy", "kube-system", PROXY_PODS),
    ("Flannel", flannel::NAMESPACE, flannel::DAEMON_SET_PATH),
    ("CoreDNS", "kube-system", facts::DNS),
];

/// The annotation of their pods. It has the expiry of the CA, so every node writes the same.
const CA_EXPIRES: &str = "quorate/ca-expires";

/// Time for the controller manager to publish the CA, after an election.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(180);

const DAY_S: i64 = 86_400;

fn ders(pem: &[u8]) -> Vec<Vec<u8>> {
    quorate_tls::certificates(pem)
        .flatten()
        .map(|der| der.to_vec())
        .collect()
}

impl Act for state::CasRenewed {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (paths, facts) = (work.paths, work.seen.host(work.node)?);
        let new = match self.of {
            None => resigned(work, DUE_DAYS + 1)?,
            Some(_) if work.claim.intent.spec.control_plane.contains_key(work.node) => {
                let set: CaSet = work.open()?;
                set.files.iter().flat_map(|(_, pem)| ders(pem)).collect()
            }
            Some(_) => ders(&work.open::<ClusterCa>()?.pem),
        };
        let (manifests, pki) = (facts.manifests.get()?, facts.pki.get()?);
        let has_kubelet = facts.kubeconfigs.get()?.contains_key("kubelet.conf");
        unloaded::edit(paths, |record| {
            record
                .readers
                .extend(has_kubelet.then(|| KUBELET.to_owned()));
            if manifests.contains_key("etcd") {
                record
                    .readers
                    .extend(["etcd", Unloaded::ADDONS].map(str::to_owned));
                let in_file = pki.ca_not_after.get(ETCD.certificate).copied();
                record.etcd_ca_not_after = record.etcd_ca_not_after.or(in_file);
            }
        })?;
        Ok(install(paths, &new)?)
    }
}

/// This host's CAs. Those that expire within this many days are re-signed.
fn resigned(work: &Work<'_>, within_days: i64) -> Result<Vec<Vec<u8>>, ActionError> {
    let (now_s, mut all) = (utc::now().cast_signed(), Vec::new());
    for name in CAS {
        let path = work.paths.pki(&format!("{name}.crt"));
        let trusted = clients::needed(path.clone())?;
        if facts::parse_certificate(&path, &trusted)?.not_after < now_s + within_days * DAY_S {
            let key = Zeroizing::new(clients::needed(work.paths.pki(&format!("{name}.key")))?);
            let signed =
                resign::resign(&trusted, &key, (now_s + VALID_DAYS * DAY_S).cast_unsigned());
            all.push(signed.map_err(|why| Refusal::CannotSign {
                node: work.node.clone(),
                what: format!("the CA in pki/{name}.crt"),
                why: why.to_owned(),
            })?);
        }
        all.extend(ders(&trusted));
    }
    Ok(all)
}

/// Replaces the CAs in all files of this host by their successors. Observations read the files that come last. A load balancer need not reload,
/// because it does not check the expiry of a CA.
fn install(paths: &Paths, new: &[Vec<u8>]) -> Result<(), FileError> {
    let kubeconfigs = facts::ALL_KUBECONFIGS.map(|path| (paths.at(path), true));
    let cas = CAS.map(|name| (paths.pki(&format!("{name}.crt")), false));
    for (path, is_kubeconfig) in kubeconfigs
        .into_iter()
        .chain([(paths.at(BALANCER_CA), false)])
        .chain(cas)
    {
        let Some(old) = durable::read_text(&path)?.map(Zeroizing::new) else {
            continue;
        };
        let renewed = match is_kubeconfig {
            true => resign::in_kubeconfig(&old, new),
            false => Zeroizing::new(resign::in_pem(&old, new)),
        };
        if renewed != old {
            file::replace_content(&path, renewed.as_bytes())
                .map_err(FileError::new("write", &path))?;
        }
    }
    Ok(())
}

/// Re-signs the CAs that a new host has got from a backup, if they have expired since then or are about to. No certificate could be issued otherwise.
pub(super) fn renew_restored(work: &Work<'_>) -> Result<(), ActionError> {
    if work.paths.manifest(API_SERVER).exists() || facts::authority_digest(work.paths)?.is_none() {
        return Ok(());
    }
    Ok(install(work.paths, &resigned(work, 1)?)?)
}

impl Act for state::CasLoaded {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        let has_etcd = work.paths.manifest("etcd").exists();
        let is_alone =
            || matches!(work.seen.etcd_at(work.node), Ok(Some(view)) if view.members.len() == 1);
        if self.votes {
            required(self, permit)?;
        } else if has_etcd && !is_alone() && !locks_out_etcd(work.seen, work.node) {
            let action = HostState::from(self.clone()).to_string();
            return Err(Refusal::Unpermitted { action }.into());
        }
        // A kubelet that has not reached the API since its start never stops the pod of a changed manifest.
        let pods = ["etcd", API_SERVER];
        let restarts_pods = has_etcd && unloaded::read(work.paths)?.readers.contains("etcd");
        if restarts_pods && locks_out_etcd(work.seen, work.node) {
            let killed = static_pods::kill(work, &pods).await?;
            // A new kubelet has forgotten its back-off.
            kubelet::restart(work, HEALTHY_WITHIN).await?;
            for pod in pods {
                static_pods::wait_until_healthy(work, pod, &killed).await?;
            }
        } else {
            kubelet::restart(work, HEALTHY_WITHIN).await?;
            if restarts_pods {
                unloaded::restart(work, &pods, |_| Some(())).await?;
            }
        }
        Ok(unloaded::edit(work.paths, |record| {
            record.readers.remove("etcd");
            record.readers.remove(KUBELET);
            record.etcd_ca_not_after = None;
        })?)
    }
}

impl Act for state::CaPublished {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (client, path) = (own_api(work)?, work.paths.pki("ca.crt"));
        let own = clients::needed(path.clone())?;
        let expires_s = facts::parse_certificate(&path, &own)?.not_after;
        publish(work, &client).await?;
        for addon in ADDONS {
            restart(work, &client, addon, expires_s).await?;
        }
        Ok(unloaded::edit(work.paths, |record| {
            _ = record.readers.remove(Unloaded::ADDONS)
        })?)
    }
}

/// Gives `cluster-info`, from which joining nodes take the CA, the one of this host if that is newer. Its owner may have deleted it.
pub(super) async fn publish(work: &Work<'_>, client: &Client) -> Result<(), ActionError> {
    let place @ (namespace, name, _) = ("kube-public", "cluster-info", "kubeconfig");
    if config_map::read(client, namespace, name).await?.is_none() {
        return Ok(());
    }
    let own = ders(&clients::needed(work.paths.pki("ca.crt"))?);
    config_map::edit(work, client, place, |text| {
        Ok(resign::in_kubeconfig(text, &own).to_string())
    })
    .await
}

/// Replaces the pods of an add-on, after its namespace has the CA.
async fn restart(
    work: &Work<'_>,
    client: &Client,
    (name, namespace, path): (&str, &str, &str),
    expires_s: i64,
) -> Result<(), ActionError> {
    let read = || async { clients::present(client.get(path, ANSWER_WITHIN).await) };
    if read()
        .await
        .map_err(ActionError::kube(format!("reading {name}")))?
        .is_none()
    {
        return Ok(());
    }
    let what = format!("the controller manager to publish the CA in {namespace}");
    let published_s = work.wait_for(&what, PUBLISHED_WITHIN, || async {
        let map = config_map::read(client, namespace, "kube-root-ca.crt").await;
        let map = map
            .map_err(|error| shown::chain(&error))?
            .unwrap_or_default();
        let pem = map["data"]["ca.crt"].as_str().unwrap_or_default();
        match facts::parse_certificate(path.as_ref(), pem.as_bytes()) {
            // Nodes that were restored one by one may have re-signed it on different days.
            Ok(ca)
                if ca.not_after >= expires_s.min(utc::now().cast_signed() + DUE_DAYS * DAY_S) =>
            {
                Ok(ca.not_after)
            }
            Ok(_) | Err(_) => Err("kube-root-ca.crt has the earlier one".to_owned()),
        }
    });
    let annotations = json!({ CA_EXPIRES: published_s.await?.to_string() });
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } });
    let patched = client
        .patch(path, PatchKind::Merge, &patch, ANSWER_WITHIN)
        .await;
    if patched.map_err(ActionError::kube(format!("restarting {name}")))?["spec"]["updateStrategy"]["type"]
        == "OnDelete"
    {
        work.progress.say(format!(
            "the pods of {name} get the CA when you delete them"
        ));
        return Ok(());
    }
    work.wait(&format!("the rollout of {name}"), || async {
        let object = read().await.map_err(|error| shown::chain(&error))?;
        object
            .as_ref()
            .and_then(unfinished)
            .map_or(Ok(()), |(_, state)| Err(state))
    })
    .await
}
