//! Which keys an API server encrypts and decrypts objects with. Keys appear only as fingerprints.

mod passes;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use passes::{FIRST_KEY, Pass, key_name, own_key};

/// The name of the configuration that Quorate manages. It is in the folder of the certificates, which every API server mounts.
pub const FILE: &str = "quorate-encryption.yaml";

/// The API server's flag for its EncryptionConfiguration.
pub const FLAG: &str = "encryption-provider-config";

/// The provider that does not encrypt.
pub const IDENTITY: &str = "identity";

/// An EncryptionConfiguration. Without rules, nothing is encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Encryption {
    /// The path of the file on the host.
    pub file: String,
    /// Its entries, in order.
    pub rules: Vec<Rule>,
}

/// The keys of some resources.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`.
    pub resources: Vec<String>,
    /// Provider, name and fingerprint of each key. The first one encrypts.
    pub keys: Vec<String>,
}

/// Whether this is the path of the configuration that Quorate manages.
pub fn is_managed(path: &str) -> bool {
    path.rsplit('/').next() == Some(FILE)
}

impl Encryption {
    /// Whether Quorate manages this configuration.
    pub fn is_managed(&self) -> bool {
        is_managed(&self.file)
    }

    /// Whether a key management service has one of its keys.
    pub fn has_kms(&self) -> bool {
        self.all_keys().any(|key| key.starts_with("kms:"))
    }

    /// The keys of all rules.
    pub fn all_keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.rules.iter().flat_map(|rule| &rule.keys);
        keys.map(String::as_str)
    }

    /// The keys of a resource, from the most specific rules that cover it. Never empty.
    pub fn keys(&self, resource: &str) -> Vec<&str> {
        let group = resource.split_once('.').map_or("", |(_, group)| group);
        let of = |name: &str| -> Vec<&str> {
            let rules = self
                .rules
                .iter()
                .filter(|rule| rule.resources.iter().any(|one| one == name));
            rules
                .flat_map(|rule| &rule.keys)
                .map(String::as_str)
                .collect()
        };
        let found = [resource, &format!("*.{group}"), "*.*"].map(of);
        found
            .into_iter()
            .find(|keys| !keys.is_empty())
            .unwrap_or_else(|| vec![IDENTITY])
    }

    /// What `writer` stores and this API server cannot read, as a part of a sentence.
    pub fn cannot_read(&self, writer: &Self) -> Option<String> {
        self.first_lacking(writer, |position, _| position == 0)
    }

    /// The same for data that `writer` may have stored with its earlier keys.
    pub fn cannot_read_stored(&self, writer: &Self) -> Option<String> {
        self.first_lacking(writer, |position, key| position == 0 || key != IDENTITY)
    }

    fn first_lacking(&self, writer: &Self, counts: fn(usize, &str) -> bool) -> Option<String> {
        let rules = self.rules.iter().chain(&writer.rules);
        let resources: BTreeSet<&String> = rules.flat_map(|rule| &rule.resources).collect();
        resources.into_iter().find_map(|resource| {
            let own = self.keys(resource);
            let mut keys = writer.keys(resource).into_iter().enumerate();
            let (_, key) =
                keys.find(|(position, key)| counts(*position, key) && !own.contains(key))?;
            Some(quorate_base::escape::line(&match key {
                IDENTITY => format!("unencrypted {resource}"),
                key => format!("{resource} with the key {key}"),
            }))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn of(text: &str) -> Encryption {
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        let rules = text.split(' ').filter_map(|rule| rule.split_once('='));
        Encryption {
            file: FILE.to_owned(),
            rules: rules
                .map(|(resources, keys)| Rule {
                    resources: list(resources),
                    keys: list(keys),
                })
                .collect(),
        }
    }

    #[test]
    fn a_reader_needs_the_first_key_of_the_writer() {
        for (reader, writer, lacking) in [
            ("secrets=old", "secrets=old,new", None),
            ("secrets=old,new", "secrets=new,old", None),
            (
                "secrets=old",
                "secrets=new,old",
                Some("secrets with the key new"),
            ),
            ("", "secrets=identity,new", None),
            ("secrets=new", "", Some("unencrypted secrets")),
            ("*.=k,identity", "secrets=k", None),
            (
                "*.=k,identity",
                "jobs.batch=k",
                Some("jobs.batch with the key k"),
            ),
            (
                "events=identity *.*=k",
                "*.*=k",
                Some("events with the key k"),
            ),
        ] {
            assert_eq!(
                of(reader).cannot_read(&of(writer)).as_deref(),
                lacking,
                "{reader}, {writer}"
            );
        }
        assert!(
            of("secrets=new")
                .cannot_read_stored(&of("secrets=new,old"))
                .is_some()
        );
        assert!(
            of("secrets=new")
                .cannot_read_stored(&of("secrets=new,identity"))
                .is_none()
        );
    }
}
