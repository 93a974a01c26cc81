//! Lints of the files in Python, Go and shell, and the types of the Ansible plugins.

use std::process::Command;

use anyhow::{Result, ensure};

use super::Test;
use crate::{
    build, machine,
    pypi::{Python, Tool},
    tidy,
};

const PYTHON_LINTERS: Tool = Tool {
    folder: "python-linters",
    packages: "ruff==0.17.8 mypy==2.5.0",
    python: Python::Current,
};

const PYTHON_LINTS: &str = "Lints of Python";
const PLUGIN_TYPES: &str = "Types of the Ansible plugins";
const GO_LINTS: &str = "Lints of Go";
const SHELL_LINTS: &str = "Lints of shell scripts";

impl Test<'_> {
    /// Lints all Python files, and checks the types of those that users run.
    pub(super) fn python(&mut self) -> Result<()> {
        if let Err(error) = PYTHON_LINTERS.install(&mut self.progress) {
            if self.ci {
                return Err(error);
            }
            for title in [PYTHON_LINTS, PLUGIN_TYPES] {
                self.progress.skip(title, "skipped");
                self.skip(format!("{title}: {error:#}"));
            }
            return Ok(());
        }
        let program = |name: &str| {
            let mut command = Command::new(PYTHON_LINTERS.place().join("bin").join(name));
            command.current_dir(build::root());
            command
        };
        self.progress.run(
            PYTHON_LINTS,
            program("ruff").args(["check", "--no-cache", "."]),
        )?;
        // Ansible publishes no types, and the directory `ansible` is not its package.
        let options = "--strict --ignore-missing-imports --allow-subclassing-any --no-namespace-packages --cache-dir /dev/null";
        self.progress.run(
            PLUGIN_TYPES,
            program("mypy")
                .args(options.split(' '))
                .arg("ansible/plugins"),
        )?;
        self.tally.add(2, 0, 0);
        Ok(())
    }

    /// Checks the format of the stand-in for kube-vip, and vets it.
    pub(super) fn go(&mut self) -> Result<()> {
        if !machine::on_path("go") {
            ensure!(!self.ci, "CI runs everything, but Go is missing");
            self.progress.skip(GO_LINTS, "skipped");
            self.skip(format!("{GO_LINTS}: Go is not installed"));
            return Ok(());
        }
        // Not every version of gofmt fails for a difference.
        let script = r#"! "$(go env GOROOT)/bin/gofmt" -d . 2>&1 | grep . && go vet -trimpath ."#;
        self.progress.run(
            GO_LINTS,
            Command::new("sh")
                .current_dir(build::root().join("tests/live/kube-vip"))
                .env("CGO_ENABLED", "0")
                .args(["-c", script]),
        )?;
        self.tally.add(1, 0, 0);
        Ok(())
    }

    /// Lints all shell scripts.
    pub(super) fn shell(&mut self) -> Result<()> {
        if !machine::on_path("shellcheck") {
            ensure!(!self.ci, "CI runs everything, but ShellCheck is missing");
            self.progress.skip(SHELL_LINTS, "skipped");
            self.skip(format!("{SHELL_LINTS}: ShellCheck is not installed"));
            return Ok(());
        }
        let mut scripts = tidy::tracked()?;
        scripts.retain(|path| path.extension().is_some_and(|ending| ending == "sh"));
        self.progress.run(
            SHELL_LINTS,
            Command::new("shellcheck")
                .current_dir(build::root())
                .arg(".ci/run")
                .args(scripts),
        )?;
        self.tally.add(1, 0, 0);
        Ok(())
    }
}
