//! Reads and writes an EncryptionConfiguration with its keys. Start at [`Configuration`].

use std::{collections::BTreeMap, io};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_base::sha256::Sha256;
use quorate_plan::control_plane::encryption::{Encryption, FILE, IDENTITY, Rule};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::system::{
    durable::{self, FileError},
    paths::Paths,
    random,
};

/// It is authenticated, and its nonces are long enough for any number of writes.
const PROVIDER: &str = "secretbox";

/// The path of the configuration that Quorate manages, on the host and in the API server's pod.
pub(crate) fn managed_path(paths: &Paths) -> String {
    format!("{}/{FILE}", paths.pki_folder())
}

/// The rules of a configuration, and the keys that they name by fingerprints.
#[derive(Default)]
pub(crate) struct Configuration {
    pub(crate) encryption: Encryption,
    /// By entry of [`Rule::keys`]: the provider, and its name and secret as they were written.
    keys: BTreeMap<String, (String, Value)>,
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl Configuration {
    /// Reads the file with this path on the host. An empty path means no encryption.
    pub(crate) fn read(paths: &Paths, file: String) -> Result<Self, FileError> {
        if file.is_empty() {
            return Ok(Self::default());
        }
        let path = paths.at(&file);
        let text = Zeroizing::new(durable::read_text(&path)?.unwrap_or_default());
        Self::parse(&text, file).ok_or_else(|| {
            FileError::senseless(&path, "it is missing, or no EncryptionConfiguration")
        })
    }

    pub(crate) fn parse(text: &str, file: String) -> Option<Self> {
        let config: Value = serde_saphyr::from_str(text.trim_start_matches('\u{feff}')).ok()?;
        let mut read = Self::default();
        read.encryption.file = file;
        for entry in config["resources"].as_array()? {
            let mut keys = Vec::new();
            for (provider, settings) in list(&entry["providers"])
                .filter_map(Value::as_object)
                .flatten()
            {
                match provider.as_str() {
                    _ if settings.is_null() => {}
                    IDENTITY => keys.push(IDENTITY.to_owned()),
                    "kms" => keys.push(format!("kms:{}", name(settings))),
                    _ => keys.extend(
                        list(&settings["keys"]).map(|key| read.hold(provider, key.clone())),
                    ),
                }
            }
            let resources = list(&entry["resources"]).filter_map(Value::as_str);
            let resources = resources.map(str::to_owned).collect();
            read.encryption.rules.push(Rule { resources, keys });
        }
        Some(read)
    }

    /// Keeps a key, and returns its entry for a rule.
    fn hold(&mut self, provider: &str, key: Value) -> String {
        let mut hash = Sha256::new();
        let lines = key["secret"].as_str().unwrap_or_default().lines();
        lines.for_each(|line| hash.update(line));
        let entry = format!("{provider}:{}:{:.8x}", name(&key), hash.finalize());
        self.keys.insert(entry.clone(), (provider.to_owned(), key));
        entry
    }

    /// Creates a key, and returns its entry for a rule.
    pub(crate) fn generate(&mut self, name: &str) -> io::Result<String> {
        let secret = Zeroizing::new(random::bytes::<32>()?);
        let key = json!({ "name": name, "secret": BASE64_STANDARD.encode(secret.as_slice()) });
        Ok(self.hold(PROVIDER, key))
    }

    /// Lets rules name the keys of another configuration.
    pub(crate) fn take_keys(&mut self, other: Self) {
        self.keys.extend(other.keys);
    }

    /// How the values in etcd begin that the key of this entry has encrypted.
    pub(crate) fn prefix(&self, entry: &str) -> Option<String> {
        let (provider, key) = self.keys.get(entry)?;
        Some(format!("k8s:enc:{provider}:v1:{}:", name(key)))
    }

    /// The text of a file with these rules. `None`: they name a key that is not here.
    fn text(&self, rules: &[Rule]) -> Option<Zeroizing<String>> {
        let provider = |entry: &String| match entry.as_str() {
            IDENTITY => Some(json!({ IDENTITY: {} })),
            _ => {
                let (provider, key) = self.keys.get(entry)?;
                Some(json!({ provider: { "keys": [key] } }))
            }
        };
        let resources = rules.iter().map(|rule| {
            let providers: Option<Vec<Value>> = rule.keys.iter().map(provider).collect();
            Some(json!({ "resources": rule.resources, "providers": providers? }))
        });
        let config = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": resources.collect::<Option<Vec<Value>>>()?,
        });
        Some(Zeroizing::new(format!("{config:#}\n")))
    }

    /// Writes Quorate's file with these rules.
    pub(crate) fn write(&self, paths: &Paths, rules: &[Rule]) -> Result<(), FileError> {
        let path = paths.at(managed_path(paths));
        let text = self.text(rules);
        let text =
            text.ok_or_else(|| FileError::senseless(&path, "one of its keys is not on this host"))?;
        durable::write_if_different(&path, text.as_bytes(), 0o600).map(drop)
    }
}

fn name(key: &Value) -> &str {
    key["name"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use quorate_plan::control_plane::encryption::Pass;

    use super::*;

    #[test]
    fn an_owners_keys_stay_until_the_last_pass() {
        let machine = crate::testing::machine();
        let text = "resources:\n- resources: [secrets]\n  providers:\n  - aescbc: { keys: [{ name: a, secret: b2xk }, { name: b, secret: b2xkZXI= }] }\n";
        let mut own = Configuration::parse(text, "/enc".into()).unwrap();
        let key = own.generate("quorate-1").unwrap();
        assert_ne!(Configuration::default().generate("quorate-1").unwrap(), key);
        let path = managed_path(&machine.paths);
        for (pass, has_old) in [
            (Pass::Reads, true),
            (Pass::Writes, true),
            (Pass::Only, false),
        ] {
            let wanted = own.encryption.after(pass, &key);
            own.write(&machine.paths, &wanted.rules).unwrap();
            own = Configuration::read(&machine.paths, path.clone()).unwrap();
            assert_eq!(own.encryption.rules, wanted.rules);
            assert_eq!(own.encryption.pass("quorate-1"), Some(pass));
            assert_eq!(machine.read(&path).contains("b2xkZXI="), has_old);
        }
        assert_eq!(own.prefix(&key).unwrap(), "k8s:enc:secretbox:v1:quorate-1:");
        let about = machine.paths.at(&path).metadata().unwrap();
        assert_eq!(about.permissions().mode() & 0o777, 0o600);
        let unknown = own.encryption.after(Pass::Only, "secretbox:quorate-2:00");
        assert!(own.write(&machine.paths, &unknown.rules).is_err());
    }
}
