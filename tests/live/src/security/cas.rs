//! The CAs are re-signed with their keys: shortly before they expire, and afterwards. No clock changes; the scenarios install short-lived CAs.

use std::{collections::BTreeSet, fs, path::PathBuf};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    cluster::{Cluster, OWN_API, WITHIN},
    secrets,
};
use crate::harness::{
    judge::{ETCDCTL, has_nothing_to_do},
    stage::Stage,
};

const PKI: &str = "/etc/kubernetes/pki";
const BALANCER: &str = "lb-1";

/// Each CA, and the certificates that it has signed.
const CAS: [(&str, &str); 3] = [
    ("ca", "apiserver.crt apiserver-kubelet-client.crt"),
    (
        "etcd/ca",
        "etcd/server.crt etcd/peer.crt etcd/healthcheck-client.crt apiserver-etcd-client.crt",
    ),
    ("front-proxy-ca", "front-proxy-client.crt"),
];

/// A sed expression for the CA in a kubeconfig.
const EMBEDDED: &str = "certificate-authority-data: [A-Za-z0-9+/=]*";

/// The programs that read a CA only when they start. The kernel cuts off the names after 15 characters.
const READERS: &str =
    "etcd|kube-apiserver|kube-controller|kube-scheduler|kubelet|kube-proxy|coredns|flanneld?";

/// Runs the scenario `ca-renew`.
pub fn renew(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (&cluster.file, &cluster.hosts);
    let before = identities(cluster)?;
    shorten(stage, cluster, 20)?;
    let old_kubeconfig = kubeconfig(stage, cluster, "before-renewal")?;
    for node in &cluster.control_plane {
        hosts.run(node, &format!("cp -aT {PKI} /root/old-pki"))?;
    }
    let old_processes = processes(cluster)?;

    let load = cluster.load(stage, "quorate-live-cas")?;
    let parts = [("the CAs are renewed", load.now())];
    let renew = ["certs", "renew", "--ca", "--yes", "-f", file];
    stage.succeed(&renew)?;
    load.finish(stage, &parts)?;

    are_renewed(stage, cluster, &before)?;
    for node in &cluster.control_plane {
        old_certificates_work(stage, cluster, node);
        hosts.run(node, "rm -r /root/old-pki")?;
    }
    let nodes = stage.kubectl(&old_kubeconfig, &["get", "nodes", "-o", "name"])?;
    stage.check_eq(
        "kubectl lists the nodes with the old kubeconfig",
        &nodes.lines().count(),
        &cluster.nodes().len(),
    );
    let what = format!("all {} readers have restarted", old_processes.len());
    let restarted = stage.wait(&what, WITHIN, |_| {
        processes(cluster).is_ok_and(|now| now.is_disjoint(&old_processes))
    });
    if !restarted {
        stage.say(&format!("{:?}", &processes(cluster)? & &old_processes));
    }
    has_nothing_to_do(stage, &renew)
}

/// Runs the scenario `ca-expired`.
pub fn expired(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (&cluster.file, &cluster.hosts);
    let before = identities(cluster)?;
    shorten(stage, cluster, 0)?;
    stage.wait("the CAs have expired", WITHIN, |_| {
        CAS.iter().all(|(ca, _)| {
            let verify = format!("openssl verify -CAfile {PKI}/{ca}.crt {PKI}/{ca}.crt 2>&1");
            hosts.holds("cp-1", &format!("{verify} | grep -q 'has expired'"))
        })
    });
    // All components load them after a power failure.
    let all = [&[BALANCER][..], &cluster.nodes()].concat();
    all.iter().try_for_each(|host| hosts.power_off(host))?;
    all.iter().try_for_each(|host| hosts.power_on(host))?;
    // The members reject each other's certificates, and etcd answers no client before it has a quorum.
    let is_locked_out =
        format!("pgrep -x etcd && ! env {ETCDCTL} --command-timeout 1s endpoint health");
    stage.wait("etcd runs, and serves no client", WITHIN, |_| {
        let mut nodes = cluster.control_plane.iter();
        nodes.all(|node| hosts.holds(node, &is_locked_out))
    });
    let status = stage.quorate(&["status", "-f", file])?;
    stage.check("`status` does not say healthy", !status.status.success());

    stage.succeed(&["certs", "renew", "--ca", "--yes", "-f", file])?;
    are_renewed(stage, cluster, &before)?;
    secrets::are_readable(stage, cluster)?;
    stage.succeed(&["check", "-f", file]).map(drop)
}

