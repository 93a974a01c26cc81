//! Runs the Go toolchain so that its output does not depend on the machine. Start at [`Go::find`].

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use quorate_base::escape;
use serde::Deserialize;
use thiserror::Error;

use crate::arch::Arch;

/// The Go toolchain that builds the components.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Toolchain {
    /// The one in the file `toolchain` of the sources. If another one is installed, `go` downloads it.
    #[default]
    Pinned,
    /// The installed one. Its version is recorded. The resulting files differ from those of the pinned one.
    Installed,
}

/// How many lines of a failed command's output an error keeps. Enough for a compiler error and its cause.
const TAIL_LINES: usize = 30;
/// The most characters of each kept line.
const LINE_CHARS_MAX: usize = 400;
/// The most bytes of standard output that are kept. The output of `go env` and `go mod download` has a few hundred.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Why a `go` command failed.
#[derive(Debug, Error)]
pub enum GoError {
    /// The program `go` is not installed.
    #[error(
        "the program `go` is needed to build a bundle and cannot be started\nhint: install Go (https://go.dev/dl), any version since 1.21: it fetches {wanted} by itself"
    )]
    Absent {
        /// The toolchain that the sources pin.
        wanted: String,
        /// The cause.
        #[source]
        err: io::Error,
    },
    /// The running toolchain is not the pinned one.
    #[error(
        "the sources pin Go toolchain {wanted}, but {got} is installed\nhint: install {wanted}, or build with the installed one and accept different checksums"
    )]
    Other {
        /// The toolchain that the sources pin.
        wanted: String,
        /// The running toolchain.
        got: String,
    },
    /// A command failed.
    #[error("`{command}` failed ({status}) in {dir}; the end of its output:\n{tail}")]
    Failed {
        /// The command as it can be typed in a shell.
        command: String,
        /// The working directory.
        dir: PathBuf,
        /// The exit status.
        status: ExitStatus,
        /// The last lines of its output, with control characters escaped.
        tail: String,
    },
    /// A command's output could not be read.
    #[error("cannot read the output of `{command}`")]
    Output {
        /// The command as it can be typed in a shell.
        command: String,
        /// The cause.
        #[source]
        err: io::Error,
    },
    /// The output of a command is not the expected JSON.
    #[error("`{command}` did not print the expected JSON")]
    Answer {
        /// The command as it can be typed in a shell.
        command: String,
        /// The parse error.
        #[source]
        err: serde_json::Error,
    },
}

/// A Go toolchain that was found.
#[derive(Debug)]
pub(crate) struct Go {
    /// Its version, such as `go1.26.8`.
    pub(crate) version: String,
    environment: Vec<(&'static str, OsString)>,
}

/// The parameters of `go build` for one component.
#[derive(Debug)]
pub(crate) struct GoBuild<'a> {
    pub(crate) tags: &'a str,
    pub(crate) linker_flags: &'a str,
    pub(crate) packages: Vec<&'a str>,
}

impl GoBuild<'_> {
    /// The arguments without the output directory. The manifest records them for each program.
    fn arguments(&self) -> Vec<&str> {
        let mut arguments = vec!["build", "-trimpath", "-buildvcs=false"];
        // The linker drops debug information, so compiling it would only take time.
        arguments.push("-gcflags=all=-dwarf=false");
        if !self.tags.is_empty() {
            arguments.extend(["-tags", self.tags]);
        }
        arguments.extend(["-ldflags", self.linker_flags]);
        arguments
    }

    /// The command without packages and directories.
    pub(crate) fn describe(&self) -> String {
        shown("go", self.arguments())
    }
}

/// The settings of `go` that define where modules come from. The user's values are kept.
const KEPT: [&str; 10] = [
    "GOPROXY",
    "GOSUMDB",
    "GONOSUMDB",
    "GOPRIVATE",
    "GONOPROXY",
    "GOINSECURE",
    "GOAUTH",
    "GOMODCACHE",
    "GOCACHE",
    "GOPATH",
];

