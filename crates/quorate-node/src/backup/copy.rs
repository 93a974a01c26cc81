//! Copies of a scheduled backup. The node that has the turn sends its encrypted archive to the nodes that wait for the turn, which then take no backup
//! of their own. Start at [`Channel`].
//!
//! A node only listens while it waits. Both ends authenticate with their etcd peer certificates. The messages are, in order:
//!
//! | from | what |
//! |---|---|
//! | sender | an [`Offer`] as one line of JSON, then the archive |
//! | receiver | [`STORED`], once the archive is on its disk with the right checksum |
//! | sender | [`UPLOADED`], once the archive is in the bucket |

use std::{
    io::{self, Write as _},
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use quorate_backup::store::{Record, Store};
use quorate_base::utc;
use quorate_etcd::ClusterId;
use quorate_plan::spec::schedule::BackupSchedule;
use quorate_tls::Unusable;
use rustls_pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::partial::Partial;
use crate::{
    error::ActionError,
    kubernetes::clients::needed,
    system::{paths::Paths, shown},
};

const STORED: u8 = b'S';
const UPLOADED: u8 = b'U';

const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// The longest silence during a transfer. It includes the receiver's sync and its second read of the archive.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// After this time a receiver uploads the archive itself.
const UPLOAD_WITHIN: Duration = Duration::from_secs(1800);
/// A backup with a time in the future would displace all later ones, and hide that they are overdue.
const AHEAD_MAX_S: u64 = 600;
const OFFER_MAX_BYTES: u64 = 1 << 20;
const CHUNK_BYTES: usize = 256 << 10;

/// What sender and receiver must have in common.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Terms {
    /// Hosts from before a restore still have valid certificates, and may run again with their old data.
    pub(super) cluster_id: ClusterId,
    /// It has the recipients and the bucket.
    pub(super) schedule: BackupSchedule,
}

/// What precedes an archive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    pub(super) record: Record,
    pub(super) terms: Terms,
}

/// Why an archive was not copied.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Host(#[from] ActionError),
    #[error("etcd's peer certificate cannot be used")]
    Certificate(#[source] Unusable),
    #[error("{0}")]
    Rejected(&'static str),
}

/// This node's credentials for both directions.
pub(super) struct Channel {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

/// The connection to a node that has stored a copy.
pub(super) struct Receiver(client::TlsStream<TcpStream>);

/// A stored copy, with the connection to the node that took the backup.
pub(super) struct Received {
    pub(super) record: Record,
    sender: BufReader<server::TlsStream<TcpStream>>,
}

/// Listens on all addresses of this host.
pub(super) async fn listen(port: u16) -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await,
    }
}

impl Channel {
    pub(super) fn new(paths: &Paths) -> Result<Self, CopyError> {
        let read = |name| needed(paths.pki(name)).map_err(ActionError::from);
        let key = zeroize::Zeroizing::new(read("etcd/peer.key")?);
        Self::from_pem(&read("etcd/ca.crt")?, &read("etcd/peer.crt")?, &key)
            .map_err(CopyError::Certificate)
    }

    fn from_pem(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, Unusable> {
        let (server, client) = quorate_tls::peer(quorate_tls::roots(authority)?, certificate, key)?;
        Ok(Self {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
        })
    }

    /// Sends an archive of the store to a node. `host` is a name or an address in that node's peer certificate.
    pub(super) async fn send(
        &self,
        (host, port): (&str, u16),
        store: &Store,
        offer: &Offer,
    ) -> Result<Receiver, CopyError> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connect = async {
            let stream = TcpStream::connect((host, port)).await?;
            self.connector.connect(name, stream).await
        };
        let mut to = within(CONNECT_WITHIN, connect).await?;
        let mut line = serde_json::to_vec(offer).map_err(io::Error::other)?;
        line.push(b'\n');
        within(SILENCE_MAX, to.write_all(&line)).await?;
        let mut file = tokio::fs::File::open(store.path(&offer.record.summary)).await?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while let count @ 1.. = file.read(&mut chunk).await? {
            within(SILENCE_MAX, to.write_all(&chunk[..count])).await?;
        }
        within(SILENCE_MAX, to.flush()).await?;
        match within(SILENCE_MAX, to.read_u8()).await {
            Ok(STORED) => Ok(Receiver(to)),
            Ok(_) | Err(_) => Err(CopyError::Rejected("it has not stored the archive")),
        }
    }

