//! TLS for the health connections: verified with the cluster's CA, or explicitly unverified.

use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;

use crate::config::{ConfigError, Health};

/// The TLS client configurations for the two health connections to a backend. They differ in the ALPN protocol.
#[derive(Debug, Clone)]
pub(crate) struct Trust {
    pub http2: Arc<ClientConfig>,
    pub http1: Arc<ClientConfig>,
}

/// Builds the TLS client configurations. `path` is that of the configuration file, for messages. Without `ca_file` nothing is verified. The
/// configuration check allows that only with `insecure_skip_verify`.
pub(crate) fn client_config(path: &Path, health: &Health) -> Result<Trust, ConfigError> {
    ServerName::try_from(health.server_name.as_str()).map_err(|_| ConfigError::Value {
        path: path.to_owned(),
        key: "health.server_name".into(),
        expected: "a DNS name or an IP address".into(),
        found: format!("{:?}", health.server_name),
    })?;
    let mut config = match &health.ca_file {
        Some(ca_file) => quorate_tls::client(roots(path, ca_file)?),
        None => quorate_tls::unverified_client(),
    };
    // Each new connection verifies the certificate again. A resumed session would trust a certificate that was replaced.
    config.resumption = Resumption::disabled();
    let speaking = |protocol: &[u8]| {
        let mut config = config.clone();
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    };
    Ok(Trust {
        http2: speaking(b"h2"),
        http1: speaking(b"http/1.1"),
    })
}

fn roots(path: &Path, ca_file: &Path) -> Result<RootCertStore, ConfigError> {
    let unusable = |err| ConfigError::Ca {
        path: path.to_owned(),
        ca_file: ca_file.to_owned(),
        err,
    };
    let pem = std::fs::read(ca_file).map_err(|err| unusable(err.into()))?;
    quorate_tls::roots(&pem).map_err(|err| unusable(err.into()))
}
