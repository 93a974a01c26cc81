//! The target group of a Network Load Balancer, as Terraform reports it.

use std::collections::BTreeMap;

/// The target group of the control-plane nodes at a Network Load Balancer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetGroup {
    /// Its ARN.
    pub arn: String,
    /// Instances by the name of their control-plane node, including those that are about to leave.
    pub instances: BTreeMap<String, String>,
}
