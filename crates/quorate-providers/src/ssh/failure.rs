//! Determines from the messages of `ssh` why a host cannot be reached. Start at [`SshFailure::of`].

use std::{fs::File, io::Read as _, path::PathBuf};

use quorate_base::escape;

/// Why a request to a host failed. Each message contains the next step for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SshFailure {
    /// No known hosts file contains the host's key.
    #[error(
        "its host key is in none of {}: compare the fingerprint with the host's own (`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` there) and add the key{}",
        files(known_hosts),
        misread(known_hosts)
    )]
    HostKeyUnknown {
        /// The files that were searched.
        known_hosts: Vec<PathBuf>,
    },
    /// The host's key differs from the trusted one. Nothing was sent to the host.
    #[error(
        "its host key is not the one in {}: either the machine was reinstalled and you have to remove the old key there, or an attacker intercepts the connection; nothing was sent to it",
        files(known_hosts)
    )]
    HostKeyChanged {
        /// The files with the trusted key.
        known_hosts: Vec<PathBuf>,
    },
    /// The host's key is on a revocation list.
    #[error(
        "its host key is revoked in the known hosts files of your SSH configuration: its owner can impersonate this host. Create a new host key; nothing was sent to it"
    )]
    HostKeyRevoked,
    /// A jump host does not forward the connection.
    #[error(
        "the jump host does not forward the connection: {detail}; `ssh` to the jump host itself shows why"
    )]
    JumpHost {
        /// The message of `ssh`.
        detail: String,
    },
    /// The host refuses the login.
    #[error(
        "it refuses the login of {user}: {detail}; check the user and the identity in the cluster file with `ssh -v`"
    )]
    LoginRefused {
        /// The user.
        user: String,
        /// The message of `ssh`.
        detail: String,
    },
    /// The login succeeds, but the user cannot become root.
    #[error(
        "{user} cannot use sudo there without a password: {detail}; as root on that host: `echo '{user} ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/{}`",
        sudoers(user)
    )]
    SudoRefused {
        /// The user.
        user: String,
        /// The message of `sudo`.
        detail: String,
    },
    /// `sudo` requires a terminal, which this connection does not have.
    #[error(
        "sudo there requires a terminal (`requiretty`), which this connection does not have; as root on that host: `echo 'Defaults:{user} !requiretty' >/etc/sudoers.d/{}-tty`",
        sudoers(user)
    )]
    SudoTerminal {
        /// The user.
        user: String,
    },
    /// `sudo` is not installed.
    #[error(
        "{user} needs sudo there, which is not installed: install it, or log in as root (`user: root` in the cluster file)"
    )]
    SudoMissing {
        /// The user.
        user: String,
    },
    /// The machine responds, but no process listens on the port.
    #[error("no SSH server listens on its port: {detail}")]
    ConnectionRefused {
        /// The message of `ssh`.
        detail: String,
    },
    /// The host does not respond.
    #[error("the connection timed out: {detail}")]
    TimedOut {
        /// The message of `ssh`, or how long the wait was.
        detail: String,
    },
    /// There is no route to the host.
    #[error("there is no route to it: {detail}")]
    NoRoute {
        /// The message of `ssh`.
        detail: String,
    },
    /// A host name, such as that of a jump host, does not resolve.
    #[error("a name does not resolve: {detail}")]
    NameUnknown {
        /// The message of `ssh`.
        detail: String,
    },
    /// An open connection was lost.
    #[error("the connection was lost: {detail}")]
    Lost {
        /// The message of `ssh`, or the interrupted operation.
        detail: String,
    },
    /// The binary is built for another processor architecture than the host's.
    #[error(
        "it is a {host} machine, and the program for hosts is built for {binary}; nothing was written there. Quorate's packages have one for x86-64 and one for arm64. A bundle limits a cluster to its own processor"
    )]
    WrongMachine {
        /// The host's system and architecture in the format of `uname -sm`.
        host: String,
        /// The system and architecture of the binary.
        binary: String,
    },
    /// A file arrived damaged.
    #[error("{what} arrived damaged: expected {expected}, found {seen}")]
    Damaged {
        /// The file.
        what: String,
        /// The expected digest or size.
        expected: String,
        /// The digest or size on the host.
        seen: String,
    },
    /// Another program than the `quorate` binary responds.
    #[error("Quorate did not start on the host: {seen}")]
    NotGreeted {
        /// Its output, escaped and shortened.
        seen: String,
    },
    /// The response of the binary is invalid.
    #[error("expected {expected}, found {seen}")]
    NotUnderstood {
        /// The expected response.
        expected: &'static str,
        /// The actual response, escaped and shortened.
        seen: String,
    },
    /// A command on the host failed.
    #[error("{doing} failed: {detail}")]
    Command {
        /// The failed operation.
        doing: String,
        /// The command's output, or how it ended.
        detail: String,
    },
    /// A failure on the operator's machine.
    #[error("on this machine: {detail}")]
    Here {
        /// The failed operation.
        detail: String,
    },
}

