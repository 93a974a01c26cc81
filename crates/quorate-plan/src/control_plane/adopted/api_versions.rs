//! Converts kubeadm's configurations between `v1beta3` and `v1beta4`.

use quorate_base::escape;
use serde_json::{Map, Value, json};

use super::AdoptedError;

/// The API version of the configurations that Quorate writes.
pub const WRITTEN: &str = "kubeadm.k8s.io/v1beta4";
/// The older API version that Quorate can read.
const OLDER: &str = "kubeadm.k8s.io/v1beta3";

/// The next version of that API.
pub(super) const NEWER: &str = "kubeadm.k8s.io/v1";

/// Converts a ClusterConfiguration to the newer API version. In it, extra arguments are a list, and a timeout has moved to the configurations of
/// single nodes.
///
/// # Errors
/// If it is of neither version.
pub fn upgraded(mut fields: Map<String, Value>) -> Result<Map<String, Value>, AdoptedError> {
    let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
    let seen = format!("{} {}", text("apiVersion"), text("kind"));
    let older = match (text("apiVersion"), text("kind")) {
        (WRITTEN, "ClusterConfiguration") => false,
        (OLDER, "ClusterConfiguration") => true,
        (NEWER, _) => return Err(AdoptedError::Newer),
        _ => {
            return Err(AdoptedError::Kind {
                expected: format!("{WRITTEN} or {OLDER} ClusterConfiguration"),
                seen: escape::value(&seen, 80),
            });
        }
    };
    if !older {
        return Ok(fields);
    }
    fields.insert("apiVersion".into(), WRITTEN.into());
    for (component, at) in [
        ("apiServer", "apiServer.extraArgs"),
        ("controllerManager", "controllerManager.extraArgs"),
        ("scheduler", "scheduler.extraArgs"),
    ] {
        listed(fields.get_mut(component), at)?;
    }
    let local = fields
        .get_mut("etcd")
        .and_then(|etcd| etcd.get_mut("local"));
    listed(local, "etcd.local.extraArgs")?;
    if let Some(Value::Object(server)) = fields.get_mut("apiServer") {
        server.remove("timeoutForControlPlane");
    }
    Ok(fields)
}

fn listed(component: Option<&mut Value>, at: &'static str) -> Result<(), AdoptedError> {
    let Some(arguments) = component.and_then(|component| component.get_mut("extraArgs")) else {
        return Ok(());
    };
    let list: Option<Vec<Value>> = match &*arguments {
        Value::Null => Some(Vec::new()),
        Value::Object(map) => map
            .iter()
            .map(|(name, value)| Some(json!({ "name": name, "value": value.as_str()? })))
            .collect(),
        _ => None,
    };
    *arguments = Value::Array(list.ok_or(AdoptedError::Field(at))?);
    Ok(())
}

/// Converts any configuration for a kubeadm that only reads the older API version. That ignores the fields which it does not know, with a warning.
pub fn downgrade(config: &mut Value) {
    if config["apiVersion"] != WRITTEN {
        return;
    }
    config["apiVersion"] = OLDER.into();
    for place in [
        "/apiServer/extraArgs",
        "/controllerManager/extraArgs",
        "/scheduler/extraArgs",
        "/etcd/local/extraArgs",
        "/nodeRegistration/kubeletExtraArgs",
    ] {
        if let Some(arguments) = config.pointer_mut(place)
            && let Some(list) = arguments.as_array()
        {
            *arguments = Value::Object(
                list.iter()
                    .filter_map(|one| {
                        Some((one["name"].as_str()?.to_owned(), one["value"].clone()))
                    })
                    .collect(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_configuration_survives_both_conversions() {
        let old = json!({ "apiVersion": OLDER, "kind": "ClusterConfiguration", "apiServer": { "extraArgs": { "event-ttl": "2h" } }, "etcd": { "local": { "extraArgs": { "a": "1" } } } });
        let mut config = Value::Object(upgraded(old.as_object().unwrap().clone()).unwrap());
        assert_eq!(
            config["etcd"]["local"]["extraArgs"],
            json!([{ "name": "a", "value": "1" }])
        );
        downgrade(&mut config);
        assert_eq!(config, old);
    }
}
