//! The names of kubeadm's static pods. They also name the manifests, containers and images.

/// The API server.
pub const API_SERVER: &str = "kube-apiserver";
/// The controller manager.
pub const CONTROLLER_MANAGER: &str = "kube-controller-manager";
/// The scheduler.
pub const SCHEDULER: &str = "kube-scheduler";

/// Those that have the version of Kubernetes. The API server is first, because the others wait for it.
pub const KUBERNETES_PODS: [&str; 3] = [API_SERVER, CONTROLLER_MANAGER, SCHEDULER];

/// All that kubeadm writes, in the order of their start. Others come from another tool.
pub const STATIC_PODS: [&str; 4] = ["etcd", API_SERVER, CONTROLLER_MANAGER, SCHEDULER];