/// Messages of `sudo` if it requires a password or the user has no permission. Some are from `sudo-rs`, which Ubuntu uses since 25.10.
const SUDO_REFUSES: [&str; 7] = [
    "sudo: a password is required",
    "sudo: a terminal is required",
    "sudo: sorry",
    "is not in the sudoers file",
    "is not allowed to",
    "interactive authentication is required",
    "I'm afraid I can't do that",
];

/// Whether a line of `ssh` reports that the connection was closed before the host sent anything. Newer versions only print the second form, in which
/// `UNKNOWN` stands for a jump host or proxy command, and only at the log level `INFO`.
pub(super) fn is_closed_early(line: &str) -> bool {
    line.starts_with("kex_exchange_identification")
        || line.starts_with("Connection closed by UNKNOWN")
}

/// Name of a user's file in `/etc/sudoers.d`, where `sudo` ignores names with a dot.
fn sudoers(user: &str) -> String {
    format!("quorate-{}", user.replace('.', "_"))
}

fn files(paths: &[PathBuf]) -> String {
    let names: Vec<String> = paths
        .iter()
        .map(|path| format!("`{}`", path.display()))
        .collect();
    names.join(", ")
}

/// Names the known hosts files that begin with a byte order mark. `ssh` silently ignores their first line, and all lines in UTF-16.
fn misread(paths: &[PathBuf]) -> String {
    let is_marked = |path: &&PathBuf| {
        let mut start = [0u8; 3];
        let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
        read.is_ok()
            && matches!(
                start,
                [0xef, 0xbb, 0xbf] | [0xff, 0xfe, _] | [0xfe, 0xff, _]
            )
    };
    let marked: Vec<PathBuf> = paths.iter().filter(is_marked).cloned().collect();
    if marked.is_empty() {
        return String::new();
    }
    format!(
        "; `ssh` cannot read UTF-16 or a byte order mark: save {} as plain UTF-8",
        files(&marked)
    )
}

impl SshFailure {
    /// Determines the reason for a failure of `ssh` from its exit code and standard error. The user and the known hosts files are used in the
    /// messages.
    pub fn of(code: Option<i32>, stderr: &str, user: &str, known_hosts: &[PathBuf]) -> Self {
        let says = |text: &str| stderr.contains(text);
        let lines: Vec<String> = stderr.lines().map(escape::line).collect();
        let lines: Vec<&String> = lines.iter().filter(|line| !line.is_empty()).collect();
        // The last line is the error of `ssh`, after banners and warnings. If the connection was not established, only an earlier message from the
        // `ssh` of a jump host contains the reason.
        let (jumped, last) = match lines.as_slice() {
            [before @ .., last] if is_closed_early(last) => {
                let before = match before {
                    [rest @ .., line] if is_closed_early(line) => rest,
                    all => all,
                };
                let tells = |line: &&&String| {
                    !["stdio forwarding failed", "Host key verification failed."]
                        .contains(&line.as_str())
                };
                let why = before.iter().rfind(tells).or(before.last());
                (why.is_some(), Some(*why.unwrap_or(last)))
            }
            lines => (false, lines.last().copied()),
        };
        let detail = last.cloned().unwrap_or_else(|| match code {
            Some(code) => format!("ssh exited with code {code} and no message"),
            None => "ssh exited without a message".into(),
        });
        if code != Some(255) {
            // Another exit code than 255 comes from the command on the host, and so do the messages.
            let user = escape::line(user);
            return if says("must have a tty") {
                Self::SudoTerminal { user }
            } else if SUDO_REFUSES.into_iter().any(says) {
                Self::SudoRefused { user, detail }
            } else if code == Some(127) && says("sudo") {
                Self::SudoMissing { user }
            } else {
                Self::Lost { detail }
            };
        }
        let known_hosts = known_hosts.to_vec();
        let refused = [
            "Host key verification failed",
            "Permission denied (",
            "Too many authentication failures",
            "administratively prohibited",
        ];
        if jumped && refused.into_iter().any(says) {
            Self::JumpHost { detail }
        } else if says("REVOKED HOST KEY") {
            Self::HostKeyRevoked
        } else if says("REMOTE HOST IDENTIFICATION HAS CHANGED")
            || says("has changed and you have requested strict checking")
        {
            Self::HostKeyChanged { known_hosts }
        } else if says("host key is known for") || says("Host key verification failed") {
            Self::HostKeyUnknown { known_hosts }
        } else if says("Permission denied (") || says("Too many authentication failures") {
            Self::LoginRefused {
                user: escape::line(user),
                detail,
            }
        } else if says("Could not resolve hostname") {
            Self::NameUnknown { detail }
        } else if says("Connection refused") {
            Self::ConnectionRefused { detail }
        } else if says("timed out") || says("Timeout, server") {
            Self::TimedOut { detail }
        } else if says("No route to host") || says("Network is unreachable") {
            Self::NoRoute { detail }
        } else {
            Self::Lost { detail }
        }
    }

