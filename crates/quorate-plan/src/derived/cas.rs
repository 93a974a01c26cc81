//! Which copies of the CAs on a host are due for re-signing. Start at [`due`].

use crate::{
    Missing, NodeName, Observation, control_plane::certificates::ETCD, observation::HostFacts,
};

/// The lifetime of a re-signed CA, which is that of kubeadm.
pub const VALID_DAYS: i64 = 3650;

/// A CA with more days left stays as it is. So a repeated command signs nothing again.
pub const DUE_DAYS: i64 = VALID_DAYS - 365;

/// The host's time, in seconds since 1970.
pub(crate) fn now_s(facts: &HostFacts) -> Result<i64, Missing> {
    Ok((facts.machine.get()?.clock_ms / 1000).cast_signed())
}

/// The files with a CA that is due, each with the days that it has left.
pub(crate) fn due(facts: &HostFacts) -> Result<Vec<(&str, i64)>, Missing> {
    let (pki, now_s) = (facts.pki.get()?, now_s(facts)?);
    let own = pki.ca_not_after.iter();
    let own = own.map(|(file, at_s)| (file.as_str(), *at_s));
    let of_balancer = pki.balancer_ca_not_after;
    let all = own.chain(of_balancer.map(|at_s| ("the load balancer's CA", at_s)));
    let left = all.map(|(file, at_s)| (file, (at_s - now_s).div_euclid(86_400)));
    Ok(left.filter(|(_, days)| *days < DUE_DAYS).collect())
}

/// Whether the etcd of a node has started with a CA that has expired, and so accepts no new connection.
pub fn locks_out_etcd(seen: &Observation, node: &NodeName) -> bool {
    let has_expired = || {
        let facts = seen.host(node).ok()?;
        let in_file = facts.pki.get().ok()?.ca_not_after.get(ETCD.certificate);
        let loaded = facts.maintenance.get().ok()?.unloaded.etcd_ca_not_after;
        Some(loaded.or(in_file.copied())? <= now_s(facts).ok()?)
    };
    seen.etcd_at(node).is_err() && has_expired() == Some(true)
}
