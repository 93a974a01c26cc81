//! Prepares the operating system of existing hosts, or refuses with the command that does. Local hosts have all of it. Start at [`steps`].

use quorate_base::flannel;

use super::draft::Draft;
use crate::{
    Goal, HostState, Intent, Missing, NodeName, Observation, Reason, Refusal, Spec, Step,
    observation::{HostFacts, Machine, Nft},
    refusal::RefusalCode,
    spec::{Cni, Role},
    state,
};

/// The end states that come before the components of a host.
pub(super) fn steps(
    intent: &Intent,
    seen: &Observation,
    node: &NodeName,
    role: Role,
) -> Vec<HostState> {
    let (spec, mut states) = (&intent.spec, Vec::new());
    let Some(system) = seen
        .host(node)
        .and_then(HostFacts::system)
        .ok()
        .flatten()
        .filter(|_| !spec.local())
    else {
        return states;
    };
    let required = spec.shared_address().is_some();
    // A restore waits for no repository that it can do without.
    if role == Role::ControlPlane
        && system.nft != Nft::Installed
        && (required || !matches!(intent.goal, Goal::Restore { .. }))
    {
        states.push(state::Nftables { required }.into());
    }
    if system.firewall.is_some() && !spec.network.open_ports_for.is_empty() {
        states.extend(state::PortsOpened::of(spec, node).map(Into::into));
    }
    states
}

/// Lets one control-plane node after the other try the shared address, before any client depends on it.
pub(super) fn test_shared_address(intent: &Intent, seen: &Observation, draft: &mut Draft) {
    let spec = &intent.spec;
    let is_unused = |node| {
        seen.host(node)
            .and_then(|facts| facts.sharing.get())
            .is_ok_and(|own| own.share.is_none())
    };
    let is_new = matches!(intent.goal, Goal::Converge | Goal::Convert { .. })
        && spec.control_plane.keys().all(is_unused)
        && seen.holders().is_empty();
    let Some(address) = spec
        .shared_address()
        .filter(|_| is_new && !spec.local() && spec.control_plane.len() > 1)
    else {
        return;
    };
    for node in spec.peers() {
        let on = node.name.clone();
        if intent
            .accepted
            .iter()
            .any(|one| one.risk == RefusalCode::UnfitHost && one.node == on)
        {
            continue;
        }
        let peers = spec
            .peers()
            .into_iter()
            .filter(|peer| *peer != node)
            .map(|peer| peer.address)
            .collect();
        let step = Step::on_host(
            &on,
            state::AddressTested {
                node,
                address,
                peers,
            }
            .into(),
            Reason::Prerequisite,
        );
        draft.stage(
            seen,
            &format!("Test the shared address on {on}"),
            None,
            vec![step],
        );
    }
}

/// What a host that has not joined lacks, and Quorate does not install.
pub(super) fn refusals(
    spec: &Spec,
    node: &NodeName,
    role: Role,
    facts: &HostFacts,
) -> Result<Vec<Refusal>, Missing> {
    let (machine, mut found) = (facts.machine.get()?, Vec::new());
    let Some(system) = facts.system()? else {
        return Ok(found);
    };
    let mut unfit = |expected, seen| {
        found.push(Refusal::UnfitHost {
            node: node.clone(),
            expected,
            seen,
        })
    };
    let mut modules: Vec<&str> = system.missing_modules.iter().map(String::as_str).collect();
    modules.retain(|name| *name != flannel::MODULE || spec.network.cni == Cni::Flannel);
    if role != Role::Balancer && !modules.is_empty() {
        let way = match spec.local() {
            true => "run `modprobe br_netfilter` on this machine".to_owned(),
            false => get_modules(machine),
        };
        unfit(
            format!("modules of the running kernel ({})", modules.join(", ")),
            format!("none: {way}"),
        );
    }
    if role == Role::ControlPlane
        && spec.shared_address().is_some()
        && machine.lacks_package_manager
        && !(system.nft == Nft::Installed && facts.sharing.get()?.keepalived)
    {
        unfit(
            "`keepalived` and `nft` for the shared address".to_owned(),
            "neither apt nor dnf to install them: install both there".to_owned(),
        );
    }
    Ok(found)
}

/// Without the release, a package manager would install the modules of the newest kernel. The running one may have left the repository.
fn get_modules(machine: &Machine) -> String {
    let command = match machine.os.split(' ').next() {
        Some("debian") => "apt-get install --reinstall linux-image-$(uname -r)",
        Some("ubuntu") => "apt-get install linux-modules-extra-$(uname -r)",
        _ if machine.lacks_package_manager => return "install them there".to_owned(),
        _ => "dnf install kernel-modules-extra-$(uname -r)",
    };
    format!("run `{command}` there; if that package is gone, update the kernel and reboot first")
}
