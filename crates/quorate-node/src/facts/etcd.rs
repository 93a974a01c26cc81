//! The state of etcd, as this host's own member reports it.

use std::{collections::BTreeMap, time::Instant};

use quorate_etcd::{Client, EtcdError};
use quorate_plan::{
    MemberId, Missing, Seen,
    kubeadm::Peer,
    observation::{EtcdView, Manifest, Member},
};

use super::{metrics, no_answer, patience, session_cache::SessionCache};
use crate::{
    kubernetes::clients,
    system::{paths::Paths, shown},
};

/// A client for this host's member. `None`: the host has no etcd manifest.
pub(super) fn client(
    paths: &Paths,
    manifests: &Seen<BTreeMap<String, Manifest>>,
) -> Result<Option<Client>, Missing> {
    if !manifests.get()?.contains_key("etcd") {
        return Ok(None);
    }
    let client = clients::etcd(paths, clients::LOCAL_ETCD);
    client.map(Some).map_err(|err| no_answer("etcd", &err))
}

/// The member's state, and whether it answers no client because it has no leader.
pub(super) async fn look(
    client: &Result<Option<Client>, Missing>,
    manifests: &Seen<BTreeMap<String, Manifest>>,
    session_cache: &SessionCache,
) -> (Seen<Option<EtcdView>>, bool) {
    let (client, manifests) = match (client.as_ref().map_err(Missing::clone), manifests.get()) {
        (Ok(Some(client)), Ok(manifests)) => (client, manifests),
        (Ok(None), _) => return (Seen::now(None), false),
        (Err(missing), _) | (_, Err(missing)) => return (Seen::Unknown(missing), false),
    };
    match counted(client, manifests, session_cache).await {
        Ok(view) => (Seen::now(Some(view)), false),
        Err(err) => (
            Seen::Unknown(no_answer("etcd", &err)),
            metrics::lacks_leader(manifests).await,
        ),
    }
}

/// The state of another node's member.
pub(crate) async fn of_peer(paths: &Paths, peer: &Peer) -> Seen<Option<EtcdView>> {
    let what = format!("etcd on {}", peer.name);
    match clients::etcd(paths, &peer.client_url()) {
        Ok(client) => super::seen(&what, view(&client).await.map(Some)),
        Err(error) => Seen::Unknown(no_answer(&what, &error)),
    }
}

/// The state and the metrics of the member that `client` is connected to.
pub(crate) async fn counted(
    client: &Client,
    manifests: &BTreeMap<String, Manifest>,
    session_cache: &SessionCache,
) -> Result<EtcdView, EtcdError> {
    let (view, metrics) = tokio::join!(view(client), metrics::look(manifests));
    let view = view?;
    let leads = view.leader == Some(view.member);
    let term = leads.then_some(view.raft_term);
    Ok(EtcdView {
        // etcd 3.5 does not report it.
        db_quota_bytes: match view.db_quota_bytes {
            0 => EtcdView::quota_bytes(clients::flag_of(manifests, "etcd", "quota-backend-bytes"))
                .unwrap_or(0),
            bytes => bytes,
        },
        fsync_p99_ms: metrics.fsync_p99_ms,
        round_trip_ms: metrics.round_trip_ms,
        active_peers: session_cache.active(term, &metrics.peers, Instant::now()),
        ..view
    })
}

/// The state of the member that `client` is connected to, without its metrics.
///
/// # Errors
/// If the member does not report its own status. Missing lists and alarms are only marked as unknown in the view.
pub(crate) async fn view(client: &Client) -> Result<EtcdView, EtcdError> {
    let (status, agreed, own, alarms) = tokio::join!(
        client.status(patience()),
        client.members(true, patience()),
        client.members(false, patience()),
        client.alarms(patience()),
    );
    let status = status?;
    let linearizable = agreed.is_ok();
    // A learner reports neither list. A member without a connection to the others reports the last list that it knows.
    let members = agreed.or(own).unwrap_or_default();
    Ok(EtcdView {
        cluster_id: status.cluster_id.to_string(),
        member: MemberId(status.member_id.0),
        version: shown::line(&status.version),
        leader: status.leader.map(|id| MemberId(id.0)),
        raft_term: status.raft_term,
        raft_index: status.raft_index,
        raft_applied: status.raft_applied_index,
        db_bytes: status.db_size,
        db_in_use_bytes: status.db_size_in_use,
        db_quota_bytes: status.db_size_quota,
        round_trip_ms: None,
        fsync_p99_ms: Seen::Unknown(Missing::not_looked("etcd's metrics")),
        active_peers: Seen::Unknown(Missing::not_looked("etcd's metrics")),
        linearizable,
        members: members
            .into_iter()
            .map(|member| {
                let urls = |urls: Vec<String>| urls.iter().map(|url| shown::line(url)).collect();
                let facts = Member {
                    name: shown::line(&member.name),
                    peer_urls: urls(member.peer_urls),
                    client_urls: urls(member.client_urls),
                    learner: member.is_learner,
                };
                (MemberId(member.id.0), facts)
            })
            .collect(),
        alarms: alarms
            .unwrap_or_default()
            .into_iter()
            .map(|alarm| (alarm.kind.to_string(), MemberId(alarm.member.0)))
            .collect(),
        errors: status.errors.iter().map(|err| shown::line(err)).collect(),
    })
}
