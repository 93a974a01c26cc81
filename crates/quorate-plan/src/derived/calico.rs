//! Calico takes the first address of an interface as its node's. With an address that moves, that node's pods are cut off after a failover. Start at
//! [`at_risk`].

use std::net::IpAddr;

use serde_json::Value;

use crate::{Observation, Spec, spec::Cni};

/// The address that moves among the control-plane nodes: Quorate's, or that of kube-vip.
pub fn moving_address(spec: &Spec, seen: &Observation) -> Option<IpAddr> {
    let of_kube_vip = || seen.kube_vip()?.address.parse().ok();
    spec.shared_address().or_else(of_kube_vip)
}

/// That address, if the running Calico or the one in the cluster file's manifest may choose it.
pub fn at_risk(spec: &Spec, seen: &Observation) -> Option<IpAddr> {
    let runs = matches!(seen.api(), Ok(Some(api)) if api.calico_guesses_addresses);
    let is_planned = || match &spec.network.cni {
        // Its CRDs are large, and `status` is in a hurry.
        Cni::Manifest { text, .. } => text
            .split("\n---")
            .filter(|document| document.contains("DaemonSet") && document.contains("calico-node"))
            .filter_map(|document| serde_saphyr::from_str(document).ok())
            .any(|object| guesses_addresses(&object)),
        Cni::Flannel | Cni::None => false,
    };
    moving_address(spec, seen).filter(|_| runs || is_planned())
}

/// Whether an object is Calico's DaemonSet, and lets it look for its node's address among those of the interfaces.
pub fn guesses_addresses(object: &Value) -> bool {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let containers = items(&object["spec"]["template"]["spec"]["containers"]);
    let Some(container) = containers.iter().find(|one| one["name"] == "calico-node") else {
        return false;
    };
    let variables = items(&container["env"]);
    let variable = |name: &str| variables.iter().rfind(|one| one["name"] == name);
    // An empty value keeps the address that the node has, and detects one for a new node.
    let is_given = variable("IP").is_some_and(|ip| {
        ip["valueFrom"].is_object()
            || !matches!(ip["value"].as_str(), None | Some("" | "autodetect"))
    });
    let is_without_network =
        variable("CALICO_NETWORKING_BACKEND").is_some_and(|it| it["value"] == "none");
    let method = variable("IP_AUTODETECTION_METHOD");
    !is_given
        && !is_without_network
        && method.is_none_or(|method| method["value"] != "kubernetes-internal-ip")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_of_the_node_object_is_safe() {
        let method = "{ name: IP_AUTODETECTION_METHOD, value:";
        for (name, variables, guesses) in [
            (
                "calico-node",
                "{ name: IP, value: autodetect }".to_owned(),
                true,
            ),
            ("calico-node", String::new(), true),
            ("calico-node", format!("{method} 'interface=eth0' }}"), true),
            (
                "calico-node",
                format!("{method} kubernetes-internal-ip }}"),
                false,
            ),
            (
                "calico-node",
                "{ name: IP, valueFrom: { fieldRef: {} } }".to_owned(),
                false,
            ),
            // Canal leaves the addresses to Flannel.
            (
                "calico-node",
                "{ name: CALICO_NETWORKING_BACKEND, value: none }".to_owned(),
                false,
            ),
            ("cilium-agent", String::new(), false),
        ] {
            let text = format!(
                "spec: {{ template: {{ spec: {{ containers: [{{ name: {name}, env: [{variables}] }}] }} }} }}"
            );
            let object = serde_saphyr::from_str(&text).unwrap();
            assert_eq!(guesses_addresses(&object), guesses, "{text}");
        }
    }
}
