//! Clients, tools and files of this host's Kubernetes.

pub(crate) mod client_certificate;
pub(crate) mod clients;
pub(crate) mod encryption;
pub(crate) mod kubeadm;
pub(crate) mod kubelet_config;
pub(crate) mod manifest;
pub(crate) mod node_settings;
pub(crate) mod overload;
pub(crate) mod resign;
pub(crate) mod servers;
pub(crate) mod settings;
pub(crate) mod super_user;
pub(crate) mod token;
pub(crate) mod x509;
pub(crate) mod yaml;
