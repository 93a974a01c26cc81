//! Checks whether an existing load balancer at AWS is suitable as the endpoint of a control plane. Start at [`lint`]; [`look`] reads its input from
//! AWS.

use std::{collections::BTreeMap, time::Duration};

use quorate_aws::{
    Arn, Aws, AwsError, Direction, Listener, LoadBalancer, Peer, Rule, TargetGroup, TargetHealth,
    TargetState,
};

use crate::{Code, Finding};

/// The port on which every API server listens.
const API: u16 = 6443;

/// The longest interval of health checks without a warning. The load balancer stops using a dead control-plane node after two failed checks.
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The longest deregistration delay without a warning, in seconds. API requests last at most a minute.
const DRAIN_MAX_S: u64 = 120;

/// Attributes of a load balancer or a target group by their names at AWS.
pub type Attributes = BTreeMap<String, String>;

/// A load balancer with everything that [`lint`] checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Balancer {
    /// The load balancer itself.
    pub balancer: LoadBalancer,
    /// Its attributes.
    pub attributes: Attributes,
    /// Its listeners.
    pub listeners: Vec<Listener>,
    /// Target groups that it forwards to.
    pub groups: Vec<Group>,
    /// Rules of its security groups.
    pub rules: Vec<Rule>,
}

/// A target group with its targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The target group itself.
    pub group: TargetGroup,
    /// Its attributes.
    pub attributes: Attributes,
    /// Its targets.
    pub targets: Vec<TargetHealth>,
}

/// Reads everything that [`lint`] checks from AWS. `within` is the time limit of each call. `None`: the load balancer does not exist.
///
/// # Errors
/// See [`AwsError`].
pub async fn look(aws: &Aws, arn: &Arn, within: Duration) -> Result<Option<Balancer>, AwsError> {
    let found = aws
        .load_balancers(std::slice::from_ref(arn), within)
        .await?;
    let Some(balancer) = found.into_iter().next() else {
        return Ok(None);
    };
    if balancer.kind != "network" {
        // [`lint`] only checks the type of other load balancers. Their listeners and target groups may lack fields that those of the API have.
        return Ok(Some(Balancer {
            balancer,
            attributes: Attributes::new(),
            listeners: Vec::new(),
            groups: Vec::new(),
            rules: Vec::new(),
        }));
    }
    let attributes = aws.load_balancer_attributes(arn, within).await?;
    let listeners = aws.listeners(arn, within).await?;
    let mut groups = Vec::new();
    for group in aws.target_groups_of(arn, within).await? {
        groups.push(Group {
            attributes: aws.target_group_attributes(&group.arn, within).await?,
            targets: aws.target_health(&group.arn, within).await?,
            group,
        });
    }
    let rules = match balancer.security_groups.as_slice() {
        [] => Vec::new(),
        groups => aws.security_group_rules(groups, within).await?,
    };
    Ok(Some(Balancer {
        balancer,
        attributes,
        listeners,
        groups,
        rules,
    }))
}

/// Checks a load balancer.
pub fn lint(seen: &Balancer) -> Vec<Finding> {
    let mut findings = Vec::new();
    let about = seen.balancer.arn.as_str();
    if seen.balancer.kind != "network" {
        findings.push(Finding::error(
            Code::NlbKind,
            about,
            format!("its type is `{}`", seen.balancer.kind),
        ));
        // The other checks only apply to Network Load Balancers.
        return findings;
    }
    zones(seen, &mut findings);
    let serving = listeners(seen, &mut findings);
    access(seen, &serving, &mut findings);
    for group in &seen.groups {
        let api = serving
            .iter()
            .any(|listener| listener.forwards_to.contains(&group.group.arn));
        if api {
            target_group(seen, group, &mut findings);
        }
    }
    findings
}

fn zones(seen: &Balancer, findings: &mut Vec<Finding>) {
    if let [] | [_] = seen.balancer.zones.as_slice() {
        let names: Vec<&str> = seen
            .balancer
            .zones
            .iter()
            .map(|zone| zone.name.as_str())
            .collect();
        findings.push(Finding::error(
            Code::NlbOneZone,
            seen.balancer.arn.as_str(),
            format!("its zones: {}", names.join(", ")),
        ));
    }
}

