//! Hosts in a cluster file have the names that Kubernetes gives its nodes, and there may be as many as Kubernetes supports.

use crate::files::{LOCAL, SSH, good};
use quorate_plan::{primitives::diagnostic::Code, spec::parse};

/// Node names as on AWS and in many other clusters, and a name in capitals as `hostname` may print it.
#[test]
fn hosts_are_called_as_their_nodes() {
    let full = "ip-10-0-1-11.eu-central-1.compute.internal";
    let text = SSH
        .replace("name: cp-1", &format!("name: {full}"))
        .replace("name: w-1", "name: K8S-Worker01");
    let (spec, _) = good(&text);
    assert_eq!(
        spec.machine(&full.parse().unwrap())
            .unwrap()
            .address
            .to_string(),
        "10.0.1.11"
    );
    let workers: Vec<String> = spec.workers.keys().map(ToString::to_string).collect();
    assert_eq!(workers, ["k8s-worker01"]);
    // The same node, written in two ways.
    let twice = SSH.replace("name: w-1", "name: CP-2");
    let found = parse(&twice, "cluster.yaml").unwrap_err();
    assert_eq!(found[0].code, Code::DuplicateName);
    let local = LOCAL.replace(
        "count: 2 }\nnet",
        "hosts: [{ name: w-1.example.org }] }\nnet",
    );
    assert_eq!(
        good(&local).0.workers.keys().next().unwrap().as_str(),
        "w-1.example.org"
    );
}

/// A file lists every node of its cluster, and Kubernetes supports up to 5000.
#[test]
fn as_many_workers_as_kubernetes_has() {
    let listed = |workers: u32| {
        let hosts: Vec<String> = (0..workers)
            .map(|n| {
                let address = std::net::Ipv4Addr::from(0x0a40_0000 + n);
                format!("{{ name: ip-{n}.eu-central-1.compute.internal, address: {address} }}")
            })
            .collect();
        let hosts = hosts.join(", ");
        SSH.replace("{ name: w-1, address: 10.0.1.21 }", &hosts)
            .replace("cni: { manifest: cni.yaml }", "cni: none")
    };
    assert_eq!(good(&listed(5000)).0.workers.len(), 5000);
    let found = parse(&listed(5001), "cluster.yaml").unwrap_err();
    assert_eq!(found[0].code, Code::CountRange);
    assert_eq!(found[0].label, "expected 0 to 5000");
    // The number of nodes is limited if the file has an address range for pods, or if Flannel's default applies.
    for cni in ["cni: flannel", "cni: none\n  pods: 10.244.0.0/16"] {
        let found = parse(&listed(300).replace("cni: none", cni), "cluster.yaml").unwrap_err();
        assert_eq!(found[0].code, Code::NetworkSize);
    }
}
