//! The kubeadm configuration of an existing cluster that Quorate did not create. It is the basis for rendering the manifests of new control-plane
//! nodes. Start at [`Adopted::read`].
//!
//! Quorate only changes the endpoint, the names in the certificate and the version. It keeps everything else, so that a joining node is like the
//! existing ones. A configuration in kubeadm's older API version is converted to the newer one.

pub mod api_versions;
mod hidden;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use self::api_versions::{NEWER, WRITTEN, upgraded};
use crate::{
    control_plane::{
        inheritance::{self, KUBEADM_GATES, KUBELET_CONFIGURATION, Origin},
        kube_vip::KubeVip,
        manifest::COMPONENTS,
        settings::Settings,
    },
    primitives::{cgroup::Cgroup, families, image::Image},
};

/// Maximum size of a configuration that is read, in bytes. kubeadm's own configurations have less than 4 KiB.
const BYTES_MAX: usize = 64 << 10;
/// kubeadm's default image repository.
const OFFICIAL_IMAGES: &str = "registry.k8s.io";
/// kubeadm's default folder for certificates.
pub const CERTIFICATES: &str = "/etc/kubernetes/pki";

/// kubeadm's ClusterConfiguration and the KubeletConfiguration, each as JSON with sorted keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adopted {
    /// The ClusterConfiguration, in the API version that Quorate writes.
    pub cluster: String,
    /// The KubeletConfiguration from the ConfigMap `kubelet-config`. `None`: it does not exist.
    pub kubelet: Option<String>,
    /// Arguments of the existing control-plane nodes' kubelets that new nodes also get, by name. No ConfigMap contains them, see [`Self::like`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
    /// Proxy variables in the static pods of the existing control-plane nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proxies: BTreeMap<String, String>,
    /// Their static pod of kube-vip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kube_vip: Option<Box<KubeVip>>,
    /// Whether their kubelets are given an IPv6 address beside the IPv4 one. A cluster can have IPv6 ranges without that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nodes_have_ipv6: bool,
}

/// The part of a ClusterConfiguration for one component.
fn component<'a>(fields: &'a mut Map<String, Value>, path: &str) -> Option<&'a mut Value> {
    let mut keys = path.split('.');
    let first = fields.get_mut(keys.next()?)?;
    keys.try_fold(first, |above, key| above.get_mut(key))
}

/// Why a configuration could not be read. The message has one line, and contains no text of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptedError {
    /// It is longer than any configuration that kubeadm writes.
    #[error("it is longer than {BYTES_MAX} bytes")]
    Long,
    /// It is no YAML, or not a mapping.
    #[error("it is not a YAML mapping")]
    NoMapping,
    /// Its `apiVersion` or `kind` is not supported.
    #[error("expected {expected}, found {seen}")]
    Kind {
        /// The supported values.
        expected: String,
        /// The actual values, escaped and shortened.
        seen: String,
    },
    /// A newer kubeadm has written it.
    #[error("it has {NEWER}, written by a newer kubeadm than this version of Quorate supports")]
    Newer,
    /// A field has another type than in kubeadm's API.
    #[error("`{0}` is not what kubeadm writes there")]
    Field(&'static str),
}

/// A setting that a conversion cannot apply to new control-plane nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Obstacle {
    /// The field.
    pub field: String,
    /// Its value, or what the value means.
    pub seen: String,
    /// What the operator can do about it.
    pub way: String,
    /// Whether an operator can remove this obstacle and then convert the cluster.
    pub fixable: bool,
}

impl Adopted {
    /// Reads both configurations from the text in their ConfigMaps.
    ///
    /// # Errors
    /// [`AdoptedError`].
    pub fn read(cluster: &str, kubelet: Option<&str>) -> Result<Self, AdoptedError> {
        let mut cluster = upgraded(mapping(cluster)?)?;
        let mut kubelet = kubelet.map(mapping).transpose()?;
        hidden::hide(&mut cluster, kubelet.as_mut());
        Ok(Self {
            cluster: canonical(Value::Object(cluster)),
            kubelet: kubelet.map(|kubelet| canonical(Value::Object(kubelet))),
            arguments: BTreeMap::new(),
            proxies: BTreeMap::new(),
            kube_vip: None,
            nodes_have_ipv6: false,
        })
    }

    fn fields(&self) -> Map<String, Value> {
        // This is valid JSON from [`Self::read`], unless the string was changed on its way.
        match serde_json::from_str(&self.cluster) {
            Ok(Value::Object(fields)) => fields,
            Ok(_) | Err(_) => Map::new(),
        }
    }

