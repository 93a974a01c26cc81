//! The report of a host contains no secrets. Observations are sent to other hosts, and are stored in journals and bug reports.

use quorate_plan::observation::{ConversionLook, HostReport, Look};

use super::{SessionCache, report};
use crate::testing::{self, Machine};

const SECRET: &str = "hunter2-canary";

/// Reports the facts of a machine, and fails if the report contains the secret.
async fn reported(machine: &Machine) -> HostReport {
    let look = Look {
        compatibility: false,
        proxy_mode: false,
        cluster: "demo".parse().unwrap(),
        endpoint: None,
        dns: None,
        etcd_device: None,
        conversion: Some(ConversionLook { watched: [].into() }),
    };
    let report = report(&machine.paths, &look, "00", &SessionCache::default()).await;
    let text = serde_json::to_string(&report).unwrap();
    if let Some(at) = text.find(SECRET) {
        panic!("{}", &text[at.saturating_sub(200)..at + SECRET.len()]);
    }
    report
}

fn other_pod() -> String {
    format!(
        "metadata: {{ name: x }}\nspec:\n  containers:\n  - image: vault:1\n    command: [vault, --token={SECRET}, --config=/vault]\n    env: [{{ name: PASSWORD, value: {SECRET} }}]\n"
    )
}

#[tokio::test]
async fn of_settings() {
    let machine = testing::machine();
    machine.write("/etc/kubernetes/manifests/vault.yaml", other_pod());
    machine.write("/vault", SECRET);
    for (pod, flag) in [
        ("etcd", format!("--discovery-password={SECRET}")),
        (
            "kube-apiserver",
            format!("--etcd-servers=https://ann:{SECRET}@10.0.0.11:2379"),
        ),
        (
            "kube-controller-manager",
            format!("--master=https://{SECRET}@10.0.0.11:6443"),
        ),
        ("kube-scheduler", "--profiling=false".to_owned()),
    ] {
        let text = format!(
            "metadata: {{ name: {pod}, namespace: kube-system }}
spec:
  containers:
  - image: {pod}:1
    command: [{pod}, '{flag}']
    env:
    - {{ name: PASSWORD, value: {SECRET} }}
    - {{ name: HTTPS_PROXY, value: 'http://ann:{SECRET}@proxy:3128' }}
    - {{ name: http_proxy, value: 'ann:{SECRET}@proxy:3128' }}
  - image: sidecar:1
    command: [sidecar, --token={SECRET}]
"
        );
        machine.write(&format!("/etc/kubernetes/manifests/{pod}.yaml"), text);
    }
    let kubeconfig = format!(
        "clusters: [{{ name: a, cluster: {{ server: 'https://ann:{SECRET}@10.0.0.11:6443' }} }}]\nusers: [{{ name: a, user: {{ token: {SECRET}, client-key-data: {SECRET} }} }}]\n"
    );
    for path in [
        "/etc/kubernetes/admin.conf",
        "/etc/kubernetes/kubelet.conf",
        "/root/.kube/config",
        "/home/ann/.kube/config",
    ] {
        machine.write(path, &kubeconfig);
    }
    machine.write(
        "/var/lib/kubelet/config.yaml",
        format!("maxPods: 250\nstaticPodURLHeader: {{ Authorization: [{SECRET}] }}\n"),
    );
    machine.write(
        "/etc/default/kubelet",
        format!("TOKEN={SECRET}\nKUBELET_EXTRA_ARGS=\"--register-node=true --manifest-url-header=Authorization:{SECRET}\"\n"),
    );
    machine.write(
        "/etc/systemd/system/kubelet.service.d/proxy.conf",
        format!("[Service]\nEnvironment=HTTPS_PROXY=http://ann:{SECRET}@proxy:3128\n"),
    );
    let report = reported(&machine).await;
    let manifests = report.facts.manifests.get().unwrap();
    let server = &manifests["kube-apiserver"];
    assert_eq!(
        server.flag("etcd-servers"),
        Some("https://(hidden)@10.0.0.11:2379")
    );
    assert_eq!(server.proxies["HTTPS_PROXY"], "http://(hidden)@proxy:3128");
    assert_eq!(manifests["kube-scheduler"].flags, ["--profiling=false"]);
    assert!(manifests["vault"].flags.is_empty());
    let kubelet = report.facts.kubelet.get().unwrap().as_ref().unwrap();
    assert!(kubelet.configuration.contains_key("maxPods"));
    let servers = report.facts.kubeconfigs.get().unwrap();
    assert_eq!(servers["admin.conf"], "https://(hidden)@10.0.0.11:6443");
}

/// Parsers often quote the text around an error.
#[tokio::test]
async fn of_broken_files() {
    let machine = testing::machine();
    machine.write("/etc/kubernetes/manifests/vault.yaml", other_pod());
    let broken_pod = format!("{}    - {SECRET}: [\n", other_pod());
    for name in [
        "etcd.yaml",
        "kube-apiserver.yaml",
        "other.yaml",
        "other.json",
        "x.bak",
    ] {
        machine.write(&format!("/etc/kubernetes/manifests/{name}"), &broken_pod);
    }
    let broken = format!("users:\n- user: {{ token: {SECRET} }}\n  {SECRET}: [\n");
    for path in [
        "/etc/kubernetes/admin.conf",
        "/etc/kubernetes/kubelet.conf",
        "/etc/kubernetes/pki/ca.crt",
        "/etc/kubernetes/pki/ca.key",
        "/etc/kubernetes/pki/sa.key",
        "/etc/kubernetes/pki/apiserver.crt",
        "/root/.kube/config",
        "/home/ann/.kube/config",
        "/var/lib/kubelet/config.yaml",
        "/var/lib/kubelet/kubeadm-flags.env",
        "/etc/default/kubelet",
        "/etc/hosts",
    ] {
        machine.write(path, &broken);
    }
    for path in [
        "/var/lib/quorate/mark.json",
        "/var/lib/quorate/founding.json",
        "/var/lib/quorate/etcd-member.json",
        "/var/lib/quorate/conversion/backup.json",
        "/run/quorate/rehearsal.json",
        "/etc/quorate/lb.json",
    ] {
        machine.write(path, format!("\"{SECRET}\""));
    }
    let report = reported(&machine).await;
    let facts = &report.facts;
    assert!(facts.mark.get().is_err() && report.etcd.get().is_err());
    assert!(facts.kubelet.get().is_err());
    assert_eq!(facts.manifest_faults.get().unwrap().len(), 2);
}
