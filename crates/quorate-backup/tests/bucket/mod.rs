//! A bucket only shows complete archives, whatever happens to an upload. Retention keeps intact ones.

mod server;

use std::{fs, io::Write as _, num::NonZeroU16};

use hyper::Method;
use quorate_aws::{Options, StandIn};
use quorate_backup::{
    Hashed,
    bucket::{Bucket, BucketError},
    store::{self, Record, Store},
};
use serde_json::json;
use server::{Fault, Server, TOKEN};
use tempfile::TempDir;

/// Two parts.
const LARGE_BYTES: usize = (8 << 20) + 5;

struct Lab {
    server: Server,
    bucket: Bucket,
    folder: TempDir,
}

impl Lab {
    async fn new() -> Self {
        let server = Server::default();
        let options = Options {
            stand_in: Some(StandIn::new("http://s3.test", "id", "secret")),
            dial: server.dial(),
            ..Options::of_process()
        };
        let (url, cluster) = ("s3://backups/a/b".parse().unwrap(), "demo".parse().unwrap());
        Self {
            server,
            bucket: Bucket::open_with(&url, Some(&cluster), options)
                .await
                .unwrap(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Writes the archive that [`Self::upload`] sends.
    fn archive(&self, cluster: &str, hour: u8, bytes: usize) -> Record {
        let mut file = Hashed::new(fs::File::create(self.folder.path().join("archive")).unwrap());
        file.write_all(&vec![hour; bytes]).unwrap();
        let (bytes, sha256) = file.sum();
        serde_json::from_value(json!({
            "cluster": cluster, "node": "cp-1", "createdS": 1_800_000_000 + 3600 * u64::from(hour), "revision": 7, "keys": 3,
            "snapshotBytes": 4128, "snapshotSha256": "ab".repeat(32), "bytes": bytes, "sha256": sha256,
        }))
        .unwrap()
    }

    async fn upload(&self, record: &Record) -> Result<(), BucketError> {
        let archive = self.folder.path().join("archive");
        self.bucket.upload(&archive, record, &mut drop).await
    }

    async fn add(&self, cluster: &str, hour: u8) -> Record {
        let record = self.archive(cluster, hour, 100);
        self.upload(&record).await.unwrap();
        record
    }

    fn damage(&self, record: &Record) {
        let key = format!("a/b/{}", store::name(&record.summary));
        self.server.state().objects.get_mut(&key).unwrap()[0] ^= 1;
    }

    fn store(&self) -> Store {
        Store {
            folder: self.folder.path().join("fetched"),
            cluster: "demo".parse().unwrap(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_survives_temporary_faults_and_reads_nothing() {
    let lab = Lab::new().await;
    let record = lab.archive("demo", 1, LARGE_BYTES);
    lab.server.state().faults = vec![
        Fault::None,
        Fault::Disconnect,
        Fault::Hang,
        Fault::Refuse(503, "SlowDown"),
        Fault::None,
    ];
    lab.upload(&record).await.unwrap();
    let writes = |method: &Method| [Method::POST, Method::PUT].contains(method);
    assert!(lab.server.state().methods.iter().all(writes));

    assert_eq!(
        lab.bucket.list().await.unwrap().records,
        std::slice::from_ref(&record)
    );
    let store = lab.store();
    lab.bucket
        .download(&record, &store, &mut drop)
        .await
        .unwrap();
    assert!(fs::read(store.path(&record.summary)).unwrap() == vec![1; LARGE_BYTES]);
    assert_eq!(store.list().unwrap(), [record]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_upload_names_its_cause_and_leaves_nothing() {
    for (fault, cause) in [
        (Fault::Disconnect, "the connection to http://s3.test broke"),
        (Fault::Hang, "did not answer within"),
        (
            Fault::Refuse(403, "AccessDenied"),
            "403 Forbidden: AccessDenied: no",
        ),
        (Fault::Refuse(507, "StorageFull"), "StorageFull"),
    ] {
        let lab = Lab::new().await;
        let record = lab.archive("demo", 1, LARGE_BYTES);
        lab.server.state().faults = vec![Fault::None, fault];
        let error = lab.upload(&record).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert!(
            !error.contains(TOKEN) && !error.contains('\u{9b}'),
            "{error}"
        );
        let state = lab.server.state();
        assert!(
            state.objects.is_empty() && state.parts.is_empty(),
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn a_damaged_archive_is_neither_uploaded_nor_fetched() {
    let lab = Lab::new().await;
    let record = lab.archive("demo", 1, 100);
    lab.archive("demo", 2, 100);
    assert!(matches!(
        lab.upload(&record).await,
        Err(BucketError::Damaged(_))
    ));
    assert!(lab.server.state().objects.is_empty());

    let record = lab.add("demo", 1).await;
    lab.damage(&record);
    let store = lab.store();
    let fetched = lab.bucket.download(&record, &store, &mut drop).await;
    assert!(matches!(fetched, Err(BucketError::Damaged(_))));
    assert_eq!(fs::read_dir(store.folder).unwrap().count(), 0);
}

#[tokio::test]
async fn retention_keeps_intact_archives_and_everything_foreign() {
    let lab = Lab::new().await;
    lab.add("demo-2", 0).await;
    let junk = "a/b/demo-notes.json".to_owned();
    lab.server.state().objects.insert(junk, b"{".into());
    let (oldest, intact) = (lab.add("demo", 1).await, lab.add("demo", 2).await);
    let newest = lab.add("demo", 3).await;
    lab.damage(&newest);

    let future = lab.add("demo", 200).await;
    let all = lab.bucket.list().await.unwrap().records;
    let keep = |count| {
        lab.bucket.expired(
            all.clone(),
            NonZeroU16::new(count).unwrap(),
            newest.summary.created_s,
        )
    };
    assert_eq!(keep(2).await.unwrap(), []);
    assert_eq!(keep(1).await.unwrap(), std::slice::from_ref(&oldest));
    lab.bucket.delete(&oldest).await.unwrap();
    assert_eq!(
        lab.bucket.list().await.unwrap().records,
        [future, newest, intact]
    );
    assert_eq!(lab.server.state().objects.len(), 9);
}

#[tokio::test]
async fn an_archived_record_hides_no_other() {
    let lab = Lab::new().await;
    let (archived, readable) = (lab.add("demo", 1).await, lab.add("demo", 2).await);
    lab.server.state().archived = Some(store::name(&archived.summary));
    let listing = lab.bucket.list().await.unwrap();
    assert_eq!(
        (listing.records, listing.unreadable.len()),
        (vec![readable], 1)
    );
}