/// Replaces all copies of the CAs with ones that have the same keys, subjects and extensions, and this lifetime. Nothing restarts.
fn shorten(stage: &mut Stage, cluster: &Cluster, days: u32) -> Result<()> {
    let hosts = &cluster.hosts;
    let install = |host: &str, path: &str, pem: &str| {
        let script = format!("printf %s '{pem}' >{path}.new; mv {path}.new {path}");
        hosts.run(host, &script).map(drop)
    };
    let sign = |ca: &str| {
        let sign = format!("openssl x509 -in {PKI}/{ca}.crt -signkey {PKI}/{ca}.key -days {days}");
        hosts.run("cp-1", &sign)
    };
    let main = sign("ca")?;
    let data = hosts.run("cp-1", &format!("printf %s '{main}' | base64 -w0"))?;
    let edit = format!("'s|{EMBEDDED}|certificate-authority-data: {data}|'");
    // The API may stop responding once the files have changed.
    let published = format!(
        "{OWN_API} -n kube-public get configmap cluster-info -o json | sed {edit} | {OWN_API} replace -f -"
    );
    hosts.run("cp-1", &published)?;
    install(BALANCER, "/etc/quorate/ca.crt", &main)?;
    for node in cluster.nodes() {
        install(node, &format!("{PKI}/ca.crt"), &main)?;
        hosts.run(node, &format!("sed -i {edit} /etc/kubernetes/*.conf"))?;
    }
    for (ca, _) in &CAS[1..] {
        let pem = sign(ca)?;
        for node in &cluster.control_plane {
            install(node, &format!("{PKI}/{ca}.crt"), &pem)?;
        }
    }
    stage.tell(cluster.name, Happened::ByHand);
    Ok(())
}

/// What has to stay the same in each CA.
fn identities(cluster: &Cluster) -> Result<Vec<String>> {
    let read = |(ca, _): &(&str, &str)| {
        let script = format!(
            "for part in -pubkey '-subject -nameopt RFC2253,dump_all,dump_der' \
               '-ext subjectKeyIdentifier' '-ext keyUsage' '-ext basicConstraints'; do
               openssl x509 -in {PKI}/{ca}.crt -noout $part
             done"
        );
        cluster.hosts.run("cp-1", &script)
    };
    CAS.iter().map(read).collect()
}

/// Checks that the CAs are the same ones with a long lifetime, that all copies are new, and that the cluster is healthy.
fn are_renewed(stage: &mut Stage, cluster: &Cluster, before: &[String]) -> Result<()> {
    const FINGERPRINT: &str = "openssl x509 -noout -fingerprint -sha256";
    const NINE_YEARS_S: u32 = 9 * 365 * 86_400;
    let hosts = &cluster.hosts;
    stage.check_eq(
        "the CAs have the same keys, subjects, key identifiers and usages",
        &identities(cluster)?.as_slice(),
        &before,
    );
    cluster.check(stage)?;
    let mut stale = Vec::new();
    for (ca, _) in CAS {
        let read = format!("cat {PKI}/{ca}.crt");
        let lasts = format!("{read} | openssl x509 -noout -checkend {NINE_YEARS_S}");
        cluster.check_on(stage, "cp-1", &format!("{ca} lasts nine years"), &lasts);
        let new = hosts.run("cp-1", &format!("{read} | {FINGERPRINT}"))?;
        let copies = match ca {
            "ca" => copies_of_main_ca(stage, cluster)?,
            _ => Vec::from_iter(cluster.control_plane.iter().map(|on| (*on, read.clone()))),
        };
        for (host, read) in copies {
            let seen = hosts.run(host, &format!("{read} | {FINGERPRINT}"))?;
            stale.extend((seen != new).then(|| format!("{host}: {read}")));
        }
    }
    stage.check_eq("all copies of the CAs are new", &stale, &Vec::new());

    let new = kubeconfig(stage, cluster, "after-renewal")?;
    let data = hosts.run("cp-1", &format!("base64 -w0 {PKI}/ca.crt"))?;
    let nodes = stage.kubectl(&new, &["get", "nodes", "-o", "name"])?;
    stage.check_eq(
        "a new kubeconfig has the new CA, and kubectl lists the nodes with it",
        &(
            fs::read_to_string(new)?.contains(&data),
            nodes.lines().count(),
        ),
        &(true, cluster.nodes().len()),
    );
    Ok(())
}

