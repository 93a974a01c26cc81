//! A certificate of this host with its key, in files of their own or in a kubeconfig. Start at [`Leaf::read`].

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use quorate_plan::observation::Certificate;
use rustls::{crypto::ring::sign::any_supported_type, sign::SigningKey};
use rustls_pki_types::CertificateDer;
use serde::Deserialize;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use zeroize::Zeroizing;

use crate::{
    facts,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// A certificate that this host uses.
pub(super) struct Leaf {
    /// The file that contains it.
    pub(super) path: PathBuf,
    /// If that file is a kubeconfig: the certificate as it is written there.
    embedded: Option<String>,
    /// The certificate, and the CAs that follow it. Never empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// Its names and its expiry.
    pub(super) current: Certificate,
    /// Its private key.
    pub(super) key: Arc<dyn SigningKey>,
    /// The public half of that key, as SubjectPublicKeyInfo.
    pub(super) public_key: Vec<u8>,
}

/// An extended key usage that the control plane needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    Server,
    Client,
}

impl Usage {
    /// Its name in OpenSSL.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Server => "serverAuth",
            Self::Client => "clientAuth",
        }
    }

    /// The usages that a certificate lists.
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Vec<Self> {
        let Ok(Some(listed)) = certificate.extended_key_usage() else {
            return Vec::new();
        };
        let server = listed.value.server_auth.then_some(Self::Server);
        let client = listed.value.client_auth.then_some(Self::Client);
        server.into_iter().chain(client).collect()
    }
}

#[derive(Deserialize)]
struct Kubeconfig {
    users: Option<Vec<NamedUser>>,
}

#[derive(Deserialize)]
struct NamedUser {
    user: User,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct User {
    client_certificate_data: Option<String>,
    client_certificate: Option<PathBuf>,
    client_key_data: Option<String>,
    client_key: Option<PathBuf>,
}

type Bytes = Zeroizing<Vec<u8>>;

impl Leaf {
    /// Reads a file below `/etc/kubernetes`. `None`: it does not exist, or is a kubeconfig without a client certificate.
    pub(super) fn read(paths: &Paths, file: &str) -> Result<Option<Self>, FileError> {
        let path = paths.kubernetes(file);
        let Some(bytes) = durable::read(&path)?.map(Zeroizing::new) else {
            return Ok(None);
        };
        if file.ends_with(".crt") {
            let key = needed(&path.with_extension("key"))?;
            return Self::new(path, None, &bytes, &key).map(Some);
        }
        // The parser's own message would quote the lines around the error, which may contain the key.
        let text = str::from_utf8(&bytes).ok();
        let config = text.and_then(|text| serde_saphyr::from_str::<Kubeconfig>(text).ok());
        let config = config.ok_or_else(|| FileError::senseless(&path, "it is not a kubeconfig"))?;
        let Some(NamedUser { user }) = config.users.into_iter().flatten().next() else {
            return Ok(None);
        };
        let named = |name: &Path| paths.at(Path::new("/etc/kubernetes").join(name));
        let decoded = |data: &str| match BASE64.decode(data.trim().as_bytes()) {
            Ok(bytes) => Ok(Zeroizing::new(bytes)),
            Err(_) => Err(FileError::senseless(&path, "its data is not base64")),
        };
        let key_data = user.client_key_data.map(Zeroizing::new);
        let key = match (&key_data, &user.client_key) {
            (Some(data), _) => decoded(data)?,
            (None, Some(name)) => needed(&named(name))?,
            (None, None) => return Ok(None),
        };
        let leaf = match (user.client_certificate_data, user.client_certificate) {
            (Some(data), _) => {
                let data = data.trim();
                if text.is_none_or(|text| text.matches(data).count() != 1) {
                    let why = "its certificate must appear once, on one line";
                    return Err(FileError::senseless(&path, why));
                }
                Self::new(path.clone(), Some(data.into()), &decoded(data)?, &key)?
            }
            (None, Some(name)) => Self::new(named(&name), None, &needed(&named(&name))?, &key)?,
            (None, None) => return Ok(None),
        };
        Ok(Some(leaf))
    }

    fn new(
        path: PathBuf,
        embedded: Option<String>,
        pem: &[u8],
        key: &[u8],
    ) -> Result<Self, FileError> {
        let unusable = |why| FileError::senseless(&path, why);
        if quorate_tls::private_key(pem).is_some() {
            return Err(unusable(
                "it also contains a key, which a new certificate would overwrite",
            ));
        }
        let chain: Vec<_> = quorate_tls::certificates(pem)
            .map_while(|one| one)
            .collect();
        if chain.is_empty() {
            return Err(unusable("it has no certificate"));
        }
        let key = quorate_tls::private_key(key);
        let key = key.and_then(|key| any_supported_type(&key).ok());
        let public_key = key
            .as_ref()
            .and_then(|key| Some(key.public_key()?.to_vec()));
        let (Some(key), Some(public_key)) = (key, public_key) else {
            return Err(unusable(
                "its key is not an unencrypted RSA, P-256, P-384 or Ed25519 key",
            ));
        };
        Ok(Self {
            current: facts::parse_certificate(&path, pem)?,
            path,
            embedded,
            chain,
            key,
            public_key,
        })
    }

    /// The certificate itself.
    pub(super) fn parsed(&self) -> Result<X509Certificate<'_>, FileError> {
        match X509Certificate::from_der(&self.chain[0]) {
            Ok((_, certificate)) => Ok(certificate),
            Err(error) => Err(FileError::senseless(&self.path, error.to_string())),
        }
    }

    /// The usages that its successor needs. A certificate that lists none is valid for all.
    pub(super) fn usages(&self) -> Result<Vec<Usage>, FileError> {
        let listed = Usage::of(&self.parsed()?);
        Ok(match listed.is_empty() {
            true => vec![Usage::Server, Usage::Client],
            false => listed,
        })
    }

    /// Replaces the certificate atomically. The file keeps its owner and mode, and a kubeconfig everything else in it.
    pub(super) fn replace(&self, pem: &str) -> Result<(), FileError> {
        let write = |text: &str| {
            quorate_base::file::replace_content(&self.path, text.as_bytes())
                .map_err(FileError::new("write", &self.path))
        };
        let Some(old) = &self.embedded else {
            return write(pem);
        };
        let bytes = needed(&self.path)?;
        let new = BASE64.encode(pem.as_bytes());
        let text = Zeroizing::new(String::from_utf8_lossy(&bytes).replacen(old, &new, 1));
        write(&text)
    }
}

fn needed(path: &Path) -> Result<Bytes, FileError> {
    let bytes = durable::read(path)?.map(Zeroizing::new);
    bytes.ok_or_else(|| FileError::new("read", path)(std::io::ErrorKind::NotFound.into()))
}
