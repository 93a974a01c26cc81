//! Short-lived credentials from the cluster's CA, for a cluster whose owner has revoked admin.conf. Start at [`issue`].
//!
//! Their group needs no RBAC rule. The key exists only in memory.

use quorate_kube::Credentials;
use quorate_plan::control_plane::certificates::{ClientRequest, SUPER_GROUP};
use quorate_tls::NewKey;

use super::client_certificate;
use crate::system::paths::Paths;

/// How long the credentials are valid.
pub(super) const VALID_S: u64 = 3600;

/// New credentials. `None`: this host has no usable key of the CA.
pub(crate) fn issue(paths: &Paths) -> Option<Credentials> {
    let key = NewKey::generate()?;
    let request = ClientRequest {
        user: "quorate".to_owned(),
        groups: vec![SUPER_GROUP.to_owned()],
        valid_s: VALID_S,
        public_key: key.public,
    };
    Some(Credentials::Certificate {
        cert_pem: client_certificate::sign(paths, &request)?.pem.into_bytes(),
        key_pem: key.pem,
    })
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Duration};

    use rustls::server::WebPkiClientVerifier;
    use rustls_pki_types::UnixTime;

    use super::*;
    use crate::{testing, utc};

    #[test]
    fn the_certificate_is_valid_for_an_hour_with_each_kind_of_ca() {
        for kind in ["rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256"] {
            let machine = testing::machine();
            let paths = &machine.paths;
            machine.write("/etc/kubernetes/pki/ca.crt", "");
            assert!(issue(paths).is_none());
            let arguments = format!(
                "req -x509 -nodes -subj /OU=a/OU=b/CN=kubernetes -keyout ca.key -out ca.crt -newkey {kind}"
            );
            let mut openssl = Command::new("openssl");
            openssl
                .args(arguments.split(' '))
                .current_dir(paths.pki(""));
            assert!(openssl.output().unwrap().status.success());

            let Some(Credentials::Certificate { cert_pem, key_pem }) = issue(paths) else {
                panic!("no certificate");
            };
            assert!(quorate_tls::private_key(&key_pem).is_some());
            let leaf = quorate_tls::certificates(&cert_pem)
                .next()
                .flatten()
                .unwrap();
            let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).unwrap();
            assert_eq!(parsed.subject().to_string(), "O=system:masters, CN=quorate");
            let roots = quorate_tls::roots(machine.read("/etc/kubernetes/pki/ca.crt").as_bytes());
            let verifier = WebPkiClientVerifier::builder_with_provider(
                roots.unwrap().into(),
                quorate_tls::provider(),
            );
            let verifier = verifier.build().unwrap();
            let is_valid_in = |seconds| {
                let time = UnixTime::since_unix_epoch(Duration::from_secs(utc::now() + seconds));
                verifier.verify_client_cert(&leaf, &[], time).is_ok()
            };
            assert_eq!(
                [0, VALID_S - 600, VALID_S + 1].map(is_valid_in),
                [true, true, false]
            );
        }
    }
}
