//! The Kubernetes containers on this host, from containerd. The kubelet starts and stops them. This module lists them, and stops them if no kubelet
//! runs.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    path::Path,
};

use quorate_base::{flannel, sha256::Sha256};
use tonic::Status;

use super::containerd_api::call;
use crate::{
    error::ActionError,
    system::{
        command::{Command, CommandError, TOOL_WITHIN, Tools},
        durable::FileError,
    },
};

/// The running containers of the static pod with that name.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn of(
    tools: &Tools,
    component: &str,
    node: &quorate_plan::NodeName,
) -> Result<BTreeSet<String>, CommandError> {
    let named = created(tools, component, node).await?;
    let running = running(tools).await?;
    Ok(named.intersection(&running).cloned().collect())
}

/// The running containers of Flannel's daemon, by their names in the bundle's manifest and in Flannel's own.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn of_flannel(tools: &Tools) -> Result<BTreeSet<String>, CommandError> {
    let [bundled, upstream] = [flannel::CONTAINER, flannel::UPSTREAM_CONTAINER]
        .map(|name| format!("labels.\"io.kubernetes.container.name\"=={name}"));
    // A container has to match one of the filters.
    let named = list(tools, &["containers", "list", "-q", &bundled, &upstream]).await?;
    Ok(named
        .intersection(&running(tools).await?)
        .cloned()
        .collect())
}

/// The containers of the pod with that name, including its sandbox.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn of_pod(tools: &Tools, pod: &str) -> Result<BTreeSet<String>, CommandError> {
    let filter = format!("labels.\"io.kubernetes.pod.name\"==\"{pod}\"");
    list(tools, &["containers", "list", "-q", &filter]).await
}

/// The containers of pods with that name and another UID, including their sandboxes.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn of_other_pods(
    tools: &Tools,
    pod: &str,
    uid: &str,
) -> Result<BTreeSet<String>, CommandError> {
    let filter = format!(
        "labels.\"io.kubernetes.pod.name\"==\"{pod}\",labels.\"io.kubernetes.pod.uid\"!=\"{uid}\""
    );
    list(tools, &["containers", "list", "-q", &filter]).await
}

/// The containers of a static pod without its sandbox, also those that have exited.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn created(
    tools: &Tools,
    component: &str,
    node: &quorate_plan::NodeName,
) -> Result<BTreeSet<String>, CommandError> {
    let filter = format!(
        "labels.\"io.kubernetes.pod.namespace\"==kube-system,labels.\"io.kubernetes.pod.name\"==\"{component}-{node}\",labels.\"io.kubernetes.container.name\"==\"{component}\""
    );
    list(tools, &["containers", "list", "-q", &filter]).await
}

/// Copies those of these programs that an image has into a folder, which the caller has locked and removes later.
///
/// They are read from the layers of a container that never starts. `ctr images mount` always fails with containerd 2.2.0 and 2.2.1.
pub(crate) async fn copy_programs(
    tools: &Tools,
    image: &str,
    names: &[&str],
    folder: &Path,
) -> Result<(), ActionError> {
    let id = &format!(
        "quorate-{:.16x}",
        Sha256::digest(folder.as_os_str().as_encoded_bytes())
    );
    let create = || tools.run(ctr().args(["containers", "create", image, id, "/none"]));
    let delete = |kind: &str| tools.run(ctr().args([kind, "delete", id]));
    if create().await.is_err() {
        // A process that was killed leaves its container, or only the snapshot.
        let _ = (delete("containers").await, delete("snapshots").await);
        create().await?;
    }
    let mount = tools
        .run(ctr().args(["snapshots", "mounts", "/", id]))
        .await?
        .text()?;
    let layers = layers(&mount).ok_or_else(|| {
        ActionError::because(
            format!("containerd lists no layers for {image}"),
            &mount,
            "let `ctr` use the snapshotter overlayfs",
        )
    });
    let copied = layers.and_then(|layers| {
        Ok(names
            .iter()
            .try_for_each(|name| copy_program(&layers, name, folder))?)
    });
    delete("containers").await?;
    copied
}

/// The folders in the `mount` command that `ctr` prints, with the topmost first.
fn layers(mount: &str) -> Option<Vec<&Path>> {
    let folders = match mount.split_once("lowerdir=") {
        Some((_, rest)) => rest.trim_end().split(',').next()?,
        None => mount.strip_prefix("mount -t bind ")?.split_once(" / ")?.0,
    };
    Some(folders.split(':').map(Path::new).collect())
}

fn copy_program(layers: &[&Path], name: &str, folder: &Path) -> Result<(), FileError> {
    let mut copies = layers
        .iter()
        .map(|layer| layer.join("usr/local/bin").join(name));
    // A layer deletes a file with a device of the same name.
    if let Some((about, from)) = copies.find_map(|file| Some((file.symlink_metadata().ok()?, file)))
        && about.is_file()
    {
        let to = folder.join(name);
        fs::copy(from, &to).map_err(FileError::new("write", &to))?;
    }
    Ok(())
}

