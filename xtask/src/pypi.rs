//! Installs tools from PyPI. Each one gets a separate Python environment below the target directory. So the machine's own packages do not change, and
//! two tools can use different versions of a package.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};

use crate::{build, progress::Progress};

/// A tool with an exact version.
pub struct Tool {
    /// Its folder below the target directory.
    pub folder: &'static str,
    /// The tool's package, and further packages to install with it, each with its version.
    pub packages: &'static str,
    /// The interpreter that it runs with.
    pub python: Python,
}

/// An interpreter.
#[derive(Clone, Copy)]
pub enum Python {
    /// `python3` on the PATH, which has to be the version in `.python-version` or a later one.
    Current,
    /// That of the distribution, for tools as old as the distribution's.
    System,
}

impl Python {
    /// Its program.
    pub fn program(self) -> &'static str {
        match self {
            Self::Current => "python3",
            Self::System => "/usr/bin/python3",
        }
    }

    /// Its version, such as `3.14.8`.
    fn version(self) -> Result<String> {
        let output = Command::new(self.program())
            .current_dir(build::root())
            .args(["-c", "import platform; print(platform.python_version())"])
            .output()
            .with_context(|| format!("failed to run {}", self.program()))?;
        ensure!(
            output.status.success(),
            "{} failed: {}",
            self.program(),
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if matches!(self, Self::Current) {
            check_version(&version, include_str!("../../.python-version").trim())?;
        }
        Ok(version)
    }
}

fn check_version(found: &str, oldest: &str) -> Result<()> {
    let minor = |version: &str| version.split('.').nth(1)?.parse::<u32>().ok();
    ensure!(
        minor(found) >= minor(oldest),
        "`python3` is Python {found}; install Python {oldest}, for example with pyenv, which reads `.python-version`"
    );
    Ok(())
}

impl Tool {
    /// The tool's package.
    pub fn name(&self) -> &'static str {
        self.packages.split(' ').next().unwrap_or(self.packages)
    }

    /// The directory of the tool.
    pub fn place(&self) -> PathBuf {
        build::target_directory().join(self.folder)
    }

    /// Installs the tool, unless this version is installed completely.
    ///
    /// # Errors
    /// If Python is too old or cannot create environments, or a package cannot be installed.
    pub fn install(&self, progress: &mut Progress) -> Result<()> {
        let title = format!("Install {}", self.name());
        let place = self.place();
        // This file is written last, so an interrupted installation does not count. It contains the directory, because the installed programs only
        // work there.
        let installed = place.join("installed");
        let version = self.python.version()?;
        let stamp = format!(
            "{} with Python {version} in {}",
            self.packages,
            place.display()
        );
        if fs::read_to_string(&installed).is_ok_and(|found| found == stamp) {
            progress.skip(&title, "there");
            return Ok(());
        }
        let script = format!(
            "{2} -m venv --clear '{0}' && '{0}/bin/pip' install --quiet {1}",
            place.display(),
            self.packages,
            self.python.program()
        );
        let mut install = Command::new("sh");
        install.current_dir(build::root()).args(["-c", &script]);
        progress.build(&title, &mut install)?;
        fs::write(&installed, stamp)
            .with_context(|| format!("failed to write {}", installed.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::check_version;

    #[test]
    fn older_pythons_are_refused() {
        for (found, is_accepted) in [
            ("3.9.2", false),
            ("3.11.2", false),
            ("3.14.0", true),
            ("3.15.1", true),
        ] {
            assert_eq!(check_version(found, "3.14").is_ok(), is_accepted, "{found}");
        }
    }
}
