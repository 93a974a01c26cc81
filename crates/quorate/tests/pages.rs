//! Runs the console blocks of README and guide that need no hosts. The fence of a block names what runs it, see `tests/live/src/harness/blocks.rs`. Also
//! validates the cluster files that the pages show, and parts of them.

#[path = "../../../tests/live/src/harness/blocks.rs"]
mod blocks;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The required keys of a cluster file.
const WHOLE: &str = "apiVersion: quorate/v1\nname: prod\nendpoint: { host: api.prod.internal, balancer: { kind: external } }\n\
                     controlPlane: { hosts: [{ name: cp-1, address: 192.0.2.11 }] }\nprovider: { kind: ssh, user: root }\n";

/// README and the pages of the guide.
fn pages() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let guide = fs::read_dir(root.join("docs/guide")).unwrap();
    let mut pages: Vec<PathBuf> = guide.map(|entry| entry.unwrap().path()).collect();
    pages.push(root.join("README.md"));
    pages
}

#[test]
fn the_cluster_files_of_pages_are_valid() {
    let directory = tempfile::tempdir().unwrap();
    // The pages refer to this file. This test does not need a valid key, because only apt uses it.
    fs::write(
        directory.path().join("kubernetes.asc"),
        "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\n-----END PGP PUBLIC KEY BLOCK-----\n",
    )
    .unwrap();
    let mut validated = 0;
    for page in pages() {
        let mut files = blocks::files(&fs::read_to_string(&page).unwrap());
        files.retain(|file| file.by == "process");
        for file in &mut files {
            if !file.text.contains("apiVersion:") {
                file.text.insert_str(0, WHOLE);
            }
            fs::write(directory.path().join(&file.name), &file.text).unwrap();
        }
        // The other files are those that a cluster file names.
        files.retain(|file| file.text.contains("apiVersion: quorate/v1"));
        for file in files {
            let place = format!("{}:{}", page.display(), file.line);
            let command = format!("quorate validate {}", file.name);
            let said = tell(&command, directory.path(), &place);
            assert!(said.contains("is valid"), "{place}: {said}");
            validated += 1;
        }
    }
    assert!(validated >= 2, "only {validated} cluster files");
}

#[test]
fn what_needs_no_hosts_is_run() {
    let directory = tempfile::tempdir().unwrap();
    let mut run = 0;
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        for block in blocks::blocks(&text)
            .iter()
            .filter(|one| one.by == "process")
        {
            for shown in &block.commands {
                let place = format!("{}:{}: `{}`", page.display(), block.line, shown.command);
                let said = tell(&shown.command, directory.path(), &place);
                let misses = shown.misses(&said);
                assert_eq!(misses, None, "{place} does not print that line:\n{said}");
                assert!(
                    shown.answers().is_empty(),
                    "{place} asks, and nobody is there"
                );
                run += 1;
            }
        }
    }
    assert!(run >= 3, "only {run} commands");
}

/// Runs a command, which has to succeed, and returns its output.
fn tell(line: &str, directory: &Path, place: &str) -> String {
    let mut words = line.split_whitespace();
    assert_eq!(
        words.next(),
        Some("quorate"),
        "{place}: only quorate runs here"
    );
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(words)
        .current_dir(directory)
        .stdin(Stdio::null())
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", directory)
        .output()
        .unwrap();
    let said =
        String::from_utf8(output.stdout).unwrap() + &String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{place} failed:\n{said}");
    said
}
