//! The files that this host needs at its next boot and cannot use. Start at [`look`].
//!
//! A host of another tool may keep its files elsewhere. There, a missing file only counts if a manifest or unit names it.

use std::{collections::BTreeMap, path::Path};

use quorate_plan::{
    control_plane::pods::STATIC_PODS,
    observation::{BrokenFile, FileFault, FileKind},
};
use serde_json::Value;
use tokio_rustls::rustls::{Error, InconsistentKeys, sign::CertifiedKey};
use zeroize::Zeroizing;

use super::{
    Installed, balancer, kubelet,
    machine::SYSCTL_FILE,
    manifests,
    pki::{self, LEAVES},
    system, usable,
};
use crate::{
    network::shared_address,
    seal::CA_FILES,
    system::{
        durable::{self, FileError},
        hosts_file,
        paths::Paths,
        shown,
    },
};

/// The kubelet's certificate and key: a link to the newest pair.
pub(crate) const KUBELET_CERTIFICATE: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// The kubeconfig with which a kubelet requests a certificate.
pub(crate) const BOOTSTRAP_KUBECONFIG: &str = "/etc/kubernetes/bootstrap-kubelet.conf";

/// The drop-in of the empty-data guard.
pub(crate) const GUARD: &str = "/etc/systemd/system/kubelet.service.d/20-quorate-guard.conf";

/// The flags that kubeadm has given to the kubelet.
pub(crate) const KUBELET_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

/// The folders of package repositories and their keys, which no boot needs.
const REPOSITORIES: [&str; 3] = ["/etc/apt", "/etc/pki", "/etc/yum.repos.d"];

pub(crate) fn look(paths: &Paths) -> Result<BTreeMap<String, BrokenFile>, FileError> {
    let installed = Installed::read(paths)?;
    let mut check = Check {
        paths,
        is_installed: installed.is_some(),
        found: BTreeMap::new(),
    };
    let exists = |path: &Path| path.symlink_metadata().is_ok();
    if exists(&paths.state("reset.json")) {
        return Ok(check.found);
    }
    let is_guarded = exists(&paths.state("etcd-member.json"));
    let is_control_plane =
        is_guarded || STATIC_PODS.iter().any(|name| exists(&paths.manifest(name)));
    if is_guarded {
        check.present(GUARD)?;
    }
    if is_control_plane {
        check.control_plane()?;
    }
    if is_control_plane
        || [
            "/etc/kubernetes/kubelet.conf",
            KUBELET_CERTIFICATE,
            BOOTSTRAP_KUBECONFIG,
        ]
        .iter()
        .any(|path| exists(&paths.at(path)))
    {
        check.node()?;
    }
    for (path, _) in installed
        .iter()
        .flat_map(|all| &all.files)
        .filter(|(_, file)| file.size > 0)
    {
        if !REPOSITORIES.iter().any(|folder| path.starts_with(folder)) {
            check.present(&path.to_string_lossy())?;
        }
    }
    for path in balancer::needed_files(paths)?
        .into_iter()
        .chain(shared_address::needed_files(paths))
    {
        check.present(&path)?;
    }
    Ok(check.found)
}

struct Check<'a> {
    paths: &'a Paths,
    /// Quorate has installed the components.
    is_installed: bool,
    found: BTreeMap<String, BrokenFile>,
}

