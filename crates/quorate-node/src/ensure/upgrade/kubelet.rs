//! Replaces the kubelet and the programs beside it, and puts the previous ones back if the node does not become Ready. Its configuration stays.

use std::{fs, path::Path};

use quorate_base::releases::OBSOLETE_KUBELET_FLAG;
use quorate_plan::{
    Permit, guard::may_restart_runtime, observation::UpgradePart, primitives::version::Version,
    spec::Packages, state,
};

use super::{HEALTHY_WITHIN, Staged, not_staged, part, runtime, takeover};
use crate::{
    ensure::{
        Act, Work, components, drained::is_ready, kubelet, own_node, packages, previous::Previous,
        required,
    },
    error::ActionError,
    facts::broken_files::KUBELET_FLAGS as FLAGS,
    programs::bundle::{Manifest, Role},
    runtime::edited,
    system::{
        command::SEARCH,
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

impl Act for state::KubeletUpgraded {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        let mut staged = Staged::read(work.paths)?;
        if !staged.runtime_packages.is_empty() {
            // After a failure on any node, the owner may have held a package, or its vendor may have fixed it.
            staged.runtime_packages = match staged.old_containerd {
                Some(_) => vec![Box::pin(packages::runtime::download_second(work)).await?],
                None => {
                    Box::pin(packages::runtime::download(work, &staged.runtime_packages)).await?
                }
            };
            staged.write(work.paths)?;
        }
        let mut files = vec![work.paths.at(&staged.kubelet), work.paths.at(FLAGS)];
        let own = self.components.as_ref().map(|own| {
            Path::new(if own.packages.is_some() {
                "/usr/bin"
            } else {
                "/usr/local/bin"
            })
        });
        let containerd = staged.old_containerd.as_deref().or(own);
        files.extend(
            containerd
                .into_iter()
                .flat_map(|folder| runtime::files(work, folder)),
        );
        // A restart of containerd checks the permit itself.
        let permit = match containerd {
            None if self.votes => required(self, permit).map(|()| None)?,
            _ => permit,
        };
        if let Some(target) = Version::parse(&self.version).filter(|_| self.votes) {
            Box::pin(takeover::send_clients_away(work, target)).await?;
        }
        edited::record_unchanged(work.paths)?;
        let previous = part::begin(work.paths, UpgradePart::Kubelet, &files)?;
        let Err(error) = Box::pin(replace(self, work, &staged, &previous, permit)).await else {
            return part::settle(work.paths, true);
        };
        work.progress
            .say("the new version is not healthy: rolling back");
        let is_back = async {
            files.iter().try_for_each(|file| previous.put_back(file))?;
            if containerd.is_some() {
                work.systemctl(&["restart", "containerd.service"]).await?;
            }
            restart(work, &staged, |reported| {
                reported != Version::parse(&self.version)
            })
            .await?;
            kubelet::reports_again(work).await
        };
        let outcome = match is_back.await {
            Ok(()) => {
                part::settle(work.paths, false)?;
                "it was rolled back, and the node stays drained; `journalctl -u kubelet -u containerd` on it shows more".to_owned()
            }
            Err(again) => format!("the rollback failed too: {}", shown::chain(&again)),
        };
        Err(ActionError::NotUpgraded {
            cause: shown::chain(&error),
            outcome,
        })
    }
}

async fn replace(
    state: &state::KubeletUpgraded,
    work: &Work<'_>,
    staged: &Staged,
    previous: &Previous<'_>,
    permit: Option<Permit>,
) -> Result<(), ActionError> {
    let target = Version::parse(&state.version).ok_or_else(not_staged)?;
    if let Some(flag) = obsolete_flag(work.paths, target)? {
        let text = durable::read_text(&work.paths.at(FLAGS))?.unwrap_or_default();
        durable::write(
            &work.paths.at(FLAGS),
            text.replace(&format!(" {flag}"), "")
                .replace(&flag, "")
                .as_bytes(),
            0o644,
        )?;
    }
    if !staged.runtime_packages.is_empty() || staged.old_containerd.is_some() {
        let action = "an update of containerd";
        may_restart_runtime(work.seen, work.node, permit.as_ref(), action)?;
        match &staged.old_containerd {
            Some(folder) => Box::pin(runtime::replace(work, staged, folder, previous)).await?,
            None => Box::pin(packages::runtime::upgrade(work, &staged.runtime_packages)).await?,
        }
    }
    if !staged.packages.is_empty() {
        packages::upgrade(work, &staged.packages).await?;
    }
    match &state.components {
        Some(components) => components.act(work, permit).await?,
        None if staged.packages.is_empty() => {
            replace_in_place(work, &staged.kubelet, &Packages::NAMES).await?
        }
        None => {}
    }
    restart(work, staged, |reported| reported == Some(target)).await?;
    match staged.old_containerd {
        Some(_) => Box::pin(runtime::works(work, staged)).await,
        None => Ok(()),
    }
}

/// Replaces programs that no package owns, where their owner has put them.
pub(super) async fn replace_in_place(
    work: &Work<'_>,
    beside: &Path,
    names: &'static [&str],
) -> Result<(), ActionError> {
    let (paths, bundle, beside) = (
        work.paths.clone(),
        work.claim.intent.bundle.id.clone(),
        beside.to_owned(),
    );
    tokio::task::spawn_blocking(move || copy_programs(&paths, &bundle, &beside, names))
        .await
        .expect("copying files does not panic")
}

fn copy_programs(
    paths: &Paths,
    bundle: &str,
    beside: &Path,
    names: &[&str],
) -> Result<(), ActionError> {
    let folder = paths.bundle(bundle);
    for file in Manifest::read(&folder, bundle)?
        .of(Role::Binary)
        .filter(|file| names.contains(&file.name()))
    {
        let folders = beside
            .parent()
            .into_iter()
            .chain(SEARCH.split(':').map(Path::new));
        if let Some(place) = folders
            .map(|folder| paths.at(folder).join(file.name()))
            .find(|place| place.exists())
        {
            components::place_file(file, &folder, &place)?;
        }
    }
    Ok(())
}

/// Restarts the kubelet, and waits until the node is Ready with an expected version, and its static pods are healthy.
async fn restart(
    work: &Work<'_>,
    staged: &Staged,
    is_expected: impl Fn(Option<Version>) -> bool,
) -> Result<(), ActionError> {
    kubelet::restart(work, HEALTHY_WITHIN).await?;
    work.wait_for("the node to be Ready", HEALTHY_WITHIN, || async {
        let node = own_node(work).await?;
        let reported = node["status"]["nodeInfo"]["kubeletVersion"]
            .as_str()
            .unwrap_or_default();
        match (is_expected(Version::parse(reported)), is_ready(&node)) {
            (true, true) => Ok(()),
            (true, false) => Err("it is not Ready".to_owned()),
            (false, _) => Err(format!("its kubelet last reported {reported}")),
        }
    })
    .await?;
    Box::pin(takeover::await_pods(work, &staged.static_pods)).await
}

/// The word in kubeadm's flags that the upgrade removes, as `kubeadm upgrade` does.
pub(super) fn obsolete_flag(paths: &Paths, target: Version) -> Result<Option<String>, FileError> {
    let text = durable::read_text(&paths.at(FLAGS))?.unwrap_or_default();
    let mut words = text.split([' ', '"', '\n']);
    Ok(words
        .find(|word| {
            word.starts_with(OBSOLETE_KUBELET_FLAG.0) && target.minor() >= OBSOLETE_KUBELET_FLAG.1
        })
        .map(str::to_owned))
}

/// The program and the flags of the running kubelet.
pub(super) async fn command_line(work: &Work<'_>) -> Result<Vec<String>, ActionError> {
    let process = kubelet::process(work).await?;
    let text =
        fs::read_to_string(work.paths.at(format!("/proc/{process}/cmdline"))).unwrap_or_default();
    let words: Vec<String> = text.split_terminator('\0').map(str::to_owned).collect();
    match words.first() {
        Some(program) if program.starts_with('/') && program.ends_with("/kubelet") => Ok(words),
        other => Err(ActionError::because(
            "kubelet.service does not run a kubelet",
            other.map_or("it has no process", String::as_str),
            "`systemctl status kubelet` on this host shows more",
        )),
    }
}
