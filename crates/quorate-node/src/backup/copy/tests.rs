use std::{cell::RefCell, fs};

use quorate_backup::Hashed;
use quorate_plan::backup::BackupSummary;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use super::*;

/// A CA's certificate, and its signer.
type Authority = (String, Issuer<'static, KeyPair>);

fn authority() -> Authority {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "etcd-ca");
    let certificate = params.self_signed(&key).unwrap();
    (certificate.pem(), Issuer::new(params, key))
}

fn channel(trusted: &Authority, signer: &Authority) -> Channel {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &signer.1).unwrap().pem();
    let key = key.serialize_pem();
    Channel::from_pem(trusted.0.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap()
}

fn terms() -> Terms {
    Terms {
        cluster_id: "1".parse().unwrap(),
        schedule: BackupSchedule {
            recipients: vec!["age1own".to_owned()],
            ..BackupSchedule::default()
        },
    }
}

/// Two nodes. The first has an archive of several chunks.
struct Pair {
    authority: Authority,
    from: Store,
    to: Store,
    offer: Offer,
    said: RefCell<Vec<String>>,
    _folder: TempDir,
}

impl Pair {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let store = |name| Store {
            folder: folder.path().join(name),
            cluster: "demo".parse().unwrap(),
        };
        let (from, to) = (store("from"), store("to"));
        let content: Vec<u8> = (0..3 * CHUNK_BYTES + 7)
            .map(|at| (at % 251) as u8)
            .collect();
        let mut partial = Partial::create(&from, 1).unwrap();
        let mut file = Hashed::new(partial.writer());
        file.write_all(&content).unwrap();
        let (bytes, sha256) = file.sum();
        let summary = BackupSummary {
            recipients: Vec::new(),
            kubernetes: None,
            upgrading_to: None,
            cluster: from.cluster.clone(),
            node: "cp-1".parse().unwrap(),
            created_s: utc::now(),
            revision: 7,
            keys: 3,
            snapshot_bytes: 4096,
            snapshot_sha256: "ab".repeat(32),
        };
        let record = Record {
            summary,
            bytes,
            sha256,
        };
        partial.add(&record).unwrap();
        Self {
            authority: authority(),
            from,
            to,
            offer: Offer {
                record,
                terms: terms(),
            },
            said: RefCell::default(),
            _folder: folder,
        }
    }

    fn member(&self) -> Channel {
        channel(&self.authority, &self.authority)
    }

    /// Both ends of a stored copy.
    async fn copy(&self, sender: &Channel, receiver: &Channel) -> Option<(Receiver, Received)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = ("127.0.0.1", listener.local_addr().unwrap().port());
        let receive = async {
            let stream = listener.accept().await.unwrap().0;
            let own = terms();
            let received = receiver.receive_from(stream, &self.to, &own).await;
            received.map_err(|error| self.said.borrow_mut().push(shown::chain(&error)))
        };
        let (sent, received) = tokio::join!(sender.send(place, &self.from, &self.offer), receive);
        assert_eq!(sent.is_ok(), received.is_ok(), "both ends agree");
        sent.ok().zip(received.ok())
    }

    async fn is_rejected(&self, sender: &Channel, receiver: &Channel, why: &str) {
        assert!(self.copy(sender, receiver).await.is_none(), "{why}");
        let said = self.said.take().concat();
        assert!(said.contains(why), "{said}");
        let files = fs::read_dir(&self.to.folder).map_or(0, Iterator::count);
        assert_eq!(files, 0, "no file is left");
    }
}

#[tokio::test]
async fn a_copy_equals_the_archive_and_its_upload_is_confirmed_or_left_to_the_receiver() {
    for uploaded in [true, false] {
        let pair = Pair::new();
        let (receiver, mut received) = pair.copy(&pair.member(), &pair.member()).await.unwrap();
        assert_eq!(pair.to.list().unwrap(), pair.from.list().unwrap());
        let content = |store: &Store| fs::read(store.path(&received.record.summary)).unwrap();
        assert!(content(&pair.to) == content(&pair.from));
        match uploaded {
            true => receiver.confirm_upload().await,
            false => drop(receiver),
        }
        assert_eq!(received.is_uploaded().await, uploaded);
    }
}

#[tokio::test]
async fn both_ends_need_a_certificate_of_the_cluster() {
    let pair = Pair::new();
    let stranger = channel(&pair.authority, &authority());
    pair.is_rejected(&stranger, &pair.member(), "invalid peer certificate")
        .await;
    pair.is_rejected(&pair.member(), &stranger, "alert").await;
}

#[tokio::test]
async fn a_damaged_or_unfit_backup_is_not_stored() {
    type Change = fn(&mut Pair);
    let changes: [(Change, &str); 6] = [
        (|pair| pair.offer.record.sha256 = "0".repeat(64), "checksum"),
        (
            |pair| pair.offer.terms.schedule.recipients.clear(),
            "another backup schedule",
        ),
        (
            |pair| pair.offer.terms.schedule.s3 = Some("s3://other".parse().unwrap()),
            "another backup schedule",
        ),
        (
            |pair| pair.offer.terms.cluster_id = "2".parse().unwrap(),
            "another etcd cluster",
        ),
        (|pair| pair.offer.record.bytes = 1 << 50, "MiB free"),
        (
            |pair| pair.to.cluster = "other".parse().unwrap(),
            "not a backup of this cluster",
        ),
    ];
    for (change, why) in changes {
        let mut pair = Pair::new();
        change(&mut pair);
        pair.is_rejected(&pair.member(), &pair.member(), why).await;
    }
    let mut pair = Pair::new();
    pair.offer.record.summary.created_s += 3600;
    let checked = pair.offer.check(&pair.to, &pair.offer.terms);
    assert_eq!(checked, Err("its time is in the future"));
}

#[tokio::test]
async fn a_sender_that_dies_leaves_no_file_and_the_next_one_is_accepted() {
    let pair = Pair::new();
    let (sender, receiver) = (pair.member(), pair.member());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let place = ("127.0.0.1", listener.local_addr().unwrap().port());
    let send = async {
        let stream = TcpStream::connect(place).await.unwrap();
        let connect = sender
            .connector
            .connect(place.0.try_into().unwrap(), stream);
        let mut to = connect.await.unwrap();
        let start = format!("{}\nthe first bytes", serde_json::json!(pair.offer));
        to.write_all(start.as_bytes()).await.unwrap();
        to.shutdown().await.unwrap();
        assert!(to.read_u8().await.is_err(), "nothing is confirmed");
        assert_eq!(fs::read_dir(&pair.to.folder).unwrap().count(), 0);
        sender.send(place, &pair.from, &pair.offer).await.unwrap()
    };
    let say = |line: &str| pair.said.borrow_mut().push(line.to_owned());
    let receive = receiver.receive(&listener, &pair.to, &pair.offer.terms, &say);
    let (_, received) = tokio::join!(send, receive);
    assert_eq!(pair.to.list().unwrap(), [received.unwrap().record]);
    assert!(
        pair.said
            .take()
            .concat()
            .starts_with("no copy from 127.0.0.1: ")
    );
}
