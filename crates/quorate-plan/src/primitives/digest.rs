//! Digests of plain data.

use serde::Serialize;

/// SHA-256 of a value's JSON, in hex. Equal values have the same JSON, because no collection here is unordered.
pub(crate) fn digest<T: Serialize>(value: &T) -> String {
    use quorate_base::sha256::Sha256;
    let json = serde_json::to_vec(value).expect("plain data has a JSON form");
    format!("{:x}", Sha256::digest(json))
}

/// The first characters of a digest, enough for users to distinguish two digests.
pub(crate) fn short(digest: &str) -> &str {
    digest.get(..12).unwrap_or(digest)
}
