//! Brings back lost objects of kubeadm and its add-ons, and leaves the others as their owner has them. kubeadm itself overwrites them all.

use std::collections::BTreeMap;

use quorate_kube::{Client, Existing, FieldManager, PatchKind};
use quorate_plan::observation::Owner;
use serde_json::Value;

use super::{ANSWER_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{list, object_path},
    kubernetes::{clients::present, kubeadm::Kubeadm},
    system::durable,
};

/// In Quorate's state: the objects that kubeadm is overwriting. Only an interruption leaves it.
const COPIES: &str = "objects-before.json";

/// Installs an add-on of kubeadm. If a part of it exists, only the missing objects are created. Returns whether its workload is new.
pub(super) async fn add_on(
    client: &Client,
    kubeadm: &Kubeadm<'_>,
    (name, workload): (&str, &str),
    kubeconfig: &std::path::Path,
) -> Result<bool, ActionError> {
    let exists = async |path: &str| {
        let found = present(client.get(path, ANSWER_WITHIN).await);
        found
            .map(|object| object.is_some())
            .map_err(ActionError::kube(format!("reading {name}")))
    };
    let is_new = !exists(workload).await?;
    if is_new && !exists(&object_path(&format!("kube-system/configmap/{name}"))).await? {
        kubeadm
            .phase_with(&["addon", name], &[("--kubeconfig", kubeconfig)])
            .await?;
        return Ok(true);
    }
    let printed = kubeadm
        .run(&["init", "phase", "addon", name, "--print-manifest"])
        .await?;
    let manifest = &printed[printed.find("---").unwrap_or(0)..];
    let manager = FieldManager {
        name: "kubeadm",
        force: false,
    };
    client
        .apply_with(manifest, manager, Existing::Keep, ANSWER_WITHIN)
        .await?;
    Ok(is_new)
}

/// Runs phases of kubeadm that write the objects of [`Owner::Kubeadm`], and then gives those that existed their content back, apart from `replaced`.
pub(super) async fn keeping(
    work: &Work<'_>,
    client: &Client,
    replaced: Option<&str>,
    phases: impl Future<Output = Result<(), ActionError>>,
) -> Result<(), ActionError> {
    let mut before = BTreeMap::new();
    for object in [Owner::Kubeadm, Owner::KubeletClient]
        .into_iter()
        .flat_map(Owner::objects)
        .filter(|object| Some(**object) != replaced)
    {
        let stored = present(client.get(&object_path(object), ANSWER_WITHIN).await);
        let stored = stored.map_err(ActionError::kube(format!("reading {object}")))?;
        before.extend(stored.map(|stored| (*object, content(stored))));
    }
    let copies = work.paths.state(COPIES);
    durable::write_json(&copies, &before)?;
    let result = phases.await;
    for (object, patch) in &before {
        let path = object_path(object);
        let patched = client.patch(&path, PatchKind::Merge, patch, ANSWER_WITHIN);
        patched
            .await
            .map_err(ActionError::kube(format!("keeping {object}")))?;
    }
    durable::remove(&copies)?;
    result
}

/// What an owner can change in a ConfigMap or an RBAC object, as a merge patch. A list that they have emptied is absent, and becomes `null`.
fn content(mut stored: Value) -> Value {
    let mut patch = serde_json::json!({ "metadata": {} });
    for name in ["labels", "annotations"] {
        patch["metadata"][name] = stored["metadata"][name].take();
    }
    let name = match stored["kind"].as_str().unwrap_or_default() {
        "ConfigMap" if stored["data"].is_null() => return patch,
        "ConfigMap" => "data",
        kind if kind.ends_with("Binding") => "subjects",
        _ => "rules",
    };
    let is_changed_by_others = |entry: &Value| {
        entry["manager"] != "kubeadm" && !entry["fieldsV1"][format!("f:{name}")].is_null()
    };
    // A rule that only kubeadm has written may change with its version.
    if name == "data"
        || stored[name].is_null()
        || list(&stored["metadata"]["managedFields"]).any(is_changed_by_others)
    {
        patch[name] = stored[name].take();
    }
    patch
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_rules_that_others_have_changed_are_kept() {
        for (manager, is_kept) in [("kubeadm", false), ("kubectl-edit", true)] {
            let managed = json!([{ "manager": manager, "fieldsV1": { "f:rules": {} } }]);
            let patch = content(
                json!({ "kind": "Role", "metadata": { "managedFields": managed }, "rules": [1] }),
            );
            assert_eq!(patch.get("rules").is_some(), is_kept);
        }
    }

    #[test]
    fn a_binding_without_subjects_stays_without() {
        let stored = json!({ "kind": "RoleBinding", "metadata": { "resourceVersion": "1", "labels": { "a": "b" } } });
        let patch = json!({ "metadata": { "labels": { "a": "b" }, "annotations": null }, "subjects": null });
        assert_eq!(content(stored), patch);
    }
}