    /// Whether another attempt will fail in the same way until something is changed.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::HostKeyUnknown { .. }
            | Self::HostKeyChanged { .. }
            | Self::HostKeyRevoked
            | Self::JumpHost { .. }
            | Self::LoginRefused { .. }
            | Self::SudoRefused { .. }
            | Self::SudoTerminal { .. }
            | Self::SudoMissing { .. }
            | Self::NameUnknown { .. }
            | Self::WrongMachine { .. }
            | Self::NotGreeted { .. }
            | Self::NotUnderstood { .. }
            | Self::Here { .. } => true,
            Self::ConnectionRefused { .. }
            | Self::TimedOut { .. }
            | Self::NoRoute { .. }
            | Self::Lost { .. }
            | Self::Damaged { .. }
            | Self::Command { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(code: i32, stderr: &str, expected: SshFailure) {
        let known = [PathBuf::from("/c/known_hosts")];
        assert_eq!(
            SshFailure::of(Some(code), stderr, "admin", &known),
            expected
        );
    }

    #[test]
    fn what_ssh_says_is_told_apart() {
        let known_hosts = vec![PathBuf::from("/c/known_hosts")];
        check(
            255,
            "No ED25519 host key is known for [127.0.0.1]:2222 and you have requested strict checking.\r\nHost key verification failed.\r\n",
            SshFailure::HostKeyUnknown {
                known_hosts: known_hosts.clone(),
            },
        );
        check(
            255,
            "@@@@@@@@@@\r\n@    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @\r\n@@@@@@@@@@\r\nHost key for [127.0.0.1]:2222 has changed and you have requested strict checking.\r\nHost key verification failed.\r\n",
            SshFailure::HostKeyChanged { known_hosts },
        );
        let detail = "admin@10.0.1.11: Permission denied (publickey).";
        check(
            255,
            &format!("Welcome!\r\n{detail}\r\n"),
            SshFailure::LoginRefused {
                user: "admin".into(),
                detail: detail.into(),
            },
        );
        let detail = "ssh: connect to host 10.0.1.11 port 22: Connection refused";
        check(
            255,
            detail,
            SshFailure::ConnectionRefused {
                detail: detail.into(),
            },
        );
        for detail in [
            "ssh: connect to host 10.0.1.11 port 22: Connection timed out",
            "Timeout, server 10.0.1.11 not responding.",
            "ssh: connect to host 10.0.1.11 port 22: Operation timed out",
            "Connection timed out during banner exchange",
        ] {
            check(
                255,
                detail,
                SshFailure::TimedOut {
                    detail: detail.into(),
                },
            );
        }
        let detail = "ssh: connect to host 10.0.1.11 port 22: No route to host";
        check(
            255,
            detail,
            SshFailure::NoRoute {
                detail: detail.into(),
            },
        );
        let detail = "ssh: Could not resolve hostname bastion: Name or service not known";
        check(
            255,
            detail,
            SshFailure::NameUnknown {
                detail: detail.into(),
            },
        );
        let detail = "kex_exchange_identification: Connection closed by remote host";
        check(
            255,
            detail,
            SshFailure::Lost {
                detail: detail.into(),
            },
        );
        check(
            255,
            "",
            SshFailure::Lost {
                detail: "ssh exited with code 255 and no message".into(),
            },
        );
        // Control characters from a host never reach a terminal.
        check(
            255,
            "evil\u{1b}]0;title\u{7}\r\n",
            SshFailure::Lost {
                detail: "evil\\u{1b}]0;title\\u{7}".into(),
            },
        );
    }

    #[test]
    fn known_hosts_that_ssh_cannot_read_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("known_hosts");
        let known_hosts = vec![folder.path().join("none"), path.clone()];
        let failure = SshFailure::HostKeyUnknown { known_hosts };
        let advice = format!("save `{}` as plain UTF-8", path.display());
        for (start, named) in [
            (b"cp-1", false),
            (b"\xef\xbb\xbfc", true),
            (b"\xff\xfec\0", true),
        ] {
            std::fs::write(&path, start).unwrap();
            assert_eq!(failure.to_string().contains(&advice), named, "{failure}");
        }
    }

