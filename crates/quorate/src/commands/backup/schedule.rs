//! `quorate backup schedule`.

use std::num::NonZeroU16;

use clap::Args;
use quorate_exec::observe;
use quorate_plan::{
    Goal, Intent,
    spec::{s3_url::S3Url, schedule::BackupSchedule},
};

use super::{
    bucket::UrlParser,
    recipients::{self, RecipientArgument},
};
use crate::{commands::verb, console::Console, failure::Failure, reach::Reach};

/// The schedule.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The interval: 1h, 2h, 3h, 4h, 6h, 8h, 12h or 24h. Default: 12h.
    #[arg(long, value_name = "HOURS", value_parser = hours)]
    every: Option<u8>,
    /// How many backups each node keeps, up to 200. Default: 5.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(BackupSchedule::KEEP_MAX)))]
    keep: Option<u16>,
    #[command(flatten)]
    recipients: RecipientArgument,
    /// Encrypt for this machine's key from now on, and for no other except those of --recipient. Quorate creates it if there is none.
    #[arg(long)]
    own_key: bool,
    /// The nodes also upload each backup to this bucket: `s3://BUCKET/PREFIX`, with `?region=REGION` and `&endpoint=URL` if needed. They use their
    /// instance role, or root's default AWS profile.
    #[arg(long, value_name = "URL", value_parser = UrlParser)]
    s3: Option<S3Url>,
    /// End the uploads. The backups stay in the bucket.
    #[arg(long, conflicts_with = "s3")]
    no_s3: bool,
    /// Remove the schedule. The backups stay on the nodes.
    #[arg(long, conflicts_with_all = ["every", "keep", "recipient", "own_key", "s3", "no_s3"])]
    off: bool,
    #[command(flatten)]
    verb: verb::VerbArguments,
}

impl Arguments {
    fn changes(&self) -> bool {
        let has_value = self.every.is_some() || self.keep.is_some() || self.s3.is_some();
        has_value || self.no_s3 || self.off
    }

    /// The current schedule with the options, except the recipients.
    fn applied_to(&self, current: Option<&BackupSchedule>) -> BackupSchedule {
        let current = current.cloned().unwrap_or_default();
        BackupSchedule {
            every_hours: self.every.unwrap_or(current.every_hours),
            keep: self.keep.and_then(NonZeroU16::new).unwrap_or(current.keep),
            s3: self.s3.clone().or(current.s3).filter(|_| !self.no_s3),
            recipients: current.recipients,
        }
    }
}

fn hours(text: &str) -> Result<u8, &'static str> {
    let hours = quorate_base::duration::count(text, std::time::Duration::from_secs(3600));
    hours
        .and_then(|hours| u8::try_from(hours).ok())
        .filter(|hours| BackupSchedule::is_interval(*hours))
        .ok_or("expected 1h, 2h, 3h, 4h, 6h, 8h, 12h or 24h")
}

pub(super) async fn run(
    arguments: &Arguments,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<(), Failure> {
    let verb = &arguments.verb;
    verb.check("backup schedule", console)?;
    let cluster = reach.cluster_file(&verb.file.file, console)?;
    cluster.say_version_warning(console);
    let named = arguments.recipients.named()?;
    let changes_key = arguments.own_key || !named.is_empty();
    if (cluster.spec.backups.is_some() && arguments.changes())
        || (changes_key && !cluster.file_recipients().is_empty())
    {
        return Err(Failure::usage("the cluster file sets the backup schedule").hint(
            "change `backups` there and run `quorate apply`, or remove that key to use these options",
        ));
    }
    let mut intent = cluster.intent_for_looking()?;
    let world = reach.world(&cluster, &intent).await?;
    let mut schedule = None;
    if !arguments.off {
        let seen = observe(&world, &intent).await;
        let current = seen.backup_schedule(&intent.spec);
        let wanted = cluster.spec.backups.clone();
        let mut wanted = wanted.unwrap_or_else(|| arguments.applied_to(current));
        if changes_key {
            wanted.recipients = named;
        }
        if arguments.own_key || wanted.with_recipients(current, &[]).is_none() {
            wanted
                .recipients
                .extend(recipients::own(&cluster, verb.plan_only, console)?);
            intent.own_recipients.clone_from(&wanted.recipients);
        }
        schedule = wanted.with_recipients(current, &[]);
    }
    let intent = Intent {
        goal: Goal::ScheduleBackups { schedule },
        ..intent
    };
    verb::run(verb, &cluster, &intent, &world, console, reach).await
}
