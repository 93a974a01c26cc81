//! The programs that hosts run. A package has one for each processor, and their hashes are compiled in. Any other build for Linux copies itself.
//! Start at [`all`].

use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
};

use quorate_providers::{Control, NodeBinaries, NodeBinary};

use crate::{build_info::COMMIT, exit::Exit, failure::Failure};

/// The folder of the programs, from the prefix that has `bin/quorate`.
const FOLDER: &str = "libexec/quorate";

static PINS: OnceLock<&str> = OnceLock::new();

/// Makes this process use the programs of a package. `pins` is the text of its file `libexec/quorate/pins`: `commit=COMMIT`, and `PROCESSOR=SHA256`
/// for each program.
pub fn pin(pins: &'static str) {
    PINS.get_or_init(|| pins);
}

/// Whether this build has no program for hosts at all.
pub fn are_missing() -> bool {
    !cfg!(linux) && PINS.get().is_none()
}

/// The programs, sorted by processor. They are read only once, because they are large. With `control`, their hashes are also
/// kept for later commands.
///
/// # Errors
/// If one is missing, or is not the pinned one.
pub fn all(control: Option<&Control>) -> Result<NodeBinaries, Failure> {
    static ALL: OnceLock<NodeBinaries> = OnceLock::new();
    if let Some(all) = ALL.get() {
        return Ok(all.clone());
    }
    if are_missing() {
        return Err(Failure::new(
            Exit::Unexpected,
            "this build of Quorate has no program for hosts",
        )
        .hint("build it with those of a package: see \"macOS\" in docs/install.md"));
    }
    let own = own_path()?;
    let all = match PINS.get() {
        Some(pins) => {
            let prefix = own.ancestors().nth(2).unwrap_or(Path::new("/"));
            pinned(pins, COMMIT, &prefix.join(FOLDER), control)?
        }
        None => open(&own, control)?.into(),
    };
    Ok(ALL.get_or_init(|| all).clone())
}

/// The running program.
///
/// # Errors
/// If it cannot be read.
#[cfg(linux)]
pub fn own() -> Result<NodeBinary, Failure> {
    open(&own_path()?, None)
}

/// Without links, which package managers put between the PATH and a package's own prefix.
fn own_path() -> Result<PathBuf, Failure> {
    std::env::current_exe()
        .and_then(std::fs::canonicalize)
        .map_err(|error| {
            Failure::doing(
                Exit::Unexpected,
                "could not find the quorate binary",
                &error,
            )
        })
}

fn open(path: &Path, control: Option<&Control>) -> Result<NodeBinary, Failure> {
    match control {
        Some(control) => NodeBinary::open_cached(path, control),
        None => NodeBinary::open(path),
    }
    .map_err(|error| Failure::from_error(Exit::Unexpected, &error))
}

/// The protocol between operator and host has no versions, so both have to be from one commit.
fn pinned(
    pins: &str,
    commit: &str,
    folder: &Path,
    control: Option<&Control>,
) -> Result<NodeBinaries, Failure> {
    let again = format!("install Quorate together with the folder {FOLDER} of the same package");
    let wrong = |message: String| Failure::new(Exit::Unexpected, message).hint(again.clone());
    let mut all = Vec::new();
    for pin in pins.split_whitespace() {
        match pin.split_once('=') {
            Some(("commit", theirs)) if commit.is_empty() || theirs == commit => {}
            Some(("commit", theirs)) => {
                return Err(wrong(format!(
                    "this program is from commit {commit}, but its programs for hosts are from `{theirs}`"
                )));
            }
            Some((processor, hash)) => {
                let path = folder.join(format!("quorate-{processor}"));
                let binary = open(&path, control).map_err(|failure| failure.hint(again.clone()))?;
                if (binary.processor(), binary.hash()) != (processor, hash) {
                    return Err(wrong(format!(
                        "`{}` has the hash {}, but this program was built for {hash}",
                        path.display(),
                        binary.hash()
                    )));
                }
                all.push(binary);
            }
            None => {
                return Err(wrong(format!(
                    "this program was built with the invalid pin `{pin}`"
                )));
            }
        }
    }
    all.sort_by_key(NodeBinary::processor);
    NodeBinaries::new(all).ok_or_else(|| {
        wrong("this program was built with an empty list of programs for hosts".into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pinned_programs_are_used() {
        let folder = tempfile::tempdir().unwrap();
        let install = |processor: &str, number: u8, content: u8| {
            let mut program = vec![0x7f, b'E', b'L', b'F', 2, 1];
            program.resize(18, 0);
            program.extend([number, 0, content]);
            let path = folder.path().join(format!("quorate-{processor}"));
            std::fs::write(&path, program).unwrap();
            format!("{processor}={}", NodeBinary::open(&path).unwrap().hash())
        };
        let pins = format!(
            "commit=abc\n{}\n{}\n",
            install("aarch64", 183, 1),
            install("x86_64", 62, 1)
        );
        let read =
            |commit| pinned(&pins, commit, folder.path(), None).map_err(|failure| failure.message);

        let both = read("abc").unwrap();
        assert_eq!(
            (both.all().len(), both.all()[0].processor()),
            (2, "aarch64")
        );
        assert!(read("def").unwrap_err().contains("are from `abc`"));
        install("aarch64", 183, 2);
        assert!(
            read("abc")
                .unwrap_err()
                .contains("quorate-aarch64` has the hash")
        );
        std::fs::remove_file(folder.path().join("quorate-aarch64")).unwrap();
        assert!(read("abc").unwrap_err().contains("quorate-aarch64"));
    }
}
