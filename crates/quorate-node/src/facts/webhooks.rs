//! Admission webhooks that reject writes because they cannot be called. Start at [`unreachable`].
//!
//! No request is sent to a webhook. So one that denies writes is not reported. Of its certificate only the dates are checked, because an API server
//! accepts chains that rustls does not.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use futures_util::future::{join_all, try_join_all};
use quorate_kube::{Client, KubeError};
use quorate_plan::observation::Manifest;
use quorate_tls::TlsReason;
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{
    TlsConnector,
    rustls::{RootCertStore, pki_types::ServerName},
};

use super::{lists_within, objects::list, patience};
use crate::{
    kubernetes::clients::present,
    system::{command::Tools, paths::Paths, resolve, shown},
};

/// Where a webhook is called.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Service {
        namespace: String,
        name: String,
        port: u16,
    },
    Host {
        name: String,
        port: u16,
    },
}

impl Target {
    pub(crate) fn of(webhook: &Value) -> Option<Self> {
        const HTTPS: u16 = 443;
        let config = &webhook["clientConfig"];
        if let Some(url) = config["url"].as_str() {
            let authority = url.strip_prefix("https://")?.split('/').next()?;
            let with_port = authority
                .rsplit_once(':')
                .and_then(|(name, port)| Some((name, port.parse().ok()?)));
            let (name, port) = with_port.unwrap_or((authority, HTTPS));
            return Some(Self::Host {
                name: name.trim_matches(['[', ']']).to_owned(),
                port,
            });
        }
        let service = &config["service"];
        Some(Self::Service {
            namespace: service["namespace"].as_str()?.to_owned(),
            name: service["name"].as_str()?.to_owned(),
            port: service["port"]
                .as_u64()
                .and_then(|port| port.try_into().ok())
                .unwrap_or(HTTPS),
        })
    }
}

/// Whether this API server connects to webhooks as any program on its host does.
pub(super) fn are_called_directly(server: &Manifest) -> bool {
    server.proxies.is_empty() && server.flag("egress-selector-config-file").is_none()
}

/// All webhooks whose failure rejects a write.
pub(crate) async fn enforced(client: &Client) -> Result<Vec<Value>, KubeError> {
    let mut found = Vec::new();
    for kind in ["validating", "mutating"] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
        for item in client.list(&path, lists_within()).await?.items {
            found.extend(
                list(&item["webhooks"])
                    .filter(|webhook| webhook["failurePolicy"] != "Ignore")
                    .cloned(),
            );
        }
    }
    Ok(found)
}

/// The webhooks that match writes and cannot be called, each with the reason. Only with `is_direct` is a connection tried.
pub(super) async fn unreachable(
    paths: &Paths,
    client: &Client,
    is_direct: bool,
) -> Result<BTreeMap<String, String>, KubeError> {
    let mut targets: BTreeMap<Target, BTreeSet<String>> = BTreeMap::new();
    for webhook in enforced(client).await? {
        if let Some(target) = Target::of(&webhook)
            && list(&webhook["rules"]).next().is_some()
        {
            targets
                .entry(target)
                .or_default()
                .extend(webhook["name"].as_str().map(shown::line));
        }
    }
    let faults = try_join_all(
        targets
            .keys()
            .map(|target| fault(paths, client, target, is_direct)),
    )
    .await?;
    let mut found = BTreeMap::new();
    for (names, why) in targets.into_values().zip(faults) {
        found.extend(
            names
                .into_iter()
                .filter_map(|name| Some((name, shown::line(why.as_ref()?)))),
        );
    }
    Ok(found)
}