    /// A string in the ClusterConfiguration, by the path of its keys.
    pub fn text(&self, path: &[&str]) -> Option<String> {
        let mut value = Value::Object(self.fields());
        for key in path {
            value = value.get_mut(key)?.take();
        }
        value.as_str().map(str::to_owned)
    }

    /// `certificatesDir`, if it is not kubeadm's default.
    pub fn certificate_folder(&self) -> Option<String> {
        let folder = self
            .text(&["certificatesDir"])?
            .trim_end_matches('/')
            .to_owned();
        (!folder.is_empty() && folder != CERTIFICATES).then_some(folder)
    }

    /// Makes kubeadm render this image for etcd.
    pub fn pin_etcd(&mut self, image: &str) {
        let mut config = Value::Object(self.fields());
        if pin_etcd(&mut config, image).is_some() {
            self.cluster = canonical(config);
        }
    }

    /// The image repository for the control plane.
    pub fn image_repository(&self) -> String {
        self.text(&["imageRepository"])
            .filter(|repository| !repository.is_empty())
            .unwrap_or_else(|| OFFICIAL_IMAGES.to_owned())
    }

    /// The additional names and addresses in the API server's certificate.
    pub fn sans(&self) -> BTreeSet<String> {
        let fields = self.fields();
        let sans = fields
            .get("apiServer")
            .and_then(|server| server.get("certSANs"));
        sans.and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }

    /// Settings that cannot be applied to a new control-plane node.
    pub fn obstacles(&self) -> BTreeSet<Obstacle> {
        let fields = self.fields();
        let mut found = BTreeSet::new();
        let mut note = |field: &str, seen: String, way: &str, fixable| {
            found.insert(Obstacle {
                field: field.into(),
                seen,
                way: way.into(),
                fixable,
            });
        };
        if self.external_etcd() {
            note(
                "etcd.external",
                "etcd runs elsewhere".into(),
                "Quorate runs etcd on the control-plane nodes, and does not convert clusters with an external etcd",
                false,
            );
        }
        if let Some(folder) = self.certificate_folder()
            && !folder.starts_with("/etc/kubernetes/")
        {
            note(
                "certificatesDir",
                folder,
                "the folder has to be below /etc/kubernetes, which Quorate archives when it resets a node",
                false,
            );
        }
        for network in ["podSubnet", "serviceSubnet"] {
            let value = self.text(&["networking", network]).unwrap_or_default();
            if families::ranges(&value)
                .next()
                .is_some_and(families::is_ipv6)
            {
                note(
                    &format!("networking.{network}"),
                    value,
                    "IPv6 is only supported as the second family, after IPv4",
                    false,
                );
            }
        }
        found.extend(hidden::obstacles(fields));
        found
    }

    /// Arguments that contain another address of the node than `control_plane_node`, the one by which the cluster knows it. Quorate cannot know which address of
    /// a new node belongs there.
    pub fn other_addresses(&self, control_plane_node: IpAddr) -> BTreeSet<Obstacle> {
        let mut found = BTreeSet::new();
        for (path, pod) in COMPONENTS {
            for (name, value) in self.extra_arguments(path) {
                let mut hosts = inheritance::hosts_in(&value);
                hosts.retain(|host| IpAddr::V4(*host) != control_plane_node);
                if inheritance::origin(pod, &name) != Some(Origin::Address) || hosts.is_empty() {
                    continue;
                }
                let other: Vec<String> = hosts.iter().map(ToString::to_string).collect();
                let everywhere = if name == "etcd-servers" {
                    String::new()
                } else {
                    ", or with 0.0.0.0 as the only address".to_owned()
                };
                found.insert(Obstacle {
                    field: format!("{path}.extraArgs: {name}"),
                    seen: value,
                    way: format!(
                        "new control-plane nodes do not have {}: in the ConfigMap kube-system/kubeadm-config replace it with {control_plane_node}, so that each node gets its own address{everywhere}; the manifest of the existing node may keep it",
                        other.join(", ")
                    ),
                    fixable: true,
                });
            }
        }
        found
    }