/// Each copy of the cluster's CA: a host, and the command that prints it there.
fn copies_of_main_ca(stage: &mut Stage, cluster: &Cluster) -> Result<Vec<(&'static str, String)>> {
    let decode = format!("grep -o '{EMBEDDED}' | cut -d' ' -f2 | base64 -d");
    let info = format!("{OWN_API} -n kube-public get configmap cluster-info -o json | {decode}");
    let of_pods =
        format!("{OWN_API} get configmap kube-root-ca.crt -o 'jsonpath={{.data.ca\\.crt}}'");
    // A controller writes it, once its manager leads.
    stage.wait("pods get the new CA", WITHIN, |_| {
        let same = format!("test \"$({of_pods})\" = \"$(cat {PKI}/ca.crt)\"");
        cluster.hosts.holds("cp-1", &same)
    });
    let mut copies = vec![
        (BALANCER, "cat /etc/quorate/ca.crt".to_owned()),
        ("cp-1", info),
    ];
    for node in cluster.nodes() {
        copies.push((node, format!("cat {PKI}/ca.crt")));
        let embedding = "grep -l certificate-authority-data /etc/kubernetes/*.conf || test $? = 1";
        for path in cluster.hosts.run(node, embedding)?.lines() {
            copies.push((node, format!("cat {path} | {decode}")));
        }
    }
    Ok(copies)
}

/// OpenSSL accepts the earlier certificates of a node with the new CAs, and its servers with the old and the new ones.
fn old_certificates_work(stage: &mut Stage, cluster: &Cluster, node: &str) {
    for (ca, leaves) in CAS {
        let verify = format!("cd /root/old-pki; openssl verify -CAfile {PKI}/{ca}.crt {leaves}");
        let what = format!("the new {ca} verifies the old certificates");
        cluster.check_on(stage, node, &what, &verify);
    }
    for folder in [PKI, "/root/old-pki"] {
        let client = "/root/old-pki/apiserver-etcd-client";
        let connect = format!(
            "openssl s_client -connect 127.0.0.1:6443 -CAfile {folder}/ca.crt -verify_return_error -verify_hostname kubernetes </dev/null
             curl -sSf -m 10 --cacert {folder}/etcd/ca.crt --cert {client}.crt --key {client}.key https://127.0.0.1:2379/health"
        );
        let what = format!("API server and etcd accept a client with the CAs in {folder}");
        cluster.check_on(stage, node, &what, &connect);
    }
}

fn kubeconfig(stage: &mut Stage, cluster: &Cluster, name: &str) -> Result<PathBuf> {
    stage.succeed(&["kubeconfig", "--force", "--out", name, "-f", &cluster.file])?;
    Ok(stage.directory.join(name))
}

/// The processes of [`READERS`] on all nodes.
fn processes(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for node in cluster.nodes() {
        let list = cluster.hosts.run(node, &format!("pgrep -lx '{READERS}'"))?;
        all.extend(list.lines().map(|line| format!("{node}: {line}")));
    }
    Ok(all)
}
