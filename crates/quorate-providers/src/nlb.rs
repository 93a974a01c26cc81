//! Control-plane nodes as targets of an AWS Network Load Balancer: reads their health, and registers and deregisters them. Start at [`Nlb`].
//!
//! `target.rs` in `quorate-exec` decides beforehand whether a request is permitted. Each call here is a query or sets an end state.

use std::{collections::BTreeMap, time::Duration};

use quorate_aws::{Arn, Aws, Options, TargetHealth, TargetState};
use quorate_base::escape::{self, chain};
use quorate_exec::InfraError;
use quorate_plan::{
    InfraState, Missing, NodeName, Seen, Spec, observation::Target, spec::BalancerSpec,
};

use crate::machines::given;

/// Time limit of a health query, including retries after throttling. Hosts are observed in parallel.
const LOOK_MAX: Duration = Duration::from_secs(15);

/// Time limit for the response to a registration or deregistration, including retries.
const ASK_MAX: Duration = Duration::from_secs(30);

/// A target group, and the control-plane nodes that are or may become its targets.
#[derive(Debug)]
pub struct Nlb {
    aws: Aws,
    group: Arn,
    instances: BTreeMap<NodeName, String>,
}

impl Nlb {
    /// Creates the client for the load balancer of a cluster file. Returns `None` if the file has another kind. Sends no request to AWS yet.
    ///
    /// # Errors
    /// If the ARN is invalid, or this machine's AWS configuration cannot be read.
    pub async fn of(spec: &Spec, options: Options) -> Result<Option<Self>, InfraError> {
        let (target_group, instances) = match &spec.balancer {
            BalancerSpec::Nlb {
                target_group,
                instances,
            } => (target_group, instances),
            BalancerSpec::Quorate { .. }
            | BalancerSpec::Shared { .. }
            | BalancerSpec::External
            | BalancerSpec::Dns => {
                return Ok(None);
            }
        };
        let bad = |detail: String| InfraError {
            what: format!("the target group {target_group}"),
            detail: escape::text(&detail),
        };
        let group: Arn = target_group.parse().map_err(bad)?;
        let options = Options {
            region: Some(group.region().clone()),
            ..options
        };
        let aws = Aws::open(options, ASK_MAX)
            .await
            .map_err(|error| bad(chain(&error)))?;
        Ok(Some(Self {
            aws,
            group,
            instances: instances.clone(),
        }))
    }

    /// Queries the state of each control-plane node as a target.
    pub(crate) async fn targets(&self) -> BTreeMap<NodeName, Seen<Target>> {
        let told = self.aws.target_health(&self.group, LOOK_MAX).await;
        let of = |instance: &String| match &told {
            Ok(told) => Seen::now(target(told.iter().filter(|one| one.id == *instance))),
            Err(error) => Seen::Unknown(Missing::no_answer(
                format!("the target group {}", self.group),
                escape::line(&chain(error)),
            )),
        };
        self.instances
            .iter()
            .map(|(node, instance)| (node.clone(), of(instance)))
            .collect()
    }

    /// Requests an end state of a target. AWS needs minutes to reach it.
    pub(crate) async fn ensure(&self, what: &InfraState) -> Result<(), InfraError> {
        let target = |instance: &String| {
            [quorate_aws::Target {
                id: instance.clone(),
                port: None,
            }]
        };
        let (doing, asked) = match what {
            InfraState::Machine { .. } | InfraState::MachineOff { .. } => {
                return Err(given(what));
            }
            InfraState::Target { instance, .. } => (
                "registering",
                self.aws
                    .register_targets(&self.group, &target(instance), ASK_MAX)
                    .await,
            ),
            InfraState::TargetRemoved { instance, .. } => (
                "deregistering",
                self.aws
                    .deregister_targets(&self.group, &target(instance), ASK_MAX)
                    .await,
            ),
        };
        asked.map_err(|error| InfraError {
            what: format!("{doing} {} in {}", what.node(), self.group),
            detail: escape::text(&chain(&error)),
        })
    }
}

/// An instance may be registered with several ports. An unhealthy port counts more than a healthy one, and a draining port counts most.
fn target<'a>(told: impl Iterator<Item = &'a TargetHealth>) -> Target {
    let one = |one: &TargetHealth| match &one.state {
        TargetState::Healthy => Target::Healthy,
        TargetState::Draining => Target::Draining,
        TargetState::Unused if one.reason.as_deref() == Some("Target.NotRegistered") => {
            Target::Absent
        }
        state @ (TargetState::Initial
        | TargetState::Unhealthy
        | TargetState::UnhealthyDraining
        | TargetState::Unused
        | TargetState::Unavailable
        | TargetState::Other(_)) => Target::Unhealthy {
            told: escape::line(&match &one.reason {
                Some(reason) => format!("{state} ({reason})"),
                None => state.to_string(),
            }),
        },
    };
    // `max` uses the order of the enum: absent, healthy, unhealthy, draining.
    told.map(one).max().unwrap_or(Target::Absent)
}
