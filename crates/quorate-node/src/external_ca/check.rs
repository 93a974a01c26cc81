//! Checks that a signed certificate can replace one of this host. Start at [`signed`].

use std::{path::Path, time::Duration};

use quorate_plan::control_plane::certificates::{Ca, SignedCertificate};
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{
    prelude::{FromDer as _, X509Certificate},
    x509::AttributeTypeAndValue,
};

use super::leaf::{Leaf, Usage};
use crate::{facts, system::shown};

/// Finds the certificate for the key of `leaf` among `offered`, and returns it with its intermediate CAs. `trusted` is the CA on this host, and
/// `now_s` its time in seconds since 1970.
///
/// # Errors
/// The first reason why it cannot be used.
pub(super) fn signed(
    leaf: &Leaf,
    offered: &[CertificateDer<'_>],
    trusted: (Ca, &CertificateDer<'_>),
    now_s: u64,
) -> Result<SignedCertificate, String> {
    let all: Vec<_> = offered.iter().map(parse).collect::<Result<_, _>>()?;
    let mut pairs = offered.iter().zip(&all);
    let (der, new) = pairs
        .find(|(_, one)| one.public_key().raw == leaf.public_key)
        .ok_or("it is for another key than the host's")?;
    let current = leaf.parsed().map_err(|error| shown::chain(&error))?;
    if identity(new) != identity(&current) {
        let (new, current) = (new.subject(), current.subject());
        return Err(format!("its subject is `{new}`, expected `{current}`"));
    }
    if new.is_ca() {
        return Err("it is a CA certificate".into());
    }
    let usages = leaf.usages().map_err(|error| shown::chain(&error))?;
    if let Some(usage) = usages.iter().find(|one| !Usage::of(new).contains(one)) {
        return Err(format!("it lacks the extended key usage {}", usage.name()));
    }
    if matches!(new.key_usage(), Ok(Some(usage)) if !usage.value.digital_signature()) {
        return Err("it lacks the key usage digitalSignature".into());
    }
    valid_now("it", new, now_s)?;
    let mut pem = quorate_tls::to_pem("CERTIFICATE", der);
    for intermediate in intermediates(der, offered, trusted, &usages, now_s)? {
        pem += &quorate_tls::to_pem("CERTIFICATE", &intermediate);
    }
    let facts = facts::parse_certificate(Path::new("the certificate"), pem.as_bytes());
    let facts = facts.map_err(|error| shown::chain(&error))?;
    let has = |name: &str| facts.sans.iter().any(|own| own.eq_ignore_ascii_case(name));
    let needed = leaf.current.sans.iter().map(String::as_str);
    let lacking: Vec<&str> = needed.filter(|name| !has(name)).collect();
    if !lacking.is_empty() {
        return Err(format!("it lacks the names {}", lacking.join(", ")));
    }
    Ok(SignedCertificate {
        pem,
        digest: facts.digest.unwrap_or_default(),
        not_after: facts.not_after,
    })
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
    match X509Certificate::from_der(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(_) => Err("it is not an X.509 certificate".into()),
    }
}

/// The user and the groups that Kubernetes reads from a subject. A CA may add other attributes, and change their order and encoding.
fn identity(certificate: &X509Certificate<'_>) -> [Vec<Vec<u8>>; 2] {
    let value = |attribute: &AttributeTypeAndValue<'_>| attribute.as_slice().to_vec();
    let subject = certificate.subject();
    let mut groups: Vec<_> = subject.iter_organization().map(value).collect();
    groups.sort();
    [subject.iter_common_name().map(value).collect(), groups]
}

fn valid_now(what: &str, certificate: &X509Certificate<'_>, now_s: u64) -> Result<(), String> {
    let (validity, now_s) = (certificate.validity(), now_s.cast_signed());
    if now_s < validity.not_before.timestamp() {
        let start = validity.not_before;
        return Err(format!(
            "{what} is not valid before {start}, by the host's clock"
        ));
    }
    if now_s > validity.not_after.timestamp() {
        return Err(format!("{what} expired on {}", validity.not_after));
    }
    Ok(())
}

/// Verifies the chain to the trusted CA for every usage, and returns the CAs in between, the certificate's issuer first.
fn intermediates(
    der: &CertificateDer<'_>,
    offered: &[CertificateDer<'_>],
    (ca, trusted): (Ca, &CertificateDer<'_>),
    usages: &[Usage],
    now_s: u64,
) -> Result<Vec<Vec<u8>>, String> {
    let unverified = |error: webpki::Error| {
        let why = match error {
            webpki::Error::UnknownIssuer => {
                "another CA signed it, or an intermediate CA is missing from the file".into()
            }
            webpki::Error::InvalidSignatureForPublicKey => {
                "another CA of the same name signed it".into()
            }
            other => other.to_string(),
        };
        format!("it does not chain to {}: {why}", ca.certificate)
    };
    let anchors = [webpki::anchor_from_trusted_cert(trusted).map_err(unverified)?];
    let certificate = EndEntityCert::try_from(der).map_err(unverified)?;
    let algorithms = quorate_tls::provider().signature_verification_algorithms;
    let time = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
    let mut chain: Vec<Vec<u8>> = Vec::new();
    for usage in usages {
        let usage = match usage {
            Usage::Server => KeyUsage::server_auth(),
            Usage::Client => KeyUsage::client_auth(),
        };
        let path = certificate
            .verify_for_usage(algorithms.all, &anchors, offered, time, usage, None, None)
            .map_err(unverified)?;
        chain = path
            .intermediate_certificates()
            .map(|one| one.der().to_vec())
            .collect();
    }
    // Go's TLS, which Kubernetes and etcd use, checks more than webpki.
    let root = parse(trusted)?;
    valid_now(ca.certificate, &root, now_s)?;
    let limit = root.basic_constraints().ok().flatten();
    let limit = limit.and_then(|constraints| constraints.value.path_len_constraint);
    if let Some(limit) = limit.filter(|limit| chain.len() > *limit as usize) {
        return Err(format!(
            "{} allows {limit} intermediate CAs",
            ca.certificate
        ));
    }
    for intermediate in &chain {
        let der = CertificateDer::from(intermediate.as_slice());
        if matches!(parse(&der)?.key_usage(), Ok(Some(usage)) if !usage.value.key_cert_sign()) {
            return Err("an intermediate CA lacks the key usage keyCertSign".into());
        }
    }
    Ok(chain)
}
