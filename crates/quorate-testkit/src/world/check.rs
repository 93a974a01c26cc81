//! What `status` and `check` find on simulated hosts. Their pods are not simulated: everything passes, unless a script sets a fault.

use quorate_plan::{
    NodeName,
    observation::{Receiver, Standby, Trial, TrialKind, TrialResult},
    protocol::check::{CheckCall, CheckReply, Pod, Pods},
};

use super::World;

impl World {
    pub(super) fn boot_id(&self, node: &NodeName) -> String {
        let facts = self.host_report(node).facts;
        facts
            .machine
            .get()
            .map(|machine| machine.boot_id.clone())
            .unwrap_or_default()
    }

    fn fault(&self, node: &NodeName, key: &str) -> &str {
        self.machine(node)
            .hardware
            .faults
            .get(key)
            .map_or("", String::as_str)
    }

    fn starts(&self, node: &NodeName) -> TrialResult {
        let fault = self.fault(node, "pods");
        let has_booted = fault
            .strip_prefix("after ")
            .is_some_and(|boot| boot != self.boot_id(node));
        match fault {
            "tainted" => TrialResult::NotChecked("the node has a taint".to_owned()),
            _ if fault == "fail" || has_booted => TrialResult::Failed(
                "its sandbox: no IP addresses available in range set".to_owned(),
            ),
            _ => TrialResult::Passed,
        }
    }

    /// Whether a pod on `node` resolves names, in the cluster that `on` serves.
    fn resolves(&self, on: &NodeName, node: &NodeName) -> bool {
        let cluster = self.api_ready(on).and_then(|id| self.clusters.get(&id));
        self.fault(node, "names") != "fail"
            && cluster.is_none_or(|cluster| cluster.kube.scheduled_dns_pods() > 0)
    }

    /// The reply of a host to anything but a call about its baseline.
    pub(crate) fn check(&self, on: &NodeName, call: CheckCall) -> CheckReply {
        let passed = |kind, node| Trial::of(kind, node, Ok(()));
        match call {
            CheckCall::Standby { .. } => {
                let component = Some(self.fault(on, "lease")).filter(|name| !name.is_empty());
                let without_lease = component
                    .map(|name| (name.to_owned(), "Unauthorized".to_owned()))
                    .into_iter()
                    .collect();
                let api = Some(self.fault(on, "api")).filter(|name| !name.is_empty());
                let failing_apis = api
                    .map(|name| (name.to_owned(), "service unavailable".to_owned()))
                    .into_iter()
                    .collect();
                CheckReply::Standby(Box::new(Standby {
                    without_lease,
                    failing_apis,
                    ..Standby::default()
                }))
            }
            CheckCall::Image => CheckReply::Image("pause".to_owned()),
            CheckCall::Start(images) => {
                let (mut pods, mut trials) =
                    (Pods::default(), vec![passed(TrialKind::Namespace, None)]);
                for node in images.keys() {
                    let pod = Pod {
                        ipv6: Some(std::net::Ipv6Addr::LOCALHOST.into()),
                        service_ipv6: None,
                        name: String::new(),
                        address: self.machine(node).address,
                        service: None,
                    };
                    pods.on.extend(
                        (self.starts(node) == TrialResult::Passed).then(|| (node.clone(), pod)),
                    );
                    trials.push(Trial::of(TrialKind::Start, Some(node), self.starts(node)));
                }
                CheckReply::Started(pods, trials)
            }
            CheckCall::Connect(node, pods) => {
                let reach = |other: &NodeName| {
                    let is_cut = [&node, other]
                        .iter()
                        .any(|one| self.fault(one, "network") == "fail");
                    Trial::of(
                        TrialKind::Reach,
                        Some(&node),
                        if is_cut {
                            Err("it does not answer".to_owned())
                        } else {
                            Ok(())
                        },
                    )
                    .with(other)
                };
                let resolved = match self.resolves(on, &node) {
                    true => Ok(()),
                    false => Err("the name server does not answer".to_owned()),
                };
                let own = [(TrialKind::Resolve, resolved), (TrialKind::Service, Ok(()))]
                    .map(|(kind, result)| Trial::of(kind, Some(&node), result));
                CheckReply::Trials(
                    pods.on
                        .keys()
                        .filter(|other| **other != node)
                        .map(reach)
                        .chain(own)
                        .collect(),
                )
            }
            CheckCall::Serve(node, pods, peers) => {
                let of_pods = pods
                    .on
                    .keys()
                    .flat_map(|pod| [(TrialKind::Logs, pod), (TrialKind::Exec, pod)]);
                let all = of_pods.chain(peers.iter().map(|peer| (TrialKind::Token, &peer.name)));
                CheckReply::Trials(
                    all.map(|(kind, other)| Trial::of(kind, Some(other), Ok(())).with(&node))
                        .collect(),
                )
            }
            CheckCall::End(_) => CheckReply::Trials(vec![passed(TrialKind::Deletion, None)]),
            CheckCall::TestMonitor => {
                let monitor = self.machine(on).disk.maintenance.monitor.as_ref();
                let failure = monitor.and_then(|own| own.failures.get(&Receiver::Webhook).cloned());
                CheckReply::Tested(
                    [(
                        Receiver::Webhook,
                        failure.map_or(TrialResult::Passed, TrialResult::Failed),
                    )]
                    .into(),
                )
            }
            CheckCall::OfferUrls(_)
            | CheckCall::Listen(_)
            | CheckCall::ReadBaseline
            | CheckCall::KeepBaseline(_) => CheckReply::Trials(Vec::new()),
        }
    }
}
