//! Whether each host runs, has room, and has what it needs at its next boot. Start at [`Judge::hosts`].

use super::{Judge, Problem, ProblemKind};
use crate::{
    NodeName, Quorum,
    derived::{
        edited,
        health::{Account, host_account, kubelet_account, member_of, peers_account},
        next_boot::{self, Fault, Source},
    },
    guard::{DISK_FREE_MIN, free_for_etcd, sandbox_image},
    observation::{FileFault, HostFacts},
    primitives::seen::{Missing, Why},
};

/// With less free space, a node can hardly pull an image or write a log, in bytes.
const NODE_FREE_MIN: u64 = 1 << 30;

/// The facts that a responding host failed to read. The checks that need them skip this host.
pub(super) fn unreadable(node: &NodeName, facts: &HostFacts) -> impl Iterator<Item = Missing> {
    let needed = [
        facts.machine.get().err(),
        facts.pki.get().err(),
        facts.kubeconfigs.get().err(),
        facts.broken_files.get().err(),
        facts.units.get().err(),
        facts.balancer.get().err(),
        facts.endpoint.get().err(),
    ];
    // A machine that is not created yet was never asked.
    let has_failed = |missing: &Missing| missing.why != Why::NotLooked;
    let failed = needed.into_iter().flatten().filter(has_failed);
    failed.map(move |missing| missing.on(node))
}

/// The free space on the disk with etcd's data, in bytes, if it is too little.
pub(super) fn too_little_for_etcd(facts: &HostFacts) -> Option<u64> {
    free_for_etcd(facts).filter(|free| *free < DISK_FREE_MIN)
}

