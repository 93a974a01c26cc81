//! Archives in S3 or a compatible storage, under the same names and with the same records as in a [`Store`]. Memory use does not depend on their size.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write},
    num::NonZeroU16,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use object_store::{
    MultipartUpload, ObjectStore as _, ObjectStoreExt as _, aws::AmazonS3, path::Path as Key,
};
use quorate_aws::{AwsError, BucketPlace, Options, Retries};
use quorate_base::escape;
use quorate_plan::{ClusterName, spec::s3_url::S3Url};

use crate::{
    Hashed, Partial, has_room,
    store::{self, RECORD, Record, Store},
};

/// S3 accepts parts from 5 MiB on, and 10,000 of them.
const PART_BYTES: u64 = 8 << 20;

/// The time limit for one part, which takes a line of 50 kB/s.
const PART_WITHIN: Duration = Duration::from_secs(180);

/// A record has a few hundred bytes.
const RECORD_BYTES_MAX: u64 = 64 << 10;

const RECORDS_AT_ONCE: usize = 16;

/// Why a bucket could not be used.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// There are no credentials, or the server is unknown.
    #[error(transparent)]
    Aws(Box<AwsError>),
    /// The storage refused a request or did not respond. The text is escaped.
    #[error("{0}")]
    Storage(String),
    /// A file on this machine could not be read or written.
    #[error("cannot use `{}`", .0.display())]
    File(PathBuf, #[source] io::Error),
    /// An archive differs from its record.
    #[error("{0} is damaged: it does not match its recorded checksum")]
    Damaged(String),
}

impl From<object_store::Error> for BucketError {
    fn from(error: object_store::Error) -> Self {
        // The last cause has the server's message. The others repeat it after a long preamble.
        let causes =
            std::iter::successors(Some(&error as &dyn std::error::Error), |one| one.source());
        Self::Storage(escape::line(&causes.last().unwrap_or(&error).to_string()))
    }
}

fn unusable(path: &Path) -> impl Fn(io::Error) -> BucketError + '_ {
    |error| BucketError::File(path.to_owned(), error)
}

/// What a bucket has.
#[derive(Debug, Default)]
pub struct Listing {
    /// The archives, newest first.
    pub records: Vec<Record>,
    /// Records that the storage did not return, for example because they are in cold storage: each name with the reason, escaped.
    pub unreadable: Vec<String>,
}

/// The archives below a prefix. All other objects there are ignored.
#[derive(Debug)]
pub struct Bucket {
    objects: AmazonS3,
    prefix: Key,
    /// `None`: those of all clusters.
    cluster: Option<ClusterName>,
}

impl Bucket {
    /// Connects with the credentials that AWS's own tools would use here.
    ///
    /// # Errors
    /// [`BucketError::Aws`].
    pub async fn open(url: &S3Url, cluster: Option<&ClusterName>) -> Result<Self, BucketError> {
        let options = Options {
            retries: Retries {
                attempt_max: PART_WITHIN,
                ..Retries::default()
            },
            ..Options::of_process()
        };
        Self::open_with(url, cluster, options).await
    }

    /// Like [`Self::open`], with other credentials or limits.
    ///
    /// # Errors
    /// [`BucketError::Aws`].
    pub async fn open_with(
        url: &S3Url,
        cluster: Option<&ClusterName>,
        options: Options,
    ) -> Result<Self, BucketError> {
        let place = BucketPlace {
            name: &url.bucket,
            region: url.region.as_deref(),
            endpoint: url.endpoint.as_deref(),
        };
        let objects = Box::pin(quorate_aws::open_bucket(place, options)).await;
        Ok(Self {
            objects: objects.map_err(|error| BucketError::Aws(error.into()))?,
            prefix: url.prefix.as_str().into(),
            cluster: cluster.cloned(),
        })
    }

    /// The keys of an archive and of its record.
    fn keys(&self, record: &Record) -> [Key; 2] {
        let name = store::name(&record.summary);
        [name.clone(), name + RECORD].map(|name| self.prefix.clone().join(name))
    }

    /// Uploads an archive. It only appears if it is complete and has its checksum. This needs no permission to list, read or delete.
    ///
    /// # Errors
    /// If the file is damaged, or the storage fails.
    pub async fn upload(
        &self,
        archive: &Path,
        record: &Record,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), BucketError> {
        let [key, record_key] = self.keys(record);
        let mut upload = self.objects.put_multipart(&key).await?;
        if let Err(error) = send(&mut *upload, archive, record, progress).await {
            // The first error explains more. A lifecycle rule removes parts that stay.
            let _ = upload.abort().await;
            return Err(error);
        }
        let json = serde_json::to_vec_pretty(record).expect("a record is plain data");
        self.objects.put(&record_key, json.into()).await?;
        Ok(())
    }

