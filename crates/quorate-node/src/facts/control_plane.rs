//! Observes this host's etcd member and API server together, and learns how much time the next observation gives them. Start at [`look`].

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Instant};

use quorate_plan::{
    Seen,
    observation::{ApiView, EtcdView, Look, Manifest},
};

use super::{SessionCache, api, compatibility, etcd, metrics, overload, seen};
use crate::system::paths::Paths;

/// Whether the member was known to lack a leader, and still does. The first observation without one takes the usual time, which is enough for an
/// election.
pub(super) async fn stays_leaderless(
    with_etcd: &Seen<BTreeMap<String, Manifest>>,
    session_cache: &SessionCache,
) -> bool {
    match with_etcd.get() {
        Ok(manifests) if session_cache.lacked_leader.load(Ordering::Relaxed) => {
            metrics::lacks_leader(manifests).await
        }
        Ok(_) | Err(_) => false,
    }
}

/// The member's state, whether it answers no client because it has no leader, and the API's state.
pub(super) async fn look(
    paths: &Paths,
    look: &Look,
    [with_etcd, with_api]: [&Seen<BTreeMap<String, Manifest>>; 2],
    session_cache: &SessionCache,
    reads_objects: bool,
    stays_leaderless: bool,
) -> (Seen<Option<EtcdView>>, bool, Seen<Option<ApiView>>) {
    let began = Instant::now();
    let own_etcd = etcd::client(paths, with_etcd);
    let connected = own_etcd.as_ref().ok().and_then(Option::as_ref);
    let converts = look.conversion.is_some();
    let both = async {
        tokio::join!(
            Box::pin(etcd::look(&own_etcd, with_etcd, session_cache)),
            Box::pin(api::look(
                paths,
                with_api,
                connected,
                converts,
                reads_objects
            )),
        )
    };
    let ((etcd, lacks_leader), mut api) = overload::without_leader(stays_leaderless, both).await;
    let member = etcd.get().ok().and_then(Option::as_ref);
    let has_leader = member.map(|member| member.leader.is_some());
    // On a busy host, the short time limit may be all that kept the member from responding.
    let lacks_leader = lacks_leader || (stays_leaderless && member.is_none());
    let lacked_leader = lacks_leader || has_leader == Some(false);
    (session_cache.lacked_leader).store(lacked_leader, Ordering::Relaxed);
    session_cache
        .overload
        .note(began.elapsed(), has_leader, Instant::now());
    if look.compatibility
        && let Seen::Known {
            value: Some(view), ..
        } = &mut api
    {
        view.compatibility = Some(Box::new(seen(
            "deprecated APIs and the pod network",
            Box::pin(compatibility::look(paths)).await,
        )));
    }
    (etcd, lacks_leader, api)
}
