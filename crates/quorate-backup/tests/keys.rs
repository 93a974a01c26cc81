//! The kinds of keys that age accepts.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
    process::Command,
};

use quorate_backup::keys::{self, Identities, IdentityFile, KeyError};

fn opens(file: &[u8], passphrase: &str, recipient: &str) {
    let path = Path::new("key");
    let unlock = |passphrase| {
        IdentityFile::parse(path, file)
            .unwrap()
            .unlock(path, passphrase)
    };
    assert!(passphrase.is_empty() || matches!(unlock("wrong"), Err(KeyError::Passphrase(_))));
    let identities = unlock(passphrase).unwrap();
    assert_eq!(
        identities.recipients(),
        [keys::recipient(recipient).unwrap()]
    );
    let mut writer = keys::encrypt(&[recipient.to_owned()], Vec::new()).unwrap();
    writer.write_all(b"content").unwrap();
    let encrypted = writer.finish().unwrap();
    assert_eq!(
        io::read_to_string(identities.decrypt(&encrypted[..]).unwrap()).unwrap(),
        "content"
    );
}

#[test]
fn keys_of_openssh_open_backups() {
    for (options, passphrase) in [
        ("-t ed25519", ""),
        ("-t ed25519 -a 1", "two words"),
        ("-t rsa -b 2048", ""),
        ("-t rsa -b 2048 -m PEM", ""),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let made = Command::new("ssh-keygen")
            .args(options.split(' '))
            .args(["-q", "-C", "a comment", "-N", passphrase, "-f"])
            .arg(&path)
            .status();
        assert!(made.unwrap().success());
        let (private, public) = (
            fs::read_to_string(&path).unwrap(),
            fs::read_to_string(path.with_extension("pub")).unwrap(),
        );
        opens(private.as_bytes(), passphrase, &public);
        opens(
            format!("\u{feff}{}", private.trim().replace('\n', "\r\n")).as_bytes(),
            passphrase,
            &public,
        );
        assert!(
            keys::recipient(&private)
                .unwrap_err()
                .to_string()
                .starts_with("`PRIVATE KEY…`")
        );
    }
}

#[test]
fn an_identity_with_a_passphrase_opens_backups() {
    let (text, recipient) = Identities::generate();
    let mut lock = age::scrypt::Recipient::new("two words".into());
    lock.set_work_factor(4);
    opens(
        &age::encrypt(&lock, text.as_bytes()).unwrap(),
        "two words",
        &recipient,
    );
    opens(
        age::encrypt_and_armor(&lock, text.as_bytes())
            .unwrap()
            .as_bytes(),
        "two words",
        &recipient,
    );
}

#[test]
fn keys_are_read_in_either_letter_case() {
    let (text, public) = Identities::generate();
    let lower = Identities::parse(Path::new("key"), &text.to_lowercase()).unwrap();
    assert_eq!(keys::recipient(&public.to_uppercase()).unwrap(), public);
    assert_eq!(lower.recipients(), [public]);
}
