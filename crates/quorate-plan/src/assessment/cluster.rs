//! What workloads depend on: nodes, add-ons, cluster DNS and admission. Start at [`Judge::cluster`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use quorate_base::flannel;

use super::{Judge, Problem, ProblemKind};
use crate::{
    NodeName, Quorum,
    kubeadm::KUBE_PROXY,
    observation::{ApiView, DNS, Node, Owner, Workload},
    primitives::seen::{Missing, Why},
    spec::Cni,
    state::ADOPTED,
};

impl Judge<'_> {
    pub(super) fn cluster(&mut self, api: &ApiView) {
        let networked = match self.intent.spec.network.cni {
            Cni::Flannel | Cni::Manifest { .. } => true,
            // A new cluster waits for the user's pod network, until a node is ready. One that another tool has created had its own.
            Cni::None => {
                self.is_of_another_tool(api)
                    || (api.nodes.get()).is_ok_and(|nodes| nodes.values().any(|node| node.ready))
            }
        };
        let nodes = api.nodes.get().map(|nodes| self.nodes(nodes, networked));
        self.left_over(api);
        let mut checked = vec![
            nodes,
            self.cordoned(api),
            self.service(api),
            self.workloads(api, networked),
            self.webhooks(api),
        ];
        if networked {
            self.dns(api);
            checked.push(self.dns_on_one_node(api));
        }
        self.unknown
            .extend(checked.into_iter().filter_map(Result::err));
    }

    /// Whether the cluster has the note of an adoption, or an API server on a host without Quorate's components.
    fn is_of_another_tool(&self, api: &ApiView) -> bool {
        let serves_without_components = |node| {
            let components = self
                .seen
                .host(node)
                .and_then(|facts| facts.components.get());
            matches!(
                (self.seen.api_at(node), components),
                (Ok(Some(_)), Ok(None))
            )
        };
        matches!(api.notes.get(), Ok(Some(notes)) if notes.contains_key(ADOPTED))
            || self
                .intent
                .spec
                .control_plane
                .keys()
                .any(serves_without_components)
    }

    fn nodes(&mut self, nodes: &BTreeMap<NodeName, Node>, networked: bool) {
        let spec = &self.intent.spec;
        for node in spec.control_plane.keys().chain(spec.workers.keys()) {
            match nodes.get(node) {
                None => self.problem(
                    ProblemKind::NodeUnregistered,
                    node,
                    "the node is not registered",
                ),
                Some(object) if !object.ready && (networked || !object.lacks_network()) => {
                    self.problem(
                        ProblemKind::NodeNotReady,
                        node,
                        format!(
                            "the node is not Ready: {}{}",
                            object.reason,
                            self.other_name(node).unwrap_or_default()
                        ),
                    );
                }
                Some(object) => {
                    self.flannel(node, object);
                    self.calico(node, object);
                    // Pods that are already bound to the node continue, but the kubelet rejects new ones and may evict others.
                    for pressure in &object.pressures {
                        self.problem(
                            ProblemKind::NodeNotReady,
                            node,
                            format!("the node has {pressure}: its kubelet accepts no new pods"),
                        );
                    }
                }
            }
        }
        for other in nodes.keys().filter(|node| spec.machine(node).is_none()) {
            self.problem(
                ProblemKind::NodeUnwanted,
                other,
                "the cluster file does not name this node",
            );
        }
    }

    /// A kubelet takes the host's name at its start, unless it is given one. Its certificate is only valid for the node's name.
    fn other_name(&self, node: &NodeName) -> Option<String> {
        let facts = self.seen.host(node).ok()?;
        let mut arguments = facts.kubelet.get().ok()?.as_ref()?.arguments().values;
        let name = arguments
            .remove("hostname-override")
            .unwrap_or(facts.machine.get().ok()?.hostname.clone());
        let is_known = !arguments.contains_key("cloud-provider");
        (is_known && !name.eq_ignore_ascii_case(node.as_str()))
            .then(|| format!("; its kubelet now starts under the name {name}"))
    }

    fn calico(&mut self, node: &NodeName, object: &Node) {
        let moving = crate::derived::calico::moving_address(&self.intent.spec, self.seen);
        if let Some(address) = object.other_calico_address.filter(|it| Some(*it) == moving) {
            let what = format!(
                "Calico uses the shared address {address} instead of {}",
                list(&object.addresses)
            );
            self.problem(ProblemKind::CalicoAddress, node, what);
        }
    }

    /// The owner of another Flannel may have chosen any interface, but not an address that moves.
    fn flannel(&mut self, node: &NodeName, object: &Node) {
        let (spec, Some(address)) = (&self.intent.spec, object.other_flannel_address) else {
            return;
        };
        let own = list(&object.addresses);
        let problem = Problem::on_node(
            ProblemKind::FlannelAddress,
            node,
            format!("Flannel uses {address} instead of {own}"),
        );
        if spec.network.cni == Cni::Flannel {
            self.note(problem);
        } else if spec.shared_address() == Some(address) {
            self.note(problem.by_hand("give Flannel's container the variable FLANNELD_IFACE, from the field status.hostIP"));
        }
    }

    /// Reports nodes that Quorate has cordoned. Those that an operator has cordoned are their decision.
    fn cordoned(&mut self, api: &ApiView) -> Result<(), Missing> {
        let (spec, dns) = (&self.intent.spec, api.cluster_dns.get()?);
        let nodes = spec.control_plane.keys().chain(spec.workers.keys());
        for node in nodes.filter(|node| dns.is_cordoned_by_quorate(node)) {
            let problem = Problem::on_node(
                ProblemKind::NodeCordoned,
                node,
                "the node accepts no pods: Quorate has cordoned it for an operation that is not finished",
            );
            self.note(if self.seen.upgrading_to(spec).is_some() {
                problem.run("quorate upgrade")
            } else {
                problem
            });
        }
        Ok(())
    }

    fn service(&mut self, api: &ApiView) -> Result<(), Missing> {
        let found = api.endpoints.get()?;
        let nodes = &self.intent.spec.control_plane;
        let wanted: BTreeSet<_> = nodes.values().map(|machine| machine.address).collect();
        if *found == wanted {
            return Ok(());
        }
        let what = format!(
            "addresses of the `kubernetes` service: expected {}, found {}",
            list(&wanted),
            list(found)
        );
        let problem = Problem::on(ProblemKind::ServiceAddresses, "cluster", what);
        // An API server adds its own address.
        self.note(
            match nodes
                .iter()
                .find(|(_, machine)| !found.contains(&machine.address))
            {
                Some((node, _)) => problem.about(node).by_hand(format!(
                    "read the API server's log in /var/log/pods on {node}"
                )),
                None => problem,
            },
        );
        Ok(())
    }

    fn workloads(&mut self, api: &ApiView, networked: bool) -> Result<(), Missing> {
        let workloads = api.workloads.get()?;
        self.network_pods(workloads);
        if networked {
            self.unready_workloads(api, workloads);
        }
        // Another tool may have installed other add-ons.
        let is_own = api
            .notes
            .get()?
            .as_ref()
            .is_some_and(|notes| !notes.contains_key(ADOPTED));
        let network = &self.intent.spec.network;
        let mut absent = api.lacks(Owner::Kubeadm)?;
        absent.extend(api.lacks(Owner::KubeletClient)?);
        for (name, owner, is_used) in [
            (
                flannel::DAEMON_SET,
                Owner::Flannel,
                network.cni == Cni::Flannel,
            ),
            (KUBE_PROXY, Owner::KubeProxy, !network.without_kube_proxy),
            (DNS, Owner::CoreDns, true),
        ] {
            match (is_own && is_used, workloads.contains_key(name)) {
                (true, false) => self.note(Problem::on(
                    ProblemKind::AddonMissing,
                    "cluster",
                    format!("{name} is not installed"),
                )),
                (true, true) => absent.extend(api.lacks(owner)?),
                (false, _) => {}
            }
        }
        for object in absent {
            self.note(Problem::on(
                ProblemKind::ObjectMissing,
                "cluster",
                format!("{object} does not exist"),
            ));
        }
        Ok(())
    }

    fn network_pods(&mut self, workloads: &BTreeMap<String, Workload>) {
        let mut workloads: Vec<_> = workloads.iter().collect();
        // The pod network reaches the API through kube-proxy.
        workloads.sort_by_key(|(name, _)| *name != KUBE_PROXY);
        for (name, workload) in workloads {
            if let Some(pod) = &workload.failing {
                let what = format!("the pod of {name} fails: {}", pod.reason);
                self.problem(ProblemKind::NetworkPodFails, &pod.node, what);
            }
        }
    }

    fn unready_workloads(&mut self, api: &ApiView, workloads: &BTreeMap<String, Workload>) {
        // If no pod runs at all, the constraint is not the cause.
        let needs_second_node = self.intent.spec.control_plane.len() == 1
            && api.cluster_dns.get().is_ok_and(|dns| {
                dns.has_own_constraint && dns.is_unschedulable && !dns.nodes.is_empty()
            });
        let standbys = self.seen.standbys.values().filter_map(|one| one.get().ok());
        let failing: BTreeMap<_, _> = standbys.flat_map(|one| &one.failing_pods).collect();
        // Between two crashes, a pod may count as ready.
        let mut unready: Vec<_> = workloads
            .iter()
            .filter(|(name, one)| one.ready < one.wanted || failing.contains_key(name))
            .collect();
        // Cluster DNS depends on kube-proxy and the pod network.
        unready.sort_by_key(|(name, _)| *name == DNS);
        for (name, Workload { ready, wanted, .. }) in unready {
            let what = format!("{name}: {ready} of {wanted} pods ready");
            self.note(if name == DNS && needs_second_node {
                let what = format!("{what}, because its spread constraint needs a second node");
                Problem::on(ProblemKind::DnsUnschedulable, "cluster", what)
            } else if let Some(pod) = failing.get(name) {
                let what = format!("{what}; the one on {} fails: {}", pod.node, pod.reason);
                let deployment = name.replace("kube-system/", "deployment/");
                Problem::on(ProblemKind::WorkloadUnready, "cluster", what)
                    .by_hand(format!("read `kubectl -n kube-system logs {deployment}`"))
            } else {
                Problem::on(ProblemKind::WorkloadUnready, "cluster", what)
            });
        }
    }

    fn webhooks(&mut self, api: &ApiView) -> Result<(), Missing> {
        for (name, why) in api.unreachable_webhooks.get()? {
            let what = format!(
                "the admission webhook {name} cannot be called, so the writes that it matches fail: {why}"
            );
            self.note(Problem::on(
                ProblemKind::WebhookUnreachable,
                "cluster",
                what,
            ));
        }
        Ok(())
    }

    fn dns(&mut self, api: &ApiView) {
        let spec = &self.intent.spec;
        for node in spec.control_plane.keys().chain(spec.workers.keys()) {
            // Services can only be reached from nodes.
            if matches!(api.nodes.get(), Ok(nodes) if !nodes.contains_key(node)) {
                continue;
            }
            let Ok(facts) = self.seen.host(node) else {
                continue;
            };
            match facts.dns.get() {
                Ok(Some(addresses)) if addresses.is_empty() => self.problem(
                    ProblemKind::DnsFails,
                    node,
                    "cluster DNS: `kubernetes.default` has no address",
                ),
                Ok(Some(_)) => {}
                Ok(None) => self.unknown.push(Missing::not_looked(format!(
                    "the cluster's DNS from {node}"
                ))),
                Err(Missing {
                    why: Why::NoAnswer { detail },
                    ..
                }) => self.problem(
                    ProblemKind::DnsFails,
                    node,
                    format!("cluster DNS: {detail}"),
                ),
                Err(missing) => self.unknown.push(missing),
            }
        }
    }

    /// Reports if all pods of cluster DNS run on one node. This happens after a failure, or if all were scheduled on the first node.
    fn dns_on_one_node(&mut self, api: &ApiView) -> Result<(), Missing> {
        // With a single voter, the loss of its node stops the cluster anyway. If a conversion is adding others, it is not finished.
        let voters = Quorum::of(self.seen).ok().flatten();
        if voters.is_some_and(|quorum| quorum.voter_count() > 1)
            && let Some(node) = api.dns_on_one_node()?
        {
            self.note(Problem::on(
                ProblemKind::DnsOnOneNode,
                "cluster",
                format!("all pods of cluster DNS run on {node}"),
            ));
        }
        Ok(())
    }

    /// Reports workers that did not respond while the cluster was converted. They still use the original control-plane node, and lose the API
    /// together with it.
    fn left_over(&mut self, api: &ApiView) {
        // If the notes are unknown, other checks already report that.
        if !matches!(api.notes.get(), Ok(Some(notes)) if notes.contains_key(ADOPTED)) {
            return;
        }
        let endpoint = format!("https://{}", self.intent.spec.endpoint);
        for node in self.intent.spec.workers.keys() {
            // The list of unknown facts already has what was not observed.
            let files = self
                .seen
                .host(node)
                .and_then(|facts| facts.kubeconfigs.get());
            if let Some(server) = files.ok().and_then(|files| files.get("kubelet.conf"))
                && *server != endpoint
            {
                self.problem(
                    ProblemKind::OldServer,
                    node,
                    format!("kubelet.conf points to {server} instead of {endpoint}"),
                );
            }
        }
    }
}

fn list(addresses: &BTreeSet<IpAddr>) -> String {
    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    if texts.is_empty() {
        "none".into()
    } else {
        texts.join(", ")
    }
}
