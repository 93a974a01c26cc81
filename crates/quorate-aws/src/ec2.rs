//! EC2 calls for instances and security group rules.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_base::escape;

use crate::api::{Aws, Call, Paging};
use crate::endpoint::Service;
use crate::error::AwsError;
use crate::xml::{Unfit, Xml};

const PAGING: Paging = Paging {
    parameter: "NextToken",
    element: "nextToken",
};

/// The most values in one filter, and the most instances on one page.
const VALUES_MAX: usize = 200;

/// The most rules on one page.
const RULES_PAGE: usize = 500;

/// An instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// Its ID.
    pub id: String,
    /// Its state.
    pub state: InstanceState,
    /// Its private IPv4 address. A terminated instance has none.
    pub address: Option<Ipv4Addr>,
    /// Its availability zone.
    pub zone: String,
    /// Its VPC. A terminated instance has none.
    pub vpc_id: Option<String>,
    /// Its subnet. A terminated instance has none.
    pub subnet_id: Option<String>,
    /// Its instance type, such as `t3.large`.
    pub kind: String,
    /// Its image.
    pub image_id: String,
    /// Its security groups.
    pub security_groups: Vec<String>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// Whether its metadata service requires a session token (IMDSv2). `None` if EC2 does not report it.
    pub session_required: Option<bool>,
    /// The hop limit for responses of its metadata service. `None` if EC2 does not report it.
    pub metadata_hops: Option<u32>,
}

/// The state of an instance.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceState {
    /// It is being created or started.
    Pending,
    /// EC2 reports that it is running.
    Running,
    /// It is being terminated.
    ShuttingDown,
    /// It was terminated.
    Terminated,
    /// It is being stopped.
    Stopping,
    /// It is stopped.
    Stopped,
    /// A state that this version does not know.
    Other(String),
}

impl InstanceState {
    fn of(word: &str) -> InstanceState {
        match word {
            "pending" => InstanceState::Pending,
            "running" => InstanceState::Running,
            "shutting-down" => InstanceState::ShuttingDown,
            "terminated" => InstanceState::Terminated,
            "stopping" => InstanceState::Stopping,
            "stopped" => InstanceState::Stopped,
            other => InstanceState::Other(escape::value(other, 60)),
        }
    }
}

/// A rule of a security group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Its ID.
    pub id: String,
    /// The ID of its security group.
    pub group_id: String,
    /// Whether it applies to incoming or outgoing traffic.
    pub direction: Direction,
    /// `tcp`, `udp`, `icmp`, a protocol number, or `-1` for all protocols.
    pub protocol: String,
    /// The first and last port. For ICMP the type and code. `None` for all.
    pub ports: Option<(u16, u16)>,
    /// The source of incoming or the destination of outgoing traffic.
    pub peer: Peer,
    /// Its description.
    pub description: Option<String>,
}

/// The direction of traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Traffic to members of the security group.
    In,
    /// Traffic from members of the security group.
    Out,
}

/// The source or destination in a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// An IPv4 network, such as `10.0.0.0/16`.
    Ipv4(String),
    /// An IPv6 network, such as `::/0`.
    Ipv6(String),
    /// The ID of a managed prefix list.
    PrefixList(String),
    /// The ID of a security group: its members.
    Group(String),
}

impl Aws {
    /// Returns instances by ID. If an ID is missing in the result, the instance does not exist. A terminated instance remains visible for about an
    /// hour.
    ///
    /// # Errors
    /// See [`AwsError`].
    pub async fn instances(
        &self,
        ids: &[impl AsRef<str>],
        within: Duration,
    ) -> Result<Vec<Instance>, AwsError> {
        let mut all = Vec::new();
        for ids in ids.chunks(VALUES_MAX) {
            // Use a filter, which leaves out IDs that do not exist. With the parameter for IDs the whole call would fail.
            let call = filtered("DescribeInstances", "instance-id", ids);
            let call = call.with("MaxResults", VALUES_MAX);
            let page = self.pages(call, &PAGING, within, |xml| {
                let mut instances = Vec::new();
                for reservation in xml.list("reservationSet")? {
                    for item in reservation.list("instancesSet")? {
                        instances.push(instance(item)?);
                    }
                }
                Ok(instances)
            });
            all.extend(page.await?);
        }
        Ok(all)
    }

