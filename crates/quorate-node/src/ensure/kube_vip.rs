//! Gives a new control-plane node the cluster's kube-vip, and moves its address away before an API server stops.

use std::{net::IpAddr, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_plan::{
    control_plane::kube_vip::NAME,
    kubeadm::{ClusterSettings, Peer},
};
use tokio::{net::TcpStream, time::timeout};

use super::{APISERVER_PORT, Work};
use crate::{
    error::ActionError,
    facts::kube_vip::{self, OWN_INTERFACE},
    kubernetes::yaml,
    system::{durable, interfaces, paths::Paths},
};

/// Longer than kube-vip's default lease.
const MOVES_WITHIN: Duration = Duration::from_secs(20);

/// The manifest for this host. `None`: the cluster has none to copy, or the host has its own.
pub(super) fn render(
    paths: &Paths,
    settings: &ClusterSettings,
    node: &Peer,
) -> Result<Option<String>, ActionError> {
    let Some(Ok(manifest)) = settings
        .kube_vip()
        .filter(|_| kube_vip::look(paths).is_none())
        .map(|pod| &pod.manifest)
    else {
        return Ok(None);
    };
    let own = interfaces::interface_of(node.address).unwrap_or_default();
    let pod = yaml::parse(&manifest.replace(OWN_INTERFACE, &own)).unwrap_or_default();
    let interface = kube_vip::variable(&pod, "vip_interface").unwrap_or_default();
    yaml::write(&pod)
        .filter(|_| pod.is_object() && paths.at("/sys/class/net").join(interface).exists())
        .map(Some)
        .ok_or_else(|| {
            ActionError::new(
                format!("kube-vip uses the interface {interface}, which this host lacks"),
                "write /etc/kubernetes/manifests/kube-vip.yaml here yourself",
            )
        })
}

/// It may start before the API server: it needs that to take the address.
pub(super) fn install(
    paths: &Paths,
    settings: &ClusterSettings,
    node: &Peer,
) -> Result<(), ActionError> {
    if let Some(text) = render(paths, settings, node)? {
        durable::write(&paths.manifest(NAME), text.as_bytes(), 0o600)?;
    }
    Ok(())
}

/// The address, if this host has it and another node could take it.
fn movable(work: &Work<'_>) -> Option<IpAddr> {
    let pod = work
        .seen
        .system(work.node)?
        .kube_vip
        .as_ref()
        .filter(|pod| pod.manifest.is_ok())?;
    let address = pod
        .address
        .parse()
        .ok()
        .filter(|address| interfaces::addresses().contains(address))?;
    let takes_it = |node| {
        node != work.node
            && work
                .seen
                .system(node)
                .is_some_and(|system| system.runs_kube_vip)
            && matches!(work.seen.api_at(node), Ok(Some(api)) if api.readyz.ready)
    };
    work.seen.hosts.keys().any(takes_it).then_some(address)
}

/// kube-vip releases its lease at SIGTERM, through the local API server. Without that, the endpoint would be down until the lease expires.
pub(super) async fn hand_over(work: &Work<'_>) {
    // The kubelet's first restart is immediate, so the same node may win again.
    for _ in 0..2 {
        let Some((address, old)) = movable(work).zip(kube_vip::process(work.paths)) else {
            return;
        };
        work.progress.say(format!("kube-vip hands {address} over"));
        // It may have ended at this moment.
        let _ = kill(Pid::from_raw(old.id), Signal::SIGTERM);
        let moved = work.wait_for("kube-vip to move its address", MOVES_WITHIN, || async {
            let answers = async || {
                matches!(
                    timeout(
                        Duration::from_millis(500),
                        TcpStream::connect((address, APISERVER_PORT))
                    )
                    .await,
                    Ok(Ok(_))
                )
            };
            match old.name() != NAME && answers().await {
                true => Ok(()),
                false => Err("no other node answers there".to_owned()),
            }
        });
        if let Err(error) = moved.await {
            // Its lease still expires.
            return work.progress.say(error.to_string());
        }
    }
}
