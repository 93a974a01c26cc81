//! Ensures that systemd accepts connections to the ports with metrics at this node's address. The components keep their loopback address.

use std::{collections::BTreeMap, io::ErrorKind, net::TcpListener};

use quorate_plan::{
    Permit,
    observation::{Manifest, SharedMetrics},
    spec::ports::CONTROL_PLANE_METRICS,
    state,
};

use super::{Act, Work, monitored};
use crate::{
    error::ActionError,
    facts::monitor::{FORWARDER, METRICS, SOCKET},
    kubernetes::clients::flag_of,
    runtime::own_files,
    system::durable,
};

impl Act for state::MetricsShared {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let paths = work.paths;
        remove(work).await?;
        let Some(wanted) = &self.metrics else {
            return Ok(());
        };
        let manifests = work.seen.host(work.node)?.manifests.get()?;
        let mut listens = String::new();
        for port in &wanted.ports {
            match is_taken(wanted, *port, manifests) {
                true => work.progress.say(format!(
                    "port {port} is open already, and not only for these networks"
                )),
                false => listens += &format!("ListenStream={}:{port}\n", wanted.address),
            }
        }
        if !listens.is_empty() {
            let program = monitored::program(paths, &wanted.binary)?;
            let head = "# Written by Quorate, which stops updating this file if you edit it.\n[Unit]\nDescription=Metrics of Kubernetes' components\n";
            // With a limit for triggers, a port scan would close the socket for good.
            let socket = format!(
                "{head}\n[Socket]\n{listens}FreeBind=yes\nAccept=yes\nKeepAlive=yes\nMaxConnectionsPerSource=24\nTriggerLimitIntervalSec=0\n\n\
                 [Install]\nWantedBy=sockets.target\n"
            );
            let service = format!(
                "{head}CollectMode=inactive-or-failed\n\n[Service]\nExecStart={program} node forward-metrics\nStandardInput=socket\nStandardOutput=null\n\
                 StandardError=journal\nCapabilityBoundingSet=\nSyslogLevel=notice\nLogLevelMax=notice\n"
            );
            own_files::write(paths, own_files::unit(SOCKET), &socket, 0o644)?;
            own_files::write(paths, own_files::unit(FORWARDER), &service, 0o644)?;
            work.systemctl(&["daemon-reload"]).await?;
            work.systemctl(&["enable", "--now", SOCKET]).await?;
        }
        Ok(durable::write_json(&paths.state(METRICS), wanted)?)
    }
}

/// Whether a component listens at the node's address itself, or does so after its next start.
fn is_taken(wanted: &SharedMetrics, port: u16, manifests: &BTreeMap<String, Manifest>) -> bool {
    let component = CONTROL_PLANE_METRICS
        .into_iter()
        .find(|(_, own)| *own == port);
    let binds = component.is_some_and(|(name, _)| match name {
        "etcd" => flag_of(manifests, name, "listen-metrics-urls")
            .is_some_and(|urls| urls != "http://127.0.0.1:2381"),
        _ => flag_of(manifests, name, "bind-address") != Some("127.0.0.1"),
    });
    binds
        || TcpListener::bind((wanted.address, port))
            .is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Closes the ports, and ends the connections to them.
pub(super) async fn remove(work: &Work<'_>) -> Result<(), ActionError> {
    let paths = work.paths;
    if paths.unit(SOCKET).exists() {
        work.systemctl(&["disable", "--now", SOCKET]).await?;
        own_files::remove(paths, own_files::unit(SOCKET))?;
    }
    if paths.unit(FORWARDER).exists() {
        work.systemctl(&["stop", "quorate-metrics@*.service"])
            .await?;
        own_files::remove(paths, own_files::unit(FORWARDER))?;
        work.systemctl(&["daemon-reload"]).await?;
    }
    Ok(durable::remove(&paths.state(METRICS))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_its_component_wants_is_left_to_it() {
        let busy = TcpListener::bind("127.0.0.1:0").unwrap();
        let wanted = |address: &str| SharedMetrics {
            address: address.parse().unwrap(),
            ports: [].into(),
            networks: Vec::new(),
            binary: String::new(),
        };
        assert!(is_taken(
            &wanted("127.0.0.1"),
            busy.local_addr().unwrap().port(),
            &[].into()
        ));
        for (name, port, flag, is_wanted) in [
            (
                "etcd",
                2381,
                "--listen-metrics-urls=http://0.0.0.0:2381",
                true,
            ),
            (
                "etcd",
                2381,
                "--listen-metrics-urls=http://127.0.0.1:2381",
                false,
            ),
            ("kube-scheduler", 10259, "--v=1", true),
            ("kube-scheduler", 10259, "--bind-address=127.0.0.1", false),
        ] {
            let manifest = serde_json::from_value(
                serde_json::json!({ "image": "", "flags": [flag], "mounts": [] }),
            )
            .unwrap();
            assert_eq!(
                is_taken(
                    &wanted("127.0.0.87"),
                    port,
                    &[(name.to_owned(), manifest)].into()
                ),
                is_wanted,
                "{flag}"
            );
        }
    }
}
