//! Signs the certificates of the API server's clients and of kubelets with the cluster's CA. Start at [`sign`] and [`for_kubelet`].

use std::net::IpAddr;

use quorate_plan::{
    control_plane::certificates::{ClientCertificate, ClientRequest},
    kubeadm::Peer,
};
use quorate_tls::{NewKey, to_pem};
use ring::rand::{self, SystemRandom};
use x509_parser::extensions::ParsedExtension;
use yasna::{DERWriter, Tag, construct_der};
use zeroize::Zeroizing;

use super::x509::{Signer, oid, signing_key, time};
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
const ALTERNATIVE_NAMES: &[u64] = &[2, 5, 29, 17];
const AUTHORITY_KEY: &[u64] = &[2, 5, 29, 35];
const SERVER_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 2];

/// `None`: this host has no usable key of the CA, or no valid certificate for that key.
pub(crate) fn sign(paths: &Paths, request: &ClientRequest) -> Option<ClientCertificate> {
    sign_for(paths, request, None)
}

/// A serving certificate for the kubelet of a node, and its new key, as PEM. It is valid for a year, as those of kubeadm are. `None`: as for [`sign`].
pub(crate) fn for_kubelet(paths: &Paths, node: &Peer) -> Option<Zeroizing<Vec<u8>>> {
    let key = NewKey::generate()?;
    let request = ClientRequest {
        user: format!("system:node:{}", node.name),
        groups: vec!["system:nodes".to_owned()],
        valid_s: 365 * 86_400,
        public_key: key.public.clone(),
    };
    let signed = sign_for(paths, &request, Some(node))?;
    Some(Zeroizing::new([signed.pem.as_bytes(), &key.pem].concat()))
}

/// With `server`, the certificate is only valid for a server with that name and address.
fn sign_for(
    paths: &Paths,
    request: &ClientRequest,
    server: Option<&Peer>,
) -> Option<ClientCertificate> {
    let read = |name| Some(Zeroizing::new(durable::read(&paths.pki(name)).ok()??));
    let ca_key = signing_key(&read("ca.key")?)?;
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
    let ca_not_after_s = ca_not_after_s.filter(|at_s| *at_s > now_s)?;
    let not_after_s = match (server, now_s.saturating_add(request.valid_s)) {
        // It outlasts the re-signing of the CA.
        (Some(_), wanted_s) => wanted_s,
        (None, wanted_s) => wanted_s.min(ca_not_after_s),
    };
    let key_id = ca
        .extensions()
        .iter()
        .find_map(|one| match one.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });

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
            out.next()
                .write_tagged(Tag::context(3), |out| extensions(out, server, key_id));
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

fn extensions(out: DERWriter<'_>, server: Option<&Peer>, ca_key_id: Option<&[u8]>) {
    let usage = server.map_or(CLIENT_AUTH, |_| SERVER_AUTH);
    let usage = construct_der(|out| out.write_sequence(|out| oid(out.next(), usage)));
    let tagged = |parts: &[(u64, &[u8])]| {
        construct_der(|out| {
            out.write_sequence(|out| {
                for (tag, bytes) in parts {
                    out.next()
                        .write_tagged_implicit(Tag::context(*tag), |out| out.write_bytes(bytes));
                }
            });
        })
    };
    let names = server.map(|Peer { name, address }| {
        let address = match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        tagged(&[(2, name.as_str().as_bytes()), (7, &address)])
    });
    let all = [
        (EXTENDED_KEY_USAGE, Some(usage)),
        (ALTERNATIVE_NAMES, names),
        (AUTHORITY_KEY, ca_key_id.map(|id| tagged(&[(0, id)]))),
    ];
    out.write_sequence(|out| {
        for (id, value) in all
            .iter()
            .filter_map(|(id, value)| Some((id, value.as_ref()?)))
        {
            out.next().write_sequence(|out| {
                oid(out.next(), id);
                out.next().write_bytes(value);
            });
        }
    });
}

#[cfg(test)]
mod tests {
    use std::process::Command;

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

        let node = Peer {
            name: "w-1".parse().unwrap(),
            address: "10.0.0.7".parse().unwrap(),
        };
        machine.write(
            "/etc/kubernetes/pki/node.pem",
            for_kubelet(paths, &node).unwrap().as_slice(),
        );
        openssl(
            "verify -purpose sslserver -verify_ip 10.0.0.7 -verify_hostname w-1 -CAfile ca.crt node.pem",
        );
        assert!(openssl("x509 -noout -purpose -in node.pem").contains("SSL client : No"));
    }
}
