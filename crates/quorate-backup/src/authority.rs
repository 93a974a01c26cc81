//! Identifies a cluster by the public keys of its CAs, which stay the same when the CAs are re-signed. Start at [`of_set`].

use std::collections::BTreeMap;

use quorate_base::sha256::Sha256;
use quorate_plan::{
    backup::BackupDescription,
    control_plane::{adopted::CERTIFICATES, pods::API_SERVER},
};
use x509_parser::pem::Pem;

/// The public files of the CA set, below the folder of the certificates. The first one is the cluster's CA.
pub const PUBLIC: [&str; 4] = ["ca.crt", "front-proxy-ca.crt", "etcd/ca.crt", "sa.pub"];

/// The public key of each certificate in a text. Any other block is returned whole.
pub fn public_keys(pem: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let blocks = Pem::iter_from_buffer(pem).map_while(Result::ok);
    blocks.map(|block| {
        let key = block.parse_x509().map(|one| one.public_key().raw.to_vec());
        key.unwrap_or(block.contents)
    })
}

/// Whether two files of a CA set have the same keys. Their certificates may have been re-signed.
pub fn are_the_same(one: &[u8], other: &[u8]) -> bool {
    one.trim_ascii() == other.trim_ascii()
        || (of_file(one).is_some() && public_keys(one).eq(public_keys(other)))
}

/// The digest of the first public key in a text.
pub fn of_file(pem: &[u8]) -> Option<String> {
    Some(format!("{:x}", Sha256::digest(public_keys(pem).next()?)))
}

/// The digest of the first public keys in the files of [`PUBLIC`]. `None`: one of them has none.
pub fn of_set<'a>(content: impl Fn(&str) -> Option<&'a [u8]>) -> Option<String> {
    let mut digest = Sha256::new();
    for name in PUBLIC {
        digest.update(of_file(content(name)?)?);
    }
    Some(format!("{:x}", digest.finalize()))
}

/// Computes the digests of a description from the files of its backup, by their paths on the host. Earlier releases have recorded digests of whole
/// certificates.
pub fn identify(description: &mut BackupDescription, files: &BTreeMap<String, Vec<u8>>) {
    let server = description.manifests.get(API_SERVER);
    let named = server.and_then(|own| own.flag("etcd-cafile")?.strip_suffix("/etcd/ca.crt"));
    let content = |name: &str| {
        let mut folders = named.into_iter().chain([CERTIFICATES]);
        folders.find_map(|folder| Some(files.get(&format!("{folder}/{name}"))?.as_slice()))
    };
    for (recorded, computed) in [
        (
            &mut description.cluster_ca,
            content(PUBLIC[0]).and_then(of_file),
        ),
        (&mut description.authority, of_set(content)),
    ] {
        if recorded.is_some() && computed.is_some() {
            *recorded = computed;
        }
    }
}
