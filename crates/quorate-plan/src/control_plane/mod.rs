//! What a control plane consists of, as data: its static pods, certificates and configuration, and the changes to its quorum.

pub mod adopted;
pub mod certificates;
pub mod change;
pub mod encryption;
pub mod inheritance;
pub mod kube_vip;
pub(crate) mod kubeadm_config;
pub mod manifest;
pub mod pods;
pub mod restore;
pub mod settings;
pub mod timers;
