//! The encoding and line ends of a cluster file, and of the files that it refers to, do not change their meaning.

use std::{fs, io, path::Path};

use quorate::{
    cluster::ClusterFile,
    console::{Console, Terminal},
    failure::Failure,
    state::Directories,
    text_file,
};
use quorate_plan::{Spec, spec::Cni};

const CLUSTER: &str = "\
# Büro
apiVersion: quorate/v1
name: lab
endpoint: { host: api.lab.example, balancer: { kind: external } }
controlPlane:
  hosts:
  - { name: cp-1, address: 10.0.0.11 }
network: { cni: { manifest: pods.yaml } }
components:
  source: packages
  repository: https://packages.example.org/deb/
  key: packages.asc
  version: 1.35.4-1.1
provider: { kind: ssh }
";

/// The same cluster file in flow style, which is also valid JSON.
const FLOW: &str = r#"{
  "apiVersion": "quorate/v1", "name": "lab",
  "endpoint": { "host": "api.lab.example", "balancer": { "kind": "external" } },
  "controlPlane": { "hosts": [{ "name": "cp-1", "address": "10.0.0.11" }] },
  "network": { "cni": { "manifest": "pods.yaml" } },
  "components": { "source": "packages", "repository": "https://packages.example.org/deb/", "key": "packages.asc", "version": "1.35.4-1.1" },
  "provider": { "kind": "ssh" }
}
"#;

const PODS: &str = "kind: ConfigMap\ndata:\n  a: |\n    Büro\n    b\n";
const KEY: &str =
    "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nQQ==\n-----END PGP PUBLIC KEY BLOCK-----\n";

/// Encodes a text as an editor would save it.
type Encoder = fn(&str) -> Vec<u8>;

const ENCODERS: [(&str, Encoder); 6] = [
    ("UTF-8", |text| text.into()),
    ("a byte order mark", |text| format!("\u{feff}{text}").into()),
    ("CR LF", |text| text.replace('\n', "\r\n").into()),
    ("UTF-16 of PowerShell", |text| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }),
    ("UTF-16, big endian", |text| {
        let text = format!("\u{feff}{text}");
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    }),
    ("UTF-16 without a mark", |text| {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }),
];

fn read(folder: &Path) -> Result<Spec, Failure> {
    let terminal = Terminal {
        stdin: false,
        stdout: false,
        stderr: false,
        columns: None,
    };
    let mut console = Console::of(
        Box::new(io::sink()),
        Box::new(io::sink()),
        Box::new(io::empty()),
        terminal,
    );
    let file = folder.join("cluster.yaml");
    Ok(ClusterFile::read(&file, Directories::below(folder), &mut console)?.spec)
}

#[test]
fn a_cluster_is_the_same_however_its_files_were_saved() {
    let folder = tempfile::tempdir().unwrap();
    let mut expected = None;
    for text in [CLUSTER, FLOW] {
        for (how, way) in ENCODERS {
            for (name, text) in [
                ("cluster.yaml", text),
                ("pods.yaml", PODS),
                ("packages.asc", KEY),
            ] {
                fs::write(folder.path().join(name), way(text)).unwrap();
            }
            let spec = read(folder.path()).unwrap_or_else(|failure| panic!("{how}: {failure:?}"));
            assert!(matches!(&spec.network.cni, Cni::Manifest { text, .. } if text == PODS));
            assert_eq!(expected.get_or_insert(spec.clone()), &spec, "{how}");
        }
    }
}

#[test]
fn what_cannot_be_read_names_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.yaml");
    let long = vec![b'a'; 5 << 20];
    for (bytes, cause) in [
        (b"a: B\xfcro\n".as_slice(), "line 1 has the byte 0xfc"),
        (b"PK\x03\x04\0\0", "a binary file"),
        (&long, "more than 4194304 bytes"),
    ] {
        fs::write(&file, bytes).unwrap();
        let failure = text_file::read("the cluster file", &file).unwrap_err();
        let said = format!("{failure:?}");
        assert!(said.contains(cause), "{said}");
        assert!(said.contains("a.yaml"), "{said}");
    }
}