impl Check<'_> {
    fn note_as(&mut self, kind: FileKind, path: &str, fault: Option<FileFault>) {
        self.found
            .extend(fault.map(|fault| (shown::line(path), BrokenFile { fault, kind })));
    }

    /// A file that is not `needed` may be missing, but not damaged.
    fn note(&mut self, path: &str, fault: Option<FileFault>, needed: bool) {
        self.note_as(
            FileKind::of(path),
            path,
            fault.filter(|fault| needed || *fault != FileFault::Missing),
        );
    }

    fn present(&mut self, path: &str) -> Result<(), FileError> {
        self.note(path, usable::absence(&self.paths.at(path))?, true);
        Ok(())
    }

    fn node(&mut self) -> Result<(), FileError> {
        let paths = self.paths;
        if let Some((path, fault)) = pki::kubeconfig_fault(paths, "kubelet.conf")? {
            self.note_as(FileKind::KubeletCredentials, &path, Some(fault));
        }
        let is_named = kubelet::units(paths, "kubelet.service")?
            .concat()
            .contains(kubelet::CONFIGURATION);
        let has_kind = |bytes: &[u8]| {
            serde_saphyr::from_str::<Value>(&String::from_utf8_lossy(bytes))
                .is_ok_and(|config| config["kind"].is_string())
        };
        let configuration = paths.at(kubelet::CONFIGURATION);
        self.note(
            kubelet::CONFIGURATION,
            usable::fault(&configuration, has_kind)?,
            self.is_installed || is_named,
        );
        let ca = &format!("{}/ca.crt", paths.pki_folder());
        let is_named = durable::read_text(&configuration)?.is_some_and(|text| text.contains(ca));
        self.note(
            ca,
            usable::pem_fault(&paths.at(ca))?,
            self.is_installed || is_named,
        );
        if self.is_installed {
            self.present(KUBELET_FLAGS)?;
            self.present(SYSCTL_FILE)?;
            if !system::boots_with_bridge_module(paths) {
                self.present(system::MODULES_FILE)?;
            }
        }
        if hosts_file::is_rewritten(paths)? {
            self.present(hosts_file::UNIT_LINK)?;
        }
        Ok(())
    }

    fn control_plane(&mut self) -> Result<(), FileError> {
        let paths = self.paths;
        let (flags, folder) = (self.manifests()?, paths.pki_folder());
        let leaves = LEAVES
            .iter()
            .flat_map(|leaf| [format!("{leaf}.crt"), format!("{leaf}.key")]);
        for name in leaves.chain(CA_FILES.map(str::to_owned)) {
            let path = format!("{folder}/{name}");
            // An external CA has no key here.
            let is_needed = (self.is_installed && !name.ends_with("ca.key"))
                || flags.iter().any(|flag| flag.ends_with(&path));
            self.note(&path, usable::pem_fault(&paths.at(&path))?, is_needed);
        }
        for leaf in LEAVES {
            let fault = has_other_key(paths, leaf)?.then_some(FileFault::Invalid);
            self.note(&format!("{folder}/{leaf}.crt"), fault, true);
        }
        for name in pki::KUBECONFIGS
            .into_iter()
            .filter(|name| *name != "kubelet.conf")
        {
            match pki::kubeconfig_fault(paths, name)? {
                Some((path, fault)) if path.ends_with(name) => {
                    self.note(&path, Some(fault), name != "super-admin.conf")
                }
                Some((path, fault)) => self.note_as(FileKind::Other, &path, Some(fault)),
                None => {}
            }
        }
        Ok(())
    }

    /// Checks the manifests and the owner's files that they name. Returns all their flags.
    fn manifests(&mut self) -> Result<Vec<String>, FileError> {
        let mut flags = Vec::new();
        for name in STATIC_PODS {
            let (path, mut parsed) = (self.paths.manifest(name), None);
            let fault = usable::fault(&path, |bytes| {
                parsed = manifests::parse(&path, &String::from_utf8_lossy(bytes)).ok();
                parsed.is_some()
            })?;
            self.note(
                &format!("/etc/kubernetes/manifests/{name}.yaml"),
                fault,
                true,
            );
            let Some(manifest) = parsed else { continue };
            // Some flags take a list, which is not one path.
            for file in manifest
                .files
                .keys()
                .filter(|file| !file.contains([',', ':']))
            {
                let may_be_empty = ["cloud-config", "token-auth-file"]
                    .iter()
                    .any(|flag| manifest.flag(flag) == Some(file));
                let fault = usable::absence(&self.paths.at(file))?;
                self.note_as(
                    FileKind::Other,
                    file,
                    fault.filter(|fault| !may_be_empty || *fault != FileFault::Empty),
                );
            }
            flags.extend(manifest.flags);
        }
        Ok(flags)
    }
}

/// Whether a certificate is known to be for another key than the one beside it, as after an interrupted renewal.
fn has_other_key(paths: &Paths, leaf: &str) -> Result<bool, FileError> {
    let read = |end: &str| {
        durable::read(&paths.pki(&format!("{leaf}.{end}")))
            .map(|bytes| Zeroizing::new(bytes.unwrap_or_default()))
    };
    let chain = quorate_tls::certificates(&read("crt")?).flatten().collect();
    let pair = quorate_tls::private_key(&read("key")?)
        .map(|key| CertifiedKey::from_der(chain, key, &quorate_tls::provider()));
    Ok(matches!(
        pair,
        Some(Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn a_host_that_is_no_node_needs_nothing() {
        let machine = testing::machine();
        machine.write(kubelet::CONFIGURATION, "");
        assert_eq!(look(&machine.paths).unwrap(), BTreeMap::new());
    }

    #[test]
    fn a_certificate_that_a_manifest_names_has_to_be_whole_and_match_its_key() {
        const FILE: &str = "/etc/kubernetes/pki/apiserver.crt";
        let machine = testing::machine();
        let manifest =
            format!("spec: {{ containers: [{{ command: [x, --tls-cert-file={FILE}] }}] }}");
        machine.write("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest);
        let fault = |path: &str| {
            look(&machine.paths)
                .unwrap()
                .get(path)
                .map(|file| file.fault)
        };
        assert_eq!(fault(FILE), Some(FileFault::Missing));
        assert_eq!(fault("/etc/kubernetes/pki/ca.key"), None);
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap());
        machine.write(
            "/etc/kubernetes/pki/apiserver.key",
            own.signing_key.serialize_pem(),
        );
        let pem = own.cert.pem();
        for (text, expected) in [
            (pem.as_str(), None),
            (&pem.replace('\n', "\r\n"), None),
            ("", Some(FileFault::Empty)),
            ("\0\0\0", Some(FileFault::Empty)),
            (&pem[..200], Some(FileFault::Invalid)),
            (&other.cert.pem(), Some(FileFault::Invalid)),
        ] {
            machine.write(FILE, text);
            assert_eq!(fault(FILE), expected, "{text}");
        }
        std::fs::remove_file(machine.paths.at(FILE)).unwrap();
        std::fs::create_dir(machine.paths.at(FILE)).unwrap();
        assert!(
            look(&machine.paths).is_err(),
            "an unreadable file is unknown"
        );
    }
}
