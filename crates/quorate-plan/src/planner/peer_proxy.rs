//! Turns on the mixed version proxy before an upgrade to the next minor version: an API server then passes a request for a resource that it does not
//! know to one that does. Start at [`PeerProxy::needed`].

use quorate_base::releases::PEER_PROXY_SINCE;

use super::{
    converge::Convergence,
    draft::Draft,
    rolling::{Roll, Visit, asked, votes},
};
use crate::{
    NodeName, Refusal,
    control_plane::{
        pods::API_SERVER,
        timers::{PEER_CA_FILE, TimerFlags},
    },
    observation::Manifest,
    primitives::version::Version,
    state,
};

/// It has signed the serving certificates. kubeadm has put the name that peers verify, `kubernetes.default.svc`, into them, and has configured the
/// front proxy's certificate, with which peers identify themselves.
const CLUSTER_CA: &str = "ca.crt";

/// The API servers that are about to run two minor versions.
pub(super) struct PeerProxy<'a> {
    convergence: &'a Convergence<'a>,
    servers: Vec<(&'a NodeName, &'a Manifest)>,
}

impl<'a> PeerProxy<'a> {
    /// `None`: versions will not be mixed, they already are, or the old one has no such proxy.
    pub(super) fn needed(convergence: &'a Convergence<'a>) -> Option<Self> {
        let (spec, seen) = (convergence.spec, convergence.seen);
        let target = Version::parse(&spec.kubernetes)?.minor();
        let server = |node: &'a NodeName| {
            let manifest = seen
                .host(node)
                .ok()?
                .manifests
                .get()
                .ok()?
                .get(API_SERVER)?;
            let running = Version::of_image(&manifest.image)?.minor();
            (PEER_PROXY_SINCE..target)
                .contains(&running)
                .then_some((node, manifest))
        };
        let servers = spec.control_plane.keys().map(server);
        let servers = servers.collect::<Option<Vec<_>>>()?;
        (servers.len() > 1 && seen.upgrading_to(spec).is_none()).then_some(Self {
            convergence,
            servers,
        })
    }

    /// Whether an API server has the flag.
    pub(super) fn is_on_somewhere(&self) -> bool {
        let mut servers = self.servers.iter();
        servers.any(|(_, manifest)| manifest.flag(PEER_CA_FILE).is_some())
    }

    /// Restarts each API server with the flag, one at a time.
    pub(super) fn add(&self, draft: &mut Draft) -> Result<(), Refusal> {
        let convergence = self.convergence;
        let mut servers = self.servers.iter();
        if let Some((node, setting)) =
            servers.find_map(|(node, manifest)| Some((*node, turned_off_by(manifest)?)))
        {
            let refusal = Refusal::UpgradeRisk {
                node: node.clone(),
                risk: format!(
                    "{setting} in kube-apiserver.yaml rules out the mixed version proxy, so requests for new resources can get 404 while versions are mixed"
                ),
            };
            return match refusal.accepted(&convergence.intent.accepted) {
                true => Ok(()),
                false => Err(refusal),
            };
        }
        let ca_file = |manifest: &Manifest| {
            let own = manifest.flag(PEER_CA_FILE).filter(|file| !file.is_empty());
            let folder = convergence
                .settings
                .adopted
                .as_ref()
                .and_then(|adopted| adopted.certificate_folder());
            own.map_or_else(
                || {
                    format!(
                        "{}/{CLUSTER_CA}",
                        folder
                            .as_deref()
                            .unwrap_or(crate::control_plane::adopted::CERTIFICATES)
                    )
                },
                str::to_owned,
            )
        };
        let roll = Roll {
            convergence,
            verb: "Enable the mixed version proxy on",
            drains_pods: false,
            restarts_pods: true,
        };
        let (first, manifest) = self.servers[0];
        let recorded = asked(
            first,
            state::PeerProxyRecorded {
                node: convergence.peer(first),
                version: convergence.spec.kubernetes.clone(),
                ca_file: ca_file(manifest),
            },
        );
        // From then on, the upgrade of the control plane decides which node has clients.
        if roll.is_reached(&recorded) {
            return Ok(());
        }
        for &(node, manifest) in &self.servers {
            let flags = [(PEER_CA_FILE.to_owned(), ca_file(manifest))];
            let state = state::Tuned {
                node: convergence.peer(node),
                flags: TimerFlags([(API_SERVER.to_owned(), flags.into())].into()),
                votes: votes(convergence.spec, node),
                settings: Default::default(),
                sans: Default::default(),
            };
            let visit = Visit {
                node,
                states: vec![state.into()],
                old_boot: None,
            };
            roll.add(draft, &[visit])?;
        }
        draft.stage(
            convergence.seen,
            "Record the mixed version proxy",
            None,
            vec![recorded],
        );
        Ok(())
    }
}

/// The setting with which this API server would not start if it got the flag.
fn turned_off_by(manifest: &Manifest) -> Option<String> {
    let lists = manifest.flags.iter();
    let lists = lists.filter_map(|flag| flag.strip_prefix("--feature-gates="));
    let gates: Vec<(&str, &str)> = lists
        .flat_map(|list| list.split(','))
        .filter_map(|gate| gate.trim().trim_start_matches("kube:").split_once('='))
        .collect();
    let last = |name: &str| gates.iter().rfind(|(gate, _)| gate.trim() == name);
    if let Some((gate, value)) = last("UnknownVersionInteroperabilityProxy").or(last("AllBeta")) {
        // Go's spellings of false begin with one of these.
        if value.trim().starts_with(['f', 'F', '0']) {
            return Some(format!("{gate}={value}"));
        }
    }
    let mut emulated = manifest.flag("emulated-version")?.split(',');
    let is_older = |entry: &&str| {
        let minor = entry.trim().trim_start_matches("kube=").split('.').nth(1);
        minor.and_then(|minor| minor.parse().ok()) < Some(PEER_PROXY_SINCE)
    };
    emulated
        .find(is_older)
        .map(|entry| format!("--emulated-version={entry}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_rule_out_the_proxy() {
        for (flag, is_off) in [
            ("--profiling=false", false),
            ("--feature-gates=A=false", false),
            (
                "--feature-gates=A=true,kube:UnknownVersionInteroperabilityProxy=false",
                true,
            ),
            ("--feature-gates=AllBeta=False", true),
            (
                "--feature-gates=UnknownVersionInteroperabilityProxy=true,AllBeta=false",
                false,
            ),
            ("--emulated-version=kube=1.35", true),
            ("--emulated-version=1.36", false),
        ] {
            let manifest = Manifest {
                image: String::new(),
                flags: vec![flag.to_owned()],
                mounts: Default::default(),
                files: Default::default(),
                encryption: None,
                added_mounts: Default::default(),
                container: Default::default(),
                proxies: Default::default(),
            };
            assert_eq!(turned_off_by(&manifest).is_some(), is_off, "{flag}");
        }
    }
}