impl Go {
    /// Runs `go` to get its version, and prepares the environment for all further commands.
    ///
    /// # Errors
    /// If `go` is not installed, or is not the requested toolchain.
    pub(crate) fn find(choice: Toolchain, pinned: &str, arch: Arch) -> Result<Self, GoError> {
        let selected = match choice {
            Toolchain::Pinned => pinned,
            Toolchain::Installed => "local",
        };
        let mut ask = Command::new("go");
        // Run it outside any module, so that no toolchain line of a go.mod applies.
        ask.args(["env", "-json", "GOVERSION"])
            .args(KEPT)
            .current_dir("/")
            .env("GOTOOLCHAIN", selected)
            .env("GOWORK", "off");
        let answer = match run(&mut ask) {
            Err(GoError::Output { err, .. }) if err.kind() == io::ErrorKind::NotFound => {
                return Err(GoError::Absent {
                    wanted: pinned.to_owned(),
                    err,
                });
            }
            other => other?,
        };
        let settings: std::collections::BTreeMap<String, String> = serde_json::from_slice(&answer)
            .map_err(|err| GoError::Answer {
                command: show(&ask),
                err,
            })?;
        let version = settings.get("GOVERSION").cloned().unwrap_or_default();
        accept(choice, pinned, &version)?;
        let mut environment: Vec<(&'static str, OsString)> = KEPT
            .iter()
            .filter_map(|&name| Some((name, settings.get(name)?.into())))
            .collect();
        environment.extend(
            [
                // Ignore the user's `go env -w` settings from here on, because flags and experiments there change the output.
                ("GOENV", "off"),
                ("GOFLAGS", "-mod=readonly"),
                ("GOTOOLCHAIN", selected),
                ("GOWORK", "off"),
                ("GO111MODULE", "on"),
                ("GOOS", "linux"),
                ("GOARCH", arch.name()),
                // Use the oldest supported processor of each architecture, whatever the default on this machine is.
                ("GOAMD64", "v1"),
                ("GOARM64", "v8.0"),
                // Build static programs, without a C compiler whose version would affect the output.
                ("CGO_ENABLED", "0"),
            ]
            .map(|(name, value)| (name, value.into())),
        );
        Ok(Self {
            version,
            environment,
        })
    }

    fn command(&self, dir: &Path) -> Command {
        let mut command = Command::new("go");
        for name in [
            "GOEXPERIMENT",
            "GODEBUG",
            "GOFIPS140",
            "GO_EXTLINK_ENABLED",
            "GOGCCFLAGS",
        ] {
            command.env_remove(name);
        }
        command
            .current_dir(dir)
            .envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Builds main packages of the module in `dir` into the directory `out`.
    ///
    /// # Errors
    /// If the command fails. The error has the end of its output.
    pub(crate) fn build(&self, dir: &Path, out: &Path, what: &GoBuild<'_>) -> Result<(), GoError> {
        let mut target = out.as_os_str().to_owned();
        target.push("/");
        let mut command = self.command(dir);
        command
            .args(what.arguments())
            .arg("-o")
            .arg(target)
            .args(&what.packages);
        run(&mut command).map(drop)
    }

    /// Returns the source directory of a module that the module in `dir` requires. `go` verifies it with the module's `go.sum`.
    ///
    /// # Errors
    /// If it cannot be downloaded, or its content does not match the pinned checksum.
    pub(crate) fn source(&self, dir: &Path, module: &str) -> Result<PathBuf, GoError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Answer {
            dir: PathBuf,
        }
        let mut command = self.command(dir);
        command.args(["mod", "download", "-json", module]);
        let answer = run(&mut command)?;
        let answer: Answer = serde_json::from_slice(&answer).map_err(|err| GoError::Answer {
            command: show(&command),
            err,
        })?;
        Ok(answer.dir)
    }
}

/// Checks that the running toolchain is the requested one.
fn accept(choice: Toolchain, pinned: &str, version: &str) -> Result<(), GoError> {
    match choice {
        Toolchain::Pinned if version != pinned => Err(GoError::Other {
            wanted: pinned.to_owned(),
            got: version.to_owned(),
        }),
        Toolchain::Pinned | Toolchain::Installed => Ok(()),
    }
}

/// Runs a command and returns its standard output.
fn run(command: &mut Command) -> Result<Vec<u8>, GoError> {
    let unread = |command: &Command, err| GoError::Output {
        command: show(command),
        err,
    };
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|err| unread(command, err))?;
    let stdout = child.stdout.take().expect("standard output was piped");
    let stderr = child.stderr.take().expect("standard error was piped");
    let (answer, tail) = std::thread::scope(|scope| {
        let tail = scope.spawn(|| tail(stderr));
        let mut answer = Vec::new();
        let mut stdout = stdout;
        let read = (&mut stdout)
            .take(ANSWER_BYTES_MAX)
            .read_to_end(&mut answer);
        // Read the rest without keeping it, so that the command does not block on a full pipe.
        let read = read.and_then(|_| io::copy(&mut stdout, &mut io::sink()));
        (
            read.map(|_| answer),
            tail.join().expect("reading lines does not panic"),
        )
    });
    let status = child.wait().map_err(|err| unread(command, err))?;
    if !status.success() {
        let dir = command
            .get_current_dir()
            .unwrap_or(Path::new("."))
            .to_owned();
        return Err(GoError::Failed {
            command: show(command),
            dir,
            status,
            tail,
        });
    }
    answer.map_err(|err| unread(command, err))
}

