//! Runs drills one after the other, under the cluster's lock. Start at [`Runner::run`].

use std::time::Duration;

use quorate_base::{escape, timeouts::scaled};
use quorate_exec::{
    DrillHosts, Environment, Infra,
    fence::{self, HeldLock},
    identity, observe,
};
use quorate_plan::{
    Intent, NodeName, Observation, Plan,
    drill::{Fault, Roles, Target},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    Access, DrillError, experiment::Experiment, leaders, preflight, report::Report, routes::Routes,
    workload,
};

/// How long a cluster may be unhealthy before a fault, and how long its namespaces may take to go.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);

/// The pause between two observations of a wait.
const POLL: Duration = Duration::from_secs(2);

/// The shortest time between two waiting lines, and before the first.
const WAITING_LINE_INTERVAL: Duration = Duration::from_secs(10);

/// One fault, as an operator asks for it.
#[derive(Clone, Debug)]
pub struct Drill {
    /// The fault.
    pub fault: Fault,
    /// The host that gets it.
    pub target: Target,
    /// How long the load runs before it.
    pub before: Duration,
    /// How long it lasts at least, unless an objective is missed.
    pub away: Duration,
    /// A suite leaves out what a cluster cannot have.
    pub is_in_suite: bool,
}

impl Drill {
    /// A fault with its defaults.
    pub fn of(fault: Fault) -> Self {
        Self {
            fault,
            target: fault.target(),
            before: Duration::from_secs(5),
            away: fault.away(),
            is_in_suite: false,
        }
    }

    /// Every fault that any cluster can have, except the reboot.
    pub fn standard_suite() -> Vec<Self> {
        let dns = Self {
            target: Target::Dns,
            away: Duration::from_secs(15),
            ..Self::of(Fault::Isolate)
        };
        let faults = Fault::ALL
            .iter()
            .copied()
            .filter(|fault| fault.is_standard());
        faults
            .map(Self::of)
            .chain([dns])
            .map(|drill| Self {
                is_in_suite: true,
                ..drill
            })
            .collect()
    }

    /// The arguments of `quorate drill run` for it alone.
    pub fn arguments(&self) -> String {
        let away = if self.away == self.fault.away() {
            String::new()
        } else {
            format!(" --away {}", self.away.as_secs())
        };
        format!("{} --target {}{away}", self.fault.name(), self.target)
    }
}

/// A cluster to test.
pub struct Runner<'a, H, I> {
    /// Its goal is [`quorate_plan::Goal::Drill`].
    pub intent: &'a Intent,
    /// Its hosts.
    pub world: &'a Environment<H, I>,
    /// Their power switches, if they are local.
    pub local: Option<Box<dyn crate::PowerSwitches>>,
    /// Its API.
    pub access: Access,
    /// The options that select this cluster in a command.
    pub options: String,
    /// Becomes true with Ctrl-C.
    pub interrupted: watch::Receiver<bool>,
    /// Gets a line for every phase.
    pub tell: &'a dyn Fn(String),
}

