//! Certificates, keys and kubeconfigs. Only their public parts are reported.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
};

use base64::Engine as _;
use quorate_backup::authority::{self, PUBLIC};
use quorate_base::sha256::Sha256;
use quorate_plan::{
    control_plane::certificates::KUBELET_SERVING,
    observation::{Certificate, FileFault, Pki},
    primitives::secrets,
};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, de::IgnoredAny};
use x509_parser::{
    extensions::{GeneralName, ParsedExtension},
    prelude::X509Certificate,
};

use super::{outdated, usable};
use crate::{
    kubernetes::encryption,
    seal::CA_FILES,
    system::{
        durable::{self, FileError},
        paths::{BALANCER_CA, Paths},
    },
};

/// Leaf certificates below `pki`.
pub(crate) const LEAVES: [&str; 7] = [
    "apiserver",
    "apiserver-etcd-client",
    "apiserver-kubelet-client",
    "front-proxy-client",
    "etcd/server",
    "etcd/peer",
    "etcd/healthcheck-client",
];

/// Kubeconfigs below `/etc/kubernetes`.
pub(crate) const KUBECONFIGS: [&str; 5] = [
    "admin.conf",
    "super-admin.conf",
    "kubelet.conf",
    "controller-manager.conf",
    "scheduler.conf",
];

/// The digests of placeholders for the certificates of an external CA, in Quorate's state.
pub(crate) const UNSIGNED: &str = "unsigned-certificates.json";

pub(crate) fn look(paths: &Paths) -> Result<Pki, FileError> {
    let there = usable_ca_files(paths)?;
    // A worker only has the cluster's CA certificate.
    let missing = if there.is_empty() || there == ["ca.crt"].into() {
        BTreeSet::new()
    } else {
        CA_FILES
            .into_iter()
            .filter(|name| !there.contains(name))
            .map(|name| format!("pki/{name}"))
            .collect()
    };
    let mut certificates = BTreeMap::new();
    for leaf in LEAVES {
        let name = format!("{leaf}.crt");
        if let Some(certificate) = read_certificate(&paths.pki(&name))?
            && usable::is_pem(&paths.pki(&format!("{leaf}.key")))?
        {
            certificates.insert(format!("pki/{name}"), certificate);
        }
    }
    for name in KUBECONFIGS {
        if let Some(pem) = kubeconfig_certificate(paths, name)? {
            let certificate = parse_certificate(&paths.kubernetes(name), &pem)?;
            certificates.insert(name.to_owned(), certificate);
        }
    }
    let placeholders: BTreeSet<Option<String>> =
        durable::read_json(&paths.state(UNSIGNED))?.unwrap_or_default();
    let mut ca_not_after = BTreeMap::new();
    for name in PUBLIC.into_iter().filter(|name| name.ends_with(".crt")) {
        let ca = read_certificate(&paths.pki(name))?;
        ca_not_after.extend(ca.map(|ca| (format!("pki/{name}"), ca.not_after)));
    }
    Ok(Pki {
        ca_not_after,
        unsigned: certificates
            .iter()
            .filter(|(_, one)| placeholders.contains(&one.digest))
            .map(|(file, _)| file.clone())
            .collect(),
        authority: authority_digest(paths)?,
        trusted: trusted(paths)?,
        missing,
        cluster_ca: ca_digest(&paths.pki("ca.crt"))?,
        balancer_ca_not_after: read_certificate(&paths.at(BALANCER_CA))?.map(|ca| ca.not_after),
        kubelet_serving: kubelet_serving(paths)?.map(Box::new),
        encryption: super::encryption::look(paths, encryption::managed_path(paths)),
        certificates,
        outdated: outdated::look(paths)?
            .into_iter()
            .filter(|(_, (_, outdated))| *outdated)
            .map(|(component, _)| component.to_owned())
            .collect(),
    })
}