/// Returns the last lines of an output, indented and safe to print.
fn tail(output: impl Read) -> String {
    let mut lines = VecDeque::new();
    let mut reader = BufReader::new(output);
    let mut line = Vec::new();
    // A line that is longer than the limit is split into several. Its end is the least important part.
    while reader
        .by_ref()
        .take(64 << 10)
        .read_until(b'\n', &mut line)
        .is_ok_and(|n| n > 0)
    {
        let text = String::from_utf8_lossy(&line);
        // Progress messages about module downloads do not help to explain a failure.
        if !text.starts_with("go: downloading ") {
            let text = text.trim_end().replace('\t', "    ");
            lines.push_back(escape::value(&text, LINE_CHARS_MAX));
        }
        if lines.len() > TAIL_LINES {
            lines.pop_front();
        }
        line.clear();
    }
    lines
        .into_iter()
        .map(|line| format!("    {line}"))
        .collect::<Vec<_>>()
        .join("\n")
}

fn show(command: &Command) -> String {
    let arguments: Vec<String> = command
        .get_args()
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    shown(
        &command.get_program().to_string_lossy(),
        arguments.iter().map(String::as_str),
    )
}

fn shown<'a>(program: &str, arguments: impl IntoIterator<Item = &'a str>) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=@:,+%".contains(c);
    let quoted = arguments.into_iter().map(|argument| {
        if !argument.is_empty() && argument.chars().all(plain) {
            argument.to_owned()
        } else {
            format!("'{}'", argument.replace('\'', r"'\''"))
        }
    });
    std::iter::once(program.to_owned())
        .chain(quoted)
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_command_keeps_the_end_of_its_output() {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            "for i in $(seq 50); do echo line $i >&2; done; printf 'a\\033[31mb\\n' >&2; exit 3",
        ]);
        let err = run(&mut command).unwrap_err().to_string();
        assert!(err.contains("line 50"), "{err}");
        assert!(!err.contains("line 10\n"), "{err}");
        assert!(err.contains("a\\u{1b}[31mb"), "{err}");
        assert!(err.contains("exit status: 3"), "{err}");
    }

    #[test]
    fn an_output_without_end_does_not_block() {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            "head -c 3000000 /dev/zero; head -c 3000000 /dev/zero >&2",
        ]);
        assert_eq!(run(&mut command).unwrap().len() as u64, ANSWER_BYTES_MAX);
    }

    #[test]
    fn another_toolchain_than_the_pinned_one_is_refused() {
        let err = accept(Toolchain::Pinned, "go1.26.8", "go1.26.7")
            .unwrap_err()
            .to_string();
        assert!(
            err.contains("pin Go toolchain go1.26.8, but go1.26.7 is installed"),
            "{err}"
        );
        assert!(accept(Toolchain::Pinned, "go1.26.8", "go1.26.8").is_ok());
        assert!(accept(Toolchain::Installed, "go1.26.8", "go1.26.7").is_ok());
    }

    #[test]
    fn commands_are_shown_as_one_would_type_them() {
        let build = GoBuild {
            tags: "no_a no_b",
            linker_flags: "-s -w",
            packages: vec![],
        };
        assert_eq!(
            build.describe(),
            "go build -trimpath -buildvcs=false -gcflags=all=-dwarf=false -tags 'no_a no_b' -ldflags '-s -w'"
        );
    }
}
