//! Tickets for requests that another program relays later, instead of the session that created them. Start at [`issue`].
//!
//! A ticket is an age recipient, so that other hosts can seal secrets for it. Its identity and the time of its creation are in memory, where only
//! root can read them, until it is used once or expires. The time limits the age of the observations in the request: they were made after the ticket
//! was issued.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::time::{ClockId, clock_gettime};
use quorate_plan::guard::admit::Recipient;
use zeroize::Zeroizing;

use crate::{
    error::ActionError,
    seal::Identity,
    system::{
        durable::{self, FileError},
        paths::Paths,
        removal, shown,
    },
};

/// The folder of the tickets, which exists until the next boot.
const FOLDER: &str = "tickets";

/// How long a ticket is valid: as long as a join token that may be sealed for it.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// A ticket that was used, and is now invalid.
pub(crate) struct Ticket {
    /// Opens the secrets that were sealed for the ticket.
    pub(crate) identity: Identity,
    /// Time since it was issued.
    pub(crate) age: Duration,
}

/// Issues a ticket, and deletes expired ones.
///
/// # Errors
/// If it cannot be written.
pub(crate) fn issue(paths: &Paths) -> Result<Recipient, ActionError> {
    issue_at(paths, since_boot_ms())
}

fn issue_at(paths: &Paths, now_ms: u64) -> Result<Recipient, ActionError> {
    for folder in ["", FOLDER] {
        durable::private_folder(&paths.run(folder))?;
    }
    forget_old(paths, now_ms)?;
    let identity = Identity::generate();
    let recipient = identity.recipient();
    let path = place(paths, &recipient).expect("our own recipients have the form of one");
    let mut text = Zeroizing::new(format!("{now_ms} "));
    text.push_str(&identity.reveal());
    durable::write(&path, text.as_bytes(), 0o600)?;
    Ok(recipient)
}

/// Returns the ticket with that recipient, and invalidates it.
///
/// # Errors
/// If it does not exist, or has expired.
pub(crate) fn take(paths: &Paths, recipient: &Recipient) -> Result<Ticket, ActionError> {
    take_at(paths, recipient, since_boot_ms())
}

fn take_at(paths: &Paths, recipient: &Recipient, now_ms: u64) -> Result<Ticket, ActionError> {
    let unknown = |seen: String| {
        ActionError::because(
            "this host does not accept the ticket",
            seen,
            "request the next steps again: run `quorate step next`, or the playbook, again",
        )
    };
    let none = || {
        unknown(format!(
            "`{}` is unknown, or was already used",
            shown::line(&recipient.0)
        ))
    };
    let path = place(paths, recipient).ok_or_else(none)?;
    let ticket = read(&path, now_ms)?.ok_or_else(none)?;
    // If two processes read the ticket at the same time, only one of them can remove it.
    match fs::remove_file(&path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Err(none()),
        result => result.map_err(FileError::new("remove", &path))?,
    }
    if ticket.age > LIFETIME {
        return Err(unknown(format!(
            "it was issued {} s ago, and has expired",
            ticket.age.as_secs()
        )));
    }
    Ok(ticket)
}

/// Deletes all tickets.
///
/// # Errors
/// If they cannot be deleted.
pub(crate) fn forget(paths: &Paths) -> Result<(), FileError> {
    removal::remove_folder(&paths.run(FOLDER))
}

/// Reads a ticket. `None`: the file is missing or invalid.
fn read(path: &Path, now_ms: u64) -> Result<Option<Ticket>, FileError> {
    let Some(bytes) = durable::read(path)?.map(Zeroizing::new) else {
        return Ok(None);
    };
    let parse = || {
        let (issued_ms, identity) = std::str::from_utf8(&bytes).ok()?.split_once(' ')?;
        let age_ms = now_ms.checked_sub(issued_ms.parse().ok()?)?;
        Some(Ticket {
            identity: Identity::revealed(identity)?,
            age: Duration::from_millis(age_ms),
        })
    };
    Ok(parse())
}

fn forget_old(paths: &Paths, now_ms: u64) -> Result<(), ActionError> {
    let folder = paths.run(FOLDER);
    let entries = fs::read_dir(&folder).map_err(FileError::new("read", &folder))?;
    for entry in entries.flatten() {
        let path = entry.path();
        let good = read(&path, now_ms)?.is_some_and(|ticket| ticket.age <= LIFETIME);
        if !good {
            durable::remove(&path)?;
        }
    }
    Ok(())
}

