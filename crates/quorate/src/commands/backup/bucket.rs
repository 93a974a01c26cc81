//! The option `--s3` of the backup commands, and transfers with their progress and errors.

use std::time::{Duration, Instant};

use clap::{Args, builder::TypedValueParser};
use quorate_backup::{
    bucket::{Bucket, BucketError, Listing},
    store::{self, Record, Store},
};
use quorate_plan::{ClusterName, spec::s3_url::S3Url};

use crate::{
    console::Console,
    exit::Exit,
    failure::Failure,
    show::{counted, size},
};

/// Parses a URL. Unlike clap's own errors, its errors do not repeat the value, which may contain a key by mistake.
#[derive(Clone, Copy, Debug)]
pub(super) struct UrlParser;

impl TypedValueParser for UrlParser {
    type Value = S3Url;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &std::ffi::OsStr,
    ) -> Result<S3Url, clap::Error> {
        value.to_string_lossy().parse().map_err(|why| {
            let message = format!("invalid value for '--s3 <URL>': {why}\n");
            clap::Error::raw(clap::error::ErrorKind::ValueValidation, message)
        })
    }
}

/// A bucket with backups.
#[derive(Debug, Args)]
pub(super) struct BucketArgument {
    /// A bucket: `s3://BUCKET/PREFIX`, with `?region=REGION` and `&endpoint=URL` if needed. Credentials come from the same places as for AWS's own tools.
    #[arg(id = "s3", long = "s3", value_name = "URL", value_parser = UrlParser)]
    pub(super) url: Option<S3Url>,
}

/// A connection to that bucket.
pub(super) struct Remote {
    pub(super) url: S3Url,
    bucket: Bucket,
}

impl BucketArgument {
    /// Finds the credentials. `None`: there is no such option.
    pub(super) async fn open(&self, cluster: &ClusterName) -> Result<Option<Remote>, Failure> {
        let Some(url) = &self.url else {
            return Ok(None);
        };
        Remote::open(url, Some(cluster)).await.map(Some)
    }
}

impl Remote {
    /// Without a `cluster`, it shows the backups of all.
    pub(super) async fn open(url: &S3Url, cluster: Option<&ClusterName>) -> Result<Self, Failure> {
        let bucket = Bucket::open(url, cluster).await;
        Ok(Self {
            url: url.clone(),
            bucket: bucket.map_err(failed("use", url))?,
        })
    }

    /// Warns about records that cannot be read.
    pub(super) async fn list(&self, console: &mut Console) -> Result<Listing, Failure> {
        let listing = self
            .bucket
            .list()
            .await
            .map_err(failed("list", &self.url))?;
        if let Some(first) = listing.unreadable.first() {
            console.warn(format!(
                "skipped {} that could not be read, such as {first}",
                counted(listing.unreadable.len(), "record")
            ));
        }
        Ok(listing)
    }

    pub(super) async fn upload(
        &self,
        record: &Record,
        store: &Store,
        console: &mut Console,
    ) -> Result<(), Failure> {
        let (archive, interrupts) = (store.path(&record.summary), console.interrupts()?);
        let mut progress = progress("uploaded", record, console);
        let upload = self.bucket.upload(&archive, record, &mut progress);
        let uploaded = interrupts.interruptible(Box::pin(upload)).await?;
        uploaded.map_err(|error| {
            let saved = format!("the backup is saved in `{}`", archive.display());
            failed("upload to", &self.url)(error).hint(saved)
        })?;
        console.say(format!("Uploaded it to {}", self.url));
        Ok(())
    }

    pub(super) async fn download(
        &self,
        record: &Record,
        store: &Store,
        console: &mut Console,
    ) -> Result<Record, Failure> {
        let interrupts = console.interrupts()?;
        let mut progress = progress("downloaded", record, console);
        let download = self.bucket.download(record, store, &mut progress);
        let downloaded = interrupts.interruptible(Box::pin(download)).await?;
        downloaded.map_err(failed("download from", &self.url))?;
        Ok(record.clone())
    }

    /// Deletes expired backups unless `plan_only`, prints their names, and returns their number.
    pub(super) async fn prune(
        &self,
        keep: std::num::NonZeroU16,
        now_s: u64,
        plan_only: bool,
        console: &mut Console,
    ) -> Result<usize, Failure> {
        let records = self.list(console).await?.records;
        let expired = Box::pin(self.bucket.expired(records, keep, now_s)).await;
        let expired = expired.map_err(failed("read", &self.url))?;
        for record in &expired {
            if !plan_only {
                let deleted = self.bucket.delete(record).await;
                deleted.map_err(failed("delete in", &self.url))?;
            }
            console.line(store::name(&record.summary))?;
        }
        Ok(expired.len())
    }
}

/// Reports the bytes of a transfer every few seconds.
fn progress(verb: &'static str, record: &Record, console: &Console) -> impl FnMut(u64) + use<> {
    let (voice, all, mut reported) = (console.voice(), size(record.bytes), Instant::now());
    move |bytes| {
        if reported.elapsed() >= Duration::from_secs(2) {
            reported = Instant::now();
            voice.say(format!("{verb} {} of {all}", size(bytes)));
        }
    }
}

fn failed(doing: &str, url: &S3Url) -> impl Fn(BucketError) -> Failure + use<> {
    let message = format!("could not {doing} {url}");
    move |error| {
        let exit = match error {
            BucketError::Aws(_) => Exit::Usage,
            BucketError::Storage(_) => Exit::StepFailed,
            BucketError::File(..) | BucketError::Damaged(_) => Exit::Unexpected,
        };
        Failure::doing(exit, &message, &error)
    }
}