    /// The extra arguments of a component, by its path in [`COMPONENTS`].
    pub fn extra_arguments(&self, path: &str) -> BTreeMap<String, String> {
        let mut fields = self.fields();
        let arguments = component(&mut fields, path).and_then(|of| of.get("extraArgs"));
        let list = arguments.and_then(Value::as_array).into_iter().flatten();
        let text = |argument: &Value, key: &str| argument[key].as_str().map(str::to_owned);
        list.filter_map(|one| Some((text(one, "name")?, text(one, "value")?)))
            .collect()
    }

    /// Whether the cluster uses an external etcd.
    pub fn external_etcd(&self) -> bool {
        let fields = self.fields();
        fields
            .get("etcd")
            .is_some_and(|etcd| etcd.get("external").is_some())
    }

    /// The ClusterConfiguration with this endpoint, version and certificate names. It is a YAML mapping in block style, with JSON as its values.
    /// `own` is the address of the host that uses the configuration. It replaces the address of another node in the components' arguments.
    pub fn cluster_configuration(
        &self,
        endpoint: &str,
        version: &str,
        sans: &BTreeSet<String>,
        own: Option<IpAddr>,
        settings: &Settings,
    ) -> String {
        let mut fields = settings.overlay(self.fields());
        for (path, pod) in COMPONENTS {
            if let Some(component) = component(&mut fields, path) {
                of_its_own(component, pod, own);
            }
        }
        hidden::remove(&mut fields);
        if let Some(Value::Object(gates)) = fields.get_mut("featureGates") {
            gates.retain(|gate, _| inheritance::origin(KUBEADM_GATES, gate) != Some(Origin::Gone));
        }
        if self.certificate_folder().is_none() {
            fields.remove("certificatesDir");
        }
        fields.insert("controlPlaneEndpoint".into(), endpoint.into());
        fields.insert("kubernetesVersion".into(), format!("v{version}").into());
        let server = fields
            .entry("apiServer".to_owned())
            .or_insert_with(|| json!({}));
        if let Value::Object(server) = server {
            server.insert("certSANs".into(), json!(sans));
        }
        block("ClusterConfiguration", WRITTEN, fields)
    }

    /// The KubeletConfiguration for a machine with this cgroup version. `None`: the cluster has none.
    pub fn kubelet_configuration(&self, cgroup: Cgroup) -> Option<String> {
        let text = self.kubelet.as_ref()?;
        let Ok(Value::Object(mut fields)) = serde_json::from_str(text) else {
            return None;
        };
        fields.retain(|name, value| match name.as_str() {
            // kubeadm detects the path on each host.
            "resolvConf" => !inheritance::is_hosts_resolver(value.as_str().unwrap_or_default()),
            _ => inheritance::origin(KUBELET_CONFIGURATION, name) != Some(Origin::Node),
        });
        // containerd on this host has the same setting, but may be too old to report it to the kubelet.
        match cgroup {
            Cgroup::V1 => {
                fields.insert("cgroupDriver".into(), "cgroupfs".into());
                fields.insert("failCgroupV1".into(), false.into());
            }
            Cgroup::V2 => {
                fields.insert("cgroupDriver".into(), "systemd".into());
            }
        }
        Some(block(
            "KubeletConfiguration",
            "kubelet.config.k8s.io/v1beta1",
            fields,
        ))
    }
}

/// Names etcd's image in a ClusterConfiguration. `None`: that has another structure.
pub fn pin_etcd(config: &mut Value, image: &str) -> Option<()> {
    let Image {
        repository, tag, ..
    } = Image::of(image);
    let is_inherited = config["imageRepository"]
        .as_str()
        .unwrap_or(OFFICIAL_IMAGES)
        == repository;
    let local =
        crate::control_plane::settings::overlay::section(config, "etcd.local")?.as_object_mut()?;
    local.insert("imageTag".into(), tag.into());
    match is_inherited {
        true => local.remove("imageRepository"),
        false => local.insert("imageRepository".into(), repository.into()),
    };
    Some(())
}

/// Removes those arguments of a component that kubeadm sets for each host. Replaces the address in others by `own`.
fn of_its_own(component: &mut Value, pod: &str, own: Option<IpAddr>) {
    let Some(Value::Array(arguments)) = component.get_mut("extraArgs") else {
        return;
    };
    let origin = |argument: &Value| {
        let name = argument["name"].as_str().unwrap_or_default();
        inheritance::origin(pod, name)
    };
    arguments.retain(|one| !matches!(origin(one), Some(Origin::Node | Origin::Start)));
    let Some(own) = own else { return };
    for argument in arguments {
        if origin(argument) == Some(Origin::Address)
            && let Some(value) = argument["value"].as_str()
        {
            argument["value"] = inheritance::at_home(value, own).into();
        }
    }
}