/// All running containers, including the sandbox containers of pods.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn running(tools: &Tools) -> Result<BTreeSet<String>, CommandError> {
    list(tools, &["tasks", "list", "-q"]).await
}

/// The ID of a container's process. `None`: it does not run.
///
/// # Errors
/// If containerd does not respond.
pub(crate) async fn process(tools: &Tools, id: &str) -> Result<Option<i32>, CommandError> {
    let table = tools.run(ctr().args(["tasks", "list"])).await?.text()?;
    Ok(process_in(&table, id))
}

fn process_in(table: &str, id: &str) -> Option<i32> {
    table.lines().find_map(|line| {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            // A signal to a lower number would go to systemd, or to a group of processes.
            [task, process, "RUNNING"] if task == id => {
                process.parse::<i32>().ok().filter(|process| *process > 1)
            }
            _ => None,
        }
    })
}

/// Sends a signal to a container.
///
/// # Errors
/// If containerd refuses.
pub(crate) async fn signal(tools: &Tools, id: &str, signal: &str) -> Result<(), CommandError> {
    tools
        .run(ctr().args(["tasks", "kill", "--signal", signal, id]))
        .await
        .map(drop)
}

/// `runtime.v1.ListContainersResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct Containers {
    #[prost(message, repeated, tag = "1")]
    containers: Vec<Container>,
}

/// `runtime.v1.Container` with the fields that are used, and `runtime.v1.RemoveContainerRequest` with the first.
#[derive(Clone, PartialEq, prost::Message)]
struct Container {
    #[prost(string, tag = "1")]
    id: String,
    /// The ID of its image, unless the next field has that.
    #[prost(string, tag = "5")]
    image_ref: String,
    #[prost(string, tag = "10")]
    image_id: String,
    #[prost(int32, tag = "6")]
    state: i32,
    #[prost(map = "string, string", tag = "8")]
    labels: HashMap<String, String>,
}

/// `runtime.v1.ContainerState.CONTAINER_EXITED`.
const EXITED: i32 = 2;

impl Container {
    /// Whether it has exited and belongs to the cluster itself. Without its container, the kubelet could run a user's finished job again.
    fn is_exited_component_of(&self, image_id: &str) -> bool {
        let namespace = self.labels.get("io.kubernetes.pod.namespace");
        self.state == EXITED
            && (self.image_ref == image_id || self.image_id == image_id)
            && namespace.is_some_and(|name| name == "kube-system" || name == flannel::NAMESPACE)
    }
}

/// Removes the exited containers of the cluster's components that have this image. The kubelet then starts new ones without its back-off.
///
/// # Errors
/// If containerd refuses.
pub(crate) async fn remove_exited(socket: &Path, image_id: &str) -> Result<(), Status> {
    let all: Containers = call(socket, "/runtime.v1.RuntimeService/ListContainers", ()).await?;
    for container in all.containers {
        if container.is_exited_component_of(image_id) {
            let request = Container {
                id: container.id,
                ..Container::default()
            };
            let () = call(
                socket,
                "/runtime.v1.RuntimeService/RemoveContainer",
                request,
            )
            .await?;
        }
    }
    Ok(())
}

async fn list(tools: &Tools, args: &[&str]) -> Result<BTreeSet<String>, CommandError> {
    let out = tools.run(ctr().args(args)).await?;
    Ok(ids(&out.text()?))
}

pub(crate) fn ctr() -> Command {
    Command::new("ctr", TOOL_WITHIN).args(["--namespace", "k8s.io"])
}

/// Parses a list with one ID per line.
fn ids(text: &str) -> BTreeSet<String> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_task_has_a_process() {
        let table = "TASK  PID  STATUS  \na1  812  RUNNING\nb2  90  STOPPED\nc3  0  RUNNING\n";
        let found = ["a1", "b2", "c3", "d4"].map(|id| process_in(table, id));
        assert_eq!(found, [Some(812), None, None, None]);
    }

    #[test]
    fn running_containers_and_those_of_users_are_not_removed() {
        let is_removed = |state, image: &str, namespace: &str| {
            let container = Container {
                state,
                image_ref: image.into(),
                labels: [("io.kubernetes.pod.namespace".into(), namespace.into())].into(),
                ..Container::default()
            };
            container.is_exited_component_of("sha256:a")
        };
        assert!(is_removed(EXITED, "sha256:a", "kube-system"));
        assert!(!is_removed(1, "sha256:a", "kube-system"));
        assert!(!is_removed(EXITED, "sha256:b", "kube-system"));
        assert!(!is_removed(EXITED, "sha256:a", "default"));
    }

    #[test]
    fn one_a_line() {
        assert_eq!(ids(""), BTreeSet::new());
        assert_eq!(ids("a1\nb2\n\n"), ["a1", "b2"].map(str::to_owned).into());
    }
}
