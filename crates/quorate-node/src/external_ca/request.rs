//! Creates a certificate signing request (RFC 2986) from a certificate and its key. The subject is copied byte for byte: its organizations are the
//! client's groups in Kubernetes.

use std::net::IpAddr;

use quorate_plan::control_plane::certificates::SigningRequest;
use yasna::{DERWriter, Tag, construct_der};

use super::leaf::{Leaf, Usage};
use crate::{
    kubernetes::x509::{Signer, oid},
    system::{durable::FileError, shown},
};

const EXTENSION_REQUEST: &[u64] = &[1, 2, 840, 113_549, 1, 9, 14];
const KEY_USAGE: &[u64] = &[2, 5, 29, 15];
const SUBJECT_ALT_NAME: &[u64] = &[2, 5, 29, 17];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];

pub(super) fn create(leaf: &Leaf) -> Result<SigningRequest, FileError> {
    let (certificate, usages) = (leaf.parsed()?, leaf.usages()?);
    let mut extensions = vec![(EXTENDED_KEY_USAGE, false, extended_key_usage(&usages))];
    let mut own = certificate.extensions().iter();
    if let Some(usage) =
        own.find(|one| one.oid == x509_parser::oid_registry::OID_X509_EXT_KEY_USAGE)
    {
        extensions.push((KEY_USAGE, usage.critical, usage.value.to_vec()));
    }
    if !leaf.current.sans.is_empty() {
        extensions.push((SUBJECT_ALT_NAME, false, names(leaf)));
    }
    let info = construct_der(|out| {
        out.write_sequence(|out| {
            out.next().write_u8(0);
            out.next().write_der(certificate.subject().as_raw());
            out.next().write_der(&leaf.public_key);
            out.next().write_tagged_implicit(Tag::context(0), |out| {
                out.write_set_of(|out| extension_request(out.next(), &extensions));
            });
        });
    });
    let der = Signer::of(&*leaf.key)
        .and_then(|signer| signer.sign(&info))
        .ok_or_else(|| FileError::senseless(&leaf.path, "its key cannot sign a request"))?;
    Ok(SigningRequest {
        pem: quorate_tls::to_pem("CERTIFICATE REQUEST", &der),
        subject: shown::line(&certificate.subject().to_string()),
        sans: leaf.current.sans.clone(),
        usages: usages.iter().map(|usage| usage.name().to_owned()).collect(),
    })
}

/// Writes extensions: each has an identifier, whether it is critical, and its value.
fn extension_request(out: DERWriter<'_>, extensions: &[(&[u64], bool, Vec<u8>)]) {
    let list = |out: DERWriter<'_>| {
        out.write_sequence(|out| {
            for (id, critical, value) in extensions {
                out.next().write_sequence(|out| {
                    oid(out.next(), id);
                    if *critical {
                        out.next().write_bool(true);
                    }
                    out.next().write_bytes(value);
                });
            }
        });
    };
    out.write_sequence(|out| {
        oid(out.next(), EXTENSION_REQUEST);
        out.next().write_set_of(|out| list(out.next()));
    });
}

fn extended_key_usage(usages: &[Usage]) -> Vec<u8> {
    construct_der(|out| {
        out.write_sequence(|out| {
            for usage in usages {
                let purpose = match usage {
                    Usage::Server => 1,
                    Usage::Client => 2,
                };
                oid(out.next(), &[1, 3, 6, 1, 5, 5, 7, 3, purpose]);
            }
        });
    })
}

fn names(leaf: &Leaf) -> Vec<u8> {
    const DNS_NAME: u64 = 2;
    const IP_ADDRESS: u64 = 7;
    construct_der(|out| {
        out.write_sequence(|out| {
            for name in &leaf.current.sans {
                let (tag, bytes) = match name.parse() {
                    Ok(IpAddr::V4(address)) => (IP_ADDRESS, address.octets().to_vec()),
                    Ok(IpAddr::V6(address)) => (IP_ADDRESS, address.octets().to_vec()),
                    Err(_) => (DNS_NAME, name.as_bytes().to_vec()),
                };
                out.next()
                    .write_tagged_implicit(Tag::context(tag), |out| out.write_bytes(&bytes));
            }
        });
    })
}
