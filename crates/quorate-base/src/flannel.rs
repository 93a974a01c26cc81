//! What Quorate knows about Flannel, the pod network that it installs. Its manifest and sources are in `bundle/flannel`, and its port is in
//! the table of all ports, `spec/ports.rs` in `quorate-plan`.

macro_rules! release {
    () => {
        "v0.28.4"
    };
}

/// The release that [`MANIFEST`] is written for.
pub const TAG: &str = release!();

/// The official images by role: Flannel, and the CNI plugin that its release names.
pub const IMAGES: [(&str, &str); 2] = [
    (
        IMAGE_ROLE,
        concat!("ghcr.io/flannel-io/flannel:", release!()),
    ),
    (
        PLUGIN_IMAGE_ROLE,
        "ghcr.io/flannel-io/flannel-cni-plugin:v1.9.1-flannel1",
    ),
];
/// The role of its image.
pub const IMAGE_ROLE: &str = "flannel";
/// The role of the image with its CNI plugin. Bundles have the plugin as a file.
pub const PLUGIN_IMAGE_ROLE: &str = "flannel-cni-plugin";

/// Its Kubernetes objects, with placeholders.
pub const MANIFEST: &str = include_str!("../../../bundle/flannel/kube-flannel.yml");
/// The name of that file in a bundle.
pub const MANIFEST_FILE: &str = "kube-flannel.yml";

/// Its namespace, which is also how the names of its pods begin.
pub const NAMESPACE: &str = "kube-flannel";
/// Its DaemonSet, with the namespace. The pod network is ready when this is.
pub const DAEMON_SET: &str = "kube-flannel/kube-flannel-ds";
/// The other objects without which it does not work.
pub const OBJECTS: [&str; 4] = [
    "clusterrole/flannel",
    "clusterrolebinding/flannel",
    "kube-flannel/configmap/kube-flannel-cfg",
    "kube-flannel/serviceaccount/flannel",
];
/// The API's path of the DaemonSet.
pub const DAEMON_SET_PATH: &str =
    "/apis/apps/v1/namespaces/kube-flannel/daemonsets/kube-flannel-ds";
/// The API's path of its pods.
pub const PODS_PATH: &str = "/api/v1/namespaces/kube-flannel/pods";
/// The API's path of its configuration.
pub const CONFIG_MAP_PATH: &str = "/api/v1/namespaces/kube-flannel/configmaps/kube-flannel-cfg";
/// Its container in [`MANIFEST`].
pub const CONTAINER: &str = "flanneld";
/// Its container in the manifest of Flannel's authors.
pub const UPSTREAM_CONTAINER: &str = "kube-flannel";

/// The kernel module that it needs.
pub const MODULE: &str = "vxlan";

/// The network link that it leaves on a node for IPv4.
pub const LINK_IPV4: &str = "flannel.1";
/// That for IPv6.
pub const LINK_IPV6: &str = "flannel-v6.1";
/// The nftables table that it leaves for IPv4.
pub const TABLE_IPV4: &str = "flannel-ipv4";
/// That for IPv6.
pub const TABLE_IPV6: &str = "flannel-ipv6";
/// How the names of its iptables chains begin.
pub const CHAIN_PREFIX: &str = "FLANNEL-";
/// The folder of its state.
pub const RUN_FOLDER: &str = "/run/flannel";
/// The file with the node's subnet.
pub const SUBNET_FILE: &str = "/run/flannel/subnet.env";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_build_the_same_release() {
        let modules = include_str!("../../../bundle/flannel/go.mod");
        assert!(modules.contains(&format!("github.com/flannel-io/flannel {TAG} ")));
    }

    #[test]
    fn the_manifest_has_these_names() {
        let names = OBJECTS
            .into_iter()
            .chain([DAEMON_SET, NAMESPACE, CONTAINER]);
        for name in names.filter_map(|name| name.rsplit('/').next()) {
            assert!(MANIFEST.contains(&format!("name: {name}\n")), "{name}");
        }
    }
}
