use std::{fs, os::unix::fs::PermissionsExt as _};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use quorate_plan::kubeadm::Peer;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509CertificationRequest};

use super::*;
use crate::testing::{self, Machine};

const ADMIN: &str = "admin.conf";

type Signer = Issuer<'static, KeyPair>;

fn ca(name: &str, parent: Option<&Signer>) -> (rcgen::Certificate, Signer) {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = match parent {
        Some(parent) => params.signed_by(&key, parent),
        None => params.self_signed(&key),
    };
    (certificate.unwrap(), Issuer::new(params, key))
}

/// A host without CA keys. Its serving certificate and `admin.conf` have the same key and content.
struct Host {
    machine: Machine,
    key: KeyPair,
    ca: Signer,
    root: rcgen::Certificate,
    old: String,
}

fn params() -> CertificateParams {
    let mut params = CertificateParams::new(["cp-1", "10.0.0.11"].map(String::from)).unwrap();
    params.distinguished_name.push(DnType::CommonName, "admin");
    params
        .distinguished_name
        .push(DnType::OrganizationName, "admins");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params
}

fn kubeconfig(certificate: &str, key: &KeyPair) -> String {
    format!(
        "# ours\nclusters: [{{ cluster: {{ server: api }} }}]\nusers:\n- name: u\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\n",
        BASE64.encode(certificate.as_bytes()),
        BASE64.encode(key.serialize_pem().as_bytes())
    )
}

fn host() -> Host {
    let machine = testing::machine();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let (root, ca) = ca("kubernetes", None);
    let old = params().signed_by(&key, &ca).unwrap().pem();
    machine.write("/etc/kubernetes/pki/ca.crt", root.pem());
    machine.write("/etc/kubernetes/pki/apiserver.crt", &old);
    machine.write("/etc/kubernetes/pki/apiserver.key", key.serialize_pem());
    machine.write("/etc/kubernetes/admin.conf", kubeconfig(&old, &key));
    Host {
        machine,
        key,
        ca,
        root,
        old,
    }
}

impl Host {
    fn signed(&self, change: impl FnOnce(&mut CertificateParams)) -> rcgen::Certificate {
        let mut params = params();
        change(&mut params);
        params.signed_by(&self.key, &self.ca).unwrap()
    }

    /// Offers the same certificates for all of these files.
    fn check(&self, files: &[&str], chain: &[&rcgen::Certificate]) -> Reply {
        let chain: Vec<String> = chain.iter().map(|one| BASE64.encode(one.der())).collect();
        let signed = files.iter().map(|file| (file.to_string(), chain.clone()));
        let question = Question {
            signed: Some(signed.collect()),
            ..Question::default()
        };
        reply(&self.machine.paths, &question).unwrap()
    }
}

fn installed(certificates: BTreeMap<String, SignedCertificate>) -> CertificatesInstalled {
    let node = Peer {
        name: "cp-1".parse().unwrap(),
        address: [10, 0, 0, 11].into(),
    };
    CertificatesInstalled { node, certificates }
}

#[test]
fn a_request_asks_for_the_same_certificate_with_the_additional_names() {
    let host = host();
    let question = Question {
        sans: ["api.example.org".to_owned()].into(),
        ..Question::default()
    };
    let requests = reply(&host.machine.paths, &question).unwrap().requests;
    assert_eq!(Vec::from_iter(requests.keys()), [ADMIN, SERVING]);
    assert!(!requests[ADMIN].sans.contains("api.example.org"));
    assert_eq!(requests[SERVING].usages, ["serverAuth"]);

    let (_, pem) = x509_parser::pem::parse_x509_pem(requests[SERVING].pem.as_bytes()).unwrap();
    let (_, request) = X509CertificationRequest::from_der(&pem.contents).unwrap();
    let info = &request.certification_request_info;
    let leaf = Leaf::read(&host.machine.paths, SERVING).unwrap().unwrap();
    let current = leaf.parsed().unwrap();
    assert_eq!(info.subject.as_raw(), current.subject().as_raw());
    assert_eq!(info.subject_pki.raw, current.public_key().raw);
    webpki::EndEntityCert::try_from(&leaf.chain[0])
        .unwrap()
        .verify_signature(
            webpki::ring::ECDSA_P256_SHA256,
            info.raw,
            &request.signature_value.data,
        )
        .unwrap();
    let as_wanted = |extension: &&ParsedExtension<'_>| match extension {
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.len() == 3,
        ParsedExtension::ExtendedKeyUsage(usage) => usage.server_auth && !usage.client_auth,
        ParsedExtension::KeyUsage(usage) => usage.digital_signature(),
        _ => false,
    };
    assert_eq!(
        request
            .requested_extensions()
            .unwrap()
            .filter(as_wanted)
            .count(),
        3
    );

    host.machine.write("/etc/kubernetes/pki/ca.key", "key");
    assert_eq!(
        reply(&host.machine.paths, &question).unwrap(),
        Reply::default()
    );
}

