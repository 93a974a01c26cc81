//! How many votes etcd needs, and how many failures it tolerates.

/// Number of votes needed for a decision among `voters`.
pub fn needed(voters: usize) -> usize {
    voters / 2 + 1
}

/// Number of further failures that `healthy` of `voters` tolerate before writes stop.
pub fn tolerance(voters: usize, healthy: usize) -> usize {
    healthy.saturating_sub(needed(voters))
}
