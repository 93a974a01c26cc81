//! Reads and writes keys. Has only what Quorate needs.

use std::time::Duration;

use crate::wire;
use crate::{Client, EtcdError};

/// One key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision that last modified it.
    pub mod_revision: i64,
    /// How often it was written since its creation, starting at 1.
    pub version: i64,
}

/// The result of [`Client::get_prefix`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entries {
    /// The entries, sorted by key.
    pub entries: Vec<KeyValue>,
    /// The number of keys with the prefix, regardless of the limit.
    pub count: u64,
    /// Whether the limit cut off the result.
    pub more: bool,
    /// The store's revision at the time of the read.
    pub revision: i64,
}

impl From<wire::KeyValue> for KeyValue {
    fn from(kv: wire::KeyValue) -> Self {
        KeyValue {
            key: kv.key,
            value: kv.value,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
        }
    }
}

/// The end of the range of all keys with `prefix`: the prefix up to its last byte below 0xff, with that byte incremented. If there is no such byte, a
/// zero byte, which means "no end".
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// etcd has no empty key. The range of all keys starts at the zero byte.
fn prefix_start(prefix: &[u8]) -> Vec<u8> {
    if prefix.is_empty() {
        vec![0]
    } else {
        prefix.to_vec()
    }
}

impl Client {
    /// Reads a key's value, as agreed on by a quorum.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn get(&self, key: &[u8], within: Duration) -> Result<Option<KeyValue>, EtcdError> {
        let request = wire::RangeRequest {
            key: key.to_vec(),
            ..Default::default()
        };
        let answer = self.range(request, within).await?;
        Ok(answer.kvs.into_iter().next().map(KeyValue::from))
    }

    /// Reads a key's value from this member alone. It may be outdated. Works without a quorum and on a learner.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn get_local(
        &self,
        key: &[u8],
        within: Duration,
    ) -> Result<Option<KeyValue>, EtcdError> {
        let request = wire::RangeRequest {
            key: key.to_vec(),
            serializable: true,
            ..Default::default()
        };
        let answer = self.range(request, within).await?;
        Ok(answer.kvs.into_iter().next().map(KeyValue::from))
    }

    /// Reads the first `limit` keys that start with `prefix`, sorted by key, as agreed on by a quorum. An empty prefix matches every key.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn get_prefix(
        &self,
        prefix: &[u8],
        limit: u32,
        within: Duration,
    ) -> Result<Entries, EtcdError> {
        let request = wire::RangeRequest {
            key: prefix_start(prefix),
            range_end: prefix_end(prefix),
            limit: i64::from(limit),
            ..Default::default()
        };
        let answer = self.range(request, within).await?;
        Ok(Entries {
            entries: answer.kvs.into_iter().map(KeyValue::from).collect(),
            count: u64::try_from(answer.count).unwrap_or_default(),
            more: answer.more,
            revision: answer.header.map_or(0, |h| h.revision),
        })
    }

    /// Lists the keys that start with `prefix`, without their values.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn keys(&self, prefix: &[u8], within: Duration) -> Result<Vec<Vec<u8>>, EtcdError> {
        let request = wire::RangeRequest {
            key: prefix_start(prefix),
            range_end: prefix_end(prefix),
            keys_only: true,
            ..Default::default()
        };
        Ok(self
            .range(request, within)
            .await?
            .kvs
            .into_iter()
            .map(|entry| entry.key)
            .collect())
    }

    /// Passes every key that starts with `prefix` to `visit`, with its value. Only a few values are in memory at a time. Each is at least as new as
    /// what a quorum had agreed on when the call began. `within` is the time limit for one request.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn scan(
        &self,
        prefix: &[u8],
        within: Duration,
        mut visit: impl FnMut(KeyValue),
    ) -> Result<(), EtcdError> {
        // etcd counts the whole range of each request, so values are read in short ranges.
        const KEYS: i64 = 10_000;
        // The largest values that etcd accepts fit into one response.
        const VALUES: usize = 20;
        let mut start = prefix_start(prefix);
        loop {
            let request = wire::RangeRequest {
                key: start.clone(),
                range_end: prefix_end(prefix),
                limit: KEYS,
                keys_only: true,
                ..Default::default()
            };
            let page = self.range(request, within).await?;
            for chunk in page.kvs.chunks(VALUES) {
                let end = [chunk[chunk.len() - 1].key.as_slice(), &[0]].concat();
                let request = wire::RangeRequest {
                    key: std::mem::replace(&mut start, end.clone()),
                    range_end: end,
                    serializable: true,
                    ..Default::default()
                };
                let values = self.range(request, within).await?.kvs;
                values.into_iter().map(KeyValue::from).for_each(&mut visit);
            }
            if !page.more {
                return Ok(());
            }
        }
    }

    /// Counts the keys that this member had at a revision. Works without a quorum.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn count_local(&self, revision: i64, within: Duration) -> Result<u64, EtcdError> {
        let request = wire::RangeRequest {
            key: prefix_start(b""),
            range_end: prefix_end(b""),
            limit: 1,
            revision,
            serializable: true,
            keys_only: true,
        };
        let answer = self.range(request, within).await?;
        Ok(u64::try_from(answer.count).unwrap_or_default())
    }

    /// Writes a key and returns the new revision.
    ///
    /// # Errors
    /// See [`EtcdError`]. The change may have taken effect all the same.
    pub async fn put(&self, key: &[u8], value: &[u8], within: Duration) -> Result<i64, EtcdError> {
        const CALL: &str = "/etcdserverpb.KV/Put";
        let answer: wire::HeaderOnly = self
            .unary(
                CALL,
                wire::PutRequest {
                    key: key.to_vec(),
                    value: value.to_vec(),
                    lease: 0,
                },
                within,
            )
            .await?;
        answer
            .header
            .map(|h| h.revision)
            .ok_or_else(|| self.malformed(CALL, "it has no header"))
    }

    /// Deletes a key and returns whether it existed.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn delete(&self, key: &[u8], within: Duration) -> Result<bool, EtcdError> {
        let request = wire::DeleteRangeRequest {
            key: key.to_vec(),
            range_end: Vec::new(),
        };
        Ok(self.delete_range(request, within).await? > 0)
    }

    /// Deletes all keys that start with `prefix` and returns their number.
    ///
    /// # Errors
    /// See [`EtcdError`].
    ///
    /// # Panics
    /// If the prefix is empty: that would delete the whole store, which is never intended.
    pub async fn delete_prefix(&self, prefix: &[u8], within: Duration) -> Result<u64, EtcdError> {
        assert!(
            !prefix.is_empty(),
            "delete_prefix with an empty prefix would delete every key"
        );
        let request = wire::DeleteRangeRequest {
            key: prefix.to_vec(),
            range_end: prefix_end(prefix),
        };
        self.delete_range(request, within).await
    }

    async fn range(
        &self,
        request: wire::RangeRequest,
        within: Duration,
    ) -> Result<wire::RangeResponse, EtcdError> {
        self.unary("/etcdserverpb.KV/Range", request, within).await
    }

    async fn delete_range(
        &self,
        request: wire::DeleteRangeRequest,
        within: Duration,
    ) -> Result<u64, EtcdError> {
        let answer: wire::DeleteRangeResponse = self
            .unary("/etcdserverpb.KV/DeleteRange", request, within)
            .await?;
        Ok(u64::try_from(answer.deleted).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_the_next_key_without_it() {
        for (prefix, end) in [
            (&b"/registry/"[..], &b"/registry0"[..]),
            (b"a\xff", b"b"),
            (b"\xff\xff", b"\0"),
            (b"", b"\0"),
        ] {
            assert_eq!(prefix_end(prefix), end, "prefix {prefix:?}");
        }
    }
}