/// Checks the listeners of the API and returns them: those on port 6443, and those with a target group on port 6443. If there are none, all listeners
/// count.
fn listeners<'a>(seen: &'a Balancer, findings: &mut Vec<Finding>) -> Vec<&'a Listener> {
    let to_api = |listener: &&Listener| {
        listener.port == API
            || seen.groups.iter().any(|group| {
                group.group.port == API && listener.forwards_to.contains(&group.group.arn)
            })
    };
    let mut serving: Vec<&Listener> = seen.listeners.iter().filter(to_api).collect();
    if serving.is_empty() {
        serving = seen.listeners.iter().collect();
    }
    if serving.is_empty() {
        findings.push(Finding::error(
            Code::NlbListener,
            seen.balancer.arn.as_str(),
            "it has no listener",
        ));
    }
    for listener in &serving {
        let about = listener.arn.as_str();
        if listener.protocol != "TCP" {
            findings.push(Finding::error(
                Code::NlbListener,
                about,
                format!(
                    "its protocol is {} on port {}",
                    listener.protocol, listener.port
                ),
            ));
        } else if listener.forwards_to.is_empty() {
            findings.push(Finding::error(
                Code::NlbListener,
                about,
                "it forwards to no target group",
            ));
        }
    }
    serving
}

fn access(seen: &Balancer, serving: &[&Listener], findings: &mut Vec<Finding>) {
    let about = seen.balancer.arn.as_str();
    if seen.balancer.security_groups.is_empty() {
        let seen_ = "it has none";
        findings.push(match seen.balancer.internal {
            true => Finding::warning(Code::NlbNoGroup, about, seen_),
            false => Finding::error(Code::NlbNoGroup, about, seen_),
        });
    }
    for rule in &seen.rules {
        let world = match &rule.peer {
            Peer::Ipv4(network) => network == "0.0.0.0/0",
            Peer::Ipv6(network) => network == "::/0",
            Peer::PrefixList(_) | Peer::Group(_) => false,
        };
        let tcp = matches!(rule.protocol.as_str(), "-1" | "tcp" | "6");
        let covers = |port: u16| {
            rule.ports
                .is_none_or(|(first, last)| (first..=last).contains(&port))
        };
        let open = rule.direction == Direction::In
            && world
            && tcp
            && serving.iter().any(|listener| covers(listener.port));
        if open {
            let about = format!("{} of {}", rule.id, rule.group_id);
            let what = "it allows all addresses on the API's port";
            findings.push(match seen.balancer.internal {
                true => Finding::warning(Code::NlbOpen, about, what),
                false => Finding::error(Code::NlbOpen, about, what),
            });
        }
    }
}

fn target_group(seen: &Balancer, group: &Group, findings: &mut Vec<Finding>) {
    let about = group.group.arn.as_str();
    let is = |key: &str| group.attributes.get(key).map(String::as_str);
    if group.group.protocol != "TCP" {
        findings.push(Finding::error(
            Code::NlbListener,
            about,
            format!("its protocol is {}", group.group.protocol),
        ));
    }
    // By default, it is enabled for targets by instance ID, and disabled for targets by IP address.
    let preserved = match is("preserve_client_ip.enabled") {
        Some(word) => word != "false",
        None => group.group.target_type == "instance",
    };
    if preserved {
        let targets = &group.group.target_type;
        findings.push(Finding::error(
            Code::NlbHairpin,
            about,
            format!("preserve_client_ip.enabled is on, for targets by {targets}"),
        ));
    }
    health_check(group, findings);
    let cross_zone = "load_balancing.cross_zone.enabled";
    let across = match is(cross_zone) {
        Some("true") => true,
        Some("false") => false,
        // The target group uses the setting of the load balancer.
        Some(_) | None => seen.attributes.get(cross_zone).map(String::as_str) == Some("true"),
    };
    if !across {
        findings.push(Finding::error(
            Code::NlbCrossZone,
            about,
            format!("{cross_zone} is off"),
        ));
    }
    draining(group, findings);
    targets(group, findings);
}

