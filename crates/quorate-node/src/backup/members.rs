//! Reads etcd's members from its database file. A member that has started without a quorum answers no client, and `--force-new-cluster` removes the
//! others before it does. Start at [`read`].
//!
//! The file is a B+ tree of bbolt, format 2. Its root has one entry for each bucket, and etcd keeps each member as JSON in the bucket `members`.

use std::{collections::BTreeMap, fs::File, os::unix::fs::FileExt as _, path::Path};

use quorate_plan::{NodeName, backup::StoredMember};
use serde::Deserialize;

use crate::system::durable::FileError;

/// The size of a page's header, of each element after it, and of a bucket's header.
const HEADER: usize = 16;

/// How the content of a meta page begins: the magic number and the format.
const MAGIC: [u8; 8] = [0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0];

const BRANCH: usize = 1;
const LEAF: usize = 2;

/// Limits for a damaged file. The two buckets have a few pages.
const PAGES_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
struct Member {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
}

/// The members in a snapshot, or in a database that no process changes. Never empty.
pub(super) fn read(database: &Path) -> Result<BTreeMap<NodeName, StoredMember>, FileError> {
    let file = File::open(database).map_err(FileError::new("read", database))?;
    members(&file)
        .filter(|members| !members.is_empty())
        .ok_or_else(|| FileError::senseless(database, "its list of etcd's members is damaged"))
}

fn members(file: &File) -> Option<BTreeMap<NodeName, StoredMember>> {
    let (tree, root) = Tree::open(file)?;
    let bucket = tree.entries(tree.page(root)?)?.remove(&b"members"[..])?;
    let page = match number(&bucket, 0, 8)? {
        // A small bucket follows its header.
        0 => bucket.get(HEADER..)?.to_vec(),
        id => tree.page(id)?,
    };
    let mut found = BTreeMap::new();
    for json in tree.entries(page)?.values() {
        let Member {
            id,
            name,
            peer_urls,
            is_learner,
        } = serde_json::from_slice(json).ok()?;
        let name = name.parse().ok().filter(|name| !found.contains_key(name));
        let address = |url: &String| {
            url.parse::<http::Uri>()
                .ok()?
                .host()?
                .trim_matches(['[', ']'])
                .parse()
                .ok()
        };
        found.insert(
            name.or_else(|| format!("member-{id:x}").parse().ok())?,
            StoredMember {
                address: peer_urls.iter().find_map(address),
                is_learner,
            },
        );
    }
    Some(found)
}

struct Tree<'a> {
    file: &'a File,
    page_bytes: usize,
}

impl<'a> Tree<'a> {
    /// Returns the root's page too. The first two pages describe the last two transactions, and a power loss may have torn one of them.
    fn open(file: &'a File) -> Option<(Self, usize)> {
        let meta = |at: usize| {
            let meta = bytes(file, at + HEADER, 64)?;
            let (fields, checksum) = meta.split_at(56);
            let fnv = fields.iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
                (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
            });
            let (page_bytes, root, transaction) = (
                number(fields, 8, 4)?,
                number(fields, 16, 8)?,
                number(fields, 48, 8)?,
            );
            (fields.starts_with(&MAGIC)
                && checksum == fnv.to_le_bytes()
                && [0, page_bytes].contains(&at))
            .then_some((transaction, page_bytes, root))
        };
        let (_, page_bytes, root) = [0, 4 << 10, 16 << 10, 64 << 10]
            .into_iter()
            .filter_map(meta)
            .max()?;
        Some((Self { file, page_bytes }, root))
    }

    /// A page with those that continue it.
    fn page(&self, id: usize) -> Option<Vec<u8>> {
        let at = id.checked_mul(self.page_bytes)?;
        let overflow = number(&bytes(self.file, at, HEADER)?, 12, 4)?;
        bytes(
            self.file,
            at,
            (overflow + 1)
                .checked_mul(self.page_bytes)
                .filter(|length| *length <= PAGE_BYTES_MAX)?,
        )
    }

    /// All keys and values below a page.
    fn entries(&self, top: Vec<u8>) -> Option<BTreeMap<Vec<u8>, Vec<u8>>> {
        let (mut open, mut found, mut pages_left) = (vec![top], BTreeMap::new(), PAGES_MAX);
        while let Some(page) = open.pop() {
            for index in 1..=number(&page, 10, 2)? {
                let element = page.get(index * HEADER..)?;
                match number(&page, 8, 2)? {
                    BRANCH => {
                        pages_left = pages_left.checked_sub(1)?;
                        open.push(self.page(number(element, 8, 8)?)?);
                    }
                    LEAF => {
                        let (key, rest) = element
                            .get(number(element, 4, 4)?..)?
                            .split_at_checked(number(element, 8, 4)?)?;
                        found.insert(key.to_vec(), rest.get(..number(element, 12, 4)?)?.to_vec());
                    }
                    _ => return None,
                }
            }
        }
        Some(found)
    }
}

fn bytes(file: &File, at: usize, length: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, at as u64).ok()?;
    Some(bytes)
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    Some(
        bytes
            .get(at..at + length)?
            .iter()
            .rfold(0, |sum, byte| sum << 8 | usize::from(*byte)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{backup::snapshot, lab::Lab};

    /// The bucket is inline at first, then one page, then a tree.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_members_of_a_real_database_are_read() {
        let Some(mut lab) = Lab::new() else { return };
        lab.bootstrap(
            &[1],
            &["--max-learners=99", "--strict-reconfig-check=false"],
        )
        .await;
        let (etcd, path) = (lab.client(1), lab.path("snapshot"));
        for learners in 1..=60 {
            let url = format!("https://{}:{}", lab.ip(2), 3000 + learners);
            etcd.member_add_learner(&url, crate::lab::SOON)
                .await
                .unwrap();
            if [1, 15, 60].contains(&learners) {
                snapshot::save(&etcd, &path).await.unwrap();
                assert_eq!(
                    read(&path)
                        .unwrap()
                        .values()
                        .filter(|member| member.is_learner)
                        .count(),
                    learners
                );
            }
        }
        lab.kill(1);
        let found = read(&lab.path("m1/member/snap/db")).unwrap();
        assert_eq!(found, read(&path).unwrap());
        assert_eq!(
            found[&"m1".parse::<NodeName>().unwrap()],
            StoredMember {
                address: Some(lab.ip(1).into()),
                is_learner: false
            }
        );

        File::options()
            .write(true)
            .open(&path)
            .unwrap()
            .set_len(8 << 10)
            .unwrap();
        assert!(read(&path).is_err());
    }
}
