//! What this host's API server does for the pods of a check, and whether the others accept its tokens. Start at [`all`].

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use quorate_base::timeouts::scaled;
use quorate_kube::{Client, Credentials, Kubeconfig, Reason};
use quorate_plan::{
    NodeName,
    kubeadm::Peer,
    observation::{Trial, TrialKind, TrialResult},
    protocol::check::Pods,
};
use serde_json::json;
use zeroize::Zeroizing;

use super::{ANSWER_WITHIN, line, own_api, pods::rejection, standby::responds, until};
use crate::{
    error::ActionError, facts::static_pods::capped, kubernetes::clients, system::paths::Paths,
};

/// Time for all API servers to learn of a new pod or account.
const KNOWN_WITHIN: Duration = Duration::from_secs(4);

pub(super) async fn all(
    paths: &Paths,
    node: &NodeName,
    pods: &Pods,
    peers: &[Peer],
) -> Result<Vec<Trial>, ActionError> {
    let (mut client, address) = own_api(paths)?;
    // A connection for `exec` has no second credentials.
    if clients::is_forbidden(&clients::api(paths, "admin.conf", address)?, ANSWER_WITHIN).await {
        client = clients::super_admin(paths, address).unwrap_or(client);
    }
    let of_pods = join_all(pods.on.iter().map(async |(on, pod)| {
        let path = format!("/api/v1/namespaces/{}/pods/{}", pods.namespace, pod.name);
        let log = format!("{path}/log");
        let (logs, exec) = tokio::join!(
            until(KNOWN_WITHIN, || responds(&client, &log)),
            exec(&client, &path)
        );
        [
            Trial::of(TrialKind::Logs, Some(on), logs),
            Trial::of(TrialKind::Exec, Some(on), exec),
        ]
    }));
    let (of_pods, tokens) = tokio::join!(
        of_pods,
        tokens(paths, &client, &pods.namespace, peers, address.port())
    );
    let trials = of_pods.into_iter().flatten().chain(tokens?);
    Ok(trials.map(|trial| trial.with(node)).collect())
}

/// `pause` has no shell, but prints its version.
async fn exec(client: &Client, path: &str) -> TrialResult {
    let tried = until(KNOWN_WITHIN, || async {
        match client
            .exec(path, &["/pause", "-v"], 2 * scaled(ANSWER_WITHIN))
            .await
        {
            Ok(status) if status["status"] == "Success" => Ok(TrialResult::Passed),
            Ok(status) => Err(capped(status["message"].as_str().unwrap_or_default())),
            Err(error) => match rejection(error) {
                TrialResult::Failed(error) => Err(error),
                other => Ok(other),
            },
        }
    });
    tried.await.unwrap_or_else(TrialResult::Failed)
}

/// The token is for an account without rights, and only goes to the API servers.
async fn tokens(
    paths: &Paths,
    client: &Client,
    namespace: &str,
    peers: &[Peer],
    port: u16,
) -> Result<Vec<Trial>, ActionError> {
    let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": { "expirationSeconds": 600 } });
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default/token");
    let issued = client
        .create(&path, &request, scaled(ANSWER_WITHIN))
        .await
        .map_err(rejection);
    let token = issued.map(|issued| {
        Zeroizing::new(
            issued["status"]["token"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
        )
    });
    let ca = clients::needed(paths.pki("ca.crt"))?;
    let accepts = async |peer: &Peer| {
        let (address, token) = (SocketAddr::new(peer.address, port), token.clone()?);
        let config = Kubeconfig::new(
            &format!("https://{address}"),
            ca.clone(),
            Credentials::Token(token),
        );
        let client = Client::new(&config.with_tls_server_name("kubernetes"), Some(address));
        let client = client.map_err(|error| TrialResult::Failed(line(error)))?;
        let asked = until(KNOWN_WITHIN, || async {
            match client.get("/api", scaled(ANSWER_WITHIN)).await {
                // It is authenticated before it is denied.
                Err(error) if error.reason() != Some(&Reason::Forbidden) => Err(line(error)),
                Ok(_) | Err(_) => Ok(()),
            }
        });
        asked.await.map_err(TrialResult::Failed)
    };
    let trials = peers.iter().map(async |peer| {
        Trial::of(
            TrialKind::Token,
            Some(&peer.name),
            accepts(peer).await.err().unwrap_or(TrialResult::Passed),
        )
    });
    Ok(join_all(trials).await)
}
