//! Hides whether apt or dnf installs packages. Start at [`Manager`].

use std::collections::BTreeMap;

use quorate_plan::{observation::Package, spec::Packages};

use super::{
    Format, apt, dnf, renewal,
    repository::{Key, Repository, expired_key},
    runner::{Purpose, Runner, versions},
};
use crate::{
    ensure::Work, error::ActionError, facts, runtime::own_files, system::command::CommandError,
};

/// The package manager of this host.
pub(super) struct Manager<'a> {
    pub(super) work: &'a Work<'a>,
    pub(super) format: Format,
    pub(super) runner: Runner<'a>,
}

impl<'a> Manager<'a> {
    pub(super) fn new(
        work: &'a Work<'a>,
        packages: Option<&'a Packages>,
    ) -> Result<Self, ActionError> {
        let format = Format::of(work.paths).ok_or_else(|| {
            ActionError::new(
                "this host has neither `apt-get` nor `dnf`",
                "let `components.source` be `bundle`, which needs no packages",
            )
        })?;
        let proxy = packages.and_then(|packages| packages.official.as_ref()?.proxy.as_ref());
        Ok(Self {
            work,
            format,
            runner: Runner { work, proxy },
        })
    }

    /// Completes an installation that a power loss has interrupted. rpm lists no package before it is complete, so dnf just installs it again.
    pub(super) async fn finish_what_was_begun(&self) -> Result<(), ActionError> {
        match self.format {
            Format::Deb => apt::finish_what_was_begun(&self.runner).await,
            Format::Rpm => Ok(()),
        }
    }

    /// Which of these packages are completely installed.
    pub(super) async fn installed(
        &self,
        names: &[&str],
    ) -> Result<BTreeMap<String, Package>, ActionError> {
        match self.format {
            Format::Deb => Ok(facts::packages(self.work.paths, names)?),
            Format::Rpm => dnf::installed(&self.runner, names).await,
        }
    }

    /// Checks that the host's owner has not configured this repository too. apt rejects two entries with different key files, dnf accepts them.
    pub(super) fn is_not_configured(&self, repository: &Repository) -> Result<(), ActionError> {
        match self.format {
            Format::Deb => apt::is_not_configured(self.work.paths, repository),
            Format::Rpm => Ok(()),
        }
    }

    /// Configures a repository with its current key, and fetches its package list.
    pub(super) async fn add(&self, repository: &Repository) -> Result<(), ActionError> {
        self.configure(repository, true).await?;
        if self.format == Format::Rpm {
            renewal::import_if_expired(&self.runner, repository).await?;
        }
        let refresh = match self.format {
            Format::Deb => apt::refresh(repository),
            Format::Rpm => dnf::refresh(repository),
        };
        match self.runner.attempt(refresh).await? {
            Ok(_) => Ok(()),
            Err(CommandError::Ended { said, .. }) => Err(repository.unusable(&said)),
            Err(late @ CommandError::Late { .. }) => Err(repository.unusable(&late.to_string())),
            Err(other @ (CommandError::Start { .. } | CommandError::Cut { .. })) => {
                Err(other.into())
            }
        }
    }

    /// Configures a repository from which nothing is needed now. It is only contacted if its key is missing or has expired.
    pub(super) async fn keep(&self, repository: &Repository) -> Result<(), ActionError> {
        renewal::of_this_host(&self.runner, self.format, repository).await?;
        self.configure(repository, false).await
    }

