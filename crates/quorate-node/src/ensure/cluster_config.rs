//! Ensures that the cluster contains kubeadm's objects: its configuration, the RBAC rules for joining nodes, `cluster-info` and kube-proxy.
//!
//! By default, kubeadm would connect to the endpoint, which may have no backend yet or belong to another cluster. So it gets a copy of admin.conf
//! with this host's own API server. kubeadm then writes that address into the cluster, and this module replaces it by the endpoint.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_kube::{Client, Credentials, KubeError, PatchKind, Reason};
use quorate_plan::{
    Permit,
    kubeadm::{ClusterSettings, Peer},
    observation::{KubeadmConfig, Owner},
    state,
};
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    ANSWER_WITHIN, Act, Work, apiserver, cluster_info::with_server, config_map, network_pods, note,
    objects,
};
use crate::{
    error::ActionError,
    kubernetes::{
        clients::{self, present},
        kubeadm::{Extra, Kubeadm, Private},
        servers, super_user,
        token::{self, Token},
    },
    system::durable::FileError,
};

/// The group of admin.conf, and the name of the rule that makes it an administrator.
const ADMINISTRATORS: &str = "kubeadm:cluster-admins";

/// Maximum time until an API server applies a rule that it has stored. On an idle machine it takes milliseconds.
const RULE_APPLIES_WITHIN: Duration = Duration::from_secs(30);

/// kube-proxy's configuration in the cluster.
const PROXY: &str = "/api/v1/namespaces/kube-system/configmaps/kube-proxy";

/// kube-proxy's DaemonSet.
pub(super) const PROXY_PODS: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy";

impl Act for state::ClusterConfig {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        let address = apiserver(node);
        let client = clients::admin(work.paths, address)?;
        // In an existing cluster, the owner may have deleted the rule on purpose.
        if is_new(work, &client).await? {
            authorize_admin(work, node).await?;
        }

        let kubeconfig = local_kubeconfig(work, node).await?;
        let flags = [("--kubeconfig", kubeconfig.path())];
        let token = Token::generate()?;
        let proxy = once_allowed(work, || client.get(PROXY, ANSWER_WITHIN)).await?;
        let proxy =
            present(proxy).map_err(ActionError::kube("reading kube-proxy's configuration"))?;
        let extra = Extra {
            token: Some(token.reveal()),
            ..Extra::default()
        };
        let kubeadm = Kubeadm::new(
            work.paths,
            work.tools,
            settings,
            node,
            &extra,
            work.patience,
        )?;
        let stored = crate::facts::adopted(&client).await;
        let stored = stored.map_err(ActionError::kube("reading kubeadm's configuration"))?;
        let has_endpoint =
            |it: &KubeadmConfig| it.has_endpoint(&settings.endpoint, Some(node.address));
        let is_current =
            stored.is_some_and(|it| has_endpoint(&it) && it.kubernetes == settings.kubernetes);
        // This comes first, because an interrupted action would not see the old endpoint again.
        if proxy.is_some() && !is_current {
            let server = format!("https://{}", settings.endpoint);
            let pointed = |text: &str| {
                Ok(servers::pointed_at(text, &server)
                    .map_or(text.to_owned(), |new| new.to_string()))
            };
            config_map::edit(
                work,
                &client,
                ("kube-system", "kube-proxy", "kubeconfig.conf"),
                pointed,
            )
            .await?;
        }
        work.progress.say("uploading kubeadm's configuration");
        let phases = async {
            kubeadm
                .phase_with(&["upload-config", "all"], &flags)
                .await?;
            // The phase creates the rules for joining nodes, and also a token, which is not needed.
            let made = kubeadm
                .phase_with(&["bootstrap-token", "--skip-token-print"], &flags)
                .await;
            token::withdraw(&client, token.id(), ANSWER_WITHIN)
                .await
                .map_err(ActionError::kube("deleting the bootstrap token"))?;
            Ok(made?)
        };
        let replaced = (!is_current).then_some("kube-system/configmap/kubeadm-config");
        Box::pin(objects::keeping(work, &client, replaced, phases)).await?;
        point_joining_nodes(settings, &client, work).await?;
        if gets_kube_proxy(settings, &client).await? {
            work.progress.say("installing kube-proxy");
            objects::add_on(
                &client,
                &kubeadm,
                ("kube-proxy", PROXY_PODS),
                kubeconfig.path(),
            )
            .await?;
            network_pods::renew_tokens(work, &client, Owner::KubeProxy, PROXY_PODS).await?;
        }
        note(&client, "kubernetes", &settings.kubernetes).await
    }
}

impl Act for state::AdminAuthorized {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        authorize_admin(work, &self.node).await
    }
}

