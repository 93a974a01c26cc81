//! The CA certificates for verifying services: those of this machine, or those in a configured file.

use std::path::PathBuf;
use std::sync::Arc;

use crate::HttpError;

/// The CA certificates that a server's certificate is verified with.
#[derive(Clone, Debug)]
pub enum Authorities {
    /// Those of this machine. `option` is what names another file, for messages.
    System {
        /// For example `--ca`.
        option: &'static str,
    },
    /// Those in a file.
    File {
        /// What names it, for messages.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// Its text, if it was read already. Then each certificate in it must be usable.
        text: Option<String>,
    },
}

/// The CA files of the distributions that Quorate supports.
const SYSTEM: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    // macOS and Alpine.
    "/etc/ssl/cert.pem",
];

impl Authorities {
    pub(crate) fn connector(&self) -> Result<tokio_rustls::TlsConnector, HttpError> {
        let (option, path) = match self {
            Authorities::File { option, path, .. } => (*option, path.clone()),
            Authorities::System { option } => {
                let path = SYSTEM
                    .iter()
                    .map(PathBuf::from)
                    .find(|path| path.is_file())
                    .ok_or(HttpError::NoAuthorities {
                        option,
                        looked: SYSTEM.join(", "),
                    })?;
                (*option, path)
            }
        };
        let unusable = |why: String| HttpError::Authorities {
            option,
            path: path.clone(),
            why,
        };
        let roots = match self {
            Authorities::File {
                text: Some(text), ..
            } => quorate_tls::roots(text.as_bytes()),
            Authorities::File { .. } | Authorities::System { .. } => {
                let pem = std::fs::read(&path).map_err(|err| unusable(err.to_string()))?;
                quorate_tls::usable_roots(&pem)
            }
        };
        let config = quorate_tls::client(roots.map_err(|err| unusable(err.why))?);
        Ok(tokio_rustls::TlsConnector::from(Arc::new(config)))
    }
}
