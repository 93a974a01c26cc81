//! Values as people and their tools write them.

use quorate_plan::{primitives::diagnostic::Code, spec::parse};

const FILE: &str = "apiVersion: quorate/v1
name: prod
kubernetes: 1.36.8
endpoint: { host: api.example.org, port: 8443, balancer: { on: controlPlane, address: 10.0.0.9 } }
controlPlane:
  leaderLeaseSeconds: 60
  hosts: [{ name: cp-1, address: 10.0.0.11 }, { name: cp-2, address: 10.0.0.12 }, { name: cp-3, address: 10.0.0.13 }]
workers: { hosts: [{ name: w-1, address: 10.0.0.21, sudo: false }] }
provider: { kind: ssh, sudo: true }
components: { source: official, proxy: { url: 'http://proxy.example.org:3128', noProxy: [localhost, .example.org] } }
etcd: { timers: { heartbeatMs: 100, electionMs: 1500 } }
backups: { everyHours: 24, recipients: ['ssh-ed25519 AAAAC3'] }
";

fn with(usual: &str, other: &str) -> String {
    assert!(FILE.contains(usual), "{usual}");
    FILE.replace(usual, other)
}

#[test]
fn other_spellings_give_the_same_cluster() {
    let (expected, _) = parse(FILE, "f").unwrap();
    for (usual, other) in [
        ("1.36.8", "v1.36.8"),
        ("8443", "'8443'"),
        ("{ on:", "{ true:"),
        ("{ on: controlPlane", "{ 'on': controlplane"),
        ("kind: ssh", "kind: SSH"),
        ("sudo: true", "sudo: yes"),
        ("sudo: true", "sudo: TRUE"),
        ("sudo: false", "sudo: 'No'"),
        ("Seconds: 60", "Seconds: 1m"),
        ("Ms: 100", "Ms: 100ms"),
        ("Ms: 1500", "Ms: 1.5s"),
        ("Hours: 24", "Hours: 24h"),
        ("Hours: 24", "Hours: 1d"),
        ("[localhost, .example.org]", "'localhost, .example.org'"),
        ("['ssh-ed25519 AAAAC3']", "'ssh-ed25519 AAAAC3 Ann, laptop'"),
        (
            "[{ name: w-1, address: 10.0.0.21, sudo: false }]",
            "{ name: w-1, address: 10.0.0.21, sudo: false }",
        ),
        ("AAAAC3'] }\n", "AAAAC3'] }\n---\n# end\n"),
    ] {
        let (spec, _) =
            parse(&with(usual, other), "f").unwrap_or_else(|found| panic!("{other}: {found:?}"));
        assert_eq!(spec, expected, "{other}");
    }
}

#[test]
fn a_mistake_is_reported_alone() {
    let many: String = (0..1001).map(|n| format!("a{n}: 1, ")).collect();
    for (usual, other, code) in [
        (":3128", ":31280000", Code::BadPort),
        ("Hours: 24", "Hours: 90m", Code::WrongType),
        ("on: controlPlane", "on: nodes", Code::UnknownValue),
        (
            "on: controlPlane, address: 10.0.0.9",
            "kind: extrenal",
            Code::UnknownValue,
        ),
        (
            "{ timers:",
            "{ extraArgs: { quota-backend-bytes: large }, timers:",
            Code::BadArgument,
        ),
        (
            "{ timers:",
            &format!("{{ extraArgs: {{ {many} }}, timers:"),
            Code::TooLarge,
        ),
        (
            "official,",
            &format!("official, mirrors: {{ {many} }},"),
            Code::TooLarge,
        ),
    ] {
        let found = parse(&with(usual, other), "f").unwrap_err();
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| one.code)),
            [code],
            "{other}"
        );
    }
}