/// See [`Pki::trusted`]. A file may have several keys or certificates, in any order.
fn trusted(paths: &Paths) -> Result<BTreeMap<String, String>, FileError> {
    let mut found = BTreeMap::new();
    let short = |bytes: &[u8]| format!("{:.16x}", Sha256::digest(bytes));
    for name in PUBLIC {
        let bytes = durable::read(&paths.pki(name))?.unwrap_or_default();
        let blocks = Vec::from_iter(BTreeSet::from_iter(authority::public_keys(&bytes)));
        found.extend((!blocks.is_empty()).then(|| (name.to_owned(), short(&blocks.concat()))));
    }
    let pem = zeroize::Zeroizing::new(durable::read(&paths.pki("sa.key"))?.unwrap_or_default());
    let signer = quorate_tls::private_key(&pem).and_then(|key| {
        quorate_tls::provider()
            .key_provider
            .load_private_key(key)
            .ok()
    });
    found.extend(signer.and_then(|key| Some(("sa.key".to_owned(), short(&key.public_key()?)))));
    Ok(found)
}

fn usable_ca_files(paths: &Paths) -> Result<BTreeSet<&'static str>, FileError> {
    let mut found = BTreeSet::new();
    for name in CA_FILES {
        found.extend(usable::is_pem(&paths.pki(name))?.then_some(name));
    }
    Ok(found)
}

/// Digest of the public files of the CA set. `None`: the set is incomplete; the private keys are part of it.
pub(crate) fn authority_digest(paths: &Paths) -> Result<Option<String>, FileError> {
    if usable_ca_files(paths)?.len() < CA_FILES.len() {
        return Ok(None);
    }
    let mut files = BTreeMap::new();
    for name in PUBLIC {
        files.insert(name, durable::read(&paths.pki(name))?.unwrap_or_default());
    }
    let digest = authority::of_set(|name| files.get(name).map(Vec::as_slice));
    let invalid = || FileError::senseless(&paths.pki(""), "a file of its CAs is not valid PEM");
    digest.map(Some).ok_or_else(invalid)
}

/// See [`Pki::cluster_ca`]. `None`: there is no valid file.
pub(crate) fn ca_digest(path: &Path) -> Result<Option<String>, FileError> {
    let der = durable::read(path)?.and_then(|bytes| first(path, &bytes).ok());
    Ok(der.and_then(|der| authority::of_file(quorate_tls::to_pem("CERTIFICATE", &der).as_bytes())))
}

/// The file with the key and the certificate that Quorate has issued for the kubelet. The kubelet's own two files are links to it.
pub(crate) const KUBELET_PAIR: &str = "/var/lib/kubelet/pki/kubelet-serving.pem";

fn kubelet_serving(paths: &Paths) -> Result<Option<Certificate>, FileError> {
    let (path, ca) = (paths.at(KUBELET_SERVING), paths.pki("ca.crt"));
    if !path
        .read_link()
        .is_ok_and(|to| to == paths.at(KUBELET_PAIR))
    {
        return Ok(None);
    }
    let pair = zeroize::Zeroizing::new(durable::read(&path)?.unwrap_or_default());
    let trusted = durable::read(&ca)?.unwrap_or_default();
    let is_signed = issued_by((&path, &pair), (&ca, &trusted)).unwrap_or(false);
    Ok(parse_certificate(&path, &pair).ok().filter(|_| is_signed))
}

/// SHA-256 hash of a certificate in DER, in hexadecimal. `None`: there is no valid file.
pub(crate) fn certificate_digest(path: &Path) -> Result<Option<String>, FileError> {
    let Some(bytes) = durable::read(path)? else {
        return Ok(None);
    };
    Ok(first(path, &bytes)
        .ok()
        .map(|der| hex(&Sha256::digest(der))))
}

/// The hash of a CA's public key, by which kubeadm identifies the CA.
pub(crate) fn public_key_hash(path: &Path, bytes: &[u8]) -> Result<String, FileError> {
    let der = first(path, bytes)?;
    let certificate = x509(path, &der)?;
    Ok(format!(
        "sha256:{}",
        hex(&Sha256::digest(certificate.public_key().raw))
    ))
}

/// The expiry and the names of a leaf certificate. `None`: there is no valid file.
pub(crate) fn read_certificate(path: &Path) -> Result<Option<Certificate>, FileError> {
    Ok(durable::read(path)?.and_then(|bytes| parse_certificate(path, &bytes).ok()))
}