    /// Accepts connections until one has delivered a backup on these terms. It can be cancelled at any point.
    pub(super) async fn receive(
        &self,
        listener: &TcpListener,
        store: &Store,
        own: &Terms,
        say: &dyn Fn(&str),
    ) -> io::Result<Received> {
        loop {
            let (stream, from) = listener.accept().await?;
            match self.receive_from(stream, store, own).await {
                Ok(received) => return Ok(received),
                Err(error) => {
                    let (from, why) = (from.ip().to_canonical(), shown::chain(&error));
                    say(&format!("no copy from {from}: {why}"));
                }
            }
        }
    }

    async fn receive_from(
        &self,
        stream: TcpStream,
        store: &Store,
        own: &Terms,
    ) -> Result<Received, CopyError> {
        let stream = within(CONNECT_WITHIN, self.acceptor.accept(stream)).await?;
        let mut sender = BufReader::with_capacity(CHUNK_BYTES, stream);
        let mut line = Vec::new();
        let mut limited = (&mut sender).take(OFFER_MAX_BYTES);
        within(SILENCE_MAX, limited.read_until(b'\n', &mut line)).await?;
        let offer: Offer = serde_json::from_slice(&line)
            .map_err(|_| CopyError::Rejected("it does not describe a backup"))?;
        offer.check(store, own).map_err(CopyError::Rejected)?;

        let record = offer.record;
        let mut partial = Partial::create(store, record.bytes)?;
        let (mut archive, mut file) = ((&mut sender).take(record.bytes), partial.writer());
        while let chunk @ [_, ..] = within(SILENCE_MAX, archive.fill_buf()).await? {
            file.write_all(chunk)?;
            let count = chunk.len();
            archive.consume(count);
        }
        drop(file);
        partial.add(&record).map_err(ActionError::from)?;
        let _the_copy_is_complete_anyway = tell(&mut sender, STORED).await;
        Ok(Received { record, sender })
    }
}

impl Offer {
    fn check(&self, store: &Store, own: &Terms) -> Result<(), &'static str> {
        let summary = &self.record.summary;
        if !summary.is_plausible() || summary.cluster != store.cluster {
            Err("it is not a backup of this cluster")
        } else if self.terms.cluster_id != own.cluster_id {
            Err("its node belongs to another etcd cluster, such as the one before a restore")
        } else if self.terms.schedule != own.schedule {
            Err("its node has another backup schedule")
        } else if summary.created_s > utc::now() + AHEAD_MAX_S {
            Err("its time is in the future")
        } else {
            Ok(())
        }
    }
}

impl Receiver {
    /// Tells the node that the archive is in the bucket.
    pub(super) async fn confirm_upload(mut self) {
        let _or_it_uploads_the_archive_again = tell(&mut self.0, UPLOADED).await;
    }
}

impl Received {
    /// Waits for the sender's upload. `false`: it has failed, or its result is unknown.
    pub(super) async fn is_uploaded(&mut self) -> bool {
        let answer = within(UPLOAD_WITHIN, self.sender.read_u8()).await;
        answer.is_ok_and(|byte| byte == UPLOADED)
    }
}

async fn tell(to: &mut (impl tokio::io::AsyncWrite + Unpin), message: u8) -> io::Result<()> {
    within(CONNECT_WITHIN, to.write_u8(message)).await?;
    within(CONNECT_WITHIN, to.flush()).await
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await?
}

#[cfg(test)]
mod tests;
