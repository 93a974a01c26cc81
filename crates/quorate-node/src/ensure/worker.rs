//! Ensures that this host is a worker of the cluster. It joins with a token that was created for it and sealed for it.

use quorate_kube::PatchKind;
use quorate_plan::{
    Permit,
    control_plane::{
        inheritance::KUBELET,
        pods::API_SERVER,
        settings::{kubelet::Fields, node::NodeSettings},
    },
    kubeadm::{ClusterSettings, Peer},
    state,
};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{ANSWER_WITHIN, Act, TOOL_WITHIN, Work, kubelet, network_pods, node_api};
use crate::{
    error::ActionError,
    kubernetes::{clients, kubeadm::Private, kubelet_config, node_settings},
    seal::JoinToken,
    system::{
        archive_dir::ArchiveDir,
        command::Command,
        durable::{self, FileError},
        paths::Paths,
    },
};

impl Act for state::Worker {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        let kubeconfigs = work.seen.host(work.node)?.kubeconfigs.get()?;
        if kubeconfigs.contains_key("kubelet.conf") {
            network_pods::register_again(work).await?;
            return start_kubelet(work, node).await;
        }
        clear(work).await?;
        crate::kubernetes::settings::record(work.paths, &settings.extra, &[KUBELET])?;
        let own = settings.extra.of(KUBELET).config.own();
        let mut first = own.clone();
        if !self.taints.is_empty() {
            first.insert("registerWithTaints".to_owned(), json!(self.taints));
        }
        join(work, settings, node, &first, &work.open()?).await?;
        // A later registration must not bring back a taint that has left the cluster file.
        kubelet_config::normalise(work.paths, &first, &own)?;
        start_kubelet(work, node).await?;
        record_taints(self, work).await
    }
}

/// Starts the kubelet, and waits for its Node.
async fn start_kubelet(work: &Work<'_>, node: &Peer) -> Result<(), ActionError> {
    let started = async {
        kubelet::start(work).await?;
        registered(work, node).await
    };
    super::kubelet_exits::unless_they_last(work, started).await
}

/// Records on the new Node that its taints come from the cluster file.
async fn record_taints(state: &state::Worker, work: &Work<'_>) -> Result<(), ActionError> {
    if state.taints.is_empty() {
        return Ok(());
    }
    let patch = node_settings::registered_with(NodeSettings {
        taints: state.taints.clone(),
        ..NodeSettings::default()
    });
    let (client, path) = (
        node_api(work).await?,
        format!("/api/v1/nodes/{}", work.node),
    );
    let patched = client
        .patch(&path, PatchKind::Merge, &patch, ANSWER_WITHIN)
        .await;
    patched
        .map(drop)
        .map_err(ActionError::kube("annotating this host's node"))
}

/// Removes what an interrupted join has left. It would stop the next one: kubeadm refuses to start if its own files exist or a kubelet uses its port.
async fn clear(work: &Work<'_>) -> Result<(), ActionError> {
    let bootstrap = work.paths.kubernetes("bootstrap-kubelet.conf");
    let ca = work.paths.pki("ca.crt");
    if work.paths.pki("ca.key").exists() || work.paths.manifest(API_SERVER).exists() {
        return Err(ActionError::new(
            "this host is a control-plane node: it has a certificate authority or an API server",
            "remove it from the control plane first",
        ));
    }
    let stop = Command::new("systemctl", TOOL_WITHIN).args(["stop", "kubelet.service"]);
    work.tools.run(stop).await?;
    durable::remove(&bootstrap)?;
    durable::remove(&ca)?;
    // After a power loss it may be empty.
    ArchiveDir::new(work.paths).take("/etc/kubernetes/kubelet.conf")?;
    Ok(())
}

async fn join(
    work: &Work<'_>,
    settings: &ClusterSettings,
    node: &Peer,
    fields: &Fields,
    token: &JoinToken,
) -> Result<(), ActionError> {
    crate::kubernetes::kubeadm::link_certificates(work.paths, settings)?;
    let patches = kubelet_patches(work.paths, settings, fields)?;
    let ipv6 = crate::system::ipv6::beside_ipv4(work.paths)?.remove(&node.address);
    let mut text = settings.join_configuration(node, ipv6, &token.token, &token.ca_hash);
    text += &format!("patches:\n  directory: \"{}\"\n", patches.path().display());
    let text = Zeroizing::new(crate::kubernetes::kubeadm::for_version(
        text,
        &settings.kubernetes,
    ));
    let config = Private::file(work.paths, "join.yaml", text.as_bytes())?;
    let mut join = Command::new("kubeadm", work.patience)
        .arg("join")
        .arg("--config")
        .arg(config.path());
    if !can_verify_system(work.paths)? {
        join = join.arg("--ignore-preflight-errors=SystemVerification");
    }
    work.tools.run(join).await?;
    Ok(())
}

