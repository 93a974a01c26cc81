//! Runs the commands of apt and dnf. Start at [`Runner`].

use std::{collections::BTreeMap, time::Duration};

use quorate_plan::spec::Proxy;

use super::lock::run_alone;
use crate::{
    ensure::Work,
    error::ActionError,
    system::command::{Command, CommandError},
};

/// Time limit for the download of package lists.
pub(super) const LISTS_WITHIN: Duration = Duration::from_secs(120);

/// Time limit for the installation: a hundred megabytes over a slow connection.
pub(super) const INSTALL_WITHIN: Duration = Duration::from_secs(400);

/// Why packages are requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Install,
    /// They are fetched for [`Self::Upgrade`], and not installed.
    Download,
    /// They replace held ones. After a rollback the new version is listed although the previous kubelet is in place, so it is installed again.
    Upgrade,
}

/// Runs one package command at a time, through the cluster's proxy.
pub(super) struct Runner<'a> {
    pub(super) work: &'a Work<'a>,
    pub(super) proxy: Option<&'a Proxy>,
}

impl Runner<'_> {
    /// Runs a command when no other package manager is running. Only such commands get the proxy. The inner error is that of the command itself.
    pub(super) async fn attempt(
        &self,
        mut command: Command,
    ) -> Result<Result<String, CommandError>, ActionError> {
        // Ubuntu's needrestart would restart containerd without a permit.
        command = command
            .env("DEBIAN_FRONTEND", "noninteractive")
            .env("NEEDRESTART_SUSPEND", "1");
        if let Some(proxy) = self.proxy {
            command = command
                .env("http_proxy", &proxy.url)
                .env("https_proxy", &proxy.url)
                .env("no_proxy", proxy.exceptions());
        }
        // Boxed, because many futures contain this one.
        let end = Box::pin(run_alone(self.work, &command)).await?;
        Ok(end.and_then(|output| output.text()))
    }

    /// Like [`Self::attempt`], for a command that must succeed.
    pub(super) async fn run(&self, command: Command) -> Result<String, ActionError> {
        Ok(self.attempt(command).await??)
    }
}

/// Parses lines that begin with `NAME | VERSION`, as those of `apt-cache madison` do. That also lists source packages.
pub(super) fn versions(text: &str) -> BTreeMap<String, Vec<String>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in text.lines().filter(|line| !line.ends_with(" Sources")) {
        let mut parts = line.split('|').map(str::trim);
        if let (Some(name), Some(version)) = (parts.next(), parts.next()) {
            found
                .entry(name.to_owned())
                .or_default()
                .push(version.to_owned());
        }
    }
    found
}
