//! Certificates are renewed while the keys of the CAs are not on the hosts, with the commands of the guide.

use std::{fs, time::Duration};

use anyhow::Result;

use super::{
    certificates::issue,
    cluster::{CONTROL_PLANE, Cluster},
};
use crate::{
    create::bring_up::healthy,
    harness::{
        pages::{self, Reading},
        stage::{Stage, said},
    },
};

const SCENARIO: &str = "external-ca";

/// The CAs by their names in the guide, and below `/etc/kubernetes/pki`.
const CAS: [(&str, &str); 3] = [
    ("kubernetes", "ca"),
    ("etcd", "etcd/ca"),
    ("front-proxy", "front-proxy-ca"),
];

/// Runs this scenario.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let file = &cluster.file;
    move_keys(stage, file, &CONTROL_PLANE)?;
    let plain = [
        "certs",
        "renew",
        "--expiring-within",
        "400",
        "--yes",
        "-f",
        file,
    ];
    refused(stage, &plain, "quorate certs csr")?;

    let directory = stage.directory.clone();
    let reading = Reading {
        directory: &directory,
        words: &[("cluster.yaml", file.as_str())],
        after: &|_, _| Ok(()),
    };
    pages::run_block(stage, SCENARIO, "quorate certs csr", &reading)?;
    pages::run_block(stage, SCENARIO, "for csr", &reading)?;

    let signed = [
        "certs", "renew", "--signed", "requests", "--yes", "-f", file,
    ];
    let files = "cd /etc/kubernetes && cat *.conf pki/*.crt pki/etcd/*.crt | sha256sum";
    let before = on_all(stage, file, &CONTROL_PLANE, files)?;
    refused(stage, &signed, "--cluster-signing-key-file")?;
    stop_signing(stage, file, &CONTROL_PLANE)?;
    let peer = |node: &str| directory.join(format!("requests/etcd/{node}_etcd-peer.crt"));
    let right = fs::read_to_string(peer("cp-3"))?;
    fs::copy(peer("cp-2"), peer("cp-3"))?;
    refused(
        stage,
        &signed,
        "pki/etcd/peer.crt on cp-3: it is for another key",
    )?;
    let after = on_all(stage, file, &CONTROL_PLANE, files)?;
    stage.check_eq("the refusals changed nothing", &after, &before);
    // As an editor on Windows saves it.
    fs::write(
        peer("cp-3"),
        format!("\u{feff}{}", right.replace('\n', "\r\n")),
    )?;

    let processes = "pgrep -x 'etcd|kube-apiserver' | sort";
    let before = on_all(stage, file, &CONTROL_PLANE, processes)?;
    pages::run_block(stage, SCENARIO, "quorate certs renew", &reading)?;
    let after = on_all(stage, file, &CONTROL_PLANE, processes)?;
    stage.check_eq("etcd and API server did not restart", &after, &before);
    for host in CONTROL_PLANE {
        for (port, name) in [
            (6443, "kubernetes/HOST_apiserver"),
            (2379, "etcd/HOST_etcd-server"),
            (2380, "etcd/HOST_etcd-peer"),
        ] {
            let path = directory.join(format!("requests/{}.crt", name.replace("HOST", host)));
            let wanted = serial(&fs::read_to_string(path)?);
            let shown = format!(
                "openssl s_client -connect $(hostname -i | cut -d' ' -f1):{port} </dev/null 2>/dev/null; true"
            );
            let served = serial(&stage.on_host(file, host, &shown)?);
            stage.check(
                &format!("{host}:{port} shows a certificate"),
                served.is_some(),
            );
            stage.check_eq(
                &format!("{host}:{port} serves the new serial number"),
                &served,
                &wanted,
            );
        }
    }
    healthy(stage, file, Duration::from_secs(60))?;
    let again = stage.succeed(&signed)?;
    stage.check(
        "a second run has nothing to do",
        said(&again).contains("nothing to do"),
    );

    // With only some of the keys, a host still renews the certificates of those CAs.
    stage.on_host(
        file,
        "cp-2",
        "mv /root/etcd.key /etc/kubernetes/pki/etcd/ca.key",
    )?;
    issue(stage, file, "cp-2", "48h")?;
    let mixed = stage.succeed(&["certs", "renew", "--yes", "-f", file])?;
    let renewed = said(&mixed).contains("Renew the certificates of cp-2");
    stage.check("cp-2 renews the certificates of etcd itself", renewed);
    Ok(())
}

/// Copies the CAs to `ca/` on this machine, and takes their keys out of `/etc/kubernetes` on these nodes.
pub fn move_keys(stage: &Stage, file: &str, nodes: &[&str]) -> Result<()> {
    let folder = stage.directory.join("ca");
    fs::create_dir(&folder)?;
    for (name, path) in CAS {
        for end in ["crt", "key"] {
            let text = stage.on_host(
                file,
                "cp-1",
                &format!("cat /etc/kubernetes/pki/{path}.{end}"),
            )?;
            fs::write(folder.join(format!("{name}.{end}")), text)?;
        }
        on_all(
            stage,
            file,
            nodes,
            &format!("mv /etc/kubernetes/pki/{path}.key /root/{name}.key"),
        )?;
    }
    Ok(())
}

/// Empties the signing flags of the controller managers, as kubeadm does for an external CA, and waits until they run that way.
pub fn stop_signing(stage: &mut Stage, file: &str, nodes: &[&str]) -> Result<()> {
    // `tune` may have rewritten the manifest with quotes.
    let edit = "cd /etc/kubernetes && sed -E 's,(--cluster-signing-(cert|key)-file=)[a-z/.]*,\\1,' manifests/kube-controller-manager.yaml > edited \
                && mv edited manifests/kube-controller-manager.yaml";
    on_all(stage, file, nodes, edit)?;
    let runs =
        "grep -qzx -e --cluster-signing-key-file= /proc/$(pgrep -nx kube-controller)/cmdline";
    stage.wait(
        "the controller managers run without a signing key",
        Duration::from_secs(90),
        |stage| on_all(stage, file, nodes, runs).is_ok(),
    );
    healthy(stage, file, Duration::from_secs(60))
}

fn on_all(stage: &Stage, file: &str, nodes: &[&str], command: &str) -> Result<Vec<String>> {
    let hosts = nodes.iter();
    hosts
        .map(|host| stage.on_host(file, host, command))
        .collect()
}

fn refused(stage: &mut Stage, arguments: &[&str], words: &str) -> Result<()> {
    let output = stage.quorate(arguments)?;
    let text = said(&output);
    let holds = !output.status.success() && text.contains("refused[") && text.contains(words);
    stage.check(&format!("it is refused with `{words}`"), holds);
    if !holds {
        stage.say(&text);
    }
    Ok(())
}

/// The serial number of the first certificate in a text.
fn serial(text: &str) -> Option<String> {
    let start = text.find("-----BEGIN CERTIFICATE-----")?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&text.as_bytes()[start..]).ok()?;
    Some(pem.parse_x509().ok()?.raw_serial_as_string())
}
