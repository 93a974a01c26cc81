//! Scheduled backups as data: the schedule, and what a host reports about it.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use crate::{ClusterName, NodeName, spec::s3_url::S3Url};

/// How the control-plane nodes take and keep backups.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSchedule {
    /// The interval. It divides a day.
    pub every_hours: u8,
    /// How many intact backups a node keeps.
    pub keep: NonZeroU16,
    /// The age recipients. Only a cluster file may have none.
    pub recipients: Vec<String>,
    /// Where each backup is uploaded to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Url>,
}

impl Default for BackupSchedule {
    fn default() -> Self {
        Self {
            every_hours: 12,
            keep: NonZeroU16::new(5).expect("it is not zero"),
            recipients: Vec::new(),
            s3: None,
        }
    }
}

impl BackupSchedule {
    /// The most backups that a node keeps. Every observation lists them.
    pub const KEEP_MAX: u16 = 200;

    /// Whether a timer can fire at this interval at the same hours of every day.
    pub fn is_interval(hours: u8) -> bool {
        24u8.is_multiple_of(hours)
    }

    /// A recipient without surrounding space and without the comment of an SSH key. `None`: the text does not have the form of one.
    pub fn recipient(text: &str) -> Option<String> {
        let is_base64 = |word: &str| {
            word.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
        };
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            _ if text.trim().contains('\n') => None,
            [key] if key.starts_with("age1") && is_base64(key) => Some(key.to_owned()),
            [kind @ ("ssh-ed25519" | "ssh-rsa"), key, ..] if is_base64(key) => {
                Some(format!("{kind} {key}"))
            }
            _ => None,
        }
    }

    /// Whether a backup for all these recipients can be opened. Its header may have 32 KiB, and an RSA key takes the room of seven others.
    pub fn fit_one_backup(recipients: &[String]) -> bool {
        let room = |recipient: &String| {
            if recipient.starts_with("ssh-rsa") {
                7
            } else {
                1
            }
        };
        recipients.iter().map(room).sum::<usize>() <= Self::RECIPIENTS_MAX
    }

    /// See [`Self::fit_one_backup`].
    pub const RECIPIENTS_MAX: usize = 280;

    /// Fills in missing recipients. Those of the nodes' `current` schedule come before the operator's `own`, so that another operator never replaces
    /// the key by accident. `None`: there are none at all.
    pub fn with_recipients(&self, current: Option<&Self>, own: &[String]) -> Option<Self> {
        let current = current.map_or(&[][..], |current| &current.recipients);
        let recipients = [&self.recipients, current, own];
        Some(Self {
            recipients: recipients.iter().find(|list| !list.is_empty())?.to_vec(),
            ..self.clone()
        })
    }
}

/// The schedule on a host, with its results.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduledBackups {
    /// The schedule.
    pub schedule: BackupSchedule,
    /// The hash of the binary that takes the backups.
    pub binary: String,
    /// Whether the timer starts at boot.
    pub enabled: bool,
    /// The backups on the host, newest first.
    pub stored: Vec<BackupSummary>,
    /// Why the last backup failed, escaped.
    pub failure: Option<String>,
}

impl ScheduledBackups {
    /// A schedule without results.
    pub fn new(schedule: BackupSchedule, binary: String) -> Self {
        Self {
            schedule,
            binary,
            enabled: true,
            stored: Vec::new(),
            failure: None,
        }
    }

    /// The newest backup with a possible date.
    pub fn newest(&self, now_s: u64) -> Option<&BackupSummary> {
        self.stored
            .iter()
            .find(|one| !one.is_from_the_future(now_s))
    }

    /// Why these backups cannot be relied on, by the host's clock.
    pub fn fault(&self, clock_ms: u64) -> Option<String> {
        // The wait for the turn, and the time of the backup itself.
        const GRACE_HOURS: u64 = 2;
        if let Some(failure) = &self.failure {
            return Some(format!("the last backup failed ({failure})"));
        }
        let Some(newest) = self.newest(clock_ms / 1000) else {
            return Some("there is no backup".into());
        };
        let age_hours = (clock_ms / 1000).saturating_sub(newest.created_s) / 3600;
        if age_hours >= u64::from(self.schedule.every_hours) + GRACE_HOURS {
            return Some(format!("the newest backup is {age_hours} hours old"));
        }
        (!self.enabled).then(|| "the timer is disabled".into())
    }
}

/// The few facts that identify a backup. They are also stored beside the encrypted archive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    /// The cluster.
    pub cluster: ClusterName,
    /// The control-plane node that took it.
    pub node: NodeName,
    /// When it was taken, in seconds since 1970.
    pub created_s: u64,
    /// etcd's revision in the snapshot.
    pub revision: u64,
    /// The number of keys at that revision.
    pub keys: u64,
    /// The size of the snapshot.
    pub snapshot_bytes: u64,
    /// The hash at the end of the snapshot, hex.
    pub snapshot_sha256: String,
    /// The age recipients of the archive. Empty: an earlier release did not record them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// The version in kubeadm's configuration. `None`: an earlier release did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<String>,
    /// The version of the node's API server, if an unfinished upgrade has made it newer than that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrading_to: Option<String>,
}

impl BackupSummary {
    /// Whether its date cannot be right at this time. Such a backup never counts as the newest one, and never expires.
    pub fn is_from_the_future(&self, now_s: u64) -> bool {
        const CLOCKS_DIFFER_MAX_S: u64 = 3600;
        self.created_s > now_s + CLOCKS_DIFFER_MAX_S
    }

    /// Whether its values can be used in file names and dates. It comes from a host or a file.
    pub fn is_plausible(&self) -> bool {
        const YEAR_3000_S: u64 = 32_503_680_000;
        let hash = self.snapshot_sha256.as_bytes();
        hash.len() == 64 && hash.iter().all(u8::is_ascii_hexdigit) && self.created_s < YEAR_3000_S
    }
}
