//! Arguments of the API server that name a file with secrets. The cluster file cannot have them, so owners or `quorate encryption` add them to the manifests, and new
//! control-plane nodes inherit them from there. Quorate never learns the content of the files. Start at [`ByHand::of`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Component;
use crate::control_plane::{
    encryption,
    manifest::{Manifest, SYSTEM_MOUNTS},
    pods::API_SERVER,
};

/// The arguments that name a file with secrets.
pub const SECRET_FILES: [&str; 2] = ["encryption-provider-config", "token-auth-file"];

/// It is only valid together with an encryption configuration.
const RELOAD: &str = "encryption-provider-config-automatic-reload";

/// Folders that kubeadm always mounts into the API server.
const KUBEADM_MOUNTS: [&str; 2] = ["/etc/kubernetes/pki", "/etc/ssl/certs"];

/// What the owner has added to the API server's manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ByHand {
    /// The value of each argument, by its name without dashes.
    pub arguments: BTreeMap<String, String>,
    /// The mounts that have the files, with the same path on the host and in the pod.
    pub mounts: BTreeSet<String>,
}

impl ByHand {
    /// Reads the manifests of a node, to whose API server Quorate has given `given`. `None`: it has no API server.
    ///
    /// An argument whose file has another path on the host is left out, because observations lack the paths in the pod. The comparison of the manifests
    /// then refuses the new node.
    pub(crate) fn of(manifests: &BTreeMap<String, Manifest>, given: &Component) -> Option<Self> {
        let manifest = manifests.get(API_SERVER)?;
        let mut found = Self::default();
        for name in SECRET_FILES {
            let Some(path) = manifest.flag(name) else {
                continue;
            };
            if encryption::is_managed(path) {
                found.arguments.insert(name.to_owned(), path.to_owned());
                continue;
            }
            let has_it = |mount: &&String| {
                let rest = path.strip_prefix(mount.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            };
            let Some(mount) = manifest.mounts.iter().rfind(has_it) else {
                continue;
            };
            found.arguments.insert(name.to_owned(), path.to_owned());
            if !KUBEADM_MOUNTS.contains(&mount.as_str()) && !SYSTEM_MOUNTS.contains(&mount.as_str())
            {
                found.mounts.insert(mount.clone());
            }
        }
        if let Some(value) = manifest.flag(RELOAD)
            && found.arguments.contains_key(SECRET_FILES[0])
            && !given.arguments.contains_key(RELOAD)
        {
            found.arguments.insert(RELOAD.to_owned(), value.to_owned());
        }
        Some(found)
    }

    /// The path of the encryption configuration, if Quorate manages it.
    pub fn managed_encryption(&self) -> Option<&str> {
        let path = self.arguments.get(encryption::FLAG).map(String::as_str);
        path.filter(|path| encryption::is_managed(path))
    }

    /// The same with the encryption configuration at this path, if there is one.
    #[must_use]
    pub(crate) fn with_encryption(mut self, path: Option<&str>) -> Self {
        let argument = path.map(|path| (encryption::FLAG.to_owned(), path.to_owned()));
        self.arguments.extend(argument);
        self
    }

    /// Whether the owner has added nothing.
    pub fn is_empty(&self) -> bool {
        self.arguments.is_empty()
    }

    /// The API server's lines in a ClusterConfiguration: what Quorate gives to it, and this.
    pub(crate) fn lines(&self, given: &Component, indent: &str) -> String {
        let arguments = self.arguments.iter();
        let arguments = arguments.map(|(name, value)| json!({ "name": name, "value": value }));
        let volumes = self.mounts.iter().zip(1..).map(|(path, number)| -> Value {
            json!({ "name": format!("secrets-{number}"), "hostPath": path, "mountPath": path, "readOnly": true })
        });
        super::lines(
            given.extra_args().into_iter().chain(arguments).collect(),
            given.extra_volumes().into_iter().chain(volumes).collect(),
            indent,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(flags: &[&str], mounts: &[&str]) -> String {
        let manifest = Manifest {
            image: String::new(),
            flags: flags.iter().map(ToString::to_string).collect(),
            mounts: mounts.iter().map(ToString::to_string).collect(),
            files: BTreeMap::new(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: BTreeMap::new(),
        };
        let (manifests, given) = ([(API_SERVER.to_owned(), manifest)], Component::default());
        let found = ByHand::of(&manifests.into(), &given).unwrap();
        found.lines(&given, "")
    }

    #[test]
    fn an_argument_comes_with_the_innermost_mount_of_its_file() {
        let flags = [
            "--encryption-provider-config=/etc/kubernetes/enc/a.yaml",
            "--encryption-provider-config-automatic-reload=true",
            "--audit-log-path=/var/log/audit.log",
        ];
        let text = lines(&flags, &["/etc", "/etc/kubernetes/enc", "/var/log"]);
        let read: Value = serde_saphyr::from_str(&text).unwrap();
        let path = "/etc/kubernetes/enc";
        let expected = json!({
            "extraArgs": [
                { "name": SECRET_FILES[0], "value": "/etc/kubernetes/enc/a.yaml" },
                { "name": RELOAD, "value": "true" },
            ],
            "extraVolumes": [{ "name": "secrets-1", "hostPath": path, "mountPath": path, "readOnly": true }],
        });
        assert_eq!(read, expected);
    }

    #[test]
    fn a_mount_of_kubeadm_is_not_repeated() {
        let flag = "--token-auth-file=/etc/kubernetes/pki/tokens.csv";
        let text = lines(&[flag], &KUBEADM_MOUNTS);
        assert!(text.contains("tokens.csv") && !text.contains("extraVolumes"));
    }

    #[test]
    fn a_file_with_another_path_on_the_host_is_left_out() {
        let flag = "--encryption-provider-config=/etc/encryption/a.yaml";
        assert_eq!(lines(&[flag], &["/etc/enc", "/srv/keys"]), "");
    }
}
