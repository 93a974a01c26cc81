//! Replaces Quorate's arguments and volumes in a manifest, and in kubeadm's ClusterConfiguration.

use quorate_plan::{
    control_plane::{
        manifest::COMPONENTS,
        settings::{
            Component, Settings,
            overlay::{is_quorates, not_mounted, replace, section},
        },
    },
    state,
};
use serde_json::{Value, json};

use crate::{
    error::ActionError,
    kubernetes::{manifest::set_flag, yaml},
};

/// Changes a manifest from the old settings to the new ones. A removed argument gets its value in `defaults`, if it has one.
pub(super) fn manifest(
    manifest: &mut Value,
    old: &Component,
    new: &Component,
    defaults: &[String],
) -> Option<()> {
    for name in old.arguments.keys() {
        if !new.arguments.contains_key(name) {
            let flag = format!("--{name}=");
            let values = defaults.iter().filter_map(|one| one.strip_prefix(&flag));
            set_flag(manifest, name, &Vec::from_iter(values.map(str::to_owned)))?;
        }
    }
    for (name, values) in &new.arguments {
        set_flag(manifest, name, values)?;
    }
    let container = manifest.pointer_mut("/spec/containers/0")?;
    let volumes = not_mounted(new, &container["volumeMounts"]);
    let mounts = volumes.iter().map(|one| {
        json!({ "name": one["name"], "mountPath": one["mountPath"], "readOnly": one["readOnly"] })
    });
    replace(container, "volumeMounts", is_quorates, mounts.collect());
    let volumes = volumes.iter().map(|one| {
        json!({ "name": one["name"], "hostPath": { "path": one["hostPath"], "type": one["pathType"] } })
    });
    replace(
        &mut manifest["spec"],
        "volumes",
        is_quorates,
        volumes.collect(),
    );
    Some(())
}

/// The stored ClusterConfiguration with the new settings instead of the old ones.
pub(super) fn configuration(
    stored: &str,
    old: &Settings,
    new: &state::Tuned,
) -> Result<Value, ActionError> {
    let mut config = yaml::parse(stored)
        .filter(|config| config["apiVersion"] == "kubeadm.k8s.io/v1beta4")
        .ok_or_else(unusable)?;
    for (path, pod) in COMPONENTS {
        let Some(new) = new.settings.0.get(pod) else {
            continue;
        };
        new.overlay(old.of(pod), &mut config, path)
            .ok_or_else(unusable)?;
    }
    for san in &new.sans {
        let server = section(&mut config, "apiServer").ok_or_else(unusable)?;
        let mut sans = server["certSANs"].as_array().cloned().unwrap_or_default();
        if !sans.iter().any(|one| one == san) {
            sans.push(san.as_str().into());
            server["certSANs"] = sans.into();
        }
    }
    Ok(config)
}

/// A ClusterConfiguration as YAML.
pub(super) fn text(config: &Value) -> Result<String, ActionError> {
    yaml::write(config).ok_or_else(unusable)
}

fn unusable() -> ActionError {
    ActionError::new(
        "the ConfigMap kube-system/kubeadm-config has no ClusterConfiguration of kubeadm.k8s.io/v1beta4",
        "convert it with `kubeadm config migrate`, and store it with `kubectl edit`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_settings_leave_kubeadms_manifest() {
        let original = json!({ "spec": {
            "containers": [{
                "command": ["c", "--plugins=a", "--own", "1"],
                "volumeMounts": [{ "name": "certs", "mountPath": "/pki" }],
            }],
            "volumes": [{ "name": "certs" }],
        } });
        let set = Component {
            arguments: [("plugins", "b"), ("v", "2")]
                .map(|(name, value)| (name.into(), vec![value.into()]))
                .into(),
            files: [("audit.yaml".into(), "{}".into())].into(),
            ..Component::default()
        };
        let (mut pod, none) = (original.clone(), Component::default());
        manifest(&mut pod, &none, &set, &[]).unwrap();
        assert_eq!(
            pod["spec"]["containers"][0]["command"],
            json!(["c", "--plugins=b", "--own", "1", "--v=2"])
        );
        let folder = &pod["spec"]["volumes"][1]["hostPath"]["path"];
        assert_eq!(folder.as_str(), set.folder().as_deref());
        let once = pod.clone();
        manifest(&mut pod, &set, &set, &[]).unwrap();
        assert_eq!(pod, once);
        manifest(&mut pod, &set, &none, &["--plugins=a".into()]).unwrap();
        assert_eq!(pod, original);
    }
}