impl Judge<'_> {
    pub(super) fn hosts(&mut self) {
        for (node, ..) in self.intent.spec.machines() {
            let facts = match self.seen.host(node) {
                Ok(facts) => facts,
                Err(missing) => {
                    if let Some(evidence) = self.is_down(node) {
                        self.problem(
                            ProblemKind::HostDown,
                            node,
                            format!("the host is down: {evidence}"),
                        );
                    }
                    self.unknown.push(missing);
                    continue;
                }
            };
            if facts.maintenance.get().is_ok_and(|state| state.has_fault) {
                self.problem(
                    ProblemKind::DrillFault,
                    node,
                    "a fault of a drill is not reverted yet",
                );
            }
            self.unknown.extend(unreadable(node, facts));
            match sandbox_image::is_lost(self.intent, facts) {
                Ok(true) => self.problem(ProblemKind::SandboxImageLost, node, "the sandbox image `pause` is missing or not pinned, and no pod starts without it"),
                Ok(false) => {}
                Err(missing) => self.unknown.push(missing.on(node)),
            }
            for (file, fault) in facts.manifest_faults.get().into_iter().flatten() {
                self.problem(
                    ProblemKind::ManifestFault,
                    node,
                    format!("/etc/kubernetes/manifests/{file}: {fault}"),
                );
            }
            self.kubelet(node, facts);
            self.next_boot(node, facts);
        }
    }

    fn next_boot(&mut self, node: &NodeName, facts: &HostFacts) {
        let spec = &self.intent.spec;
        let faults = next_boot::faults(facts).unwrap_or_default();
        let mut found: Vec<Problem> = faults
            .into_iter()
            .map(|fault| self.of_fault(node, fault))
            .collect();
        found.extend(self.full_disk(node, facts));
        if let Some((harm, files)) = edited::breakage(spec, facts) {
            let what = format!(
                "{harm}, and these files were edited: {}",
                edited::describe(&files)
            );
            found.push(Problem::on_node(ProblemKind::FileEdited, node, what));
        }
        found.extend(self.forwarding(node, facts));
        // A kubelet that is down already is reported with this cause.
        let runs = matches!(facts.units.get(), Ok(units) if units.get("kubelet").is_some_and(|unit| unit.active));
        let swap = next_boot::refused_swap(facts, true).filter(|_| runs);
        found.extend(swap.map(|why| Problem::on_node(ProblemKind::SwapRefused, node, why)));
        let mut lost = next_boot::lost_keys(spec, self.seen, facts);
        if matches!(
            (facts.components.get(), facts.mark.get()),
            (Ok(Some(_)), Ok(None))
        ) {
            lost.push("/var/lib/quorate/mark.json".to_owned());
        }
        found.extend(lost.iter().map(|path| {
            Problem::on_node(ProblemKind::FileLost, node, format!("{path} is missing"))
        }));
        if next_boot::stopped_units(facts).contains(&"containerd") {
            found.push(Problem::on_node(
                ProblemKind::UnitStopped,
                node,
                "containerd is not running",
            ));
        }
        if !found.is_empty() && next_boot::has_joined(spec, self.seen, node) {
            self.problems.extend(found);
        }
    }

    fn forwarding(&self, node: &NodeName, facts: &HostFacts) -> Option<Problem> {
        let is_node = facts.kubeconfigs.get().ok()?.contains_key("kubelet.conf");
        let sysctls = facts.sysctls.get().ok().filter(|_| is_node)?;
        let is_off = |name: &str| sysctls.get(name).is_some_and(|value| value == "0");
        // Hosts report the setting for IPv6 where Quorate has set it.
        let (name, effect) = [
            (
                "net.ipv4.ip_forward",
                "IP forwarding is off, so its pods reach nothing",
            ),
            (
                crate::state::Prepared::IPV6_FORWARDING,
                "IPv6 forwarding is off, so its pods reach nothing over IPv6",
            ),
        ]
        .into_iter()
        .find(|(name, _)| is_off(name))?;
        let file = next_boot::lost_settings(facts).find(|why| why.contains(name));
        let what = format!(
            "{effect}{}",
            file.map(|why| format!("; {why}")).unwrap_or_default()
        );
        let problem = Problem::on_node(ProblemKind::ForwardingOff, node, what);
        Some(match next_boot::is_own(&self.intent.spec, node, facts) {
            true => problem,
            false => problem.by_hand(format!("run `sysctl -w {name}=1` on {node}")),
        })
    }

    /// Evidence that a host which does not respond is gone. That the operator's machine cannot reach it is none.
    pub(super) fn is_down(&self, node: &NodeName) -> Option<String> {
        let seen = self.seen;
        let is_provided = seen.infra.contains_key(node);
        let quorum = Quorum::of(seen).ok().flatten();
        let member = quorum
            .as_ref()
            .and_then(|quorum| Some((quorum, member_of(self.intent, quorum, node)?)));
        let is_node = self.intent.spec.control_plane.contains_key(node)
            || self.intent.spec.workers.contains_key(node);
        let accounts = [
            is_provided.then(|| host_account(seen, node)),
            member.map(|(quorum, id)| peers_account(seen, quorum, id)),
            is_node.then(|| kubelet_account(seen, node)),
        ];
        accounts
            .into_iter()
            .flatten()
            .find_map(|account| match account {
                Account::Gone(evidence) => Some(evidence),
                Account::Alive(_) | Account::Unknown(_) => None,
            })
    }

    fn full_disk(&self, node: &NodeName, facts: &HostFacts) -> Option<Problem> {
        let for_etcd = too_little_for_etcd(facts)
            .filter(|_| self.intent.spec.control_plane.contains_key(node));
        let (disk, free, needed) = match for_etcd {
            Some(free) => ("the disk with etcd's data", free, DISK_FREE_MIN),
            None => (
                "/var/lib",
                facts.machine.get().ok()?.disk_free_bytes,
                NODE_FREE_MIN,
            ),
        };
        let what = format!(
            "{disk} has {} MiB free, {} MiB are needed",
            free >> 20,
            needed >> 20
        );
        (free < needed).then(|| Problem::on_node(ProblemKind::DiskFull, node, what))
    }

    fn of_fault(&self, node: &NodeName, fault: Fault<'_>) -> Problem {
        let source = fault.source(&self.intent.spec, self.seen, node);
        let disabled = || Problem::on_node(ProblemKind::UnitDisabled, node, fault.to_string());
        let (path, file) = match fault {
            Fault::File(path, file) => (path, file),
            Fault::Disabled(unit) if source == Source::Operator => {
                return disabled().by_hand(format!("run `systemctl enable {unit}` on {node}"));
            }
            Fault::Disabled(_) => return disabled(),
            Fault::Image(..) => {
                return Problem::on_node(ProblemKind::ImageDamaged, node, fault.to_string());
            }
        };
        let problem = Problem::on_node(ProblemKind::FileLost, node, fault.to_string());
        match (source, file.fault) {
            (
                Source::Derived | Source::Peer | Source::KubeletCredentials | Source::Installation,
                _,
            ) => problem,
            (Source::Rejoin, _) => problem.run(format!("quorate replace {node}")),
            (Source::Operator, FileFault::Invalid) => {
                problem.by_hand(format!("correct {path} on {node}"))
            }
            (Source::Operator, FileFault::Missing | FileFault::Empty) => problem.by_hand(format!(
                "put {path} back on {node}, from your own copy or a backup"
            )),
        }
    }

    /// Checks the kubelet of a host with a kubelet.conf, unless the API is known not to have its node.
    fn kubelet(&mut self, node: &NodeName, facts: &HostFacts) {
        let (Ok(kubeconfigs), Ok(units)) = (facts.kubeconfigs.get(), facts.units.get()) else {
            return;
        };
        let Some(unit) = units.get("kubelet").filter(|unit| !unit.active) else {
            return;
        };
        let api = self.seen.api().ok().flatten();
        let nodes = api.and_then(|api| api.nodes.get().ok());
        let joined = kubeconfigs.contains_key("kubelet.conf")
            && nodes.is_none_or(|nodes| nodes.contains_key(node));
        // Shortly after a boot it may not have been started yet.
        if !joined || matches!(facts.booting.get(), Ok(true)) {
            return;
        }
        let emptied = facts
            .etcd_data
            .get()
            .is_ok_and(|data| data.marker.is_some() && !data.wal);
        let swaps = facts.machine.get().is_ok_and(|machine| machine.swap);
        let refuses = matches!(facts.kubelet.get(), Ok(Some(kubelet)) if kubelet.refuses_swap());
        let restoring = matches!(facts.restore.get(), Ok(Some(record)) if record.blocks_kubelet);
        let problem = |kind, why: &str| {
            Problem::on_node(
                kind,
                node,
                format!("kubelet is not running ({}){why}", unit.state),
            )
        };
        let found = if restoring {
            problem(ProblemKind::RestoreUnfinished, ": a restore has stopped it")
        } else if emptied {
            let lost = problem(
                ProblemKind::DataLost,
                ": the etcd data of this host, which was a voter, is gone: it must not start an empty etcd",
            );
            match Quorum::of(self.seen) {
                Ok(Some(_)) => lost,
                Ok(None) | Err(_) => lost.run("quorate explain data-lost"),
            }
        } else if swaps && refuses {
            problem(
                ProblemKind::KubeletFails,
                ": it refuses to start while swap is in use",
            )
            .by_hand(format!(
                "run `swapoff -a` on {node}, and remove swap from /etc/fstab"
            ))
        } else if unit.kept_running() {
            let error = self
                .seen
                .system(node)
                .and_then(|system| system.kubelet_error.as_ref());
            problem(
                ProblemKind::KubeletFails,
                &error.map(|error| format!(": {error}")).unwrap_or_default(),
            )
        } else if next_boot::is_own(&self.intent.spec, node, facts) {
            problem(ProblemKind::UnitStopped, "")
        } else {
            problem(ProblemKind::UnitStopped, "")
                .by_hand(format!("run `systemctl start kubelet` on {node}"))
        };
        self.note(found);
    }
}