/// The file of a ticket. `None`: the text does not have the format of a recipient. It comes from outside, and is used as a file name.
fn place(paths: &Paths, recipient: &Recipient) -> Option<PathBuf> {
    let name = &recipient.0;
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    (name.len() <= 100 && name.starts_with("age1") && name.bytes().all(plain))
        .then(|| paths.run(FOLDER).join(name))
}

/// Milliseconds since boot, which do not depend on the clock.
pub(crate) fn since_boot_ms() -> u64 {
    let since = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::{
        seal::{ClusterCa, open, seal},
        testing,
    };

    #[test]
    fn one_is_good_once_and_opens_what_was_sealed_to_it() {
        let machine = testing::machine();
        let recipient = issue_at(&machine.paths, 1_000).unwrap();
        let file = place(&machine.paths, &recipient).unwrap();
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let folder = fs::metadata(file.parent().unwrap()).unwrap();
        assert_eq!(folder.permissions().mode() & 0o777, 0o700);
        let ca = ClusterCa {
            pem: Zeroizing::new(b"pem".to_vec()),
        };
        let sealed = seal(&ca, &recipient).unwrap();
        let ticket = take_at(&machine.paths, &recipient, 4_500).unwrap();
        assert_eq!(ticket.age, Duration::from_millis(3_500));
        let opened: ClusterCa = open(&ticket.identity, &[sealed]).ok().unwrap();
        assert_eq!(opened.pem.as_slice(), b"pem");
        assert!(take_at(&machine.paths, &recipient, 4_600).is_err());
        assert!(!file.exists());
    }

    #[test]
    fn of_two_at_once_one_has_it() {
        let machine = testing::machine();
        for _ in 0..50 {
            let recipient = issue_at(&machine.paths, 1_000).unwrap();
            let start = std::sync::Barrier::new(2);
            let take = || {
                start.wait();
                usize::from(take_at(&machine.paths, &recipient, 1_000).is_ok())
            };
            let had = std::thread::scope(|scope| {
                let other = scope.spawn(take);
                take() + other.join().unwrap()
            });
            assert_eq!(had, 1);
        }
    }

    #[test]
    fn an_old_one_is_none_and_goes() {
        let machine = testing::machine();
        let late = 1_000 + u64::try_from(LIFETIME.as_millis()).unwrap() + 1;
        let recipient = issue_at(&machine.paths, 1_000).unwrap();
        let err = take_at(&machine.paths, &recipient, late).err().unwrap();
        assert!(err.to_string().contains("issued 900 s ago"), "{err}");
        let forgotten = issue_at(&machine.paths, 1_000).unwrap();
        let kept = issue_at(&machine.paths, late).unwrap();
        assert!(!place(&machine.paths, &forgotten).unwrap().exists());
        take_at(&machine.paths, &kept, late).unwrap();
        let unused = issue_at(&machine.paths, late).unwrap();
        forget(&machine.paths).unwrap();
        assert!(take_at(&machine.paths, &unused, late).is_err());
    }

    #[test]
    fn what_is_no_ticket_names_no_file() {
        let machine = testing::machine();
        machine.write("/run/quorate/secret", "1 AGE-SECRET-KEY-1");
        issue_at(&machine.paths, 1_000).unwrap();
        for name in [
            "",
            "age1",
            "age1x",
            "../secret",
            "age1/../../secret",
            "age1\u{1b}[2J",
        ] {
            let err = take_at(&machine.paths, &Recipient(name.into()), 2_000)
                .err()
                .unwrap();
            assert!(!err.to_string().contains('\u{1b}'), "{err}");
        }
        assert!(machine.paths.run("secret").exists());
    }

    /// The time since boot never decreases. A ticket from the future comes from another boot, or was not written by Quorate.
    #[test]
    fn one_from_the_future_is_none() {
        let machine = testing::machine();
        let recipient = issue_at(&machine.paths, 9_000).unwrap();
        assert!(take_at(&machine.paths, &recipient, 8_000).is_err());
    }
}