#[test]
fn each_fault_of_a_certificate_is_named() {
    let host = host();
    let by = |name| params().signed_by(&host.key, &ca(name, None).1).unwrap();
    let other_key = params().signed_by(&KeyPair::generate().unwrap(), &host.ca);
    let subject = |kind: DnType| host.signed(|new| new.distinguished_name.push(kind, "other"));
    for (certificate, words) in [
        (other_key.unwrap(), "another key"),
        (by("etcd"), "another CA signed it"),
        (by("kubernetes"), "another CA of the same name"),
        (subject(DnType::CommonName), "its subject is"),
        (subject(DnType::OrganizationName), "its subject is"),
        (
            host.signed(|new| new.subject_alt_names.truncate(1)),
            "lacks the names 10.0.0.11",
        ),
        (
            host.signed(|new| new.extended_key_usages.clear()),
            "serverAuth",
        ),
        (
            host.signed(|new| new.key_usages = vec![KeyUsagePurpose::KeyEncipherment]),
            "digitalSignature",
        ),
        (
            host.signed(|new| new.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
            "is a CA",
        ),
        (
            host.signed(|new| new.not_after = date_time_ymd(2001, 1, 1)),
            "it expired on",
        ),
        (
            host.signed(|new| new.not_before = date_time_ymd(3001, 1, 1)),
            "not valid before",
        ),
    ] {
        let reply = host.check(&[SERVING], &[&certificate]);
        assert!(reply.accepted.is_empty(), "{words}");
        assert!(
            reply.rejected[SERVING].contains(words),
            "{words}: {reply:?}"
        );
        assert_eq!(reply.rejected[ADMIN], "the signed certificate is missing");
    }
}

#[test]
fn intermediates_are_put_in_order_and_a_ca_may_add_attributes() {
    let host = host();
    let (upper, signer) = ca("upper", Some(&host.ca));
    let (lower, signer) = ca("lower", Some(&signer));
    let mut params = params();
    params.distinguished_name.push(DnType::CountryName, "NL");
    params.not_after = date_time_ymd(3001, 1, 1);
    let leaf = params.signed_by(&host.key, &signer).unwrap();
    let reply = host.check(&[SERVING], &[&host.root, &upper, &leaf, &lower]);
    assert_eq!(
        reply.accepted[SERVING].pem,
        leaf.pem() + &lower.pem() + &upper.pem()
    );
    assert!(reply.expire_earlier.contains(SERVING));
    let alone = host.check(&[SERVING], &[&leaf]);
    assert!(alone.rejected[SERVING].contains("intermediate CA is missing"));
}

#[test]
fn installing_changes_only_certificates_and_keeps_the_previous_ones() {
    let host = host();
    let (machine, paths) = (&host.machine, &host.machine.paths);
    fs::set_permissions(paths.kubernetes(ADMIN), fs::Permissions::from_mode(0o600)).unwrap();
    let new = host.signed(|new| new.not_after = date_time_ymd(3001, 1, 1));
    let wanted = installed(host.check(&[SERVING, ADMIN], &[&new]).accepted);

    let mut wrong = wanted.clone();
    wrong.certificates.get_mut(ADMIN).unwrap().pem = host.root.pem();
    assert!(matches!(
        install(paths, &wrong),
        Err(ActionError::Refused(_))
    ));
    assert_eq!(machine.read("/etc/kubernetes/pki/apiserver.crt"), host.old);

    let previous = install(paths, &wanted).unwrap().unwrap();
    assert_eq!(install(paths, &wanted).unwrap(), None);
    // As after an interruption between two files.
    machine.write("/etc/kubernetes/pki/apiserver.crt", &host.old);
    assert_eq!(install(paths, &wanted).unwrap().unwrap(), previous);
    for name in ["apiserver", "admin"] {
        let copy = previous.join(format!("kubernetes/cp-1_{name}.crt"));
        assert_eq!(fs::read_to_string(copy).unwrap(), host.old);
    }
    assert_eq!(
        machine.read("/etc/kubernetes/admin.conf"),
        kubeconfig(&new.pem(), &host.key)
    );
    let mode = fs::metadata(paths.kubernetes(ADMIN))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    let seen = facts::certificates(paths).unwrap().certificates;
    for file in [SERVING, ADMIN] {
        assert_eq!(
            seen[file].digest.as_ref(),
            Some(&wanted.certificates[file].digest)
        );
    }
}

#[test]
fn a_controller_manager_that_would_not_start_again_is_left_alone() {
    let host = host();
    let config = kubeconfig(&host.old, &host.key);
    host.machine
        .write("/etc/kubernetes/controller-manager.conf", config);
    let rejected = |key: &str| {
        let manifest = format!(
            "apiVersion: v1\nkind: Pod\nmetadata:\n  name: kube-controller-manager\n  namespace: kube-system\nspec:\n  containers:\n  \
             - name: kube-controller-manager\n    image: k:v1\n    command:\n    - kube-controller-manager\n    - --cluster-signing-key-file={key}\n"
        );
        host.machine.write(
            "/etc/kubernetes/manifests/kube-controller-manager.yaml",
            manifest,
        );
        let mut reply = host.check(&[CONTROLLER_MANAGER_CONF], &[&host.signed(|_| {})]);
        reply.rejected.remove(CONTROLLER_MANAGER_CONF)
    };
    assert!(
        rejected("/etc/kubernetes/pki/ca.key")
            .unwrap()
            .contains("would not start again")
    );
    assert_eq!(rejected(""), None);
}
