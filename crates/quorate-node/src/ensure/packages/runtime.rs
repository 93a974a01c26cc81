//! Updates containerd and the CNI plugins with a node's kubelet. They have their own releases, so the package manager chooses the version, and the
//! owner's holds, pins and exclusions apply.

use super::{CNI, containerd::NAMES, manager::Manager, numbers, runner::Purpose};
use crate::{ensure::Work, error::ActionError};

/// The newest major version of containerd whose configuration Quorate writes.
const CONTAINERD_MAJOR_MAX: u64 = 2;

/// Downloads the updates, and returns them as `NAME=VERSION`.
pub(in crate::ensure) async fn download(work: &Work<'_>) -> Result<Vec<String>, ActionError> {
    let manager = Manager::new(work, work.claim.intent.spec.packages.as_ref())?;
    manager.refresh_if_possible().await;
    let updates = manager.updates(&[NAMES[0], NAMES[1], CNI]).await?;
    let wanted: Vec<String> = updates
        .into_iter()
        .filter(|(name, version)| name == CNI || is_supported(version))
        .map(|(name, version)| format!("{name}={version}"))
        .collect();
    if !wanted.is_empty() {
        manager.install(Purpose::Download, &wanted).await?;
    }
    Ok(wanted)
}

/// Installs what [`download`] has returned, and restarts containerd. Containers keep running.
pub(in crate::ensure) async fn upgrade(
    work: &Work<'_>,
    wanted: &[String],
) -> Result<(), ActionError> {
    let manager = Manager::new(work, work.claim.intent.spec.packages.as_ref())?;
    manager.finish_what_was_begun().await?;
    manager.install(Purpose::Upgrade, wanted).await?;
    if wanted.iter().any(|package| !package.starts_with(CNI)) {
        // Not every package does that itself.
        work.systemctl(&["daemon-reload"]).await?;
        work.systemctl(&["restart", "containerd.service"]).await?;
    }
    Ok(())
}

fn is_supported(version: &str) -> bool {
    let without_epoch = version.split_once(':').map_or(version, |(_, rest)| rest);
    numbers(without_epoch)
        .first()
        .is_some_and(|major| *major <= CONTAINERD_MAJOR_MAX)
}

#[cfg(test)]
mod tests {
    use super::{super::apt::candidates, *};

    #[test]
    fn only_known_major_versions_of_containerd_are_installed() {
        let versions = ["1.7.24~ds1-6", "2.2.1-1~debian.12", "3:2.1.0-1", "3.0.0-1"];
        assert_eq!(versions.map(is_supported), [true, true, true, false]);
    }

    #[test]
    fn apt_has_a_candidate_only_for_an_installed_older_package() {
        let text = "containerd:\n  Installed: (none)\n  Candidate: 1.6.20~ds1-1\n  Version table:\n     1.6.20~ds1-1 500\n\
                    containerd.io:\n  Installed: 2.1.9-1\n  Candidate: 2.1.10-1\n  Version table:\n *** 2.1.9-1 100\n\
                    kubernetes-cni:\n  Installed: 1.8.0-1.1\n  Candidate: 1.8.0-1.1\n\
                    pinned:\n  Installed: 2.0-1\n  Candidate: 1.0-1\n";
        let wanted = [("containerd.io".to_owned(), "2.1.10-1".to_owned())];
        assert_eq!(candidates(text), wanted.into());
    }
}
