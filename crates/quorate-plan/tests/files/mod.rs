//! Complete cluster files, and a function that reads them.

use quorate_plan::{
    Spec,
    primitives::diagnostic::{Code, render},
    spec::parse,
};

pub const LOCAL: &str = "\
apiVersion: quorate/v1
name: demo
kubernetes: 1.36.3
endpoint: { host: api.demo.internal, port: 6443, hostsFile: managed, balancer: { kind: quorate, on: hosts, count: 2 } }
controlPlane: { count: 3, bringUp: together }
workers: { count: 2 }
network: { cni: flannel, pods: 10.244.0.0/16, services: 10.96.0.0/12 }
provider: { kind: local, subnet: 10.88.3.0/24 }
components: { source: bundle, path: ./bundle }
";

pub const SSH: &str = "\
apiVersion: quorate/v1
name: prod
endpoint:
  host: api.example.org
  balancer:
    hosts:
    - { name: lb-1, address: 10.0.1.5, port: 2222 }
    - { name: lb-2, address: 10.0.1.6 }
controlPlane:
  hosts:
  - name: cp-1
    address: 10.0.1.11
    zone: a
    user: root
  - name: cp-2
    address: 10.0.1.12
    zone: b
    sudo: false
  - name: cp-3
    address: 10.0.1.13
    zone: c
    identity: ~/.ssh/cp-3
workers:
  hosts: [{ name: w-1, address: 10.0.1.21 }]
network:
  cni: { manifest: cni.yaml }
provider:
  kind: ssh
  user: admin
  identity: ~/.ssh/cluster
";

pub fn good(text: &str) -> (Spec, Vec<Code>) {
    match parse(text, "cluster.yaml") {
        Ok((spec, warnings)) => (spec, warnings.iter().map(|warning| warning.code).collect()),
        Err(found) => panic!("{}", render(&found, text, false)),
    }
}
