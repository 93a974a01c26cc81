//! The leading scheduler and controller manager.
//!
//! After a fault, one that has lost its Lease still reports that it is healthy. It exits only at its renew deadline, by default ten seconds
//! later. The cluster has not recovered before that.

use quorate_kube::{Client, KubeError, Reason};
use quorate_plan::{NodeName, Observation};
use serde_json::Value;

use crate::probe::REQUEST_MAX;

/// The names of the components, and of their Leases.
pub(crate) const COMPONENTS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// A process that held its component's Lease before the fault.
pub(crate) struct Leader {
    pub(crate) component: &'static str,
    pub(crate) node: NodeName,
    pub(crate) identity: String,
    container: Option<String>,
    /// The Lease's `renewTime` at the first look after the fault.
    renewed: Option<Value>,
}

/// The holder of a Lease. Its identity begins with the host's name, which need not be that of the node.
pub(crate) async fn holder(
    client: &Client,
    component: &str,
    seen: &Observation,
) -> Result<Option<(NodeName, String)>, KubeError> {
    let lease = lease(client, component).await?;
    let identity = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
    let host = identity.rsplit_once('_').unwrap_or_default().0;
    let has_name = |node: &&NodeName| {
        seen.host(node)
            .and_then(|facts| facts.machine.get())
            .is_ok_and(|machine| machine.hostname.eq_ignore_ascii_case(host))
    };
    let node = seen
        .hosts
        .keys()
        .find(|node| node.as_str() == host)
        .or_else(|| seen.hosts.keys().find(has_name));
    Ok(node.map(|node| (node.clone(), identity.to_owned())))
}

/// The current leaders.
pub(crate) async fn all(client: &Client, seen: &Observation) -> Result<Vec<Leader>, KubeError> {
    let mut leaders = Vec::new();
    for component in COMPONENTS {
        if let Some((node, identity)) = holder(client, component, seen).await? {
            let container = container(&pod(client, component, &node).await?).map(str::to_owned);
            leaders.push(Leader {
                component,
                node,
                identity,
                container,
                renewed: None,
            });
        }
    }
    Ok(leaders)
}

impl Leader {
    /// Whether it has restarted, or has renewed its Lease since the first call.
    pub(crate) async fn has_recovered(&mut self, client: &Client) -> Result<bool, KubeError> {
        let (lease, pod) = (
            lease(client, self.component).await?,
            pod(client, self.component, &self.node).await?,
        );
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

async fn lease(client: &Client, component: &str) -> Result<Value, KubeError> {
    get(
        client,
        &format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{component}"),
    )
    .await
}

async fn pod(client: &Client, component: &str, node: &NodeName) -> Result<Value, KubeError> {
    get(
        client,
        &format!("/api/v1/namespaces/kube-system/pods/{component}-{node}"),
    )
    .await
}

/// `null`: it does not exist yet, as in a new cluster.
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

    fn leader() -> Leader {
        Leader {
            component: "kube-scheduler",
            node: node("cp-1"),
            identity: "cp-1_a".into(),
            container: Some("old".into()),
            renewed: None,
        }
    }

    #[test]
    fn a_leader_that_lost_its_lease_has_to_restart() {
        let mut leader = leader();
        assert!(!leader.is_recovered_in(&lease("cp-2_b", "2"), &pod("old")));
        assert!(!leader.is_recovered_in(&lease("cp-2_b", "3"), &pod("old")));
        assert!(!leader.is_recovered_in(&lease("cp-2_b", "3"), &Value::Null));
        assert!(leader.is_recovered_in(&lease("cp-2_b", "3"), &pod("new")));
    }

    #[test]
    fn a_leader_that_kept_its_lease_has_to_renew_it() {
        let mut leader = leader();
        // This renewal may be from before the fault.
        assert!(!leader.is_recovered_in(&lease("cp-1_a", "2"), &pod("old")));
        assert!(!leader.is_recovered_in(&lease("cp-1_a", "2"), &pod("old")));
        assert!(leader.is_recovered_in(&lease("cp-1_a", "3"), &pod("old")));
    }
}