    async fn configure(
        &self,
        repository: &Repository,
        fetches_key: bool,
    ) -> Result<(), ActionError> {
        let paths = self.work.paths;
        let key_file = self.format.key_file(repository.id);
        let why = format!("it needs the repository {}", repository.url);
        let write = |file: &str, text: &str| {
            own_files::write_needed(paths, self.work.node, file.as_ref(), text, &why)
        };
        let key = match (&repository.key, self.format) {
            (Key::Given { text, .. }, _) => Some(text.clone()),
            (Key::Published(url), _) if !url.starts_with("https://") => {
                return Err(ActionError::new(
                    format!(
                        "the package repository {} has neither TLS nor a key",
                        repository.url
                    ),
                    format!("set `{}.key`", repository.group),
                ));
            }
            (Key::Published(url), Format::Deb) if fetches_key || !paths.at(&key_file).exists() => {
                let published = apt::fetch_key(&self.runner, repository, url).await?;
                renewal::to_install(&self.runner, repository, published).await?
            }
            // dnf fetches the key itself.
            (Key::Published(_), _) => None,
        };
        if let Some(key) = key {
            write(&key_file, &key)?;
        }
        let source = match self.format {
            Format::Deb => apt::source(repository),
            Format::Rpm => dnf::source(repository),
        };
        let text = format!(
            "# Written by Quorate, which stops updating this file if you edit it.\n{source}"
        );
        let file = self.format.source_file(repository.id);
        write(&file, &text)
    }

    /// Fetches the package lists of all repositories.
    pub(super) async fn refresh_all(&self) -> Result<(), ActionError> {
        let refresh = match self.format {
            Format::Deb => apt::refresh_all(),
            Format::Rpm => dnf::refresh_all(),
        };
        let Err(error) = self.runner.attempt(refresh).await? else {
            return Ok(());
        };
        let expired = match &error {
            CommandError::Ended { said, .. } => expired_key(
                "the key of one of this host's repositories",
                said,
                "the repository's entry on this host",
            ),
            CommandError::Start { .. } | CommandError::Cut { .. } | CommandError::Late { .. } => {
                None
            }
        };
        Err(expired.unwrap_or_else(|| error.into()))
    }

    /// Renews the lists of a new host, which are empty or old. dnf does that by itself.
    pub(super) async fn refresh_if_possible(&self) {
        if self.format == Format::Deb
            && let Err(error) = self.refresh_all().await
        {
            // The failed repository may be one that is not needed. Otherwise the installation reports what is missing.
            self.work.progress.say(crate::system::shown::chain(&error));
        }
    }

    /// The versions of these packages in one repository, or in all.
    pub(super) async fn offered(
        &self,
        only: Option<&Repository>,
        names: &[&str],
    ) -> Result<BTreeMap<String, Vec<String>>, ActionError> {
        let list = match self.format {
            Format::Deb => apt::list(only),
            Format::Rpm => dnf::list(only, names),
        };
        Ok(versions(&self.runner.run(list.args(names)).await?))
    }

    /// The newer versions that the system's own upgrade would install for these packages.
    pub(super) async fn updates(
        &self,
        names: &[&str],
    ) -> Result<BTreeMap<String, String>, ActionError> {
        match self.format {
            Format::Deb => {
                let there = self.installed(names).await?;
                let mut found = apt::candidates(&self.runner.run(apt::policy(names)).await?);
                found.retain(|name, _| there.get(name).is_some_and(|package| !package.held));
                Ok(found)
            }
            Format::Rpm => {
                let found = versions(&self.runner.run(dnf::updates(names)).await?);
                let latest = |(name, mut all): (String, Vec<String>)| Some((name, all.pop()?));
                Ok(found.into_iter().filter_map(latest).collect())
            }
        }
    }

    /// Installs or downloads packages, given as `NAME` or `NAME=VERSION`.
    pub(super) async fn install(
        &self,
        purpose: Purpose,
        wanted: &[String],
    ) -> Result<(), ActionError> {
        if purpose != Purpose::Download {
            let line = format!("installs {}", wanted.join(" "));
            self.work.progress.say(line);
        }
        match self.format {
            Format::Deb => self
                .runner
                .run(apt::install(purpose, wanted))
                .await
                .map(drop),
            Format::Rpm => dnf::install(&self.runner, purpose, wanted).await,
        }
    }

    /// Excludes packages from the system's upgrades. For dnf, the configuration of their repository does that.
    pub(super) async fn hold(&self, names: &[&str]) -> Result<(), ActionError> {
        match self.format {
            Format::Deb => self.runner.run(apt::hold(names)).await.map(drop),
            Format::Rpm => Ok(()),
        }
    }
}