/// Why a webhook cannot be called there. `None`: it can.
pub(crate) async fn fault(
    paths: &Paths,
    client: &Client,
    target: &Target,
    is_direct: bool,
) -> Result<Option<String>, KubeError> {
    let (host, port) = match target {
        Target::Host { name, port } => (name.clone(), *port),
        Target::Service {
            namespace,
            name,
            port,
        } => {
            let path = format!("/api/v1/namespaces/{namespace}/services/{name}");
            let Some(service) = present(client.get(&path, patience()).await)? else {
                return Ok(Some(format!(
                    "the Service {namespace}/{name} does not exist"
                )));
            };
            let external = service["spec"]["externalName"].as_str();
            if external.is_none() && !has_ready_pod(client, namespace, name).await? {
                return Ok(Some(format!(
                    "the Service {namespace}/{name} has no ready pod"
                )));
            }
            match external.or(service["spec"]["clusterIP"].as_str()) {
                None | Some("None") => return Ok(None),
                Some(host) => (host.to_owned(), *port),
            }
        }
    };
    if !is_direct {
        return Ok(None);
    }
    let Ok(Some(stream)) = timeout(patience(), connect(paths, &host, port)).await else {
        return Ok(Some(format!("{host}:{port} accepts no connection")));
    };
    Ok(outdated(stream, target).await.map(|why| why.to_string()))
}

/// Why the server's certificate is not valid now. `None`: it is, or the server has not shown it in time.
async fn outdated(stream: TcpStream, target: &Target) -> Option<TlsReason> {
    let name = match target {
        Target::Service {
            namespace, name, ..
        } => format!("{name}.{namespace}.svc"),
        Target::Host { name, .. } => name.clone(),
    };
    // rustls checks the dates before it looks for an issuer.
    let client = TlsConnector::from(Arc::new(quorate_tls::client(RootCertStore::empty())));
    let handshake = Box::pin(client.connect(ServerName::try_from(name).ok()?, stream));
    let why = TlsReason::of(&timeout(patience() / 2, handshake).await.ok()?.err()?);
    matches!(why, TlsReason::Expired | TlsReason::NotYetValid).then_some(why)
}

async fn has_ready_pod(client: &Client, namespace: &str, name: &str) -> Result<bool, KubeError> {
    let path = format!(
        "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3D{name}"
    );
    let slices = client.list(&path, lists_within()).await?.items;
    let mut endpoints = slices.iter().flat_map(|slice| list(&slice["endpoints"]));
    Ok(endpoints.any(|endpoint| endpoint["conditions"]["ready"] != false))
}

async fn connect(paths: &Paths, host: &str, port: u16) -> Option<TcpStream> {
    let addresses = resolve::resolve(paths, &Tools::default(), host)
        .await
        .unwrap_or_default();
    // One address that drops packets must not use up the time of the others.
    let attempts = addresses.into_iter().map(|address| {
        timeout(
            patience() * 3 / 4,
            TcpStream::connect(SocketAddr::new(address, port)),
        )
    });
    join_all(attempts)
        .await
        .into_iter()
        .find_map(|one| one.ok()?.ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    #[tokio::test]
    async fn only_the_dates_of_a_certificate_count() {
        for (last_year, expected) in [(2020, Some(TlsReason::Expired)), (2999, None)] {
            let (key, mut params) = (
                rcgen::KeyPair::generate().unwrap(),
                rcgen::CertificateParams::default(),
            );
            params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
            let pem = params.self_signed(&key).unwrap().pem().into_bytes();
            let roots = quorate_tls::roots(&pem).unwrap();
            let (server, _) =
                quorate_tls::peer(roots, &pem, key.serialize_pem().as_bytes()).unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            let served =
                TlsAcceptor::from(Arc::new(server)).accept(listener.accept().await.unwrap().0);
            let target = Target::Host {
                name: "hook.example.org".into(),
                port: 443,
            };
            assert_eq!(tokio::join!(outdated(stream, &target), served).0, expected);
        }
    }

    #[test]
    fn a_url_gives_host_and_port() {
        for (url, name, port) in [
            ("https://hook.example.org/a:1", "hook.example.org", 443),
            ("https://10.0.0.5:8443", "10.0.0.5", 8443),
            ("https://[fd00::1]/x", "fd00::1", 443),
        ] {
            let target = Target::of(&json!({ "clientConfig": { "url": url } }));
            assert_eq!(
                target,
                Some(Target::Host {
                    name: name.into(),
                    port
                })
            );
        }
    }
}