impl<H: DrillHosts, I: Infra> Runner<'_, H, I> {
    /// The hosts that each drill would hit now, or why a suite leaves it out. This changes nothing.
    ///
    /// # Errors
    /// If the API cannot be reached, or a fault is refused.
    pub async fn plan(
        &self,
        drills: &[Drill],
        seen: &Observation,
    ) -> Result<Vec<Result<Vec<NodeName>, String>>, DrillError> {
        let (_, roles) = self.interruptible(self.survey(seen)).await?;
        drills
            .iter()
            .map(|drill| {
                match preflight::victims(drill, &self.intent.spec, seen, &roles)
                    .and_then(|victims| self.access.outlasts(victims))
                {
                    Err(DrillError::Inapplicable(why)) if drill.is_in_suite => Ok(Err(why)),
                    other => other.map(Ok),
                }
            })
            .collect()
    }

    /// Adds the results to the report, and stops at the first failure.
    ///
    /// # Errors
    /// See [`DrillError`]. No fault is left, except after [`DrillError::NotReverted`] and [`DrillError::Local`].
    pub async fn run(&self, drills: &[Drill], report: &mut Report) -> Result<(), DrillError> {
        let (client, hosts) = (self.access.client()?, &self.world.hosts);
        let first = async { Ok(observe_completely(self.world, self.intent, self.tell).await) };
        let seen = self.interruptible(first).await?;
        preflight::ready(self.intent, &seen)?;
        let operator = self.world.operator(&identity::new_run_id());
        let lock = fence::take(hosts, &seen, self.intent, &Plan::default(), &operator)
            .await
            .map_err(DrillError::Refused)?;
        let result = Box::pin(self.each(drills, &lock, report)).await;
        (self.tell)("deleting the load's objects".into());
        let within = if result.is_ok() {
            SETTLES_WITHIN
        } else {
            Duration::ZERO
        };
        match workload::clean_up(&client, within).await {
            Ok(true) => {}
            Ok(false) => (self.tell)(format!(
                "the cluster is still deleting the namespaces {}*",
                workload::NAMESPACE
            )),
            Err(error) => (self.tell)(format!(
                "the namespaces {}* are left for the next drill to delete: {error}",
                workload::NAMESPACE
            )),
        }
        for error in lock.release(hosts).await {
            (self.tell)(format!(
                "could not release the lock: {}",
                escape::chain(&error)
            ));
        }
        result
    }

    async fn each(
        &self,
        drills: &[Drill],
        lock: &HeldLock,
        report: &mut Report,
    ) -> Result<(), DrillError> {
        let mut image = None;
        for (number, drill) in (1..).zip(drills) {
            if drill.is_in_suite {
                (self.tell)(format!("[{number}/{}] {}", drills.len(), drill.arguments()));
            }
            let namespace = format!("{}{}-{number}", workload::NAMESPACE, lock.claim().since);
            let experiment = match self
                .interruptible(Box::pin(Experiment::prepare(
                    self, drill, namespace, &mut image, report,
                )))
                .await
            {
                Err(DrillError::Inapplicable(why)) if drill.is_in_suite => {
                    (self.tell)(format!("left out: {why}"));
                    report.leave_out(drill, &why);
                    continue;
                }
                other => other?,
            };
            let result = Box::pin(experiment.run(lock)).await?;
            report.add(drill, result);
            if report.misses().next().is_some() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) async fn survey(&self, seen: &Observation) -> Result<(Routes, Roles), DrillError> {
        let (routes, client) = (
            Routes::find(&self.access, &self.intent.spec, &self.world.hosts).await?,
            self.access.client()?,
        );
        let leaders = leaders::all(&client, seen)
            .await
            .map_err(DrillError::api("read the Leases"))?;
        let [controller_manager, scheduler] = leaders::COMPONENTS.map(|name| {
            Some(
                leaders
                    .iter()
                    .find(|one| one.component == name)?
                    .node
                    .clone(),
            )
        });
        let roles = Roles {
            controller_manager,
            scheduler,
            only_backend: routes.only_backend(),
        };
        Ok((routes, roles))
    }

    /// An observation of the healthy cluster, before a fault.
    pub(crate) async fn settled(&self) -> Result<Observation, DrillError> {
        self.healthy(Instant::now() + scaled(SETTLES_WITHIN))
            .await
            .map_err(DrillError::NotHealthy)
    }

    /// Observes until the cluster is healthy. The error has the problems that are left.
    pub(crate) async fn healthy(&self, deadline: Instant) -> Result<Observation, String> {
        let mut waiting = Waiting::since(Instant::now());
        loop {
            let seen = observe(self.world, self.intent).await;
            let Some(problems) = preflight::problems(self.intent, &seen) else {
                return Ok(seen);
            };
            if Instant::now() > deadline {
                return Err(problems);
            }
            if let Some(line) = waiting.line(problems, Instant::now()) {
                (self.tell)(line);
            }
            sleep(POLL).await;
        }
    }

    pub(crate) async fn interruptible<T>(
        &self,
        work: impl Future<Output = Result<T, DrillError>>,
    ) -> Result<T, DrillError> {
        let mut interrupted = self.interrupted.clone();
        tokio::select! {
            biased;
            Ok(_) = interrupted.wait_for(|is| *is) => Err(DrillError::Interrupted),
            result = work => result,
        }
    }
}

/// Observes the cluster. While nothing is wrong except that probes got no response, it observes again, for a limited time.
pub async fn observe_completely<H: DrillHosts, I: Infra>(
    world: &Environment<H, I>,
    intent: &Intent,
    tell: &dyn Fn(String),
) -> Observation {
    let deadline = Instant::now() + scaled(SETTLES_WITHIN);
    let mut waiting = Waiting::since(Instant::now());
    loop {
        let seen = observe(world, intent).await;
        if !preflight::lacks_only_responses(intent, &seen) || Instant::now() > deadline {
            return seen;
        }
        let problems = preflight::problems(intent, &seen);
        if let Some(line) = problems.and_then(|problems| waiting.line(problems, Instant::now())) {
            tell(line);
        }
        sleep(POLL).await;
    }
}

/// Decides which lines a wait prints: none twice in a row, and at most one per [`WAITING_LINE_INTERVAL`].
struct Waiting {
    quiet_since: Instant,
    printed: Option<String>,
}

impl Waiting {
    fn since(now: Instant) -> Self {
        Self {
            quiet_since: now,
            printed: None,
        }
    }

    fn line(&mut self, problems: String, now: Instant) -> Option<String> {
        let due = now - self.quiet_since > WAITING_LINE_INTERVAL;
        if !due || self.printed.as_ref() == Some(&problems) {
            return None;
        }
        let line = format!("waiting: {problems}");
        self.quiet_since = now;
        self.printed = Some(problems);
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_line_is_printed_again_only_after_it_changed() {
        let start = Instant::now();
        let mut waiting = Waiting::since(start);
        let seen = [
            (2, "a"),
            (12, "a"),
            (14, "b"),
            (30, "a"),
            (32, "b"),
            (50, "b"),
        ];
        let printed: Vec<_> = seen
            .into_iter()
            .filter_map(|(at_s, problems)| {
                let line = waiting.line(problems.into(), start + Duration::from_secs(at_s))?;
                Some(format!("{at_s} {line}"))
            })
            .collect();
        assert_eq!(printed, ["12 waiting: a", "32 waiting: b"]);
    }
}