    /// Reads all records.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn list(&self) -> Result<Listing, BucketError> {
        let found = self.objects.list_with_delimiter(Some(&self.prefix)).await?;
        let sizes: BTreeMap<Key, u64> = (found.objects.into_iter())
            .map(|object| (object.location, object.size))
            .collect();
        let start = self
            .cluster
            .as_ref()
            .map_or_else(String::new, |name| format!("{name}-"));
        let may_be_record = |(key, bytes): &(&Key, &u64)| {
            let name = key.filename().unwrap_or_default();
            name.starts_with(&start) && name.ends_with(RECORD) && **bytes <= RECORD_BYTES_MAX
        };
        let sizes = &sizes;
        let read = stream::iter(sizes.iter().filter(may_be_record)).map(|(key, _)| async move {
            let json = async { self.objects.get(key).await?.bytes().await }.await;
            let json = json.map_err(|error| {
                format!(
                    "{}: {}",
                    escape::line(key.as_ref()),
                    BucketError::from(error)
                )
            })?;
            let is_own = |record: &Record| {
                record.summary.is_plausible()
                    && self
                        .cluster
                        .as_ref()
                        .is_none_or(|name| *name == record.summary.cluster)
                    && {
                        let [archive, own] = self.keys(record);
                        own == *key && sizes.get(&archive) == Some(&record.bytes)
                    }
            };
            Ok::<_, String>(serde_json::from_slice(&json).ok().filter(is_own))
        });
        let mut listing = Listing::default();
        for one in read.buffered(RECORDS_AT_ONCE).collect::<Vec<_>>().await {
            match one {
                Ok(record) => listing.records.extend(record),
                Err(why) => listing.unreadable.push(why),
            }
        }
        listing
            .records
            .sort_by_key(|record| Reverse((record.summary.created_s, record.summary.revision)));
        Ok(listing)
    }

    /// Downloads an archive into a store.
    ///
    /// # Errors
    /// If it is damaged, or the storage or the disk fails. The store is unchanged then.
    pub async fn download(
        &self,
        record: &Record,
        store: &Store,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), BucketError> {
        let failed = unusable(&store.folder);
        let partial = Partial::create(&store.folder).map_err(&failed)?;
        has_room(partial.file(), record.bytes).map_err(&failed)?;
        let save = |part: &[u8]| {
            let mut file = partial.file();
            let saved = has_room(file, part.len() as u64).and_then(|()| file.write_all(part));
            saved.map_err(&failed)
        };
        if !self.read(record, save, progress).await? {
            return Err(BucketError::Damaged(store::name(&record.summary)));
        }
        partial.file().sync_all().map_err(&failed)?;
        store.add(partial.path(), record).map_err(&failed)
    }

    /// Reads an archive, and returns whether it has its checksum.
    async fn read(
        &self,
        record: &Record,
        save: impl Fn(&[u8]) -> Result<(), BucketError>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<bool, BucketError> {
        let [key, _] = self.keys(record);
        let mut hashed = Hashed::new(io::sink());
        for start in (0..record.bytes).step_by(PART_BYTES as usize) {
            let end = record.bytes.min(start + PART_BYTES);
            let part = self.objects.get_range(&key, start..end).await?;
            save(&part)?;
            hashed.write_all(&part).expect("a sink takes everything");
            progress(end);
        }
        Ok(hashed.sum() == (record.bytes, record.sha256.clone()))
    }

    /// Like [`Store::expired`], among the listed `records`. It reads those that it keeps, unless nothing could be deleted anyway.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn expired(
        &self,
        mut records: Vec<Record>,
        keep: NonZeroU16,
        now_s: u64,
    ) -> Result<Vec<Record>, BucketError> {
        records.retain(|record| !record.summary.is_from_the_future(now_s));
        let mut records = records.into_iter();
        let mut wanted = usize::from(keep.get());
        while wanted > 0 {
            if records.len() <= wanted {
                return Ok(Vec::new());
            }
            let record = records.next().expect("there are more than wanted");
            if self.read(&record, |_| Ok(()), &mut drop).await? {
                wanted -= 1;
            }
        }
        Ok(records.collect())
    }

    /// Deletes an archive and its record.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn delete(&self, record: &Record) -> Result<(), BucketError> {
        for key in self.keys(record) {
            self.objects.delete(&key).await?;
        }
        Ok(())
    }
}

/// Sends the parts of an archive, and completes the upload if they had the recorded checksum.
async fn send(
    upload: &mut dyn MultipartUpload,
    archive: &Path,
    record: &Record,
    progress: &mut dyn FnMut(u64),
) -> Result<(), BucketError> {
    let mut file = Hashed::new(File::open(archive).map_err(unusable(archive))?);
    let mut sent_bytes = 0;
    loop {
        let mut part = Vec::new();
        let read = (&mut file).take(PART_BYTES).read_to_end(&mut part);
        match read.map_err(unusable(archive))? {
            0 => break,
            bytes => sent_bytes += bytes as u64,
        }
        upload.put_part(part.into()).await?;
        progress(sent_bytes);
    }
    if file.sum() != (record.bytes, record.sha256.clone()) {
        return Err(BucketError::Damaged(archive.display().to_string()));
    }
    upload.complete().await?;
    Ok(())
}
