//! Edits one text in a ConfigMap of kubeadm, and repeats the edit if another client has changed the object meanwhile. Start at [`edit`].

use quorate_kube::{Client, PatchKind, Reason};
use serde_json::{Value, json};

use super::{ANSWER_WITHIN, Attempt, Work};
use crate::{error::ActionError, kubernetes::clients};

/// The API path of a ConfigMap.
pub(super) fn path(namespace: &str, name: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/configmaps/{name}")
}

/// Reads a ConfigMap. `None`: it does not exist.
pub(super) async fn read(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, ActionError> {
    let got = client.get(&path(namespace, name), ANSWER_WITHIN).await;
    clients::present(got).map_err(ActionError::kube(format!("reading {name}")))
}

/// Replaces a text in a ConfigMap. Starts again if another client has changed it meanwhile.
pub(super) async fn edit(
    work: &Work<'_>,
    client: &Client,
    (namespace, name, key): (&str, &str, &str),
    new: impl Fn(&str) -> Result<String, ActionError>,
) -> Result<(), ActionError> {
    work.retry(
        &format!("{name} not to be changed by other clients"),
        || async {
            let map = read(client, namespace, name)
                .await
                .map_err(Attempt::Final)?;
            let Some(map) = map else {
                return Err(Attempt::Final(ActionError::new(
                    format!("the ConfigMap {namespace}/{name} does not exist"),
                    "check whether kubeadm created this cluster",
                )));
            };
            let text = map["data"][key].as_str().unwrap_or_default();
            let wanted = new(text).map_err(Attempt::Final)?;
            if wanted == text {
                return Ok(());
            }
            let patch = json!({
                "metadata": { "resourceVersion": map["metadata"]["resourceVersion"] },
                "data": { key: wanted },
            });
            let written = client
                .patch(
                    &path(namespace, name),
                    PatchKind::Merge,
                    &patch,
                    ANSWER_WITHIN,
                )
                .await;
            match written {
                Ok(_) => Ok(()),
                Err(err) if matches!(err.reason(), Some(Reason::Conflict)) => {
                    Err(Attempt::Again("it was changed meanwhile".into()))
                }
                Err(err) => {
                    let doing = format!("writing {name}");
                    Err(Attempt::Final(ActionError::kube(doing)(err)))
                }
            }
        },
    )
    .await
}
