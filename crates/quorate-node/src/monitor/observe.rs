//! What one control-plane node can observe: itself, and the etcd and API servers of the others. Start at [`look`].

use std::{collections::BTreeSet, net::SocketAddr};

use futures_util::future::join_all;
use quorate_kube::Client;
use quorate_plan::{
    Missing, NodeName, Observation, Quorum, Seen,
    kubeadm::Peer,
    observation::{EndpointName, Look, Member, Standby},
};

use crate::{
    check,
    facts::{self, monitor::Config},
    kubernetes::clients,
    system::{durable, paths::Paths, shown},
};

const API_PORT: u16 = 6443;

/// The endpoint that this host's administrator uses.
pub(super) fn endpoint(paths: &Paths) -> Option<EndpointName> {
    let text = durable::read_text(&paths.kubernetes("admin.conf")).ok()??;
    EndpointName::parse(
        facts::server_of(&text)?
            .strip_prefix("https://")?
            .trim_end_matches('/'),
    )
}

/// `voters` are those of the last run, and afterwards those of this one. They include this node.
pub(super) async fn look(
    paths: &Paths,
    config: &Config,
    endpoint: Option<EndpointName>,
    voters: &mut BTreeSet<Peer>,
) -> Observation {
    let (own, mut seen) = (&config.node, Observation::default());
    let look = Look {
        cluster: config.cluster.clone(),
        endpoint,
        dns: None,
        etcd_device: None,
        conversion: None,
        compatibility: false,
        proxy_mode: false,
    };
    let report = Box::pin(facts::report_for_monitor(paths, &look, &config.binary)).await;
    seen.record(&own.name, Seen::now(report));
    let standby = Standby {
        without_lease: check::without_lease(paths),
        ..Standby::default()
    };
    seen.standbys.insert(own.name.clone(), Seen::now(standby));
    // If this node's member is down, another one may name new voters.
    for _ in 0..2 {
        if let Ok(Some(quorum)) = Quorum::of(&seen) {
            *voters = quorum
                .voters()
                .filter_map(|(_, member)| peer(member))
                .collect();
        }
        voters.retain(|peer| peer.name != own.name);
        voters.insert(own.clone());
        let new = voters
            .iter()
            .filter(|peer| !seen.etcd.contains_key(&peer.name));
        let answers = join_all(new.map(async |peer| {
            let address = SocketAddr::new(peer.address, API_PORT);
            (
                peer,
                tokio::join!(
                    Box::pin(facts::etcd_of(paths, peer)),
                    Box::pin(facts::api_of(paths, address))
                ),
            )
        }));
        for (peer, (etcd, api)) in answers.await {
            seen.etcd.insert(peer.name.clone(), etcd);
            seen.api.insert(peer.name.clone(), api);
        }
    }
    seen
}

fn peer(member: &Member) -> Option<Peer> {
    let address: SocketAddr = member
        .peer_urls
        .first()?
        .strip_prefix("https://")?
        .parse()
        .ok()?;
    Some(Peer {
        name: member.name.parse().ok()?,
        address: address.ip(),
    })
}

/// A client for a ready API server, if possible this node's own.
pub(super) fn api(
    paths: &Paths,
    own: &Peer,
    voters: &BTreeSet<Peer>,
    seen: &Observation,
) -> Option<Client> {
    let is_ready =
        |peer: &&Peer| matches!(seen.api_at(&peer.name), Ok(Some(api)) if api.readyz.ready);
    let ready = [own].into_iter().chain(voters).find(is_ready)?;
    clients::admin(paths, SocketAddr::new(ready.address, API_PORT)).ok()
}

/// The nodes with a ready pod of cluster DNS. `None`: it has no pods.
pub(super) async fn dns(client: Option<&Client>) -> Seen<Option<BTreeSet<NodeName>>> {
    let unknown = |why: &str| {
        Seen::Unknown(Missing::no_answer(
            "where cluster DNS runs",
            shown::line(why),
        ))
    };
    let Some(client) = client else {
        return unknown("no API server is ready");
    };
    match facts::dns_pods(client).await {
        Ok(pods) => Seen::now((pods.ready > 0 || !pods.waiting.is_empty()).then_some(pods.nodes)),
        Err(error) => unknown(&shown::chain(&error)),
    }
}
