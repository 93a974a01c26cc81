//! Steps and their reasons as sentences.

use std::fmt;

use super::{Ensure, Reason};

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wanted => "the cluster file requires it and it does not run",
            Self::Prerequisite => "later steps need it",
            Self::Asked => "you asked for it",
            Self::Expires => "its certificates expire soon, or components still use the old ones",
            Self::Lost => "it was lost, and the cluster needs it",
            Self::Unfinished => "an operation was not finished",
            Self::Outdated => "the components in the cluster file have changed",
            Self::Altered => "a file or package of its components was changed or removed on the host",
            Self::Bootstraps => "this host bootstraps the cluster",
            Self::BootstrapsAgain => {
                "too many hosts lost their data during the bootstrap: the cluster has served nothing yet, so the bootstrap is repeated, once"
            }
            Self::Joins => "this host joins the control plane",
            Self::Ready => "only ready API servers get traffic",
            Self::ClusterLacks => "the cluster does not have it yet",
            Self::WorkerWanted => "the cluster file names this worker",
            Self::NoLongerNeeded => "it is no longer needed",
            Self::Protects => "an empty data directory must never bootstrap a new cluster",
            Self::Compares => "a new node with other settings than its peers would serve wrong answers",
            Self::Unwanted => "the cluster file no longer names it",
            Self::Replaced => "you asked to replace it",
            Self::NotRolledBack => "its upgrade has failed, and etcd does not start with the previous version",
            Self::Dead => return crate::derived::health::verdict_rule(f),
            Self::Unreached => {
                "the address of its host is unknown: the host is not reset, and its processes keep running"
            }
            Self::Accepted => "you accepted that it may not be dead",
            Self::LeftBehind => "a removed node or a failed join left it behind",
            Self::Converts => "all clients must reach the cluster at the endpoint",
            Self::Keeps => "a rollback needs the original settings",
            Self::Restores => "the cluster is restored from a snapshot",
            Self::BacksUp => "the cluster has this backup schedule",
            Self::Monitors => "the cluster has these settings for its monitoring",
            Self::Secures => "the cluster has these security settings",
            Self::TakenBack => "the conversion is rolled back",
        })
    }
}

impl fmt::Display for Ensure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Infra(infra) => infra.fmt(f),
            Self::Host(host) => host.fmt(f),
        }
    }
}
