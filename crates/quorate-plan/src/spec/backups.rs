//! Reads and checks the backup schedule in a cluster file.

use std::{num::NonZeroU16, ops::Range};

use super::{
    findings::Findings,
    raw::{At, Backups},
};
use crate::{primitives::diagnostic::Code, spec::schedule::BackupSchedule};

/// The schedule, in which the recipients may be missing.
pub(super) fn check(findings: &mut Findings<'_>, keys: Backups) -> BackupSchedule {
    let mut schedule = BackupSchedule::default();
    let mut wrong = |span: Range<usize>, message: &str, label: String| {
        findings
            .report(Code::BadBackupSchedule, span, message.to_owned())
            .label = label;
    };
    if let Some(At { value, span }) = keys.every_hours {
        match u8::try_from(value) {
            Ok(hours) if BackupSchedule::is_interval(hours) => schedule.every_hours = hours,
            _ => wrong(
                span,
                "the interval does not divide a day",
                "expected 1, 2, 3, 4, 6, 8, 12 or 24".into(),
            ),
        }
    }
    if let Some(At { value, span }) = keys.keep {
        match u16::try_from(value).ok().and_then(NonZeroU16::new) {
            Some(keep) if keep.get() <= BackupSchedule::KEEP_MAX => schedule.keep = keep,
            _ => wrong(
                span,
                "the number of backups to keep is out of range",
                format!("expected 1 to {}", BackupSchedule::KEEP_MAX),
            ),
        }
    }
    let list_span = keys.recipients.as_ref().map(|list| list.span.clone());
    for At { value, span } in keys.recipients.into_iter().flat_map(|list| list.value) {
        // The operator's machine verifies the checksum.
        match BackupSchedule::recipient(&value) {
            Some(recipient) => schedule.recipients.push(recipient),
            None => wrong(
                span,
                "this is not an age recipient",
                "expected a public key, `age1…`, `ssh-ed25519 …` or `ssh-rsa …`".into(),
            ),
        }
    }
    if let Some(span) = list_span.filter(|_| !BackupSchedule::fit_one_backup(&schedule.recipients))
    {
        wrong(
            span,
            "there are too many recipients",
            format!(
                "expected at most {}; an RSA key counts as 7",
                BackupSchedule::RECIPIENTS_MAX
            ),
        );
    }
    if let Some(At { value, span }) = keys.s3 {
        match value.parse() {
            Ok(url) => schedule.s3 = Some(url),
            Err(why) => wrong(span, "this is not the URL of a bucket", format!("{why}")),
        }
    }
    schedule
}
