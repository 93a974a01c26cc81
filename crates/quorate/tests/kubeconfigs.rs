//! Tests `quorate kubeconfig rewrite` and `quorate adopt --via` with typical kubeconfigs. The real binary runs with a fake API server on the loopback
//! interface.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
};

use crate::api::Api;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;
use tempfile::TempDir;

use crate::api;

const OLD: &str = "https://10.0.0.11:6443";

const NEW: &str = "https://api.lab.example:6443";

/// A folder with the cluster file `lab.yaml`, this CA certificate as that of the cluster, and an `ssh` that reaches no host.
fn folder(ca: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let file = "apiVersion: quorate/v1\nname: lab\n\
                endpoint: { host: api.lab.example, balancer: { kind: external } }\n\
                controlPlane:\n  hosts:\n  - { name: cp-1, address: 10.0.0.11 }\n\
                network: { cni: none }\nprovider: { kind: ssh }\n";
    fs::write(folder.path().join("lab.yaml"), file).unwrap();
    fs::write(folder.path().join("ca.crt"), ca).unwrap();
    let ssh = folder.path().join("ssh");
    fs::write(&ssh, "#!/bin/sh\necho 'there is no way' >&2\nexit 255\n").unwrap();
    fs::set_permissions(&ssh, fs::Permissions::from_mode(0o755)).unwrap();
    folder
}

