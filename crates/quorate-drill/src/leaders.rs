//! The scheduler and the controller manager of a frozen host, if they lead.
//!
//! After the host is thawed, one that has lost its Lease still reports that it is healthy. It exits only at its renew deadline, by default ten seconds
//! later. The cluster has not recovered before that.

use quorate_kube::{Client, KubeError, Reason};
use quorate_plan::NodeName;
use serde_json::Value;

use crate::probe::REQUEST_MAX;

/// The names of the components, and of their Leases.
const COMPONENTS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// A process that held its component's Lease before the fault.
pub(crate) struct Leader {
    pub(crate) component: &'static str,
    pub(crate) node: NodeName,
    identity: String,
    container: Option<String>,
    /// The Lease's `renewTime` at the first look after the fault.
    renewed: Option<Value>,
}

/// The leaders that run on this node.
pub(crate) async fn on(client: &Client, node: &NodeName) -> Result<Vec<Leader>, KubeError> {
    let mut leaders = Vec::new();
    for component in COMPONENTS {
        let (lease, pod) = read(client, component, node).await?;
        leaders.extend(Leader::of(component, node, &lease, &pod));
    }
    Ok(leaders)
}

impl Leader {
    fn of(component: &'static str, node: &NodeName, lease: &Value, pod: &Value) -> Option<Self> {
        let identity = lease["spec"]["holderIdentity"].as_str()?;
        let (host, _uuid) = identity.rsplit_once('_')?;
        (host == node.as_str()).then(|| Self {
            component,
            node: node.clone(),
            identity: identity.to_owned(),
            container: container(pod).map(str::to_owned),
            renewed: None,
        })
    }

    /// Whether it has restarted, or has renewed its Lease since the first call.
    pub(crate) async fn has_recovered(&mut self, client: &Client) -> Result<bool, KubeError> {
        let (lease, pod) = read(client, self.component, &self.node).await?;
        Ok(self.is_recovered_in(&lease, &pod))
    }

    fn is_recovered_in(&mut self, lease: &Value, pod: &Value) -> bool {
        let (holder, renewed) = (
            &lease["spec"]["holderIdentity"],
            &lease["spec"]["renewTime"],
        );
        let first = self.renewed.get_or_insert_with(|| renewed.clone());
        let leads = *holder == self.identity && *renewed != *first;
        leads || container(pod).is_some_and(|id| Some(id) != self.container.as_deref())
    }
}

/// The component's Lease, and its mirror pod on the node. Either is `null` if it does not exist yet, as in a new cluster.
async fn read(
    client: &Client,
    component: &str,
    node: &NodeName,
) -> Result<(Value, Value), KubeError> {
    let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{component}");
    let pod = format!("/api/v1/namespaces/kube-system/pods/{component}-{node}");
    Ok((get(client, &lease).await?, get(client, &pod).await?))
}

async fn get(client: &Client, path: &str) -> Result<Value, KubeError> {
    match Box::pin(client.get(path, REQUEST_MAX)).await {
        Err(error) if matches!(error.reason(), Some(Reason::NotFound)) => Ok(Value::Null),
        other => other,
    }
}

fn container(pod: &Value) -> Option<&str> {
    pod["status"]["containerStatuses"][0]["containerID"].as_str()
}

#[cfg(test)]
mod tests {
    use quorate_testkit::fixture::node;
    use serde_json::json;

    use super::*;

    fn lease(holder: &str, renewed: &str) -> Value {
        json!({ "spec": { "holderIdentity": holder, "renewTime": renewed } })
    }

    fn pod(container: &str) -> Value {
        json!({ "status": { "containerStatuses": [{ "containerID": container }] } })
    }

    fn leader(lease: &Value) -> Option<Leader> {
        Leader::of("kube-scheduler", &node("cp-1"), lease, &pod("old"))
    }

    #[test]
    fn only_the_holder_leads() {
        for other in [lease("cp-10_a", "1"), lease("", "1"), Value::Null] {
            assert!(leader(&other).is_none(), "{other}");
        }
    }

    #[test]
    fn a_leader_that_lost_its_lease_has_to_restart() {
        let mut leader = leader(&lease("cp-1_a", "1")).unwrap();
        assert!(!leader.is_recovered_in(&lease("cp-2_b", "2"), &pod("old")));
        assert!(!leader.is_recovered_in(&lease("cp-2_b", "3"), &pod("old")));
        assert!(!leader.is_recovered_in(&lease("cp-2_b", "3"), &Value::Null));
        assert!(leader.is_recovered_in(&lease("cp-2_b", "3"), &pod("new")));
    }

    #[test]
    fn a_leader_that_kept_its_lease_has_to_renew_it() {
        let mut leader = leader(&lease("cp-1_a", "1")).unwrap();
        // This renewal may be from before the fault.
        assert!(!leader.is_recovered_in(&lease("cp-1_a", "2"), &pod("old")));
        assert!(!leader.is_recovered_in(&lease("cp-1_a", "2"), &pod("old")));
        assert!(leader.is_recovered_in(&lease("cp-1_a", "3"), &pod("old")));
    }
}
