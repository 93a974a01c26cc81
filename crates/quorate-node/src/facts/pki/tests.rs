//! Tests of the facts about certificates.

use super::*;
use crate::testing;

fn certificate(names: &[&str]) -> String {
    let key = rcgen::KeyPair::generate().unwrap();
    let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
    let params = rcgen::CertificateParams::new(names).unwrap();
    params.self_signed(&key).unwrap().pem()
}

fn kubeconfig(server: &str, user: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: c\n  cluster:\n    server: {server}\n\
             users:\n- name: u\n  user:\n    {user}\n"
    )
}

#[test]
fn a_whole_set_and_a_part_of_one() {
    let machine = testing::machine();
    assert_eq!(look(&machine.paths).unwrap(), Pki::default());
    machine.write("/etc/kubernetes/pki/ca.crt", certificate(&[]));
    let worker = look(&machine.paths).unwrap();
    assert!(worker.missing.is_empty() && worker.authority.is_none());
    assert!(worker.cluster_ca.is_some());
    machine.write("/etc/kubernetes/pki/ca.key", certificate(&[]));
    assert_eq!(look(&machine.paths).unwrap().missing.len(), 6);
    for name in CA_FILES {
        machine.write(&format!("/etc/kubernetes/pki/{name}"), certificate(&[]));
    }
    let whole = look(&machine.paths).unwrap();
    assert!(whole.missing.is_empty());
    assert_eq!(
        Vec::from_iter(whole.ca_not_after.keys()),
        ["pki/ca.crt", "pki/etcd/ca.crt", "pki/front-proxy-ca.crt"]
    );
    let digest = whole.authority.unwrap();
    machine.write("/etc/kubernetes/pki/sa.pub", certificate(&[]));
    let other = look(&machine.paths).unwrap().authority.unwrap();
    assert_ne!(digest, other, "another key is another authority");
    machine.write("/etc/kubernetes/pki/ca.crt", "not PEM");
    let damaged = look(&machine.paths).unwrap();
    assert_eq!(
        (damaged.authority, damaged.missing),
        (None, ["pki/ca.crt".to_owned()].into())
    );
}

#[test]
fn a_key_may_come_before_or_after_its_certificate() {
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let alone = certificate(&["cp-1"]);
    let read = |text: &str| parse_certificate(Path::new("x.pem"), text.as_bytes());
    for text in [
        format!("{alone}{key}"),
        format!("{key}{alone}"),
        format!("subject=CN = cp-1\n{alone}").replace('\n', "\r\n"),
    ] {
        assert_eq!(read(&text).unwrap(), read(&alone).unwrap());
    }
    assert!(read(&key).is_err());
}

#[test]
fn certificates_know_their_issuer() {
    let authority = || {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        (pem, rcgen::Issuer::new(params, key))
    };
    let ((ours, issuer), (other, _)) = (authority(), authority());
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.use_authority_key_identifier_extension = true;
    let leaf = params.signed_by(&key, &issuer).unwrap().pem();
    let path = Path::new("x.crt");
    let by = |ca: &str| issued_by((path, leaf.as_bytes()), (path, ca.as_bytes())).unwrap();
    assert!(by(&ours) && !by(&other));
    assert!(by(&certificate(&[])), "one that does not say who it is");
}

#[test]
fn leaves_with_their_names_and_kubeconfigs_with_their_servers() {
    let machine = testing::machine();
    machine.write(
        "/etc/kubernetes/pki/apiserver.crt",
        certificate(&["api.demo.internal", "10.0.0.1"]),
    );
    machine.write("/etc/kubernetes/pki/apiserver.key", certificate(&[]));
    let data = base64::engine::general_purpose::STANDARD.encode(certificate(&["x"]));
    machine.write(
        "/etc/kubernetes/admin.conf",
        kubeconfig(
            "https://api:6443",
            &format!("client-certificate-data: {data}\n    client-key: admin.key"),
        ),
    );
    machine.write("/var/lib/kubelet/pki/current.pem", certificate(&["y"]));
    machine.write(
        "/etc/kubernetes/kubelet.conf",
        kubeconfig(
            "https://10.0.0.1:6443",
            "client-certificate: /var/lib/kubelet/pki/current.pem",
        ),
    );
    let seen = look(&machine.paths).unwrap();
    let names: Vec<_> = seen.certificates.keys().map(String::as_str).collect();
    assert_eq!(names, ["admin.conf", "kubelet.conf", "pki/apiserver.crt"]);
    let serving = &seen.certificates["pki/apiserver.crt"];
    assert_eq!(
        serving.sans,
        ["10.0.0.1", "api.demo.internal"].map(str::to_owned).into()
    );
    assert!(serving.not_after > 0);
    let servers = kubeconfigs(&machine.paths).unwrap();
    assert_eq!(servers["admin.conf"], "https://api:6443");
    assert_eq!(servers["kubelet.conf"], "https://10.0.0.1:6443");
    for text in ["a: [", "", "\0\0"] {
        machine.write("/etc/kubernetes/admin.conf", text);
        assert!(
            !kubeconfigs(&machine.paths)
                .unwrap()
                .contains_key("admin.conf")
        );
    }
}
