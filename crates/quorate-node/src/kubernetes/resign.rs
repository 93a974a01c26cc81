//! Re-signs the certificate of a CA with its own key, and replaces the earlier one in files that have it. Start at [`resign`].
//!
//! Only the expiry changes. Verifiers find a CA by its subject, and OpenSSL also compares its key identifier and its serial number with those that
//! a certificate names.

use std::path::Path;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_tls::to_pem;
use x509_parser::parse_x509_certificate;
use yasna::construct_der;
use zeroize::Zeroizing;

use super::x509::{Signer, signing_key, time};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The certificate for `key` among `trusted` with another expiry, as DER. The error is the reason why there is none.
pub(crate) fn resign(
    trusted: &[u8],
    key: &[u8],
    not_after_s: u64,
) -> Result<Vec<u8>, &'static str> {
    let key = signing_key(key).ok_or("its key is unusable")?;
    let public_key = key.public_key().ok_or("its key is unusable")?;
    let all = Vec::from_iter(quorate_tls::certificates(trusted).flatten());
    let ca = all
        .iter()
        .filter_map(|der| Some(parse_x509_certificate(der).ok()?.1))
        .find(|ca| *ca.public_key().raw == *public_key)
        .ok_or("its file has no certificate for its key")?;
    if ca.issuer().as_raw() != ca.subject().as_raw() {
        return Err("another CA has signed it, and only that one can renew it");
    }
    let parts = |der: &[u8]| {
        yasna::parse_der(der, |all| all.collect_sequence_of(|one| one.read_der())).ok()
    };
    let signed = || {
        let (signer, fields) = (Signer::of(&*key)?, parts(ca.tbs_certificate.as_ref())?);
        // A certificate of version 1 begins with its serial number.
        let serial = usize::from(ca.version().0 > 0);
        let not_before = parts(fields.get(serial + 3)?)?.into_iter().next()?;
        signer.sign(&construct_der(|out| {
            out.write_sequence(|out| {
                for (at, field) in fields.iter().enumerate() {
                    match at.checked_sub(serial) {
                        Some(1) => signer.write_algorithm(out.next()),
                        Some(3) => out.next().write_sequence(|out| {
                            out.next().write_der(&not_before);
                            time(out.next(), not_after_s);
                        }),
                        Some(_) | None => out.next().write_der(field),
                    }
                }
            });
        }))
    };
    signed().ok_or("its certificate or the kind of its key is unknown")
}

/// Whether `new` is the same CA as `old`, and expires later.
fn succeeds(new: &[u8], old: &[u8]) -> bool {
    let (Ok((_, new)), Ok((_, old))) = (parse_x509_certificate(new), parse_x509_certificate(old))
    else {
        return false;
    };
    new.public_key().raw == old.public_key().raw
        && new.subject().as_raw() == old.subject().as_raw()
        && new.validity().not_after > old.validity().not_after
}

/// The text with each certificate replaced that one of `new` succeeds. All else stays as it is.
pub(crate) fn in_pem(text: &str, new: &[Vec<u8>]) -> String {
    let (mut done, mut rest) = (String::new(), text);
    while let Some(begin) = rest.find(BEGIN)
        && let Some(length) = rest[begin..].find(END)
    {
        let (block, after) = rest[begin..].split_at(length + END.len());
        let old = quorate_tls::certificates(block.as_bytes()).next().flatten();
        let successor = old.and_then(|old| new.iter().find(|new| succeeds(new, &old)));
        done += &rest[..begin];
        match successor {
            Some(der) => done += to_pem("CERTIFICATE", der).trim_end(),
            None => done += block,
        }
        rest = after;
    }
    done + rest
}

/// The same for the CAs inside a kubeconfig.
pub(crate) fn in_kubeconfig(text: &str, new: &[Vec<u8>]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(text.to_owned());
    for entry in quorate_kube::servers(&text).unwrap_or_default() {
        let Ok(Some(old)) = entry.ca_pem(Path::new("/etc/kubernetes")) else {
            continue;
        };
        let renewed = in_pem(&String::from_utf8_lossy(&old), new);
        if renewed.as_bytes() != old.as_slice() {
            text = Zeroizing::new(text.replace(
                &BASE64_STANDARD.encode(&*old),
                &BASE64_STANDARD.encode(renewed),
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::utc;

    #[test]
    fn openssl_verifies_old_certificates_with_the_new_ca() {
        let folder = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let openssl = |arguments: &str| {
            let mut command = Command::new("openssl");
            let output = command
                .args(arguments.split(' '))
                .current_dir(&folder)
                .output();
            output.unwrap().status.success()
        };
        write("leaf.ext", "authorityKeyIdentifier=keyid,issuer:always\n");
        let in_a_year_s = utc::now() + 365 * 86_400;
        for key in ["rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256"] {
            for line in [
                format!("req -x509 -nodes -days 2 -subj /CN=ca -keyout ca.key -out ca.crt -newkey {key}"),
                format!("req -x509 -nodes -days 2 -subj /CN=ca -keyout other.key -out other.crt -newkey {key}"),
                format!("req -nodes -subj /CN=leaf -keyout leaf.key -out leaf.csr -newkey {key}"),
                "x509 -req -in leaf.csr -days 900 -CA ca.crt -CAkey ca.key -extfile leaf.ext -out leaf.crt".to_owned(),
            ] {
                assert!(openssl(&line), "{line}");
            }
            let verify =
                format!("verify -check_ss_sig -attime {in_a_year_s} -CAfile ca.crt leaf.crt");
            assert!(!openssl(&verify));

            let (old, other) = (read("ca.crt"), read("other.crt"));
            let bundle = format!("# first\n{other}{old}").replace('\n', "\r\n");
            let new = [resign(
                bundle.as_bytes(),
                read("ca.key").as_bytes(),
                in_a_year_s + 60,
            )
            .unwrap()];
            let renewed = in_pem(&old, &new);
            write("ca.crt", &renewed);
            assert!(openssl(&verify));
            assert_eq!(
                in_pem(&bundle, &new).replace('\r', ""),
                format!("# first\n{other}{renewed}")
            );
            let earlier = Vec::from_iter(
                quorate_tls::certificates(old.as_bytes()).map(|der| der.unwrap().to_vec()),
            );
            assert_eq!(in_pem(&renewed, &earlier), renewed);
            let digest = |pem: &str| quorate_backup::authority::of_file(pem.as_bytes()).unwrap();
            assert!(digest(&old) == digest(&renewed) && digest(&old) != digest(&other));

            let config = |pem: &str| {
                let data = BASE64_STANDARD.encode(pem);
                format!(
                    r#"{{"clusters": [{{"name": "a", "cluster": {{"certificate-authority-data": "{data}"}}}}]}}"#
                )
            };
            assert_eq!(*in_kubeconfig(&config(&old), &new), config(&renewed));
            assert_eq!(*in_kubeconfig(&config(&other), &new), config(&other));
            let of_leaf = resign(
                read("leaf.crt").as_bytes(),
                read("leaf.key").as_bytes(),
                in_a_year_s,
            );
            assert!(of_leaf.unwrap_err().contains("another CA"));
        }
    }
}