    /// Returns all rules of these security groups.
    ///
    /// # Errors
    /// See [`AwsError`].
    pub async fn security_group_rules(
        &self,
        groups: &[impl AsRef<str>],
        within: Duration,
    ) -> Result<Vec<Rule>, AwsError> {
        let mut all = Vec::new();
        for groups in groups.chunks(VALUES_MAX) {
            let call = filtered("DescribeSecurityGroupRules", "group-id", groups);
            let call = call.with("MaxResults", RULES_PAGE);
            let page = self.pages(call, &PAGING, within, |xml| {
                xml.list("securityGroupRuleSet")?.iter().map(rule).collect()
            });
            all.extend(page.await?);
        }
        Ok(all)
    }
}

fn filtered(action: &'static str, name: &str, values: &[impl AsRef<str>]) -> Call {
    let mut call = Call::new(Service::Ec2, action).with("Filter.1.Name", name);
    for (number, value) in (1..).zip(values) {
        call = call.with(format!("Filter.1.Value.{number}"), value.as_ref());
    }
    call
}

fn instance(xml: &Xml) -> Result<Instance, Unfit> {
    let options = xml.child("metadataOptions");
    let tag = |xml: &Xml| Ok((xml.text("key")?, xml.optional("value").unwrap_or_default()));
    Ok(Instance {
        id: xml.text("instanceId")?,
        state: InstanceState::of(&xml.has("instanceState")?.text("name")?),
        address: xml.read_optional("privateIpAddress")?,
        zone: xml.has("placement")?.text("availabilityZone")?,
        vpc_id: xml.optional("vpcId"),
        subnet_id: xml.optional("subnetId"),
        kind: xml.text("instanceType")?,
        image_id: xml.text("imageId")?,
        security_groups: xml
            .list_or_none("groupSet")
            .iter()
            .map(|group| group.text("groupId"))
            .collect::<Result<_, Unfit>>()?,
        tags: xml
            .list_or_none("tagSet")
            .iter()
            .map(tag)
            .collect::<Result<_, Unfit>>()?,
        session_required: match options.and_then(|options| options.optional("httpTokens")) {
            Some(word) if word == "required" => Some(true),
            Some(word) if word == "optional" => Some(false),
            Some(word) => {
                return Err(Unfit(format!(
                    "`httpTokens` is `{}`",
                    escape::value(&word, 60)
                )));
            }
            None => None,
        },
        metadata_hops: match options {
            Some(options) => options.read_optional("httpPutResponseHopLimit")?,
            None => None,
        },
    })
}

fn rule(xml: &Xml) -> Result<Rule, Unfit> {
    let id = xml.text("securityGroupRuleId")?;
    let peers = [
        xml.optional("cidrIpv4").map(Peer::Ipv4),
        xml.optional("cidrIpv6").map(Peer::Ipv6),
        xml.optional("prefixListId").map(Peer::PrefixList),
        xml.child("referencedGroupInfo")
            .and_then(|group| group.optional("groupId"))
            .map(Peer::Group),
    ];
    let mut peers = peers.into_iter().flatten();
    let (Some(peer), None) = (peers.next(), peers.next()) else {
        let id = escape::value(&id, 60);
        return Err(Unfit(format!(
            "rule `{id}` must have exactly one source or destination"
        )));
    };
    // The port is missing or -1 if the rule applies to all ports.
    let port = |name| -> Result<Option<u16>, Unfit> {
        match xml.optional(name).as_deref() {
            None | Some("-1") => Ok(None),
            Some(_) => xml.read(name).map(Some),
        }
    };
    let ports = match (port("fromPort")?, port("toPort")?) {
        (Some(from), Some(to)) => Some((from, to)),
        (None, None) => None,
        // For ICMP: all codes of a type.
        (Some(from), None) => Some((from, u16::MAX)),
        (None, Some(to)) => Some((0, to)),
    };
    Ok(Rule {
        id,
        group_id: xml.text("groupId")?,
        direction: match xml.read::<bool>("isEgress")? {
            true => Direction::Out,
            false => Direction::In,
        },
        protocol: xml.text("ipProtocol")?,
        ports,
        peer,
        description: xml.optional("description"),
    })
}