/// Whether a client certificate is known to name no group.
pub(super) fn lacks_group(path: &Path) -> bool {
    let bytes = durable::read(path).ok().flatten().unwrap_or_default();
    first(path, &bytes).is_ok_and(|der| {
        x509(path, &der).is_ok_and(|one| one.subject().iter_organization().next().is_none())
    })
}

/// Like [`read_certificate`], for PEM in memory.
pub(crate) fn parse_certificate(path: &Path, bytes: &[u8]) -> Result<Certificate, FileError> {
    let der = first(path, bytes)?;
    let certificate = x509(path, &der)?;
    let mut sans = BTreeSet::new();
    let names = certificate
        .subject_alternative_name()
        .map_err(|err| FileError::senseless(path, err))?;
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::DNSName(name) => {
                sans.insert(crate::system::shown::line(name));
            }
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                if let Ok(address) = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                {
                    sans.insert(address.to_string());
                }
            }
            // kubeadm writes no other kinds of names, and no client checks them.
            _ => {}
        }
    }
    let mut digest = Sha256::new();
    for der in quorate_tls::certificates(bytes).map_while(|der| der) {
        digest.update(der);
    }
    Ok(Certificate {
        digest: Some(hex(&digest.finalize())),
        not_after: certificate.validity().not_after.timestamp(),
        sans,
    })
}

/// Whether a certificate names this CA as its issuer. Also true if one of the two has no key identifier: only its use can show that.
pub(crate) fn issued_by(
    leaf: (&Path, &[u8]),
    authority: (&Path, &[u8]),
) -> Result<bool, FileError> {
    let (leaf_der, ca_der) = (first(leaf.0, leaf.1)?, first(authority.0, authority.1)?);
    let (leaf, ca) = (x509(leaf.0, &leaf_der)?, x509(authority.0, &ca_der)?);
    let issuer =
        leaf.extensions()
            .iter()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
                _ => None,
            });
    let own = ca
        .extensions()
        .iter()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });
    Ok(match (issuer, own) {
        (Some(issuer), Some(own)) => issuer == own,
        (None, _) | (_, None) => true,
    })
}

/// The client certificate that a kubeconfig contains or refers to, as PEM. `None`: there is no valid one.
pub(crate) fn kubeconfig_certificate(
    paths: &Paths,
    name: &str,
) -> Result<Option<Vec<u8>>, FileError> {
    let path = paths.kubernetes(name);
    let Some(config) = Config::usable(&path)? else {
        return Ok(None);
    };
    Ok(config
        .client_certificate(paths, &path)?
        .filter(|pem| parse_certificate(&path, pem).is_ok()))
}

/// What is wrong with a kubeconfig or with the certificate that it refers to, and the path of that file.
pub(super) fn kubeconfig_fault(
    paths: &Paths,
    name: &str,
) -> Result<Option<(String, FileFault)>, FileError> {
    let folder = Path::new("/etc/kubernetes");
    let (file, fault) = match Config::usable(&paths.kubernetes(name))? {
        None => (
            folder.join(name),
            usable::fault(&paths.kubernetes(name), |_| false)?,
        ),
        Some(config) => {
            let user = config.users.first().map(|named| &named.user);
            let file = user
                .filter(|user| user.client_certificate_data.is_none())
                .and_then(|user| user.client_certificate.as_ref());
            let Some(file) = file.map(|file| folder.join(file)) else {
                return Ok(None);
            };
            let fault = usable::pem_fault(&paths.at(&file))?;
            (file, fault)
        }
    };
    Ok(fault.map(|fault| (crate::system::shown::line(&file.to_string_lossy()), fault)))
}

/// The first certificate in a text. The file may also contain its key, as the kubelet's rotated files do.
fn first(path: &Path, pem: &[u8]) -> Result<CertificateDer<'static>, FileError> {
    let first = quorate_tls::certificates(pem).next().flatten();
    first.ok_or_else(|| FileError::senseless(path, "it holds no certificate in PEM form"))
}

