//! Reads the hosts of a cluster from the state of the Terraform configuration that created them.

use std::{path::Path, time::Duration};

use quorate_plan::spec::Inventory;

use super::{Error, query::answer, tool};
use crate::Contract;

/// Time limit of `terraform output`. A slow backend takes seconds; Terraform retries one that does not respond for minutes.
const OUTPUT_MAX: Duration = Duration::from_secs(60);

/// The hosts in the output `quorate_cluster` of the configuration in a directory.
///
/// # Errors
/// When there is no Terraform, directory or output, or the output is not usable.
pub fn inventory(directory: &Path) -> Result<Inventory, Error> {
    check_directory(directory)?;
    read(&tool::find_program()?, directory, OUTPUT_MAX)
}

/// Checks that the directory of a configuration exists.
///
/// # Errors
/// When it does not.
pub fn check_directory(directory: &Path) -> Result<(), Error> {
    if directory.is_dir() {
        Ok(())
    } else {
        Err(Error::NoDirectory(directory.to_owned()))
    }
}

fn read(program: &Path, directory: &Path, within: Duration) -> Result<Inventory, Error> {
    let arguments = ["output", "-no-color", "-json", "quorate_cluster"];
    let command = tool::command(program, directory, &arguments);
    let name = format!("`{}`", program.display());
    answer(command, within, &name)
        .and_then(|stdout| Ok(Contract::parse(&String::from_utf8_lossy(&stdout))?))
        .map(Inventory::from)
        .map_err(|source| Error::Output {
            directory: directory.to_owned(),
            source,
        })
}

#[cfg(test)]
mod tests {
    use std::{
        error::Error as _, fs, io::Read as _, os::unix::fs::OpenOptionsExt as _, path::PathBuf,
    };

    use nix::fcntl::{FcntlArg, OFlag, fcntl};

    use super::*;

    const RECORDED: &str = include_str!("../../../../terraform/tests/contract/v1.json");

    /// An executable script in place of Terraform.
    fn program(directory: &Path, script: &str) -> PathBuf {
        let file = directory.join("terraform");
        let text = directory.join("script");
        fs::write(&text, format!("#!/bin/sh\n{script}\n")).unwrap();
        // A process that another test starts meanwhile would inherit a descriptor for writing, and the file could not be executed.
        let installed = std::process::Command::new("install")
            .arg(text)
            .arg(&file)
            .status();
        assert!(installed.unwrap().success());
        file
    }

    #[test]
    fn the_output_is_read_in_the_directory_of_the_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        fs::write(directory.join("output.json"), RECORDED).unwrap();
        let script =
            "[ \"$*\" = 'output -no-color -json quorate_cluster' ] && exec cat output.json";
        let read = read(&program(directory, script), directory, OUTPUT_MAX).unwrap();
        assert_eq!((read.name.as_str(), read.port), ("demo", 6443));
        assert_eq!(read.host, "api.demo.internal");
        assert_eq!(read.workers[0].address, "10.0.0.101");
    }

    #[test]
    fn a_command_without_an_answer_is_killed_with_all_its_processes() {
        let directory = tempfile::tempdir().unwrap();
        let started = directory.path().join("started");
        nix::unistd::mkfifo(&started, nix::sys::stat::Mode::S_IRWXU).unwrap();
        // The child process holds the pipe open as long as it runs.
        let program = program(directory.path(), "sleep 600 > started & wait");
        let mut reader = fs::OpenOptions::new()
            .read(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(started)
            .unwrap();
        fcntl(&reader, FcntlArg::F_SETFL(OFlag::empty())).unwrap();
        let error = read(&program, directory.path(), Duration::from_millis(300)).unwrap_err();
        assert!(error.is_timeout());
        let cause = error.source().unwrap().to_string();
        assert!(cause.contains("within 0.3 s"), "{cause}");
        reader.read_to_end(&mut Vec::new()).unwrap();
    }

    #[test]
    fn errors_contain_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let cause = |script: &str| {
            let error = read(&program(directory, script), directory, OUTPUT_MAX).unwrap_err();
            assert!(!error.is_timeout());
            error.source().unwrap().to_string()
        };
        let missing = "Output \"quorate_cluster\" not found";
        assert_eq!(cause(&format!("echo '{missing}' >&2; exit 1")), missing);
        assert!(cause("echo '{}'").contains("version"));
        let error = inventory(&directory.join("nowhere")).unwrap_err();
        assert!(error.to_string().contains("nowhere"), "{error}");
    }
}
