//! kube-proxy of a node uses its new kubeconfig.

use serde::{Deserialize, Serialize};

use super::{
    Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback, connections,
};
use crate::{NodeName, Observation, observation::EndpointName};

/// kube-proxy on that node was started with that server, is connected to it and is healthy. Its pod is re-created to reach this.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proxy {
    /// The node.
    pub node: NodeName,
    /// The server in kube-proxy's kubeconfig.
    pub server: String,
    /// The server's host and port. `None`: the server is a DNS name of the old cluster, which Quorate cannot resolve. Then any connection counts.
    pub via: Option<EndpointName>,
}

impl EndState for Proxy {
    fn sentence(&self) -> String {
        match &self.via {
            Some(via) => format!(
                "kube-proxy of {} is connected to {via} and healthy",
                self.node
            ),
            None => format!("kube-proxy of {} is connected and healthy", self.node),
        }
    }

    fn details(&self) -> Vec<String> {
        vec!["its pod is re-created; the node's rules stay".to_owned()]
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: None,
            interruption: Interruption::Proxy,
            rollback: Rollback::Convert,
            role: Role::ControlPlane,
        }
    }

    fn differences(&self, found: &mut Differences, _on: &NodeName, seen: &Observation) -> Checked {
        let node = &self.node;
        let server = &self.server;
        let via = self.via.as_ref();
        let facts = seen.host(node)?;
        let own = facts.conversion()?;
        match own.proxy_healthy.get()? {
            Some(true) => {}
            Some(false) => found.note("kube-proxy", "healthy", "not"),
            None => found.note("kube-proxy", "running", "not"),
        }
        // A connection alone is not sufficient evidence: the old server and the new one may have the same address, or `via` is not known. So the
        // server that kube-proxy was started with must match too.
        const BEGAN: &str = "kube-proxy's start configuration";
        match own.began_with.get()?.get("kube-proxy") {
            Some(Some(began)) if began.iter().eq([server]) => {}
            Some(Some(began)) => found.note(BEGAN, server, connections::list(began)),
            Some(None) => found.note(BEGAN, server, "a file that has changed since"),
            None => found.note(BEGAN, server, "nothing"),
        }
        connections::connected(found, "kube-proxy", via, facts)
    }
}
