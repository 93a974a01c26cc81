//! The timers that decide how fast the control plane replaces a failed leader, and the flags that set them. `docs/reference/settings.md` has the reasons
//! for the margins.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::control_plane::{
    manifest::Manifest,
    pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
};

const HEARTBEAT: &str = "heartbeat-interval";
const ELECTION: &str = "election-timeout";
const LEASE: &str = "leader-elect-lease-duration";
const RENEW: &str = "leader-elect-renew-deadline";
const RETRY: &str = "leader-elect-retry-period";

/// The flag of the mixed version proxy. It is no timer, but an upgrade sets it and new nodes inherit it in the same way.
pub const PEER_CA_FILE: &str = "peer-ca-file";

/// The flags of each static pod, with the values that apply without them.
const DEFAULTS: [(&str, &[(&str, &str)]); 3] = [
    ("etcd", &[(HEARTBEAT, "100"), (ELECTION, "1000")]),
    (CONTROLLER_MANAGER, LEASE_DEFAULTS),
    (SCHEDULER, LEASE_DEFAULTS),
];
const LEASE_DEFAULTS: &[(&str, &str)] = &[(LEASE, "15s"), (RENEW, "10s"), (RETRY, "2s")];

/// The election timeouts that a measurement can result in. The first leaves room for pauses of a process, which no histogram shows.
const ELECTIONS_MS: [u64; 4] = [400, 1000, 2500, 5000];
/// The election timeout is at least this multiple of the measured latency.
const MARGIN: u64 = 10;

/// etcd's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdTimers {
    /// The time between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// A follower starts an election after once to twice this time without a heartbeat.
    pub election_ms: u64,
}

impl EtcdTimers {
    /// etcd's own defaults.
    pub const DEFAULT: Self = Self {
        heartbeat_ms: 100,
        election_ms: 1000,
    };

    /// The timers of an etcd with this manifest.
    pub fn of(manifest: &Manifest) -> Self {
        let flag = |name| manifest.flag(name)?.parse().ok();
        Self {
            heartbeat_ms: flag(HEARTBEAT).unwrap_or(Self::DEFAULT.heartbeat_ms),
            election_ms: flag(ELECTION).unwrap_or(Self::DEFAULT.election_ms),
        }
    }

    /// The timers for this sum of round trip and disk latency. The current ones stay while half of the margin is left, so that a measurement near a
    /// limit does not restart etcd each time.
    pub fn adjusted(self, latency_ms: u64) -> Self {
        let [.., longest_ms] = ELECTIONS_MS;
        let with = |margin: u64| {
            ELECTIONS_MS
                .into_iter()
                .find(|ms| *ms >= latency_ms.saturating_mul(margin))
                .unwrap_or(longest_ms)
        };
        let election_ms = with(MARGIN);
        if (with(MARGIN / 2)..=election_ms).contains(&self.election_ms) {
            return self;
        }
        // While the members have different timers, each heartbeat has to be short enough for each election timeout.
        let heartbeat_ms = (election_ms / 10).min(Self::DEFAULT.heartbeat_ms);
        Self {
            heartbeat_ms,
            election_ms,
        }
    }
}

impl fmt::Display for EtcdTimers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "heartbeat {} ms, election {} ms",
            self.heartbeat_ms, self.election_ms
        )
    }
}

/// Where etcd's timers come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EtcdTimersSpec {
    /// From the latencies that the members have measured.
    Auto,
    /// From the cluster file.
    Fixed(EtcdTimers),
}

/// The timers in a cluster file. `None`: they stay as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TimersSpec {
    /// etcd's timers.
    pub etcd: Option<EtcdTimersSpec>,
    /// The leader lease of controller manager and scheduler.
    pub lease_s: Option<u64>,
}

impl TimersSpec {
    /// Whether the file sets no timer.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The flags for the timers that need no measurement.
    pub fn flags(self) -> TimerFlags {
        let mut pods = BTreeMap::new();
        if let Some(EtcdTimersSpec::Fixed(timers)) = self.etcd {
            let flags = [
                (HEARTBEAT, timers.heartbeat_ms),
                (ELECTION, timers.election_ms),
            ];
            pods.insert(
                "etcd".into(),
                flags.map(|(name, ms)| (name.into(), ms.to_string())).into(),
            );
        }
        if let Some(lease_s) = self.lease_s {
            // The proportions of Kubernetes' defaults.
            let flags = [
                (LEASE, lease_s),
                (RENEW, lease_s * 2 / 3),
                (RETRY, (lease_s / 7).max(1)),
            ];
            for (pod, _) in &DEFAULTS[1..] {
                pods.insert(
                    (*pod).into(),
                    flags.map(|(name, s)| (name.into(), format!("{s}s"))).into(),
                );
            }
        }
        TimerFlags(pods)
    }
}

/// Values of timer flags, by static pod and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimerFlags(pub BTreeMap<String, BTreeMap<String, String>>);

impl TimerFlags {
    /// Whether there is no flag.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names and values for one pod.
    pub fn of(&self, pod: &str) -> impl Iterator<Item = (&String, &String)> {
        self.0.get(pod).into_iter().flatten()
    }

    /// Replaces the flags of each pod that is among these manifests with the ones it has there.
    pub fn inherit(&mut self, manifests: &BTreeMap<String, Manifest>) {
        for (pod, defaults) in DEFAULTS {
            if let Some(manifest) = manifests.get(pod) {
                let set = defaults
                    .iter()
                    .filter_map(|(name, _)| Some(((*name).into(), manifest.flag(name)?.into())));
                self.0.insert(pod.into(), set.collect());
            }
        }
        if let Some(server) = manifests.get(API_SERVER) {
            let set = server
                .flag(PEER_CA_FILE)
                .map(|file| (PEER_CA_FILE.into(), file.into()));
            self.0.insert(API_SERVER.into(), set.into_iter().collect());
        }
        self.0.retain(|_, flags| !flags.is_empty());
    }

    /// Whether a pod with this manifest has these values, by a flag or by default.
    pub fn hold_for(&self, pod: &str, manifest: &Manifest) -> bool {
        let default = |name: &str| {
            DEFAULTS
                .iter()
                .flat_map(|(_, flags)| *flags)
                .find(|(flag, _)| *flag == name)
                .map(|(_, value)| *value)
        };
        self.of(pod)
            .all(|(name, value)| manifest.flag(name).or_else(|| default(name)) == Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_follow_the_latency_without_flapping() {
        let mut timers = EtcdTimers::DEFAULT;
        for (latency_ms, expected) in [
            (5, (40, 400)),
            (65, (40, 400)),
            (81, (100, 1000)),
            (65, (100, 1000)),
            (257, (100, 5000)),
            (u64::MAX, (100, 5000)),
            (40, (40, 400)),
        ] {
            timers = timers.adjusted(latency_ms);
            assert_eq!(
                (timers.heartbeat_ms, timers.election_ms),
                expected,
                "{latency_ms} ms"
            );
        }
    }
}
