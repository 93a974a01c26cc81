//! Ensures that API server, controller manager and scheduler of this host have ended, by archiving their manifests. etcd continues to run: a later
//! step removes its member from the cluster.

use quorate_plan::{
    Permit,
    control_plane::pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
    state,
};

use super::{Act, Work, required};
use crate::{
    error::ActionError,
    facts,
    runtime::containers,
    system::{archive_dir::ArchiveDir, shown},
};

/// The order in which they stop. The API server is first, so that it accepts no requests while the others give up their leader election leases.
const COMPONENTS: [(&str, u16); 3] = [
    (API_SERVER, 6443),
    (CONTROLLER_MANAGER, 10257),
    (SCHEDULER, 10259),
];

impl Act for state::ControlPlaneStopped {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        super::kube_vip::hand_over(work).await;
        let archive_dir = ArchiveDir::new(work.paths);
        for (name, _) in COMPONENTS {
            // Archive copies first: the kubelet would otherwise run one of them.
            let copies = facts::copies_of(work.paths, name)?;
            for file in copies.into_iter().chain([format!("{name}.yaml")]) {
                if let Some(place) =
                    archive_dir.take(&format!("/etc/kubernetes/manifests/{file}"))?
                {
                    work.progress
                        .say(format!("{file} is archived in {}", place.display()));
                }
            }
        }
        if !kubelet_runs(work)? {
            // Without a kubelet, no other process stops the containers.
            for (name, _) in COMPONENTS {
                for id in containers::of(work.tools, name, work.node).await? {
                    containers::signal(work.tools, &id, "SIGTERM").await?;
                }
            }
        }
        work.wait("the control plane of this host to end", || async {
            let listening = facts::listening(work.paths).map_err(|err| shown::chain(&err))?;
            let left: Vec<&str> = COMPONENTS
                .into_iter()
                .filter(|(name, port)| {
                    // The kernel stores only 15 bytes of a process name.
                    let is_it = |process: &String| name.starts_with(process.as_str());
                    listening.get(port).is_some_and(is_it)
                })
                .map(|(name, _)| name)
                .collect();
            if left.is_empty() {
                Ok(())
            } else {
                Err(format!("still running: {}", left.join(", ")))
            }
        })
        .await
    }
}

fn kubelet_runs(work: &Work<'_>) -> Result<bool, ActionError> {
    let units = work.seen.host(work.node)?.units.get()?;
    Ok(units.get("kubelet").is_some_and(|unit| unit.active))
}
