//! `components.source: official` in the cluster file.

use quorate_plan::{
    kubeadm::RuntimeSettings,
    observation::{Cgroup, MachineKind},
    primitives::diagnostic::{Code, Diagnostic},
    spec::{self, Packages},
};

fn parsed(workers: u32, keys: &str) -> Result<Packages, Vec<Diagnostic>> {
    let text = format!(
        "apiVersion: quorate/v1\nname: demo\nkubernetes: 1.35.4\ncontrolPlane: {{ count: 3 }}\nworkers: {{ count: {workers} }}\n\
         provider: {{ kind: local }}\ncomponents: {{ {keys} }}\n"
    );
    spec::parse(&text, "demo.yaml").map(|(spec, _)| spec.packages.unwrap())
}

#[test]
fn the_repository_follows_the_version() {
    let packages = parsed(1, "source: official").unwrap();
    let repository = "https://pkgs.k8s.io/core:/stable:/v1.35/deb/";
    assert_eq!(packages.repository, repository);
    assert!(packages.accepts("1.35.4-150500.1.1") && !packages.accepts("1.35.41-1.1"));

    let keys =
        "source: official, repository: 'http://mirror/k8s/', key: k.asc, version: 1.35.4-1.1";
    let exact = parsed(1, keys).unwrap();
    assert!(exact.accepts("1.35.4-1.1") && !exact.accepts("1.35.4-2.1"));
    assert_eq!(exact.for_version("1.35.4"), exact);
    let next = exact.for_version("1.36.1");
    assert_eq!(
        next.repository,
        "http://mirror/k8s/core:/stable:/v1.36/deb/"
    );
    assert_eq!((&*next.version, &*next.key_file), ("1.36.1", "k.asc"));
}

#[test]
fn a_new_node_changes_no_other_hosts_configuration() {
    let keys = "source: official, proxy: { url: 'http://proxy:3128', noProxy: [.example.org] }";
    let [one, two] = [1, 2].map(|workers| parsed(workers, keys).unwrap());
    let proxy = two.official.clone().unwrap().proxy.unwrap().exceptions();
    for direct in [
        ".example.org",
        "api.demo.internal",
        "10.244.0.0/16",
        "10.96.0.0/12",
        "10.177.64.11",
        "10.177.64.102",
    ] {
        assert!(proxy.split(',').any(|one| one == direct), "{proxy}");
    }
    let runtime = RuntimeSettings {
        pause_image: "registry.k8s.io/pause:3.10.1".into(),
        kind: MachineKind {
            cgroup: Cgroup::V2,
            oom_score_adjustable: true,
            swap: false,
            shared_disk: false,
        },
    };
    assert_eq!(runtime.digest(Some(&one)), runtime.digest(Some(&two)));
}

#[test]
fn mistakes() {
    for (keys, code) in [
        (
            "proxy: { url: 'http://me:secret@proxy' }",
            Code::BadRepository,
        ),
        (
            "mirrors: { docker.io: 'https://me:secret@mirror' }",
            Code::BadRepository,
        ),
        ("mirrors: { ../etc: 'https://mirror' }", Code::BadRepository),
        ("imageRepository: 'https://registry'", Code::BadRepository),
        (
            "repository: 'https://mirror/core:/stable:/v1.35/deb/'",
            Code::BadRepository,
        ),
        ("repository: 'http://mirror'", Code::MissingKey),
        (
            "containerd: { repository: 'http://mirror' }",
            Code::MissingKey,
        ),
        ("version: 1.35.3-1.1", Code::PackageVersion),
        ("path: ./bundle", Code::NoMeaning),
    ] {
        let found = parsed(1, &format!("source: official, {keys}")).unwrap_err();
        let codes: Vec<Code> = found.iter().map(|one| one.code).collect();
        assert_eq!(codes, [code], "{keys}");
        assert!(!found[0].message.contains("secret"), "{keys}");
    }
    let found = parsed(1, "imageRepository: registry.example.org").unwrap_err();
    assert_eq!(found[0].code, Code::NoMeaning);
}
