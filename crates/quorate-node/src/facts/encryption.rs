//! Reads an EncryptionConfiguration. Only fingerprints of its keys leave this module.

use quorate_plan::control_plane::encryption::Encryption;

use crate::{kubernetes::encryption::Configuration, system::paths::Paths};

/// `None`: the file is missing or invalid.
pub(super) fn look(paths: &Paths, file: String) -> Option<Box<Encryption>> {
    Some(Box::new(Configuration::read(paths, file).ok()?.encryption))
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
