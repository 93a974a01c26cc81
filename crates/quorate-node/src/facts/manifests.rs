//! Static pod manifests: image, flags and mounts of the first container.

mod pod;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read as _,
    path::Path,
};

use quorate_base::sha256::Sha256;
use quorate_plan::{
    Seen,
    control_plane::pods::STATIC_PODS,
    observation::{Manifest, ManifestFault},
    primitives::secrets,
};
use zeroize::Zeroizing;

use crate::system::{
    durable::{self, FileError},
    paths::Paths,
};
use pod::{Metadata, Pod};

/// The content of the kubelet's folder for static pod manifests.
#[derive(Default)]
pub(super) struct Pods {
    /// Manifests by file name without `.yaml`. Pods that kubeadm did not create only have their image here.
    manifests: BTreeMap<String, Manifest>,
    /// Manifests of kubeadm's own pods that exist but cannot be read. Whether these pods run is unknown.
    unread: BTreeMap<&'static str, FileError>,
    /// Files that are no valid manifest, or that describe a pod a second time.
    faults: BTreeMap<String, ManifestFault>,
}

/// The name of this fact in messages about missing facts.
const WHAT: &str = "static pod manifests";

/// The manifests. They are unknown if one of `needed` exists but cannot be read.
pub(super) fn known(pods: &Seen<Pods>, needed: &[&str]) -> Seen<BTreeMap<String, Manifest>> {
    let pods = match pods.get() {
        Ok(pods) => pods,
        Err(missing) => return Seen::Unknown(missing),
    };
    match needed.iter().find_map(|name| pods.unread.get(name)) {
        Some(err) => Seen::Unknown(super::no_answer(WHAT, err)),
        None => Seen::now(
            pods.manifests
                .iter()
                .map(|(name, one)| (name.clone(), observed(one)))
                .collect(),
        ),
    }
}

/// A manifest as it is reported to other hosts, without secrets. This host itself uses the original flags to start a component.
pub(super) fn observed(manifest: &Manifest) -> Manifest {
    Manifest {
        flags: manifest
            .flags
            .iter()
            .map(|flag| secrets::in_flag(flag))
            .collect(),
        ..manifest.clone()
    }
}

/// Files that are no valid manifest, or that describe a pod a second time.
pub(super) fn faults(pods: &Seen<Pods>) -> Seen<BTreeMap<String, ManifestFault>> {
    match pods.get() {
        Ok(pods) => Seen::now(pods.faults.clone()),
        Err(missing) => Seen::Unknown(missing),
    }
}

/// The manifests of kubeadm's own pods, and the images of others.
///
/// # Errors
/// If one of kubeadm's own cannot be read.
pub(crate) fn manifests(paths: &Paths) -> Result<BTreeMap<String, Manifest>, FileError> {
    let mut pods = look(paths)?;
    match pods.unread.pop_first() {
        Some((_, err)) => Err(err),
        None => Ok(pods.manifests),
    }
}

/// Names of other files that describe the same kubeadm pod as its manifest.
pub(crate) fn copies_of(paths: &Paths, pod: &str) -> Result<Vec<String>, FileError> {
    let copy = ManifestFault::CopyOf(pod.to_owned());
    let faults = look(paths)?.faults.into_iter();
    Ok(faults
        .filter_map(|(file, fault)| (fault == copy).then_some(file))
        .collect())
}

/// Reads every file in the folder, as the kubelet does: the name does not matter, unless it begins with a dot.
pub(super) fn look(paths: &Paths) -> Result<Pods, FileError> {
    let folder = paths.kubernetes("manifests");
    let entries = match fs::read_dir(&folder) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(Pods::default()),
        result => result.map_err(FileError::new("read", &folder))?,
    };
    let mut pods = Pods::default();
    let mut others = BTreeMap::new();
    for entry in entries {
        let path = entry.map_err(FileError::new("read", &folder))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') {
            continue;
        }
        let own = STATIC_PODS
            .into_iter()
            .find(|own| name.strip_suffix(".yaml") == Some(own));
        let pod = durable::read_text(&path)
            .map(|text| {
                text.filter(|text| own.is_none() || !super::usable::is_blank(text.as_bytes()))
            })
            .and_then(|text| text.map(|text| Pod::read(&path, &text)).transpose());
        match (own, pod) {
            // The file was removed in the meantime, is a dangling link, or has lost its content.
            (_, Ok(None)) => {}
            (Some(own), Ok(Some(pod))) => match pod.describe(&path) {
                Ok(mut manifest) => {
                    look_at_files(paths, &mut manifest);
                    pods.manifests.insert(own.to_owned(), manifest);
                }
                Err(err) => drop(pods.unread.insert(own, err)),
            },
            (Some(own), Err(err)) => drop(pods.unread.insert(own, err)),
            (None, Ok(Some(pod))) => {
                drop(others.insert(crate::system::shown::line(&name), Ok(pod)))
            }
            (None, Err(err)) => drop(others.insert(crate::system::shown::line(&name), Err(err))),
        }
    }
    pods.take_others(others);
    Ok(pods)
}

