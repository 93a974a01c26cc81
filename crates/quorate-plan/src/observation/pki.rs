//! The certificates and keys on a host.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::control_plane::encryption::Encryption;

/// Certificates and keys of a control-plane node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pki {
    /// Digest of the public keys of the CA set (cluster, front proxy, etcd, service accounts), if the set and its private keys are complete.
    /// `None`: the host has no complete set.
    pub authority: Option<String>,
    /// Digests of the public keys in the files of that set, by their names in `pki`. `sa.key` has one too, which is that of its public half.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub trusted: BTreeMap<String, String>,
    /// Missing files of the CA set, if others are there.
    pub missing: BTreeSet<String>,
    /// SHA-256 of the cluster CA's public key, hex, also on workers (`/etc/kubernetes/pki/ca.crt`). It stays the same when the CA is re-signed.
    pub cluster_ca: Option<String>,
    /// When each CA expires, in seconds since 1970, by path below `/etc/kubernetes`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ca_not_after: BTreeMap<String, i64>,
    /// Leaf certificates by path below `/etc/kubernetes` (also those inside kubeconfigs).
    pub certificates: BTreeMap<String, Certificate>,
    /// Components that started before the certificate in their kubeconfig was written. They read it only then.
    #[serde(default)]
    pub outdated: BTreeSet<String>,
    /// Placeholders among the certificates: a restore has made their keys, and an external CA has yet to sign them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unsigned: BTreeSet<String>,
    /// When the copy of the cluster CA expires that a load balancer on this host has, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancer_ca_not_after: Option<i64>,
    /// The kubelet's serving certificate, if Quorate has issued it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubelet_serving: Option<Box<Certificate>>,
    /// The encryption configuration that Quorate manages, whether or not a manifest names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<Encryption>>,
}

impl Pki {
    /// The files that both have, with different content.
    pub fn differs_from<'a>(&'a self, other: &Self) -> Vec<&'a str> {
        let differs = |(name, digest): &(&String, &String)| {
            other
                .trusted
                .get(*name)
                .is_some_and(|theirs| theirs != *digest)
        };
        self.trusted
            .iter()
            .filter(differs)
            .map(|(name, _)| name.as_str())
            .collect()
    }
}

/// A leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// Time of expiry, in seconds since 1970.
    pub not_after: i64,
    /// Subject alternative names, DNS and IP.
    pub sans: BTreeSet<String>,
    /// SHA-256 of the certificate and the CAs that follow it, in DER, hex. `None`: this was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}