fn health_check(group: &Group, findings: &mut Vec<Finding>) {
    let about = group.group.arn.as_str();
    let check = &group.group.health_check;
    let port = check.port == "traffic-port" || check.port == group.group.port.to_string();
    let path = check.path.as_deref().unwrap_or_default();
    let asks = check.enabled && check.protocol == "HTTPS" && path == "/readyz" && port;
    let code = check.codes.as_deref().is_none_or(tell_apart);
    if !asks || !code {
        findings.push(Finding::error(
            Code::NlbHealthCheck,
            about,
            match check.enabled {
                true => format!(
                    "{} {path} on {}, codes {}",
                    check.protocol,
                    check.port,
                    check.codes.as_deref().unwrap_or("unspecified")
                ),
                false => "nothing is checked".to_owned(),
            },
        ));
    }
    if check.enabled && (check.interval > INTERVAL_MAX || check.unhealthy_threshold > 2) {
        let (interval, threshold) = (check.interval.as_secs(), check.unhealthy_threshold);
        findings.push(Finding::warning(
            Code::NlbSlowCheck,
            about,
            format!("every {interval} s, out after {threshold} checks"),
        ));
    }
}

/// Whether the success codes of a health check, such as `200-399`, include the code of a ready API server and none of the codes of one that is not
/// ready.
fn tell_apart(codes: &str) -> bool {
    let has = |code: u16| {
        codes.split(',').any(|part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let ends = (first.trim().parse::<u16>(), last.trim().parse::<u16>());
            matches!(ends, (Ok(first), Ok(last)) if (first..=last).contains(&code))
        })
    };
    has(200) && ![401, 403, 429, 500, 503].into_iter().any(has)
}

fn draining(group: &Group, findings: &mut Vec<Finding>) {
    let about = group.group.arn.as_str();
    let is = |key: &str| group.attributes.get(key).map(String::as_str);
    let mut seen = Vec::new();
    let leaving = "deregistration_delay.connection_termination.enabled";
    if is(leaving) != Some("true") {
        seen.push(format!("{leaving} is off"));
    }
    let dead = "target_health_state.unhealthy.connection_termination.enabled";
    if is(dead).is_some_and(|word| word != "true") {
        seen.push(format!("{dead} is off"));
    }
    if !seen.is_empty() {
        findings.push(Finding::error(Code::NlbDraining, about, seen.join(", ")));
    }
    let delay =
        is("deregistration_delay.timeout_seconds").and_then(|text| text.parse::<u64>().ok());
    // The default is 300 s.
    let delay = delay.unwrap_or(300);
    if delay > DRAIN_MAX_S {
        findings.push(Finding::warning(
            Code::NlbDraining,
            about,
            format!("connections are given {delay} s"),
        ));
    }
}

fn targets(group: &Group, findings: &mut Vec<Finding>) {
    let about = group.group.arn.as_str();
    let sick: Vec<String> = group
        .targets
        .iter()
        .filter(|target| match target.state {
            TargetState::Unhealthy
            | TargetState::UnhealthyDraining
            | TargetState::Unused
            | TargetState::Unavailable
            | TargetState::Other(_) => true,
            TargetState::Initial | TargetState::Healthy | TargetState::Draining => false,
        })
        .map(|target| match &target.reason {
            Some(reason) => format!("{} is {} ({reason})", target.id, target.state),
            None => format!("{} is {}", target.id, target.state),
        })
        .collect();
    if sick.is_empty() {
        return;
    }
    let healthy = group
        .targets
        .iter()
        .any(|target| target.state == TargetState::Healthy);
    findings.push(match healthy {
        true => Finding::warning(Code::NlbUnready, about, sick.join(", ")),
        false => Finding::error(
            Code::NlbUnready,
            about,
            format!(
                "{}; none is healthy, so all of them get traffic",
                sick.join(", ")
            ),
        ),
    });
}