impl Pods {
    /// Adds the files without a name of kubeadm's own manifests, sorted by file name.
    fn take_others(&mut self, others: BTreeMap<String, Result<Pod, FileError>>) {
        let mut names = BTreeSet::new();
        for (file, pod) in others {
            match pod {
                Ok(pod) if pod.is_kubeadms() => {
                    let of = pod.metadata.name;
                    self.faults.insert(file, ManifestFault::CopyOf(of));
                }
                Ok(pod) if !names.insert(pod.metadata.clone()) => {
                    let Metadata { name, namespace } = &pod.metadata;
                    let of = crate::system::shown::line(&format!("{namespace}/{name}"));
                    self.faults.insert(file, ManifestFault::CopyOf(of));
                }
                Ok(pod) => {
                    let name = file.strip_suffix(".yaml").unwrap_or(&file).to_owned();
                    self.manifests.insert(name, pod.image_alone());
                }
                // Files without a manifest's extension, such as notes, are ignored.
                Err(err) if is_called_a_manifest(&file) => {
                    let why = crate::system::shown::line(&err.source.to_string());
                    self.faults.insert(file, ManifestFault::Unreadable(why));
                }
                Err(_) => {}
            }
        }
    }
}

fn is_called_a_manifest(file: &str) -> bool {
    [".yaml", ".yml", ".json"]
        .iter()
        .any(|ending| file.ends_with(ending))
}

/// Maximum number of bytes of a referenced file that are compared. Usual files for an API server are much smaller.
const COMPARED_BYTES_MAX: u64 = 8 << 20;

/// Updates the digests of the files that a manifest refers to, from their current content on this host.
pub(super) fn look_at_files(paths: &Paths, manifest: &mut Manifest) {
    manifest.encryption = manifest
        .encryption
        .take()
        .and_then(|named| super::encryption::look(paths, named.file));
    for (path, sum) in &mut manifest.files {
        *sum = match digest(&paths.at(path.as_str())) {
            Ok(sum) => sum,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => "missing".into(),
            Err(err) => crate::system::shown::line(&err.to_string()),
        };
    }
}

fn digest(place: &Path) -> std::io::Result<String> {
    if place.is_dir() {
        return Ok("a folder".into());
    }
    let file = durable::open(place)?;
    let size = file.metadata()?.len();
    let mut bytes = Zeroizing::new(Vec::new());
    file.take(COMPARED_BYTES_MAX).read_to_end(&mut bytes)?;
    let sum = super::hex(&Sha256::digest(&*bytes));
    Ok(if size > COMPARED_BYTES_MAX {
        format!("{sum} (the beginning of {size} bytes)")
    } else {
        sum
    })
}

