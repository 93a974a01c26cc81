//! Reads Kubernetes' objects from etcd without an API server. Start at [`Objects::new`].

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use prost::Message;
use quorate_etcd::{Client, KeyValue};
use quorate_plan::{NodeName, control_plane::pods::API_SERVER, observation::Manifest};
use serde_json::Value;
use zeroize::Zeroizing;

use super::{
    files::encryption_keys,
    programs::DATABASE_WITHIN,
    secrets::{self, MAGIC},
};
use crate::{
    error::ActionError,
    kubernetes::clients::flag_of,
    system::durable::{self, FileError},
};

// The used fields of Kubernetes' protobuf messages.
#[derive(Message)]
struct Envelope {
    #[prost(bytes, tag = "2")]
    object: Vec<u8>,
}

#[derive(Message)]
pub(super) struct ConfigMap {
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) data: BTreeMap<String, String>,
}

#[derive(Message)]
struct Node {
    #[prost(message, optional, tag = "3")]
    status: Option<NodeStatus>,
}

#[derive(Message)]
struct NodeStatus {
    #[prost(message, repeated, tag = "5")]
    addresses: Vec<NodeAddress>,
}

#[derive(Message)]
struct NodeAddress {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    address: String,
}

/// The objects in a restored snapshot.
pub(super) struct Objects<'a> {
    pub(super) etcd: &'a Client,
    prefix: &'a str,
    /// The encryption keys in the backup, with their providers.
    pub(super) keys: Vec<(String, Value)>,
}

impl<'a> Objects<'a> {
    /// Takes the keys from those of `files` that are encryption configurations.
    pub(super) fn new(
        etcd: &'a Client,
        manifests: &'a BTreeMap<String, Manifest>,
        files: &BTreeMap<String, PathBuf>,
    ) -> Result<Self, FileError> {
        let mut keys = Vec::new();
        for file in files.values() {
            keys.extend(encryption_keys(&Zeroizing::new(
                durable::read(file)?.unwrap_or_default(),
            )));
        }
        let prefix = flag_of(manifests, API_SERVER, "etcd-prefix").unwrap_or("/registry");
        Ok(Self { etcd, prefix, keys })
    }

    /// etcd's key for `RESOURCE/NAMESPACE/NAME`.
    pub(super) fn key(&self, object: &str) -> String {
        format!("/{}/{object}", self.prefix.trim_matches('/'))
    }

    pub(super) async fn get(&self, object: &str) -> Result<Option<KeyValue>, ActionError> {
        let stored = self
            .etcd
            .get(self.key(object).as_bytes(), DATABASE_WITHIN)
            .await;
        stored.map_err(ActionError::etcd("reading a restored object"))
    }

    /// `None`: no key of the backup decrypts it.
    pub(super) fn decode<T: Message + Default>(&self, stored: &KeyValue) -> Option<T> {
        let decrypted = secrets::decrypt(&stored.key, &stored.value, &self.keys);
        let plain = decrypted.as_deref().unwrap_or(&stored.value);
        T::decode(&Envelope::decode(plain.strip_prefix(MAGIC)?).ok()?.object[..]).ok()
    }

    /// The internal addresses of all readable Nodes. They are read one by one, because a large cluster has many megabytes of them.
    pub(super) async fn nodes(&self) -> Result<BTreeMap<NodeName, IpAddr>, ActionError> {
        let (prefix, mut found) = (self.key("minions/"), BTreeMap::new());
        let keys = self.etcd.keys(prefix.as_bytes(), DATABASE_WITHIN).await;
        for key in keys.map_err(ActionError::etcd("listing the restored Nodes"))? {
            let name = String::from_utf8_lossy(&key[prefix.len()..]);
            let address = self
                .get(&format!("minions/{name}"))
                .await?
                .and_then(|stored| {
                    let all = self.decode::<Node>(&stored)?.status?.addresses;
                    all.iter()
                        .filter(|one| one.kind == "InternalIP")
                        .filter_map(|one| one.address.parse::<IpAddr>().ok())
                        .min_by_key(IpAddr::is_ipv6)
                });
            found.extend(name.parse::<NodeName>().ok().zip(address));
        }
        Ok(found)
    }
}