    #[test]
    fn what_sudo_says_is_told_apart() {
        for detail in [
            "sudo: a password is required",
            "sudo: interactive authentication is required",
            "I'm sorry admin. I'm afraid I can't do that",
            "admin is not in the sudoers file.",
        ] {
            let (user, detail) = ("admin".to_owned(), detail.to_owned());
            check(1, &detail.clone(), SshFailure::SudoRefused { user, detail });
        }
        let user = "john.doe".to_owned();
        let terminal = SshFailure::of(
            Some(1),
            "sudo: sorry, you must have a tty to run sudo\n",
            &user,
            &[],
        );
        assert_eq!(terminal, SshFailure::SudoTerminal { user });
        let says = terminal.to_string();
        assert!(
            says.contains(
                "`echo 'Defaults:john.doe !requiretty' >/etc/sudoers.d/quorate-john_doe-tty`"
            ),
            "{says}"
        );
        for said in [
            "sh: 1: sudo: not found",
            "env: 'sudo': No such file or directory",
        ] {
            let user = "admin".into();
            check(127, said, SshFailure::SudoMissing { user });
        }
    }

    #[test]
    fn a_jump_hosts_own_trouble_is_not_the_hosts() {
        let closed = "kex_exchange_identification: Connection closed by remote host";
        let changed = "Host key for bastion has changed and you have requested strict checking.";
        let refused = "ops@bastion: Permission denied (publickey).";
        for (said, detail) in [
            ("", "Host key verification failed."),
            (changed, changed),
            (refused, refused),
        ] {
            let said = format!("{said}\r\nHost key verification failed.\r\n{closed}\r\n");
            let detail = detail.to_owned();
            check(255, &said, SshFailure::JumpHost { detail });
        }
        // OpenSSH 9.2 and 10.5 at the log level `INFO`.
        let unknown = "Connection closed by UNKNOWN port 65535";
        for end in [format!("{closed}\r\n{unknown}"), unknown.to_owned()] {
            for detail in [refused, "Host key verification failed."] {
                let said = format!("{detail}\r\n{end}\r\n");
                let detail = detail.to_owned();
                check(255, &said, SshFailure::JumpHost { detail });
            }
        }
        // The jump host has forwarded the connection, but no process listens on the host behind it.
        let detail = "channel 0: open failed: connect failed: Connection refused";
        check(
            255,
            &format!("{detail}\r\nstdio forwarding failed\r\n{closed}\r\n"),
            SshFailure::ConnectionRefused {
                detail: detail.into(),
            },
        );
    }

    #[test]
    fn planning_recognises_a_host_without_a_route() {
        for (cause, has_no_route) in [
            ("No route to host", true),
            ("Network is unreachable", true),
            ("Connection timed out", false),
        ] {
            let failure = SshFailure::of(Some(255), cause, "admin", &[]);
            let missing = quorate_plan::Missing::not_yet("host cp-1", failure.to_string());
            assert_eq!(missing.has_no_route(), has_no_route, "{failure}");
        }
    }

    #[test]
    fn a_changed_key_says_that_nothing_was_sent() {
        let failure = SshFailure::HostKeyChanged {
            known_hosts: vec!["/c/known_hosts".into()],
        };
        assert!(
            failure.to_string().contains("nothing was sent"),
            "{failure}"
        );
        assert!(failure.is_lasting());
    }
}