/// A folder of kubeadm's patches that adapts the kubelet to this host, and then sets `fields`. The configuration in the cluster is for its first node.
fn kubelet_patches(
    paths: &Paths,
    settings: &ClusterSettings,
    fields: &Fields,
) -> Result<Private, ActionError> {
    let folder = Private::folder(paths, "patches")?;
    let own = crate::kubernetes::kubeadm::own_kind(paths, settings.kind)?;
    let file = folder.path().join("kubeletconfiguration+merge.yaml");
    durable::write(&file, settings.kubelet_patch(own).as_bytes(), 0o600)?;
    if !fields.is_empty() {
        // kubeadm applies the files in the order of their names.
        let file = folder.path().join("kubeletconfiguration1+json.json");
        let set =
            |(name, value)| json!({ "op": "add", "path": format!("/{name}"), "value": value });
        let patch = Value::from_iter(fields.iter().map(set));
        durable::write(&file, patch.to_string().as_bytes(), 0o600)?;
    }
    Ok(folder)
}

/// Whether this host has what kubeadm's check `SystemVerification` needs, and the kubelet does not: cgroup v2 with its controllers, and the kernel's
/// configuration, which most containers lack. Control-plane nodes are set up by single phases of kubeadm, which do not run the check.
pub(super) fn can_verify_system(paths: &Paths) -> Result<bool, FileError> {
    let read = |path| durable::read_text(&paths.at(path)).map(Option::unwrap_or_default);
    let controllers = read("/sys/fs/cgroup/cgroup.controllers")?;
    let has_controllers = ["cpu", "cpuset", "memory", "pids"]
        .iter()
        .all(|name| controllers.split_whitespace().any(|one| one == *name));
    let release = read("/proc/sys/kernel/osrelease")?;
    let release = release.trim();
    let configurations = [
        "/proc/config.gz".to_owned(),
        format!("/boot/config-{release}"),
        format!("/usr/src/linux-{release}/.config"),
        "/usr/src/linux/.config".to_owned(),
        format!("/usr/lib/modules/{release}/config"),
        format!("/usr/lib/ostree-boot/config-{release}"),
        format!("/usr/lib/kernel/config-{release}"),
        format!("/usr/src/linux-headers-{release}/.config"),
        format!("/lib/modules/{release}/build/.config"),
    ];
    Ok(has_controllers && configurations.iter().any(|path| paths.at(path).exists()))
}

/// Waits until the API server returns this host's Node object. The request uses the kubelet's own credentials.
async fn registered(work: &Work<'_>, node: &Peer) -> Result<(), ActionError> {
    let path = format!("/api/v1/nodes/{}", node.name);
    work.wait("this host's Node object", || async {
        let client =
            crate::kubernetes::clients::through_endpoint(work.paths, work.tools, "kubelet.conf")
                .await
                .map_err(|err| crate::system::shown::line(&crate::system::shown::chain(&err)))?;
        match clients::present(client.get(&path, ANSWER_WITHIN).await) {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(format!("node {} is not registered", node.name)),
            Err(err) => Err(crate::system::shown::line(&crate::system::shown::chain(
                &err,
            ))),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    /// The file for kubeadm contains a token, so only root can read it. It is deleted afterwards, whatever the result of the join.
    #[tokio::test]
    async fn the_token_goes_with_the_join() {
        let machine = testing::machine();
        let node = Peer {
            name: "w-1".parse().unwrap(),
            address: "10.0.0.9".parse().unwrap(),
        };
        let token = JoinToken {
            token: Zeroizing::new("abcdef.0123456789abcdef".into()),
            ca_hash: "sha256:00".into(),
        };
        let text = crate::kubernetes::kubeadm::tests::settings().join_configuration(
            &node,
            None,
            &token.token,
            &token.ca_hash,
        );
        assert!(text.contains("abcdef.0123456789abcdef"));
        let file = Private::file(&machine.paths, "join.yaml", text.as_bytes()).unwrap();
        let meta = std::fs::metadata(file.path()).unwrap();
        assert_eq!(
            std::os::unix::fs::PermissionsExt::mode(&meta.permissions()) & 0o777,
            0o600
        );
        let path = file.path().to_owned();
        drop(file);
        assert!(!path.exists());
    }
}
