//! Renews the key of Kubernetes' repositories. Its owner extends it every two years, but only repositories with later releases get the new copy.
//! Start at [`to_install`] and [`of_this_host`].
//!
//! A copy only has its latest self-signature, and the package managers need different ones. So a host gets those of all copies:
//!
//! | | the expired copy alone | the renewed copy alone |
//! |---|---|---|
//! | apt with gpgv | rejects all signatures | accepts all |
//! | apt with sqv | rejects those made after the expiry | rejects those made before the renewal |
//! | rpm with Sequoia | rejects those made after the expiry | accepts all, but is not imported while rpm has the expired one |

use std::path::PathBuf;

use quorate_base::releases::KNOWN;

use super::{Format, apt, dnf, openpgp::PublicKey, repository::Repository, runner::Runner};
use crate::{
    error::ActionError,
    runtime::own_files,
    system::{durable, shown},
};

/// Beyond the minor versions that this release knows, the search ends after so many missing repositories in a row. A mirror may skip some.
const MISSING_MAX: u32 = 3;

/// How many minor versions beyond the known ones are tried at most, if a server responds to every path.
const UNKNOWN_MAX: u32 = 30;

/// The content of apt's key file: the key that the repository publishes, renewed if it has expired, with the signatures of the installed copy.
/// `None`: the owner has put a valid copy with more keys there.
pub(super) async fn to_install(
    runner: &Runner<'_>,
    repository: &Repository,
    published: String,
) -> Result<Option<String>, ActionError> {
    let Some(mut key) = PublicKey::parse(&published) else {
        return Ok(Some(published));
    };
    let mut differs = key.has_expired() && renew(runner, Format::Deb, repository, &mut key).await;
    if let Some(installed) = key_file(runner, repository)? {
        differs |= key.add_signatures(&installed);
        // Owners renew the key by hand, too. Their file is only replaced if nothing of it is lost.
        let (paths, file) = (runner.work.paths, Format::Deb.key_file(repository.id));
        if key.includes(&installed) {
            let text = durable::read_text(&paths.at(&file))?.unwrap_or_default();
            own_files::adopt(paths, file.as_ref(), &text)?;
        } else if installed.includes(&key)
            && !installed.has_expired()
            && own_files::is_edited(paths, file.as_ref())?
        {
            return Ok(None);
        }
    }
    Ok(Some(if differs { key.armored() } else { published }))
}

/// Renews the key that this host already has, if it has expired. Otherwise no repository is contacted.
pub(super) async fn of_this_host(
    runner: &Runner<'_>,
    format: Format,
    repository: &Repository,
) -> Result<(), ActionError> {
    if repository.minor().is_none() {
        return Ok(());
    }
    match format {
        Format::Deb => {
            if let Some(mut key) = key_file(runner, repository)?.filter(PublicKey::has_expired)
                && renew(runner, format, repository, &mut key).await
            {
                write_renewed(runner, &format.key_file(repository.id), &key)?;
            }
        }
        Format::Rpm => {
            let keys = dnf::imported_keys(runner).await?;
            if keys.iter().any(|(_, key)| key.has_expired()) {
                import_if_expired(runner, repository).await?;
            }
        }
    }
    Ok(())
}

/// Gives rpm the renewed key, if its own copy has expired, or the one that dnf would import.
pub(super) async fn import_if_expired(
    runner: &Runner<'_>,
    repository: &Repository,
) -> Result<(), ActionError> {
    let Some(url) = repository.minor().and_then(|own| repository.key_of(own)) else {
        return Ok(());
    };
    let mut key = match dnf::fetch_key(runner, &url).await {
        Ok(text) => match PublicKey::parse(&text) {
            Some(key) => key,
            None => return Ok(()),
        },
        // dnf may still reach the repository, with a proxy in its own configuration.
        Err(error) => {
            let why = shown::chain(&error);
            let line = format!("cannot check whether the key in {url} has expired: {why}");
            runner.work.progress.say(line);
            return Ok(());
        }
    };
    let mut imported = dnf::imported_keys(runner).await?;
    imported.retain(|(_, copy)| copy.is_copy_of(&key));
    let is_needed = match imported.as_slice() {
        [] => key.has_expired(),
        copies => copies.iter().all(|(_, copy)| copy.has_expired()),
    };
    if !is_needed {
        return Ok(());
    }
    if key.has_expired() && !renew(runner, Format::Rpm, repository, &mut key).await {
        return Ok(());
    }
    for (_, copy) in &imported {
        key.add_signatures(copy);
    }
    let file = write_renewed(runner, &Format::Rpm.key_file(repository.id), &key)?;
    let old: Vec<&str> = imported.iter().map(|(name, _)| name.as_str()).collect();
    dnf::replace_key(runner, &old, &file).await
}

/// Writes a key that has all signatures of the host's copy. Returns its place.
fn write_renewed(runner: &Runner<'_>, path: &str, key: &PublicKey) -> Result<PathBuf, ActionError> {
    let (file, text) = (runner.work.paths.at(path), key.armored());
    own_files::adopt(runner.work.paths, path.as_ref(), &text)?;
    durable::write_if_different(&file, text.as_bytes(), 0o644)?;
    Ok(file)
}

fn key_file(
    runner: &Runner<'_>,
    repository: &Repository,
) -> Result<Option<PublicKey>, ActionError> {
    let file = runner.work.paths.at(Format::Deb.key_file(repository.id));
    Ok(durable::read_text(&file)?.and_then(|text| PublicKey::parse(&text)))
}

/// Adds the signatures of the key's copies in this repository and all newer ones. Returns whether the key is valid now. If it is not, the package
/// manager decides whether it still accepts it.
async fn renew(
    runner: &Runner<'_>,
    format: Format,
    repository: &Repository,
    key: &mut PublicKey,
) -> bool {
    let Some(own) = repository.minor() else {
        return false;
    };
    let say = |line: String| runner.work.progress.say(line);
    let known = own.max(*KNOWN.end());
    let (mut last_found, mut source) = (known, None);
    for minor in own..=known + UNKNOWN_MAX {
        let url = repository.key_of(minor);
        let Some(url) = url.filter(|_| minor <= last_found + MISSING_MAX) else {
            break;
        };
        let fetched = match format {
            Format::Deb => apt::fetch_key(runner, repository, &url).await,
            Format::Rpm => dnf::fetch_key(runner, &url).await,
        };
        let Ok(text) = fetched else { continue };
        last_found = last_found.max(minor);
        match PublicKey::parse(&text) {
            Some(copy) if copy.is_copy_of(key) && !copy.has_more_keys_than(key) => {
                key.add_signatures(&copy);
                if !copy.has_expired() {
                    source = Some(url);
                }
            }
            Some(_) | None => say(format!(
                "ignores {url}: it has another key than the expired one, or additional keys"
            )),
        }
    }
    let source = source.filter(|_| !key.has_expired());
    say(match &source {
        Some(url) => format!("the repository's key has expired: uses its renewed copy in {url}"),
        None => "the repository's key has expired, and no newer one has a renewed copy".to_owned(),
    });
    source.is_some()
}
