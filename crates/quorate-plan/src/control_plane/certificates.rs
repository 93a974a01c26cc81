//! The certificates of a control-plane node, their CAs, and what hosts are asked if a CA's key is not on them. All of it is public: a certificate
//! signing request (CSR) is for the key that the host already has, and that key stays there.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// One of kubeadm's three CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ca {
    /// Its name for users.
    pub name: &'static str,
    /// Its certificate, below `/etc/kubernetes`.
    pub certificate: &'static str,
    /// Its private key, below `/etc/kubernetes`.
    pub key: &'static str,
}

/// The CA of the API server and its clients.
pub const KUBERNETES: Ca = Ca {
    name: "kubernetes",
    certificate: "pki/ca.crt",
    key: "pki/ca.key",
};

/// The CA of etcd and its clients.
pub const ETCD: Ca = Ca {
    name: "etcd",
    certificate: "pki/etcd/ca.crt",
    key: "pki/etcd/ca.key",
};

pub(crate) const FRONT_PROXY: Ca = Ca {
    name: "front-proxy",
    certificate: "pki/front-proxy-ca.crt",
    key: "pki/front-proxy-ca.key",
};

/// The API server's serving certificate, below `/etc/kubernetes`.
pub const SERVING: &str = "pki/apiserver.crt";

/// The files below `/etc/kubernetes` whose certificates Quorate renews, with their CAs. `kubelet.conf` is not among them: the kubelet renews its own.
pub const RENEWABLE: [(&str, Ca); 11] = [
    (SERVING, KUBERNETES),
    ("pki/apiserver-kubelet-client.crt", KUBERNETES),
    ("admin.conf", KUBERNETES),
    ("super-admin.conf", KUBERNETES),
    ("controller-manager.conf", KUBERNETES),
    ("scheduler.conf", KUBERNETES),
    ("pki/apiserver-etcd-client.crt", ETCD),
    ("pki/etcd/server.crt", ETCD),
    ("pki/etcd/peer.crt", ETCD),
    ("pki/etcd/healthcheck-client.crt", ETCD),
    ("pki/front-proxy-client.crt", FRONT_PROXY),
];

/// The kubelet's kubeconfig, below `/etc/kubernetes`.
pub const KUBELET: &str = "kubelet.conf";

/// The kubelet's serving certificate. The kubelet signs it itself if the file is missing.
pub const KUBELET_SERVING: &str = "/var/lib/kubelet/pki/kubelet.crt";

/// The files whose certificates an external CA may have to sign. A new host of a restore also needs the kubelet's first one.
pub fn signable() -> impl Iterator<Item = (&'static str, Ca)> {
    RENEWABLE.into_iter().chain([(KUBELET, KUBERNETES)])
}

/// The place of a node's request or signed certificate in a folder, without the extension, such as `etcd/cp-1_etcd-peer`.
pub fn stem(node: &crate::NodeName, file: &str, ca: Ca) -> String {
    let name = file.trim_start_matches("pki/").trim_end_matches(".crt");
    let name = name.trim_end_matches(".conf").replace('/', "-");
    format!("{}/{node}_{name}", ca.name)
}

/// A question to a host about its certificates. It changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Question {
    /// Names that the API server's certificate needs in addition to those that it has.
    pub sans: BTreeSet<String>,
    /// Signed certificates to check, by file: the certificate and any of its CAs, each as DER in base64. `None`: the host creates requests instead.
    pub signed: Option<BTreeMap<String, Vec<String>>>,
    /// A client's certificate to sign, instead of the above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<ClientRequest>,
}

/// The group that has all rights without an RBAC rule.
pub const SUPER_GROUP: &str = "system:masters";

/// What a client of the API server wants the cluster's CA to certify.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientRequest {
    /// The user, which is the certificate's common name.
    pub user: String,
    /// The groups, which are its organizations.
    pub groups: Vec<String>,
    /// How long it is valid.
    pub valid_s: u64,
    /// An uncompressed point on the curve P-256.
    pub public_key: Vec<u8>,
}

/// The certificate for a [`ClientRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertificate {
    /// The certificate.
    pub pem: String,
    /// The certificates that the cluster trusts.
    pub ca_pem: String,
    /// Time of expiry, in seconds since 1970. It is not after that of the CA.
    pub not_after_s: u64,
}

/// The response to a [`Question`], by file below `/etc/kubernetes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reply {
    /// A request for each certificate whose CA has no key on the host.
    pub requests: BTreeMap<String, SigningRequest>,
    /// The signed certificates that passed all checks.
    pub accepted: BTreeMap<String, SignedCertificate>,
    /// Those of them that expire before the certificates that they replace.
    pub expire_earlier: BTreeSet<String>,
    /// The others, and missing ones, with the reason.
    pub rejected: BTreeMap<String, String>,
    /// The client's certificate. `None`: none was asked for, or the host cannot sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<ClientCertificate>,
}

/// A certificate signing request, and what it asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SigningRequest {
    /// PKCS #10 as PEM.
    pub pem: String,
    /// The subject.
    pub subject: String,
    /// Subject alternative names, DNS and IP.
    pub sans: BTreeSet<String>,
    /// Extended key usages, by OpenSSL's names.
    pub usages: Vec<String>,
}

/// A signed certificate that its host has checked.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignedCertificate {
    /// The certificate, followed by the intermediate CAs that it needs.
    pub pem: String,
    /// As [`crate::observation::Certificate::digest`].
    pub digest: String,
    /// Time of expiry, in seconds since 1970.
    pub not_after: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_has_its_own_place_in_the_folder_of_its_ca() {
        let node = "cp-1".parse().unwrap();
        let stems = BTreeSet::from(RENEWABLE.map(|(file, ca)| stem(&node, file, ca)));
        assert_eq!(stems.len(), RENEWABLE.len());
        assert!(stems.contains("etcd/cp-1_etcd-peer"));
        assert!(stems.contains("etcd/cp-1_apiserver-etcd-client"));
        assert!(stems.contains("kubernetes/cp-1_admin"));
    }
}
