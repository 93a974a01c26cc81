//! kubeadm's ClusterConfiguration before and after an upgrade.

use quorate_base::releases::{MINORS, V1BETA4_SINCE};
use quorate_kube::Client;
use quorate_plan::{
    Permit,
    control_plane::{
        adopted::api_versions,
        inheritance::{self, KUBEADM_GATES, Origin},
        pods::API_SERVER,
        timers::PEER_CA_FILE,
    },
    primitives::{
        image::{Image, is_kubeadms_etcd_tag},
        version::Version,
    },
    state,
};
use serde_json::{Value, json};

use super::Staged;
use crate::{
    ensure::{Act, Work, config_map, note, own_api},
    error::ActionError,
    kubernetes::yaml,
};

/// Namespace, ConfigMap and key.
pub(crate) const PLACE: (&str, &str, &str) =
    ("kube-system", "kubeadm-config", "ClusterConfiguration");

pub(crate) async fn read(client: &Client) -> Result<String, ActionError> {
    let map = config_map::read(client, PLACE.0, PLACE.1)
        .await?
        .unwrap_or_default();
    Ok(map["data"][PLACE.2]
        .as_str()
        .ok_or_else(unreadable)?
        .to_owned())
}

/// The configuration for a version. Everything else that its owner has set stays.
pub(super) fn at_version(
    text: &str,
    version: &str,
    staged: &Staged,
) -> Result<String, ActionError> {
    let mut config = yaml::parse(text).ok_or_else(unreadable)?;
    config["kubernetesVersion"] = format!("v{version}").into();
    let target = Version::parse(version);
    if target.is_some_and(|target| target.minor() >= V1BETA4_SINCE)
        && let Some(Ok(newer)) = config.as_object().cloned().map(api_versions::upgraded)
    {
        config = newer.into();
    }
    // A tag that was set for a fix must not keep etcd behind Kubernetes.
    if let Some(Value::Object(local)) = config.pointer_mut("/etcd/local")
        && let Some(tag) = local.get("imageTag").and_then(Value::as_str)
        && is_kubeadms_etcd_tag(tag)
        && Version::parse(tag) < target.and_then(Version::default_etcd)
    {
        local.remove("imageTag");
    }
    remove_gates(&mut config, version);
    for (role, section) in [
        (API_SERVER, ""),
        ("etcd", "/etcd/local"),
        ("coredns", "/dns"),
    ] {
        if staged.is_bundled
            && let Some(image) = staged.images.get(role)
            && let Some(Value::Object(fields)) = config.pointer_mut(section)
        {
            let Image {
                repository, tag, ..
            } = Image::of(image);
            fields.insert("imageRepository".into(), repository.into());
            if !section.is_empty() {
                fields.insert("imageTag".into(), tag.into());
            }
        }
    }
    yaml::write(&config).ok_or_else(unreadable)
}

/// Removes the feature gates that kubeadm of this version rejects.
fn remove_gates(config: &mut Value, version: &str) {
    const ECDSA: &str = "PublicKeysECDSA";
    let Some(Value::Object(gates)) = config.get_mut("featureGates") else {
        return;
    };
    let minor = Version::parse(version).map(Version::minor);
    let is_removed = |gate: &str| {
        let mut past = MINORS.iter().filter(|known| Some(known.minor) <= minor);
        inheritance::origin(KUBEADM_GATES, gate) == Some(Origin::Gone)
            || past.any(|known| known.removed_kubeadm_gates.contains(&gate))
    };
    let ecdsa = gates.get(ECDSA).and_then(Value::as_bool);
    gates.retain(|gate, _| !is_removed(gate));
    // This gate took precedence over the field that replaces it.
    if let Some(ecdsa) = ecdsa.filter(|_| is_removed(ECDSA)) {
        config["encryptionAlgorithm"] = if ecdsa { "ECDSA-P256" } else { "RSA-2048" }.into();
    }
}

impl Act for state::PeerProxyRecorded {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        config_map::edit(work, &client, PLACE, |text| {
            with_peer_ca(text, &self.ca_file).ok_or_else(unreadable)
        })
        .await?;
        note(&client, Self::NOTE, &self.version).await
    }
}

/// The configuration with the flag of the mixed version proxy. `None`: it is not one of v1beta4.
fn with_peer_ca(text: &str, file: &str) -> Option<String> {
    let mut config = yaml::parse(text)?;
    let mut place = &mut config;
    for (key, empty) in [("apiServer", json!({})), ("extraArgs", json!([]))] {
        place = place.as_object_mut()?.entry(key).or_insert(Value::Null);
        if place.is_null() {
            *place = empty;
        }
    }
    let arguments = place.as_array_mut()?;
    let wanted = json!({ "name": PEER_CA_FILE, "value": file });
    if arguments.contains(&wanted) {
        return Some(text.to_owned());
    }
    arguments.retain(|argument| argument["name"] != PEER_CA_FILE);
    arguments.push(wanted);
    yaml::write(&config)
}

pub(crate) fn unreadable() -> ActionError {
    ActionError::new(
        "the ClusterConfiguration in the ConfigMap kube-system/kubeadm-config is not a YAML mapping",
        "correct it with `kubectl edit`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_go_with_the_version_that_rejects_them() {
        let text = "featureGates: { PublicKeysECDSA: true, ControlPlaneKubeletLocalMode: true, RootlessControlPlane: true }";
        let at =
            |version| yaml::parse(&at_version(text, version, &Staged::default()).unwrap()).unwrap();
        assert_eq!(at("1.35.4")["featureGates"].as_object().unwrap().len(), 3);
        assert_eq!(at("1.36.8")["featureGates"].as_object().unwrap().len(), 2);
        assert_eq!(at("1.36.8")["encryptionAlgorithm"], Value::Null);
        assert_eq!(
            at("1.37.3")["featureGates"],
            json!({ "RootlessControlPlane": true })
        );
        assert_eq!(at("1.37.3")["encryptionAlgorithm"], "ECDSA-P256");
    }

    #[test]
    fn the_peer_ca_is_added_once() {
        for (text, count) in [
            ("kind: ClusterConfiguration", 1),
            ("apiServer: { extraArgs: null }", 1),
            ("apiServer: { extraArgs: [{ name: v, value: '2' }] }", 2),
        ] {
            let once = with_peer_ca(text, "/ca.crt").unwrap();
            let config = yaml::parse(&once).unwrap();
            let arguments = config["apiServer"]["extraArgs"].as_array().unwrap();
            assert_eq!(arguments.len(), count, "{text}");
            assert_eq!(arguments[count - 1]["value"], "/ca.crt");
            assert_eq!(with_peer_ca(&once, "/ca.crt"), Some(once));
        }
    }
}
