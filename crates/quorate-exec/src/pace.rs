//! Intervals and time limits of a run. The limits are for slow machines; usual times are much shorter.

use std::time::Duration;

/// First pause between observations after an action: a fraction of the time that a kubelet needs to start a container.
pub(crate) const LOOK_PAUSE_MIN: Duration = Duration::from_millis(100);

/// Longest pause between observations, so that they do not load a host that is busy.
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Minimum interval between observations of all hosts while a run waits for one step. Some end states are reported by other hosts than the one that
/// was acted on.
pub(crate) const WHOLE_LOOK_EVERY: Duration = Duration::from_secs(2);

/// Maximum age of the observation that the runner acts on and sends to a host as evidence for a change.
pub(crate) const OBSERVATIONS_AGE_MAX: Duration = Duration::from_secs(2);

/// Maximum age of the observation with which a stage begins that only moves clients or pods, see [`crate::reuse`].
pub(crate) const MOVES_AGE_MAX: Duration = Duration::from_secs(5);

/// Maximum age of an observation that a control-plane node is ready, before it gets traffic. It is well below the age that the load balancer's host
/// accepts. Stages usually observe more often, unless one of their hosts delayed them.
pub(crate) const READINESS_AGE_MAX: Duration = Duration::from_secs(20);

/// How long a refusal or a changed plan may take to resolve after an action. A control plane that restarts or boots on a busy machine is unavailable
/// for up to a minute.
pub(crate) const SETTLING_MAX: Duration = Duration::from_secs(90);

/// The same limit for a cluster that is overloaded, as long as its etcd makes progress.
pub(crate) const OVERLOAD_MAX: Duration = Duration::from_secs(300);

/// How long a refusal that only a person can end is checked again, in case an action had not ended on its host.
pub(crate) const LASTING_MAX: Duration = Duration::from_secs(3);

/// An observation that takes this long may have reached a host's time limit for etcd or the API server.
pub(crate) const SLOW_MIN: Duration = Duration::from_secs(2);

/// How long a plan may contain more than was approved before the operator is asked again. A unit that restarts is down for seconds.
pub(crate) const UNITS_MAX: Duration = Duration::from_secs(10);

/// How long missing information is awaited before the first action, when no host is booting.
pub(crate) const FIRST_LOOK_MAX: Duration = Duration::from_secs(15);

/// How long a host may take to respond when the lock is taken. On a busy machine a host that has just started needs that long.
pub(crate) const FENCE_MAX: Duration = Duration::from_secs(30);

/// How long planning waits until an unresponsive host is declared dead: three times what the verdict needs, because observations may time out.
pub(crate) const VERDICT_MAX: Duration = Duration::from_secs(60);

/// The same limit for a plan that is only shown, if no host has a route: two attempts to resolve an address on the local network.
pub(crate) const UNROUTED_MAX: Duration = Duration::from_secs(5);

/// How long a host may take to boot, as long as it reports that it is booting. Servers check their memory and disks for minutes first.
pub(crate) const BOOT_MAX: Duration = Duration::from_secs(300);

/// Pause between two queries of a load balancer target. Targets take minutes, and the cloud limits the number of requests.
pub(crate) const TARGET_LOOK_PAUSE: Duration = Duration::from_secs(5);

/// How long an observation waits for the targets during an urgent join. The cloud usually responds within a fraction of a second.
pub(crate) const URGENT_TARGETS_MAX: Duration = Duration::from_secs(2);

/// How long the cloud may report that a target is not in use. That only passes by itself while a change of the load balancer takes effect.
pub(crate) const TARGET_NOT_IN_USE_MAX: Duration = Duration::from_secs(30);

/// How long a run repeats its checks while the cloud, or the guard before it, lacks information.
pub(crate) const TARGET_UNSURE_MAX: Duration = Duration::from_secs(90);

/// How long a host may be unresponsive during a step before the step fails.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(90);

/// How long after the time limit of a step its host may take to report why it failed.
pub(crate) const ANSWER_GRACE: Duration = Duration::from_secs(15);

/// How long an end state may take to become visible after its host has reported success.
pub(crate) const SHOWS_WITHIN: Duration = Duration::from_secs(300);

/// How long a run waits before it reports what it is waiting for.
pub(crate) const NEWS_AFTER: Duration = Duration::from_secs(3);

/// How often a step reports why it waits or is retried.
pub(crate) const REASON_EVERY: Duration = Duration::from_secs(10);

/// Minimum time between two different reasons.
pub(crate) const OTHER_REASON_AFTER: Duration = Duration::from_secs(1);

/// How often a run acts on the same step before it reports that the end state does not last.
pub(crate) const TRIES_MAX: u32 = 3;

/// The pause that follows `pause`.
pub(crate) fn longer(pause: Duration) -> Duration {
    (pause * 3 / 2).min(LOOK_PAUSE_MAX)
}
