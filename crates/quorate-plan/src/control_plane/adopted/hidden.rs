//! Settings of an existing cluster that may hold secrets. [`hide`] replaces their values before anything else reads them, and a new node gets
//! none of them.

use serde_json::{Map, Value};

use super::{Obstacle, component};
use crate::{
    control_plane::manifest::COMPONENTS,
    primitives::{proxies, secrets},
};

/// Returns a setting's value without secrets. The arguments are the setting's name and value.
type Hide = fn(&str, &str) -> String;

/// The lists of an operator's own settings in a component's configuration. Each item has a name and a value.
const SETTINGS: [(&str, Hide); 2] = [
    ("extraArgs", secrets::in_argument),
    ("extraEnvs", secrets::in_variable),
];

/// Hides the secrets in both configurations.
pub(super) fn hide(cluster: &mut Map<String, Value>, kubelet: Option<&mut Map<String, Value>>) {
    for (path, _) in COMPONENTS {
        for (list, hidden) in SETTINGS {
            for one in settings(cluster, path, list).into_iter().flatten() {
                let name = one["name"].as_str().unwrap_or_default();
                if let Some(value) = one["value"].as_str() {
                    one["value"] = hidden(name, value).into();
                }
            }
        }
    }
    if let Some(kubelet) = kubelet {
        // Credentials for the server that static pods come from.
        kubelet.remove("staticPodURLHeader");
    }
}

/// Removes hidden settings: their values are not known.
pub(super) fn remove(cluster: &mut Map<String, Value>) {
    for (path, _) in COMPONENTS {
        for (list, _) in SETTINGS {
            if let Some(settings) = settings(cluster, path, list) {
                settings.retain(|one| !is_hidden(one));
            }
        }
    }
}

/// Hidden settings that a new node would lack. Proxy variables are no obstacle: the plan notes them.
pub(super) fn obstacles(mut cluster: Map<String, Value>) -> Vec<Obstacle> {
    let mut found = Vec::new();
    for (path, pod) in COMPONENTS {
        for (list, _) in SETTINGS {
            let settings = settings(&mut cluster, path, list).into_iter().flatten();
            let names = settings
                .filter(|one| is_hidden(one))
                .filter_map(|one| one["name"].as_str())
                .filter(|name| !proxies::NAMES.contains(name));
            found.extend(names.map(|name| Obstacle {
                field: format!("{path}.{list}: {name}"),
                seen: "it may hold a secret, which Quorate does not read".into(),
                way: format!(
                    "remove it from the ConfigMap kube-system/kubeadm-config; the existing {pod}.yaml may keep it, and new control-plane nodes need it added to theirs"
                ),
                fixable: true,
            }));
        }
    }
    found
}

fn settings<'a>(
    cluster: &'a mut Map<String, Value>,
    path: &str,
    list: &str,
) -> Option<&'a mut Vec<Value>> {
    component(cluster, path)?.get_mut(list)?.as_array_mut()
}

fn is_hidden(setting: &Value) -> bool {
    setting["value"].as_str().is_some_and(secrets::is_hidden)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::Adopted;
    use crate::observation::Cgroup;

    #[test]
    fn secrets_stay_in_their_cluster() {
        let cluster = "apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
apiServer:
  extraArgs:
  - { name: audit-log-path, value: /var/log/audit.log }
  extraEnvs:
  - { name: GOGC, value: '50' }
  - { name: HTTPS_PROXY, value: 'http://ann:hunter2@proxy:3128' }
  - { name: VAULT_TOKEN, value: hunter2 }
etcd:
  local:
    extraArgs: [{ name: discovery-password, value: hunter2 }, 7]
";
        let kubelet = "maxPods: 250\nstaticPodURLHeader: { Authorization: [hunter2] }\n";
        let adopted = Adopted::read(cluster, Some(kubelet)).unwrap();
        assert!(!format!("{adopted:?}").contains("hunter2"));
        let fields: Vec<String> = (adopted.obstacles().into_iter())
            .map(|one| one.field)
            .collect();
        assert_eq!(
            fields,
            [
                "apiServer.extraEnvs: VAULT_TOKEN",
                "etcd.local.extraArgs: discovery-password"
            ]
        );
        let new = adopted.cluster_configuration(
            "api:6443",
            "1.35.4",
            &BTreeSet::new(),
            None,
            &Default::default(),
        );
        assert!(new.contains("GOGC") && new.contains("audit-log-path"));
        assert!(
            !new.contains("hidden") && !new.contains("HTTPS_PROXY"),
            "{new}"
        );
        let kubelet = adopted.kubelet_configuration(Cgroup::V2).unwrap();
        assert!(kubelet.contains("maxPods") && !kubelet.contains("staticPodURLHeader"));
    }
}
