//! Reads an EncryptionConfiguration. Only fingerprints of its keys leave this module.

use quorate_base::sha256::Sha256;
use quorate_plan::control_plane::encryption::{Encryption, IDENTITY, Rule};
use serde_json::Value;
use zeroize::Zeroizing;

use super::objects::list;
use crate::system::{durable, paths::Paths};

/// `None`: the file is missing or invalid.
pub(super) fn look(paths: &Paths, file: String) -> Option<Box<Encryption>> {
    let text = Zeroizing::new(durable::read_text(&paths.at(&file)).ok()??);
    let config: Value = serde_saphyr::from_str(text.trim_start_matches('\u{feff}')).ok()?;
    let rules = config["resources"].as_array()?.iter().map(|entry| Rule {
        resources: list(&entry["resources"])
            .filter_map(|name| name.as_str().map(str::to_owned))
            .collect(),
        keys: list(&entry["providers"])
            .filter_map(Value::as_object)
            .flatten()
            .flat_map(|(provider, settings)| keys(provider, settings))
            .collect(),
    });
    Some(Box::new(Encryption {
        file,
        rules: rules.collect(),
    }))
}

fn keys(provider: &str, settings: &Value) -> Vec<String> {
    let named =
        |entry: &Value| format!("{provider}:{}", entry["name"].as_str().unwrap_or_default());
    match provider {
        _ if settings.is_null() => Vec::new(),
        IDENTITY => vec![IDENTITY.to_owned()],
        "kms" => vec![named(settings)],
        _ => list(&settings["keys"])
            .map(|key| {
                let lines = key["secret"].as_str().unwrap_or_default().lines();
                let digest = {
                    let mut hash = Sha256::new();
                    lines.for_each(|line| hash.update(line));
                    hash.finalize()
                };
                format!("{}:{}", named(key), super::hex(&digest[..4]))
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_compared_whatever_the_style_of_the_file() {
        let machine = crate::testing::machine();
        let read = |text: &str| {
            machine.write("/enc", text);
            look(&machine.paths, "/enc".into())
        };
        let json = r#"{"resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [{"name": "k", "secret": "Y2FuYXJ5"}]}}, {"identity": {}}]}]}"#;
        let yaml = "\u{feff}---\r\nresources:\r\n- resources: [secrets]\r\n  providers:\r\n  - aescbc:\r\n      keys:\r\n      - name: k\r\n        secret: |\r\n          Y2FuYXJ5\r\n  - identity: {}\r\n";
        let own = read(json).unwrap();
        assert_eq!(read(yaml).unwrap(), own);
        assert!(!format!("{own:?}").contains("Y2Fu"));
        assert!(
            own.cannot_read(&read(&json.replace("Y2Fu", "b3Ro")).unwrap())
                .is_some()
        );
        assert_eq!(read(""), None);
    }
}