/// Whether the cluster has neither kubeadm's configuration nor Quorate's notes.
async fn is_new(work: &Work<'_>, client: &Client) -> Result<bool, ActionError> {
    for name in ["kubeadm-config", "quorate"] {
        let path = format!("/api/v1/namespaces/kube-system/configmaps/{name}");
        let found = present(once_allowed(work, || client.get(&path, ANSWER_WITHIN)).await?);
        if found
            .map_err(ActionError::kube("reading the cluster's configuration"))?
            .is_some()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether kubeadm writes kube-proxy's objects. In a cluster of another tool, it only updates them.
async fn gets_kube_proxy(settings: &ClusterSettings, client: &Client) -> Result<bool, ActionError> {
    if settings.adopted.is_none() {
        return Ok(settings.needs_kube_proxy());
    }
    let found = present(client.get(PROXY_PODS, ANSWER_WITHIN).await);
    let found = found.map_err(ActionError::kube("reading kube-proxy's DaemonSet"))?;
    Ok(found.is_some())
}

/// Repeats a request until the API server accepts admin.conf as an administrator, and returns the response. The API server applies a new rule a
/// moment after it has stored it.
async fn once_allowed<T, F: Future<Output = Result<T, KubeError>>>(
    work: &Work<'_>,
    ask: impl Fn() -> F,
) -> Result<Result<T, KubeError>, ActionError> {
    let what = "the API server to accept admin.conf as an administrator";
    work.wait_for(what, RULE_APPLIES_WITHIN, || async {
        match ask().await {
            Err(err) if err.reason() == Some(&Reason::Forbidden) => Err(err.to_string()),
            answer => Ok(answer),
        }
    })
    .await
}

/// Makes admin.conf an administrator. Only a member of the built-in group of super-users can do that for the first time.
async fn authorize_admin(work: &Work<'_>, node: &Peer) -> Result<(), ActionError> {
    let address = apiserver(node);
    if !bind(&clients::admin(work.paths, address)?).await? {
        return Err(ActionError::new(
            "the API server forbids this host to create an RBAC rule",
            "it needs the key of the CA or super-admin.conf; also look at --authorization-mode of kube-apiserver.yaml",
        ));
    }
    let client = clients::api(work.paths, "admin.conf", address)?;
    once_allowed(work, || client.get(PROXY, ANSWER_WITHIN))
        .await
        .map(drop)
}

/// Creates the rule. Returns `false` if this client is not allowed to.
async fn bind(client: &Client) -> Result<bool, ActionError> {
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": { "name": ADMINISTRATORS },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": ADMINISTRATORS }],
    });
    let path = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    match client.create(path, &binding, ANSWER_WITHIN).await {
        Ok(_) => Ok(true),
        Err(err) => match err.reason() {
            Some(Reason::AlreadyExists) => Ok(true),
            Some(Reason::Forbidden) => Ok(false),
            _ => Err(ActionError::kube("making admin.conf an administrator")(err)),
        },
    }
}

/// An administrator's kubeconfig for kubeadm, with this host's own API server as the server.
pub(super) async fn local_kubeconfig(work: &Work<'_>, node: &Peer) -> Result<Private, ActionError> {
    let (paths, address) = (work.paths, apiserver(node));
    let (mut name, server) = ("admin.conf", format!("https://{address}"));
    if clients::is_forbidden(&clients::api(paths, name, address)?, ANSWER_WITHIN).await {
        if let Some(Credentials::Certificate { cert_pem, key_pem }) = super_user::issue(paths) {
            let ca = STANDARD.encode(clients::needed(paths.pki("ca.crt"))?);
            let (certificate, key) = (
                STANDARD.encode(cert_pem),
                Zeroizing::new(STANDARD.encode(&*key_pem)),
            );
            let text = Zeroizing::new(format!(
                "apiVersion: v1\nkind: Config\ncurrent-context: own\n\
                 contexts: [{{ name: own, context: {{ cluster: own, user: own }} }}]\n\
                 clusters: [{{ name: own, cluster: {{ server: '{server}', certificate-authority-data: '{ca}' }} }}]\n\
                 users: [{{ name: own, user: {{ client-certificate-data: '{certificate}', client-key-data: '{}' }} }}]\n",
                *key
            ));
            return Private::file(paths, "local-admin.conf", text.as_bytes());
        }
        name = "super-admin.conf";
    }
    let path = paths.kubernetes(name);
    let bytes = Zeroizing::new(clients::needed(path.clone())?);
    let local = servers::pointed_at(&String::from_utf8_lossy(&bytes), &server)
        .ok_or_else(|| FileError::senseless(&path, "it names no server"))?;
    Private::file(paths, "local-admin.conf", local.as_bytes())
}

/// Writes the endpoint into `cluster-info`, from which joining nodes get the server. kubeadm has written this host's address there. The controller
/// manager signs the new text for every token.
async fn point_joining_nodes(
    settings: &ClusterSettings,
    client: &Client,
    work: &Work<'_>,
) -> Result<(), ActionError> {
    let path = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    let map = client
        .get(path, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("reading cluster-info"))?;
    let text = map["data"]["kubeconfig"].as_str().unwrap_or_default();
    let wanted = with_server(text, &format!("https://{}", settings.endpoint))?;
    if wanted == text {
        return Ok(());
    }
    work.progress.say("pointing cluster-info at the endpoint");
    let patch = json!({ "data": { "kubeconfig": wanted } });
    client
        .patch(path, PatchKind::Merge, &patch, ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("writing cluster-info"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::testing::{machine, with_patience};

    #[tokio::test(start_paused = true)]
    async fn a_new_rule_may_take_a_moment_to_apply() {
        let answers = |refused: usize, code, reason: Reason| async move {
            let asked = Cell::new(0);
            let ask = || {
                asked.set(asked.get() + 1);
                let answer = match asked.get() > refused {
                    true => Ok(asked.get()),
                    false => Err(KubeError::Status {
                        code,
                        reason: reason.clone(),
                        message: "no".to_owned(),
                    }),
                };
                std::future::ready(answer)
            };
            let patience = Duration::from_millis(300);
            with_patience(&machine(), "cp-1", patience, async |work| {
                once_allowed(work, ask).await
            })
            .await
        };
        let answer = answers(2, 403, Reason::Forbidden).await.unwrap();
        assert_eq!(answer.unwrap(), 3);
        let answer = answers(1, 404, Reason::NotFound).await.unwrap();
        assert_eq!(answer.unwrap_err().reason(), Some(&Reason::NotFound));
        let late = answers(usize::MAX, 403, Reason::Forbidden).await;
        let late = late.unwrap_err().to_string();
        assert!(late.contains("to accept admin.conf"), "{late}");
    }
}
