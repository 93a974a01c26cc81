//! Signs the certificate of a client of the API server with the cluster's CA. Start at [`sign`].

use quorate_plan::control_plane::certificates::{ClientCertificate, ClientRequest};
use quorate_tls::to_pem;
use ring::rand::{self, SystemRandom};
use yasna::{DERWriter, Tag, construct_der, tags::TAG_UTCTIME};
use zeroize::Zeroizing;

use super::x509::{Signer, oid};
use crate::{
    system::{durable, paths::Paths},
    utc,
};

/// The clock of another control-plane node may be behind by this much.
const SKEW_S: u64 = 300;

const ORGANIZATION: &[u64] = &[2, 5, 4, 10];
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const EC_PUBLIC_KEY: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const CURVE_P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const CLIENT_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 2];

/// `None`: this host has no usable key of the CA, or no valid certificate for that key.
pub(crate) fn sign(paths: &Paths, request: &ClientRequest) -> Option<ClientCertificate> {
    let read = |name| Some(Zeroizing::new(durable::read(&paths.pki(name)).ok()??));
    let ca_key = quorate_tls::private_key(&read("ca.key")?)?;
    let ca_key = quorate_tls::provider()
        .key_provider
        .load_private_key(ca_key)
        .ok()?;
    // The file has several CAs while its owner replaces one.
    let trusted = Vec::from_iter(quorate_tls::certificates(&read("ca.crt")?).map_while(|der| der));
    let ca_public_key = ca_key.public_key()?;
    let ca = trusted
        .iter()
        .filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1))
        .filter(|ca| *ca.public_key().raw == *ca_public_key)
        .max_by_key(|ca| ca.validity().not_after.timestamp())?;
    let now_s = utc::now();
    let ca_not_after_s = u64::try_from(ca.validity().not_after.timestamp()).ok();
    let not_after_s = ca_not_after_s
        .filter(|at_s| *at_s > now_s)?
        .min(now_s.saturating_add(request.valid_s));

    let signer = Signer::of(&*ca_key)?;
    let serial = u64::from_be_bytes(rand::generate(&SystemRandom::new()).ok()?.expose()) | 1;
    let content = construct_der(|out| {
        out.write_sequence(|out| {
            // The number of version 3.
            out.next()
                .write_tagged(Tag::context(0), |out| out.write_u8(2));
            out.next().write_u64(serial);
            signer.write_algorithm(out.next());
            out.next().write_der(ca.subject().as_raw());
            out.next().write_sequence(|out| {
                time(out.next(), now_s.saturating_sub(SKEW_S));
                time(out.next(), not_after_s);
            });
            subject(out.next(), request);
            public_key(out.next(), &request.public_key);
            out.next().write_tagged(Tag::context(3), for_clients);
        });
    });
    Some(ClientCertificate {
        pem: to_pem("CERTIFICATE", &signer.sign(&content)?),
        ca_pem: trusted
            .iter()
            .map(|der| to_pem("CERTIFICATE", der))
            .collect(),
        not_after_s,
    })
}

/// Writes `YYMMDDHHMMSSZ`, or the same with the century from 2050 on.
fn time(out: DERWriter<'_>, at_s: u64) {
    let digits: String = utc::stamp(at_s)
        .chars()
        .filter(char::is_ascii_digit)
        .collect();
    let (tag, digits) = match digits.as_str() < "2050" {
        true => (TAG_UTCTIME, &digits[2..]),
        false => (yasna::tags::TAG_GENERALIZEDTIME, digits.as_str()),
    };
    out.write_tagged_implicit(tag, |out| out.write_bytes(format!("{digits}Z").as_bytes()));
}

fn subject(out: DERWriter<'_>, request: &ClientRequest) {
    let groups = request.groups.iter().map(|group| (ORGANIZATION, group));
    out.write_sequence(|out| {
        for (id, value) in groups.chain([(COMMON_NAME, &request.user)]) {
            out.next().write_set(|out| {
                out.next().write_sequence(|out| {
                    oid(out.next(), id);
                    out.next().write_utf8_string(value);
                });
            });
        }
    });
}

fn public_key(out: DERWriter<'_>, point: &[u8]) {
    out.write_sequence(|out| {
        out.next().write_sequence(|out| {
            oid(out.next(), EC_PUBLIC_KEY);
            oid(out.next(), CURVE_P256);
        });
        out.next().write_bitvec_bytes(point, point.len() * 8);
    });
}

fn for_clients(out: DERWriter<'_>) {
    let usages = construct_der(|out| out.write_sequence(|out| oid(out.next(), CLIENT_AUTH)));
    out.write_sequence(|out| {
        out.next().write_sequence(|out| {
            oid(out.next(), EXTENDED_KEY_USAGE);
            out.next().write_bytes(&usages);
        });
    });
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use quorate_tls::NewKey;

    use super::*;
    use crate::testing;

    #[test]
    fn the_ca_of_the_key_signs_for_no_longer_than_it_is_valid() {
        let machine = testing::machine();
        let paths = &machine.paths;
        machine.write("/etc/kubernetes/pki/ca.crt", "");
        let openssl = |arguments: &str| {
            let mut command = Command::new("openssl");
            command
                .args(arguments.split(' '))
                .current_dir(paths.pki(""));
            let output = command.output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let new_ca = |name: &str| {
            openssl(&format!(
                "req -x509 -nodes -days 2 -subj /CN={name} -keyout {name}.key -newkey rsa:2048"
            ))
        };
        let (other, own) = (new_ca("other"), new_ca("ca"));
        let request = ClientRequest {
            user: "zoë".to_owned(),
            groups: vec!["ops".to_owned(), "dev".to_owned()],
            valid_s: 7 * 86_400,
            public_key: NewKey::generate().unwrap().public,
        };
        machine.write("/etc/kubernetes/pki/ca.crt", &other);
        assert_eq!(sign(paths, &request), None);

        let key = machine.read("/etc/kubernetes/pki/ca.key");
        machine.write("/etc/kubernetes/pki/ca.crt", format!("{other}{key}{own}"));
        let signed = sign(paths, &request).unwrap();
        assert_eq!(signed.ca_pem, other + &own);
        assert_eq!((signed.not_after_s + 3600 - utc::now()) / 86_400, 2);
        machine.write("/etc/kubernetes/pki/user.crt", signed.pem);
        openssl("verify -purpose sslclient -CAfile ca.crt user.crt");
        assert_eq!(
            openssl("x509 -noout -subject -nameopt utf8,sep_comma_plus -in user.crt"),
            "subject=O=ops,O=dev,CN=zoë\n"
        );
    }
}