fn x509<'a>(path: &Path, der: &'a [u8]) -> Result<X509Certificate<'a>, FileError> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed
        .map_err(|err| FileError::senseless(path, err.to_string()))?
        .1)
}

pub(super) fn kubeconfigs(paths: &Paths) -> Result<BTreeMap<String, String>, FileError> {
    let mut found = BTreeMap::new();
    for name in KUBECONFIGS {
        if let Some(config) = Config::usable(&paths.kubernetes(name))? {
            found.insert(name.to_owned(), crate::system::shown::line(config.server()));
        }
    }
    Ok(found)
}

/// All servers in a kubeconfig. `None`: the file does not exist.
pub(super) fn servers(path: &Path) -> Result<Option<BTreeSet<String>>, FileError> {
    Ok(Config::read(path)?.map(|config| config.servers()))
}

/// The servers in the text of a kubeconfig. `None`: the text is no kubeconfig.
pub(super) fn servers_of(text: &str) -> Option<BTreeSet<String>> {
    let config: Config = serde_saphyr::from_str(text).ok()?;
    Some(config.servers())
}

/// The server in the text of a kubeconfig. `None`: it has none.
pub(crate) fn server_of(text: &str) -> Option<String> {
    let config: Config = serde_saphyr::from_str(text).ok()?;
    let server = config.server();
    (!server.is_empty()).then(|| secrets::in_text(server))
}

/// The public part of a kubeconfig.
#[derive(Deserialize)]
struct Config {
    #[serde(default, deserialize_with = "null_is_empty")]
    clusters: Vec<NamedCluster>,
    #[serde(default, deserialize_with = "null_is_empty")]
    users: Vec<NamedUser>,
}

/// `cluster-info` has no users. kubeadm writes that as `users: null`.
fn null_is_empty<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Cluster,
}

#[derive(Deserialize)]
struct Cluster {
    #[serde(default)]
    server: String,
}

#[derive(Deserialize)]
struct NamedUser {
    user: User,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct User {
    client_certificate_data: Option<String>,
    client_key_data: Option<IgnoredAny>,
    client_key: Option<IgnoredAny>,
    client_certificate: Option<std::path::PathBuf>,
}

impl Config {
    fn read(path: &Path) -> Result<Option<Self>, FileError> {
        let Some(text) = durable::read_text(path)? else {
            return Ok(None);
        };
        // The parser's own message would quote the lines around the error, which may contain a key.
        serde_saphyr::from_str(&text)
            .map(Some)
            .map_err(|_| FileError::senseless(path, "it is not a kubeconfig"))
    }

    /// `None`: the file is missing, empty, invalid or cut off.
    fn usable(path: &Path) -> Result<Option<Self>, FileError> {
        let config: Option<Self> =
            durable::read_text(path)?.and_then(|text| serde_saphyr::from_str(&text).ok());
        let has_key = |NamedUser { user }: &NamedUser| {
            user.client_certificate_data.is_none()
                || user.client_key_data.is_some()
                || user.client_key.is_some()
        };
        Ok(config.filter(|config| {
            !config.server().is_empty() && config.users.first().is_some_and(has_key)
        }))
    }

    fn servers(&self) -> BTreeSet<String> {
        let servers = self.clusters.iter().map(|named| &named.cluster.server);
        servers
            .filter(|server| !server.is_empty())
            .map(|server| crate::system::shown::line(server))
            .collect()
    }

    fn server(&self) -> &str {
        self.clusters
            .first()
            .map_or("", |named| named.cluster.server.as_str())
    }

    fn client_certificate(&self, paths: &Paths, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        let Some(user) = self.users.first().map(|named| &named.user) else {
            return Ok(None);
        };
        if let Some(data) = &user.client_certificate_data {
            return base64::engine::general_purpose::STANDARD
                .decode(data.trim())
                .map(Some)
                .map_err(|_| FileError::senseless(path, "its certificate is not base64"));
        }
        match &user.client_certificate {
            Some(file) => durable::read(&paths.at(Path::new("/etc/kubernetes").join(file))),
            None => Ok(None),
        }
    }
}

/// Lower-case hexadecimal.
pub(crate) fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

#[cfg(test)]
mod tests;
