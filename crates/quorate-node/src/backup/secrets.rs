//! Proves that the files of a backup open the Secrets in its snapshot. The API server only reads its encryption configuration when it starts, so a
//! running cluster does not show that a key was lost. Start at [`check`].

use aes_gcm::{
    AesGcm,
    aead::{Aead, KeyInit, Payload, consts::U12},
    aes::{Aes128, Aes192, Aes256},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use cbc::cipher::{
    BlockCipherDecrypt, BlockModeDecrypt as _, KeyIvInit as _, block_padding::Pkcs7,
};
use crypto_secretbox::XSalsa20Poly1305;
use quorate_backup::SecretsCheck;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{objects::Objects, programs::DATABASE_WITHIN};
use crate::{error::ActionError, system::shown};

/// How many Secrets are tried. Clusters may have single Secrets whose key is long gone.
const SAMPLE: u32 = 16;

/// How every stored object begins.
pub(super) const MAGIC: &[u8] = b"k8s\0";

/// Fails if the Secrets are unreadable.
pub(super) fn require_readable(
    check: SecretsCheck,
    next: &str,
) -> Result<SecretsCheck, ActionError> {
    match check {
        SecretsCheck::Unreadable => Err(ActionError::new(
            "no encryption configuration has keys that decrypt the Secrets",
            shown::line(next),
        )),
        _ => Ok(check),
    }
}

/// Tries the keys of the backup on Secrets of the restored snapshot.
pub(super) async fn check(objects: &Objects<'_>) -> Result<SecretsCheck, ActionError> {
    let (restored, secrets) = (objects.etcd, objects.key("secrets/"));
    let sample = restored.get_prefix(secrets.as_bytes(), SAMPLE, DATABASE_WITHIN);
    let sample = sample.await;
    let sample = sample.map_err(ActionError::etcd("reading restored Secrets"))?;
    let results = sample.entries.into_iter().map(|secret| {
        let stored = Zeroizing::new(secret.value);
        open(&secret.key, &stored, &objects.keys)
    });
    Ok(verdict(&results.collect::<Vec<_>>()))
}

/// A backup only counts as unreadable if most of the sample is, and none of it is known to be encrypted with a key in use.
fn verdict(sample: &[SecretsCheck]) -> SecretsCheck {
    use SecretsCheck::{Decrypted, NeedKms, Plaintext, Unreadable};
    let count = |kind| sample.iter().filter(|one| **one == kind).count();
    match [Decrypted, NeedKms]
        .into_iter()
        .find(|kind| count(*kind) > 0)
    {
        Some(kind) => kind,
        None if count(Unreadable) > count(Plaintext) => Unreadable,
        None if count(Plaintext) > 0 => Plaintext,
        None => SecretsCheck::None,
    }
}

fn open(path: &[u8], stored: &[u8], keys: &[(String, Value)]) -> SecretsCheck {
    if !stored.starts_with(b"k8s:enc:") {
        return SecretsCheck::Plaintext;
    }
    if stored.starts_with(b"k8s:enc:kms:") {
        return SecretsCheck::NeedKms;
    }
    match decrypt(path, stored, keys) {
        Some(_) => SecretsCheck::Decrypted,
        None => SecretsCheck::Unreadable,
    }
}

type Plain = Zeroizing<Vec<u8>>;

/// Decrypts the value of the key `path` in etcd. An encrypted value begins with `k8s:enc:PROVIDER:v1:KEY:`.
pub(super) fn decrypt(path: &[u8], stored: &[u8], keys: &[(String, Value)]) -> Option<Plain> {
    let opens = |(provider, key): &(String, Value)| {
        let head = format!("k8s:enc:{provider}:v1:{}:", key["name"].as_str()?);
        let data = stored.strip_prefix(head.as_bytes())?;
        // Kubernetes ignores line breaks in base64.
        let secret = Zeroizing::new(key["secret"].as_str()?.replace(['\n', '\r'], ""));
        let key = Zeroizing::new(BASE64_STANDARD.decode(&*secret).ok()?);
        match (provider.as_str(), key.len()) {
            ("aescbc", 16) => cbc::<Aes128>(&key, data),
            ("aescbc", 24) => cbc::<Aes192>(&key, data),
            ("aescbc", 32) => cbc::<Aes256>(&key, data),
            ("aesgcm", 16) => gcm::<AesGcm<Aes128, U12>>(&key, data, path),
            ("aesgcm", 24) => gcm::<AesGcm<Aes192, U12>>(&key, data, path),
            ("aesgcm", 32) => gcm::<AesGcm<Aes256, U12>>(&key, data, path),
            ("secretbox", 32) => secretbox(&key, data),
            _ => None,
        }
    };
    keys.iter().find_map(opens)
}

/// CBC is not authenticated, so the beginning of the first block shows whether the key is right. The value begins with the IV.
fn cbc<C: KeyInit + BlockCipherDecrypt>(key: &[u8], data: &[u8]) -> Option<Plain> {
    let (iv, blocks) = data.split_at_checked(16)?;
    let mut plain = Zeroizing::new(blocks.to_vec());
    let length = cbc::Decryptor::<C>::new_from_slices(key, iv)
        .ok()?
        .decrypt_padded::<Pkcs7>(&mut plain)
        .ok()?
        .len();
    plain.truncate(length);
    plain.starts_with(MAGIC).then_some(plain)
}

/// The value begins with the nonce.
fn gcm<C: KeyInit + Aead>(key: &[u8], data: &[u8], aad: &[u8]) -> Option<Plain> {
    let (nonce, msg) = data.split_at_checked(12)?;
    let cipher = C::new_from_slice(key).ok()?;
    let plain = cipher.decrypt(nonce.try_into().ok()?, Payload { msg, aad });
    plain.ok().map(Zeroizing::new)
}

/// The value begins with the nonce.
fn secretbox(key: &[u8], data: &[u8]) -> Option<Plain> {
    use crypto_secretbox::aead::{Aead as _, KeyInit as _};
    let (nonce, sealed) = data.split_first_chunk::<24>()?;
    let cipher = XSalsa20Poly1305::new_from_slice(key).ok()?;
    let plain = cipher.decrypt(nonce.into(), sealed);
    plain.ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Objects as kube-apiserver 1.35.4 has stored them: provider, length of the key, path and value.
    const STORED: [(&str, usize, &str, &str); 3] = [
        (
            "aescbc",
            32,
            "/registry/secrets/default/a",
            "azhzOmVuYzphZXNjYmM6djE6azrox7zUFwFH6FE9BQ7q0p2sb5hFyf5SiFub26AFoa+kdz9YVdIxgxLqY16knthQrK8NhmfakoQqHlOOF9jnpYCB2lRT6GAh09XPC4evitFP\
             6Q61b638OGfrwChChJIRfaf8zhbmSm7l0GVoeTmVLv/vDrxBceqHjnN2UzAKtQiiucBjwOy91e83qWq0ICO4YRTLThWRTgZ9VpU4TnyJnOiSQgzwNhU98I1Fnj6E3xr14lw5\
             hz9KYb25VMSaQBD+V2s=",
        ),
        (
            "aesgcm",
            16,
            "/registry/configmaps/default/a",
            "azhzOmVuYzphZXNnY206djE6azrUnHz5sig2md6kubu899200un6Ivy/LwAMOQhBTd3Id+GwxBJz5NJgrc8rPLt9E4tR19uyrrw85wUBHNOh56+NtwbUavMKq4ARno6CSOa8\
             HCVTFhOpvJ6/WGKS32RWpYhSZ7ir/SPdjbmhJvMdBOrpNK0e8EjNUMW65RjuqA==",
        ),
        (
            "secretbox",
            32,
            "/registry/serviceaccounts/default/a",
            "azhzOmVuYzpzZWNyZXRib3g6djE6azojKcX929IjZJO8TVB/HK5fGXKpNm+C5/c5lg7qyzuoEuM6cUQ3SmHiApSH8UcxpOaydeP5O1OjcBBqc3I7ypP9sGs/aKoNC1iRiJwO\
             yFd5NoL4JgEBNuWkORTlNFly3sII0rwRimkPQBo5nZ5DfgAWO6tBM3E7/csOX0Hb6y5Ok4onu+dyJaA/3kEs/f0u",
        ),
    ];

    #[test]
    fn only_the_key_of_the_api_server_opens_a_stored_object() {
        for (provider, key_bytes, path, stored) in STORED {
            let stored = BASE64_STANDARD.decode(stored).unwrap();
            let key = |name: &str, letters: &str| {
                let secret = BASE64_STANDARD.encode(&letters.repeat(2)[..key_bytes]) + "\n";
                (
                    provider.to_owned(),
                    json!({ "name": name, "secret": secret }),
                )
            };
            let (right, wrong) = (key("k", "0123456789abcdef"), key("k", "0123456789abcdeF"));
            let renamed = key("other", "0123456789abcdef");
            let opened =
                |stored: &[u8], keys: &[(String, Value)]| open(path.as_bytes(), stored, keys);
            let keys = [wrong, renamed, right];
            assert_eq!(
                opened(&stored, &keys),
                SecretsCheck::Decrypted,
                "{provider}"
            );
            let plain = decrypt(path.as_bytes(), &stored, &keys).unwrap();
            assert!(
                plain.starts_with(MAGIC) && plain.ends_with(b"\x1a\0\x22\0"),
                "{provider}"
            );
            assert_eq!(opened(&stored, &keys[..2]), SecretsCheck::Unreadable);
            assert_eq!(opened(&stored[..30], &keys), SecretsCheck::Unreadable);
        }
        assert!(require_readable(SecretsCheck::Unreadable, "").is_err());
    }

    #[test]
    fn one_lost_key_does_not_stop_all_backups() {
        use SecretsCheck::{Decrypted, NeedKms, Plaintext, Unreadable};
        for good in [Decrypted, NeedKms, Plaintext] {
            assert_eq!(verdict(&[good, Unreadable, good]), good);
        }
        assert_eq!(verdict(&[Unreadable, Plaintext, Unreadable]), Unreadable);
        assert_eq!(verdict(&[]), SecretsCheck::None);
    }

    #[test]
    fn other_values_need_no_key_of_the_backup() {
        assert_eq!(open(b"", b"k8s\0", &[]), SecretsCheck::Plaintext);
        assert_eq!(open(b"", b"k8s:enc:kms:v2:a:", &[]), SecretsCheck::NeedKms);
    }
}