fn quorate(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .current_dir(folder)
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", folder.display()))
        .env("HOME", folder)
        .output()
        .unwrap()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Base64 in lines of 76 characters, like the output of `base64`.
fn wrapped(pem: &str) -> String {
    let data = BASE64_STANDARD.encode(pem);
    let lines: Vec<&str> = data
        .as_bytes()
        .chunks(76)
        .map(|line| str::from_utf8(line).unwrap())
        .collect();
    lines.join("\n      ")
}

fn rewrite(folder: &Path, text: &[u8], more: &[&str]) -> (Output, Vec<u8>) {
    let file = folder.join("config");
    fs::write(&file, text).unwrap();
    let words = [
        "kubeconfig",
        "rewrite",
        "config",
        "-f",
        "lab.yaml",
        "--ca",
        "ca.crt",
    ];
    let output = quorate(folder, &[&words, more].concat());
    (output, fs::read(&file).unwrap())
}

/// Encodes a text as an editor would save it.
type Encoder = fn(&str) -> Vec<u8>;

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let text = format!("\u{feff}{text}");
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn a_kubeconfig_is_rewritten_however_it_was_written() {
    let (ca, _) = api::authority();
    let folder = folder(&ca);
    let data = BASE64_STANDARD.encode(&ca);
    let forms = [
        format!(
            "clusters:\n- name: prod\n  cluster:\n    server: https://10.9.9.9:6443\n- name: lab\n  cluster:\n    \
             certificate-authority-data: |\n      {}\n    server: {OLD}   # the only one\ncontexts: []\nusers: []\n",
            wrapped(&ca)
        ),
        format!(
            "clusters: [{{ name: lab, cluster: {{ server: '{OLD}', certificate-authority-data: {data} }} }}]\n"
        ),
        format!(
            "{{\n    \"clusters\": [\n        {{\"name\": \"lab\", \"cluster\": {{\"server\": \"{OLD}\"}}}}\n    ]\n}}\n"
        ),
        format!(
            "x: &ca {data}\nclusters:\n- name: lab\n  'cluster': {{ \"server\": &s {OLD}, certificate-authority-data: *ca }}\n- name: lab2\n  cluster: {{ server: *s }}\n"
        ),
    ];
    for form in &forms {
        let crlf = form.replace('\n', "\r\n");
        let marked = format!("\u{feff}{form}");
        let ways: [(&str, Encoder); 3] = [
            ("UTF-8", |text| text.into()),
            ("UTF-16 LE", |text| utf16(text, u16::to_le_bytes)),
            ("UTF-16 BE", |text| utf16(text, u16::to_be_bytes)),
        ];
        for text in [form, &crlf, &marked] {
            for (how, saved) in ways {
                let (output, after) = rewrite(folder.path(), &saved(text), &[]);
                assert!(output.status.success(), "{how} {text}: {}", said(&output));
                assert_eq!(after, saved(&text.replace(OLD, NEW)), "{how} {text}");
            }
        }
    }
    for other in [format!("{OLD}/"), "https://cp-1:6443".to_owned()] {
        let text = forms[0].replace(OLD, &other);
        let (output, after) = rewrite(folder.path(), text.as_bytes(), &[]);
        assert!(output.status.success(), "{}", said(&output));
        assert_eq!(String::from_utf8(after).unwrap(), text.replace(&other, NEW));
    }
}

#[test]
fn another_cluster_at_the_same_address_is_left_alone() {
    let (ca, _) = api::authority();
    let folder = folder(&ca);
    let (other, _) = api::authority();
    let entry = |name: &str, ca: &str, server: &str| {
        let data = BASE64_STANDARD.encode(ca);
        format!(
            "- name: {name}\n  cluster:\n    certificate-authority-data: {data}\n    server: {server}\n"
        )
    };
    let text = format!(
        "clusters:\n{}{}",
        entry("shop", &other, OLD),
        entry("lab", &ca, OLD)
    );
    let expected = format!(
        "clusters:\n{}{}",
        entry("shop", &other, OLD),
        entry("lab", &ca, NEW)
    );
    let (output, after) = rewrite(folder.path(), text.as_bytes(), &[]);
    assert!(output.status.success(), "{}", said(&output));
    assert_eq!(String::from_utf8(after).unwrap(), expected);
    assert!(said(&output).contains("cluster `shop`, https://10.0.0.11:6443 stays"));
}

#[test]
fn an_old_address_that_remains_is_an_error() {
    let (ca, _) = api::authority();
    let folder = folder(&ca);
    let data = BASE64_STANDARD.encode(&ca);
    let public = format!(
        "clusters: [{{name: lab, cluster: {{server: 'https://203.0.113.5:6443', certificate-authority-data: {data}}}}}]\n"
    );
    let (output, after) = rewrite(folder.path(), public.as_bytes(), &[]);
    assert_eq!(output.status.code(), Some(3));
    assert!(
        said(&output).contains("cluster `lab`, https://203.0.113.5:6443"),
        "{}",
        said(&output)
    );
    assert_eq!(after, public.as_bytes());
    let from = ["--from", "https://203.0.113.5:6443"];
    let (output, after) = rewrite(folder.path(), public.as_bytes(), &from);
    assert!(output.status.success(), "{}", said(&output));
    assert!(String::from_utf8(after).unwrap().contains(NEW));
}

#[test]
fn an_entry_that_cannot_be_checked_is_named() {
    let folder = folder(&api::authority().0);
    let public = "{name: public, cluster: {server: 'https://203.0.113.5:6443', certificate-authority: gone.crt}}";
    let named = "cluster `public`, https://203.0.113.5:6443";
    let alone = format!("clusters: [{public}]\n");
    let (output, _) = rewrite(folder.path(), alone.as_bytes(), &[]);
    let message = said(&output);
    assert_eq!(output.status.code(), Some(3), "{message}");
    assert!(message.contains(named), "{message}");
    assert!(message.contains("`--ca FILE`"), "{message}");
    for server in [OLD, NEW] {
        let text =
            format!("clusters: [{public}, {{name: lab, cluster: {{server: '{server}'}}}}]\n");
        let (output, after) = rewrite(folder.path(), text.as_bytes(), &[]);
        let message = said(&output);
        assert!(output.status.success(), "{message}");
        assert!(
            message.contains(&format!("not checked: {named}")),
            "{message}"
        );
        assert_eq!(after, text.replace(OLD, NEW).as_bytes());
    }
}

/// Kubeconfigs of two clusters. The current context is production.
fn merged(production: &Api, lab: &Api) -> (String, String) {
    let of = |name: &str, api: &Api| {
        format!(
            "clusters: [{{name: {name}, cluster: {{server: 'https://{}', certificate-authority-data: {}}}}}]\n\
             users: [{{name: {name}, user: {{token: not-a-secret}}}}]\n\
             contexts: [{{name: {name}, context: {{cluster: {name}, user: {name}}}}}]\ncurrent-context: {name}\n",
            api.address,
            BASE64_STANDARD.encode(&api.ca)
        )
    };
    (of("prod", production), of("lab", lab))
}

#[test]
fn adopt_names_the_context_that_it_asks() {
    let production = Api::start(&[("prod-cp", "10.20.0.11")]);
    let lab = Api::start(&[("lab-cp", "10.0.0.11"), ("lab-w", "10.0.0.21")]);
    let folder = folder(&lab.ca);
    let (one, two) = merged(&production, &lab);
    fs::write(folder.path().join("prod.conf"), one).unwrap();
    fs::write(folder.path().join("lab.conf"), two).unwrap();
    let common = "--endpoint api.lab.example --join cp-2=10.0.0.12 --join cp-3=10.0.0.13 -o json";
    for (via, node, context, server) in [
        (
            "--via prod.conf:lab.conf:none.conf",
            "prod-cp",
            "prod",
            production.address,
        ),
        (
            "--via prod.conf:lab.conf --context lab",
            "lab-cp",
            "lab",
            lab.address,
        ),
        (
            "--via prod.conf --via lab.conf --context lab",
            "lab-cp",
            "lab",
            lab.address,
        ),
    ] {
        let line = format!("adopt new.yaml {via} {common}");
        let words: Vec<&str> = line.split_whitespace().collect();
        let output = quorate(folder.path(), &words);
        let text = fs::read_to_string(folder.path().join("new.yaml"))
            .unwrap_or_else(|_| panic!("{line}: {}", said(&output)));
        assert!(text.contains(node), "{text}");
        let told: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(told["via"]["context"], context);
        assert_eq!(told["via"]["server"], format!("https://{server}"));
        let asked = format!("Read the nodes from https://{server}, context `{context}`.");
        assert!(said(&output).contains(&asked), "{}", said(&output));
        fs::remove_file(folder.path().join("new.yaml")).unwrap();
    }
    let line = format!("adopt new.yaml --via prod.conf:lab.conf --context lap {common}");
    let output = quorate(folder.path(), &line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(2));
    assert!(
        said(&output).contains("its contexts are lab, prod"),
        "{}",
        said(&output)
    );
}

#[test]
fn a_cluster_file_that_is_rejected_is_not_left_behind() {
    let api = Api::start(&[("cp-1", "10.0.0.11")]);
    let folder = folder(&api.ca);
    let (text, _) = merged(&api, &api);
    fs::write(folder.path().join("config"), text).unwrap();
    for _ in 0..2 {
        let line = "adopt new.yaml --via config --endpoint api.lab.example --join cp-2=10.0.0.11 --join cp-3=10.0.0.13";
        let output = quorate(folder.path(), &line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(2));
        assert!(
            said(&output).contains("have the same address, 10.0.0.11"),
            "{}",
            said(&output)
        );
        assert!(!folder.path().join("new.yaml").exists());
    }
}

#[test]
fn an_old_server_needs_no_scheme() {
    let (ca, _) = api::authority();
    let folder = folder(&ca);
    for server in [OLD, "10.0.0.11:6443"] {
        let text = format!("clusters: [{{name: lab, cluster: {{server: '{server}'}}}}]\n");
        for from in ["10.0.0.11:6443", "10.0.0.11"] {
            let (output, after) = rewrite(folder.path(), text.as_bytes(), &["--from", from]);
            assert!(output.status.success(), "{}", said(&output));
            assert_eq!(String::from_utf8(after).unwrap(), text.replace(server, NEW));
        }
    }
}

#[test]
fn a_wrong_file_is_an_error() {
    let folder = folder("a key\n");
    for (text, cause) in [
        ("", "it has no clusters"),
        ("name: lab\n", "it has no clusters"),
        ("clusters: [{name: lab}]\n", "contains no certificate"),
    ] {
        let (output, _) = rewrite(folder.path(), text.as_bytes(), &[]);
        assert_eq!(output.status.code(), Some(2));
        assert!(said(&output).contains(cause), "{}", said(&output));
    }
}

#[test]
fn an_entry_that_trusts_any_server_changes_only_if_it_is_named() {
    let folder = folder(&api::authority().0);
    let text = format!(
        "clusters: [{{ name: lab, cluster: {{ server: '{OLD}', insecure-skip-tls-verify: true }} }}]\n"
    );
    let (output, after) = rewrite(folder.path(), text.as_bytes(), &[]);
    assert_eq!(
        (output.status.code(), after.as_slice()),
        (Some(3), text.as_bytes())
    );
    assert!(said(&output).contains("confirm it with --from"));
    let (output, after) = rewrite(folder.path(), text.as_bytes(), &["--from", OLD]);
    assert!(output.status.success(), "{}", said(&output));
    assert_eq!(after, text.replace(OLD, NEW).as_bytes());
}