pub(crate) fn block(kind: &str, version: &str, mut fields: Map<String, Value>) -> String {
    fields.remove("apiVersion");
    fields.remove("kind");
    let mut out = format!("apiVersion: {version}\nkind: {kind}\n");
    for (key, value) in fields {
        let key = Value::from(key);
        writeln!(out, "{key}: {value}").expect("a String takes everything");
    }
    out
}

fn mapping(text: &str) -> Result<Map<String, Value>, AdoptedError> {
    if text.len() > BYTES_MAX {
        return Err(AdoptedError::Long);
    }
    match serde_saphyr::from_str(text) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) | Err(_) => Err(AdoptedError::NoMapping),
    }
}

/// JSON with sorted keys, so that equal configurations result in equal texts.
pub(crate) fn canonical(value: Value) -> String {
    fn sorted(value: Value) -> Value {
        match value {
            Value::Object(map) => {
                let mut pairs: Vec<(String, Value)> = map.into_iter().collect();
                pairs.sort_by(|a, b| a.0.cmp(&b.0));
                let pairs = pairs.into_iter().map(|(key, value)| (key, sorted(value)));
                Value::Object(pairs.collect())
            }
            Value::Array(list) => Value::Array(list.into_iter().map(sorted).collect()),
            other => other,
        }
    }
    sorted(value).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "apiServer:
  extraArgs:
    authorization-mode: Node,RBAC
    audit-log-path: /var/log/audit.log
  timeoutForControlPlane: 4m0s
apiVersion: kubeadm.k8s.io/v1beta3
certificatesDir: /etc/kubernetes/pki
clusterName: kubernetes
etcd:
  local:
    dataDir: /var/lib/etcd
imageRepository: registry.k8s.io
kind: ClusterConfiguration
kubernetesVersion: v1.35.4
networking:
  dnsDomain: cluster.local
  podSubnet: 10.244.0.0/16
";

    #[test]
    fn an_older_configuration_becomes_the_newer_one() {
        let old = Adopted::read(OLD, None).unwrap();
        let sans = ["api.demo.internal".to_owned()].into();
        let text = old.cluster_configuration(
            "api.demo.internal:6443",
            "1.35.4",
            &sans,
            None,
            &Settings::default(),
        );
        assert!(
            text.starts_with("apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n")
        );
        let read: Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(read["controlPlaneEndpoint"], "api.demo.internal:6443");
        assert_eq!(read["apiServer"]["certSANs"], json!(["api.demo.internal"]));
        assert!(read["apiServer"].get("timeoutForControlPlane").is_none());
        assert!(read.get("certificatesDir").is_none());
        let arguments = read["apiServer"]["extraArgs"].as_array().unwrap();
        assert!(
            arguments.contains(&json!({ "name": "audit-log-path", "value": "/var/log/audit.log" }))
        );
        assert_eq!(read["networking"]["podSubnet"], "10.244.0.0/16");
        assert!(old.obstacles().is_empty());
    }

    #[test]
    fn the_order_of_keys_does_not_matter() {
        let mut lines: Vec<&str> = OLD.lines().collect();
        let last = lines.split_off(13);
        let turned = [last.join("\n"), lines.join("\n")].join("\n");
        assert_eq!(
            Adopted::read(OLD, None).unwrap(),
            Adopted::read(&turned, None).unwrap()
        );
    }

    #[test]
    fn what_cannot_be_carried_over_is_named() {
        let external = OLD.replace(
            "  local:\n    dataDir: /var/lib/etcd\n",
            "  external:\n    endpoints: [https://10.0.0.9:2379]\n",
        );
        let found = Adopted::read(&external, None).unwrap().obstacles();
        assert_eq!(found.first().unwrap().field, "etcd.external");
        let both = OLD.replace("10.244.0.0/16", "10.244.0.0/16,fd00:10::/64");
        assert_eq!(Adopted::read(&both, None).unwrap().obstacles(), [].into());
        for ranges in ["fd00:10::/64", "fd00:10::/64,10.244.0.0/16"] {
            let text = OLD.replace("10.244.0.0/16", ranges);
            let found = Adopted::read(&text, None).unwrap().obstacles();
            assert_eq!(found.first().unwrap().field, "networking.podSubnet");
            assert!(!found.first().unwrap().fixable);
        }
    }

    fn rendered(text: &str, own: &str) -> Value {
        let adopted = Adopted::read(text, None).unwrap();
        let own = Some(own.parse().unwrap());
        let text = adopted.cluster_configuration(
            "api:6443",
            "1.35.4",
            &BTreeSet::new(),
            own,
            &Settings::default(),
        );
        serde_saphyr::from_str(&text).unwrap()
    }

    #[test]
    fn a_new_control_plane_node_is_told_its_own_address() {
        let text = OLD.replace(
            "    dataDir: /var/lib/etcd\n",
            "    extraArgs:
      initial-advertise-peer-urls: https://127.0.0.1:2380
      name: default
      listen-metrics-urls: http://127.0.0.1:2381,http://10.0.0.11:2381
      quota-backend-bytes: \"8589934592\"
",
        ) + "controllerManager:\n  extraArgs:\n    bind-address: 10.0.0.11\n    root-ca-file: /10.0.0.11\n";
        let read = rendered(&text, "10.0.0.12");
        assert_eq!(
            read["etcd"]["local"]["extraArgs"],
            json!([
                { "name": "listen-metrics-urls", "value": "http://127.0.0.1:2381,http://10.0.0.12:2381" },
                { "name": "quota-backend-bytes", "value": "8589934592" },
            ])
        );
        assert_eq!(
            read["controllerManager"]["extraArgs"],
            json!([
                { "name": "bind-address", "value": "10.0.0.12" },
                { "name": "root-ca-file", "value": "/10.0.0.11" },
            ])
        );
        let adopted = Adopted::read(&text, None).unwrap();
        assert!(adopted.obstacles().is_empty());
        let of =
            |control_plane_node: &str| adopted.other_addresses(control_plane_node.parse().unwrap());
        assert!(of("10.0.0.11").is_empty());
        // An address in a second network. The address of a new node there is unknown.
        let fields: Vec<String> = of("192.0.2.11").into_iter().map(|one| one.field).collect();
        assert_eq!(
            fields,
            [
                "controllerManager.extraArgs: bind-address",
                "etcd.local.extraArgs: listen-metrics-urls"
            ]
        );
    }

    #[test]
    fn gates_that_no_kubeadm_knows_are_left_out() {
        let text =
            format!("{OLD}featureGates: {{ EtcdLearnerMode: true, NodeLocalCRISocket: true }}\n");
        let read = rendered(&text, "10.0.0.12");
        assert_eq!(read["featureGates"], json!({ "NodeLocalCRISocket": true }));
    }

    #[test]
    fn a_kubelet_is_told_of_its_own_machine() {
        let of = |kubelet: &str, cgroup| -> Value {
            let adopted = Adopted::read(OLD, Some(kubelet)).unwrap();
            serde_saphyr::from_str(&adopted.kubelet_configuration(cgroup).unwrap()).unwrap()
        };
        let ubuntu = "kind: KubeletConfiguration\nresolvConf: /run/systemd/resolve/resolv.conf\ncgroupDriver: cgroupfs\nmaxPods: 250\n";
        let read = of(ubuntu, Cgroup::V2);
        assert!(read.get("resolvConf").is_none());
        assert_eq!(read["cgroupDriver"], "systemd");
        assert_eq!(read["maxPods"], 250);
        let read = of(ubuntu, Cgroup::V1);
        assert_eq!(read["cgroupDriver"], "cgroupfs");
        assert_eq!(read["failCgroupV1"], false);
        let written = of("resolvConf: /etc/kubernetes/resolv.conf", Cgroup::V2);
        assert_eq!(written["resolvConf"], "/etc/kubernetes/resolv.conf");
    }

    #[test]
    fn hostile_text_is_no_configuration() {
        for text in ["", "[]", "a: [", "\u{1b}[2J", "kind: ClusterConfiguration"] {
            assert!(Adopted::read(text, None).is_err(), "{text:?}");
        }
        let long = format!("{OLD}featureGates: {{ {} }}\n", "x".repeat(BYTES_MAX));
        assert_eq!(Adopted::read(&long, None), Err(AdoptedError::Long));
        let wrong = OLD.replace("authorization-mode: Node,RBAC", "authorization-mode: [1]");
        let err = Adopted::read(&wrong, None).unwrap_err();
        assert_eq!(err, AdoptedError::Field("apiServer.extraArgs"));
        assert!(Adopted::read(OLD, Some("- x")).is_err());
    }
}