/// Parses a manifest. `path` is only used in messages. The digests of referenced files are not set yet.
pub(crate) fn parse(path: &Path, text: &str) -> Result<Manifest, FileError> {
    Pod::read(path, text)?.describe(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{kubernetes::clients::flag_of, testing};

    const ETCD: &str = "apiVersion: v1
kind: Pod
metadata:
  name: etcd
spec:
  containers:
  - command:
    - etcd
    - --name=cp-1
    - --data-dir=/data
    image: quorate.local/etcd:3.6.6-0
    volumeMounts:
    - mountPath: /data
      name: d
  hostNetwork: true
  volumes:
  - hostPath:
      path: /data
      type: DirectoryOrCreate
    name: d
  - emptyDir: {}
    name: e
status: {}
";

    #[test]
    fn files_that_somebody_wrote_for_it() {
        let machine = testing::machine();
        let text = "spec:
  containers:
  - command:
    - kube-apiserver
    - --audit-policy-file=/audit/policy.yaml
    - --audit-log-path=/audit/log
    - --encryption-provider-config=/etc/kubernetes/encryption.yaml
    - --tls-cert-file=/etc/kubernetes/pki/apiserver.crt
    - --kubelet-preferred-address-types=InternalIP
    - --oidc-ca-file=/nowhere/ca.crt
    volumeMounts:
    - { name: a, mountPath: /audit }
    - { name: e, mountPath: /etc/kubernetes/encryption.yaml }
    - { name: p, mountPath: /etc/kubernetes/pki }
  volumes:
  - { name: a, hostPath: { path: /srv/audit/ } }
  - { name: e, hostPath: { path: /etc/kubernetes/encryption.yaml } }
  - { name: p, hostPath: { path: /etc/kubernetes/pki } }
";
        machine.write("/etc/kubernetes/manifests/kube-apiserver.yaml", text);
        machine.write("/srv/audit/policy.yaml", "kind: Policy");
        let seen = || {
            manifests(&machine.paths).unwrap()["kube-apiserver"]
                .files
                .clone()
        };
        let files = seen();
        let paths: Vec<&str> = files.keys().map(String::as_str).collect();
        assert_eq!(
            paths,
            ["/etc/kubernetes/encryption.yaml", "/srv/audit/policy.yaml"]
        );
        assert_eq!(files["/etc/kubernetes/encryption.yaml"], "missing");
        assert_eq!(files["/srv/audit/policy.yaml"].len(), 64);
        machine.write("/srv/audit/policy.yaml", "kind: Other");
        assert_ne!(seen(), files, "another file");
    }

    #[test]
    fn proxies_without_their_passwords() {
        let text = "spec:
  containers:
  - env:
    - { name: HTTPS_PROXY, value: 'http://me:secret@proxy:3128' }
    - { name: http_proxy, value: 'http://proxy:3128' }
    - { name: NO_PROXY, value: '127.0.0.1,10.0.0.11' }
    - { name: no_proxy }
    - { name: TOKEN, value: secret }
    - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
";
        let seen = parse(Path::new("x.yaml"), text).unwrap().proxies;
        let seen: Vec<String> = seen.iter().map(|(a, b)| format!("{a}={b}")).collect();
        assert_eq!(
            seen,
            [
                "HTTPS_PROXY=http://(hidden)@proxy:3128",
                "NO_PROXY=127.0.0.1,10.0.0.11",
                "http_proxy=http://proxy:3128"
            ]
        );
    }

    #[test]
    fn flags_and_mounts() {
        let machine = testing::machine();
        assert!(manifests(&machine.paths).unwrap().is_empty());
        machine.write("/etc/kubernetes/manifests/etcd.yaml", ETCD);
        machine.write("/etc/kubernetes/manifests/.x.yaml", "not YAML: [");
        machine.write("/etc/kubernetes/manifests/README", "");
        let seen = manifests(&machine.paths).unwrap();
        let etcd = &seen["etcd"];
        assert_eq!(seen.len(), 1);
        assert_eq!(etcd.image, "quorate.local/etcd:3.6.6-0");
        assert_eq!(etcd.flag("name"), Some("cp-1"));
        assert_eq!(flag_of(&seen, "etcd", "data-dir"), Some("/data"));
        assert_eq!(etcd.mounts, ["/data".to_owned()].into());
        assert!(look(&machine.paths).unwrap().faults.is_empty());
    }

    #[test]
    fn what_a_flag_names_may_be_anything() {
        let machine = testing::machine();
        let text = "spec:
  containers:
  - command: [kube-apiserver, --a=/f/socket, --b=/f/pipe, --c=/f/folder, --d=/f/large]
    volumeMounts: [{ name: f, mountPath: /f }]
  volumes: [{ name: f, hostPath: { path: /f } }]
";
        machine.write("/etc/kubernetes/manifests/kube-apiserver.yaml", text);
        let large = vec![b'#'; (COMPARED_BYTES_MAX + 1) as usize];
        machine.write("/f/large", large);
        let place = |name: &str| machine.paths.at(format!("/f/{name}"));
        let _socket = std::os::unix::net::UnixListener::bind(place("socket")).unwrap();
        nix::unistd::mkfifo(&place("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::create_dir(place("folder")).unwrap();
        let files = &manifests(&machine.paths).unwrap()["kube-apiserver"].files;
        assert_eq!(files["/f/socket"], "it is a socket, not a file");
        assert_eq!(files["/f/pipe"], "it is a pipe, not a file");
        assert_eq!(files["/f/folder"], "a folder");
        assert!(files["/f/large"].ends_with("(the beginning of 8388609 bytes)"));
    }

    /// Pods as in the documentation of their projects, for example a KMS plugin with its socket in a flag, and files that are no manifests.
    #[test]
    fn other_peoples_files_are_their_own_business() {
        let machine = testing::machine();
        machine.write("/etc/kubernetes/manifests/etcd.yaml", ETCD);
        let kms = "apiVersion: v1
kind: Pod
metadata: { name: aws-encryption-provider, namespace: kube-system }
spec:
  containers:
  - name: aws-encryption-provider
    image: example.org/kms:1
    command: [/aws-encryption-provider, --listen=/var/run/kmsplugin/socket.sock, --vault-token=hunter2]
    env: [{ name: DB_PASSWORD, value: hunter2 }]
    volumeMounts: [{ name: s, mountPath: /var/run/kmsplugin }]
  volumes: [{ name: s, hostPath: { path: /var/run/kmsplugin } }]
";
        let put = |name: &str, text: &str| {
            machine.write(&format!("/etc/kubernetes/manifests/{name}"), text);
        };
        machine.write("/var/run/kmsplugin/x", "");
        let socket = machine.paths.at("/var/run/kmsplugin/socket.sock");
        let _socket = std::os::unix::net::UnixListener::bind(socket).unwrap();
        put("kms.yaml", kms);
        put(
            "cache.json",
            r#"{"metadata":{"name":"c"},"spec":{"containers":[{"image":"c:1"}]}}"#,
        );
        let broken = format!("{kms}  hostNetwork: true\n   hunter2: [\n");
        put("broken.yaml", &broken);
        put(
            "config.yml",
            "kind: ConfigMap\ndata: { password: hunter2 }\n",
        );
        put("notes.txt", "password: hunter2");
        let pipe = machine.paths.kubernetes("manifests/pipe.yaml");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::create_dir(machine.paths.kubernetes("manifests/old")).unwrap();

        let pods = Seen::now(look(&machine.paths).unwrap());
        let seen = known(&pods, &STATIC_PODS);
        let seen = seen.get().unwrap();
        let names: Vec<&str> = seen.keys().map(String::as_str).collect();
        assert_eq!(names, ["cache.json", "etcd", "kms"]);
        assert_eq!(seen["kms"].image, "example.org/kms:1");
        let faults = faults(&pods);
        let faults = faults.get().unwrap();
        let named: Vec<&str> = faults.keys().map(String::as_str).collect();
        assert_eq!(named, ["broken.yaml", "config.yml", "pipe.yaml"]);
        let told = format!("{faults:?}");
        assert!(told.contains("it is not a pod manifest (line "), "{told}");
        assert!(told.contains("it is a pipe, not a file"), "{told}");
        let all = serde_json::to_string(&(seen, faults)).unwrap();
        assert!(!all.contains("hunter2"), "{all}");
    }

    #[test]
    fn a_copy_beside_the_manifest_is_read_by_the_kubelet_too() {
        let machine = testing::machine();
        let kubeadms = ETCD.replace("  name: etcd\n", "  name: etcd\n  namespace: kube-system\n");
        machine.write("/etc/kubernetes/manifests/etcd.yaml", &kubeadms);
        machine.write("/etc/kubernetes/manifests/etcd.yaml.bak", &kubeadms);
        machine.write("/etc/kubernetes/manifests/.etcd.yaml.swp", &kubeadms);
        machine.write("/etc/kubernetes/manifests/a.yaml", ETCD);
        machine.write("/etc/kubernetes/manifests/a.yaml~", ETCD);
        let pods = look(&machine.paths).unwrap();
        let expected = [("a.yaml~", "default/etcd"), ("etcd.yaml.bak", "etcd")];
        assert_eq!(
            pods.faults,
            expected
                .map(|(file, of)| (file.to_owned(), ManifestFault::CopyOf(of.into())))
                .into()
        );
        assert_eq!(pods.manifests.len(), 2);
        fs::remove_file(machine.paths.manifest("etcd")).unwrap();
        assert!(!manifests(&machine.paths).unwrap().contains_key("etcd"));
        assert_eq!(
            copies_of(&machine.paths, "etcd").unwrap(),
            ["etcd.yaml.bak"]
        );
    }

    /// It is unknown whether etcd runs here. All other facts are known.
    #[test]
    fn a_broken_manifest_of_kubeadms_own_is_unknown() {
        let machine = testing::machine();
        machine.write("/etc/kubernetes/manifests/etcd.yaml", "hunter2: [");
        machine.write("/etc/kubernetes/manifests/kube-apiserver.yaml", ETCD);
        let pods = Seen::now(look(&machine.paths).unwrap());
        let missing = known(&pods, &["etcd"]).get().unwrap_err().to_string();
        assert!(
            missing.contains("etcd.yaml") && !missing.contains("hunter2"),
            "{missing}"
        );
        assert!(known(&pods, &["kube-apiserver"]).get().is_ok());
        assert!(known(&pods, &STATIC_PODS).get().is_err());
        assert!(manifests(&machine.paths).is_err());
    }
}
