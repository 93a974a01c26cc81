//! Notifications to systemd, and the unit file. Without systemd every notification does nothing.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use sd_notify::NotifyState;
use tracing::{debug, warn};

/// The most queued messages. Further ones are dropped. systemd normally reads within milliseconds.
const WAITING_MAX: usize = 64;

/// Sends notifications to systemd from a separate thread. Sending blocks while systemd does not read, and that must not delay the health checks.
#[derive(Debug)]
pub(crate) struct Herald {
    messages: Option<mpsc::SyncSender<Message>>,
}

/// A notification to systemd.
#[derive(Debug)]
pub(crate) enum Message {
    /// Start or reload is complete. Has the status line.
    Ready(String),
    /// A reload has started.
    Reloading,
    /// The process is stopping.
    Stopping,
    /// The watchdog's keep-alive. Has the status line.
    Alive(String),
}

impl Herald {
    /// Starts the thread. Without systemd, messages are discarded.
    pub(crate) fn new() -> Herald {
        if std::env::var_os("NOTIFY_SOCKET").is_none() {
            return Herald { messages: None };
        }
        let (messages, waiting) = mpsc::sync_channel(WAITING_MAX);
        let thread = std::thread::Builder::new().name("lb-herald".to_owned());
        match thread.spawn(move || waiting.iter().for_each(|message| send(&message))) {
            // The thread ends with the channel. It is never joined, because systemd may not be reading.
            Ok(_) => Herald {
                messages: Some(messages),
            },
            Err(err) => {
                warn!(%err, "cannot notify systemd");
                Herald { messages: None }
            }
        }
    }

    /// Queues a notification.
    pub(crate) fn tell(&self, message: Message) {
        if let Some(messages) = &self.messages
            && messages.try_send(message).is_err()
        {
            debug!("systemd does not read; a message to it was dropped");
        }
    }
}

fn send(message: &Message) {
    let told = match message {
        Message::Ready(status) => {
            sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(status)])
        }
        Message::Reloading => sd_notify::notify(&[NotifyState::Reloading]),
        Message::Stopping => sd_notify::notify(&[NotifyState::Stopping]),
        Message::Alive(status) => {
            sd_notify::notify(&[NotifyState::Watchdog, NotifyState::Status(status)])
        }
    };
    if let Err(err) = told {
        debug!(%err, "cannot notify systemd");
    }
}

/// The watchdog's timeout. `None` if there is no watchdog.
pub(crate) fn watchdog() -> Option<Duration> {
    sd_notify::watchdog_enabled()
}

/// The unit that runs `BINARY lb run --config CONFIG`.
///
/// It uses only features that systemd 252 supports in a container with cgroup v1: no resource control, no device rules. `LimitNOFILE` is deliberately
/// not set. The process raises its soft limit to the existing hard limit, and a higher value would make the unit fail in a container.
///
/// # Errors
/// [`UnitError`] for a path that a unit file cannot contain.
pub fn unit(binary: &Path, config: &Path) -> Result<String, UnitError> {
    let (binary, config) = (quoted(binary)?, quoted(config)?);
    Ok(format!(
        "\
# Written by Quorate, which stops updating this file if you edit it.
[Unit]
Description=Quorate load balancer for kube-apiservers
After=network-online.target
Wants=network-online.target
# Down is worse than restarting once more.
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
ExecStart={binary} lb run --config {config}
# Reads the configuration again; connections stay. `quorate lb upgrade` replaces the program; they stay too.
ExecReload=/bin/kill -HUP $MAINPID
Restart=always
RestartSec=100ms
WatchdogSec=6s
TimeoutStopSec=60s
RuntimeDirectory=quorate
# Others keep files there, and secrets among them.
RuntimeDirectoryMode=0700
RuntimeDirectoryPreserve=yes
UMask=0077
OOMScoreAdjust=-900

CapabilityBoundingSet=CAP_NET_BIND_SERVICE
AmbientCapabilities=
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectKernelLogs=yes
ProtectControlGroups=yes
ProtectHostname=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM

[Install]
WantedBy=multi-user.target
"
    ))
}

/// A path that a unit file cannot contain: it is not UTF-8, or has a control character.
#[derive(Debug, thiserror::Error)]
#[error("a unit file cannot name {path:?}: expected UTF-8 without control characters")]
pub struct UnitError {
    /// The path.
    pub path: PathBuf,
}

/// Quotes a path for a unit file, and escapes systemd's specifiers and variables.
fn quoted(path: &Path) -> Result<String, UnitError> {
    let text = path
        .to_str()
        .filter(|text| !text.chars().any(char::is_control))
        .ok_or_else(|| UnitError { path: path.into() })?;
    let literal = text
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('%', "%%")
        .replace('$', "$$");
    Ok(if literal == text && !text.contains([' ', '\'', ';']) {
        literal
    } else {
        format!("\"{literal}\"")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_runs_the_binary_it_was_given() {
        let text = unit(
            Path::new("/opt/quorate/ab12/quorate"),
            Path::new("/etc/quorate/lb.json"),
        )
        .expect("a unit");
        assert!(text.contains(
            "\nExecStart=/opt/quorate/ab12/quorate lb run --config /etc/quorate/lb.json\n"
        ));
        assert!(text.contains("\nType=notify\n"));
    }

    #[test]
    fn paths_stay_single_words() {
        let text = unit(
            Path::new("/opt/my quorate/100%/$x"),
            Path::new("/etc/lb.json"),
        )
        .expect("a unit");
        assert!(
            text.contains("ExecStart=\"/opt/my quorate/100%%/$$x\" lb run --config /etc/lb.json\n"),
            "{text}"
        );
        let err = unit(Path::new("/opt/a\nb"), Path::new("/etc/lb.json")).expect_err("two lines");
        assert!(err.to_string().contains("\"/opt/a\\nb\""), "{err}");
    }

    /// systemd only warns about an unknown key, and the protection that it should enable is then missing.
    #[test]
    fn systemd_knows_every_key_of_the_unit() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("quorate-lb.service");
        std::fs::write(
            &file,
            unit(Path::new("/bin/true"), Path::new("/etc/quorate/lb.json")).expect("a unit"),
        )
        .expect("written");
        let verify = std::process::Command::new("systemd-analyze")
            .arg("verify")
            .arg(&file)
            .output();
        let output = match verify {
            Ok(output) => output,
            Err(err) if std::env::var_os("CI").is_none() => {
                eprintln!("SKIPPED: systemd-analyze does not run ({err})");
                return;
            }
            Err(err) => panic!("systemd-analyze does not run: {err}"),
        };
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!said.contains("quorate-lb.service"), "{said}");
    }
}
