//! Changes kube-proxy's mode, one node at a time. Start at [`add`].

use super::{converge::Convergence, draft::Draft, preflight, rolling::asked};
use crate::{
    NodeName, Refusal, Spec, control_plane::settings::proxy::ProxyMode, derived::next_boot,
    kubeadm::KUBE_PROXY, observation::Machine, state,
};

/// kube-proxy refuses the mode nftables on earlier kernels.
const NFTABLES_KERNEL_MIN: (u32, u32) = (5, 13);

/// Refuses a node on which kube-proxy would not start in the mode of the file.
pub(super) fn unfit(spec: &Spec, node: &NodeName, machine: &Machine) -> Option<Refusal> {
    let (major, minor) = NFTABLES_KERNEL_MIN;
    let is_unfit = spec.settings.proxy_mode == Some(ProxyMode::Nftables)
        && preflight::is_before(&machine.kernel, NFTABLES_KERNEL_MIN);
    is_unfit.then(|| Refusal::UnfitHost {
        node: node.clone(),
        expected: format!("Linux {major}.{minor} or later, for kube-proxy's mode nftables"),
        seen: machine.kernel.clone(),
    })
}

pub(super) fn add(convergence: &Convergence<'_>, draft: &mut Draft) -> Result<(), Refusal> {
    let Convergence { spec, seen, .. } = *convergence;
    let Some((mode, first)) = spec
        .settings
        .proxy_mode
        .zip(spec.control_plane.keys().next())
    else {
        return Ok(());
    };
    let unchangeable = |is: &str, wanted: String| Refusal::Unchangeable {
        what: "kube-proxy's mode".to_owned(),
        is: is.to_owned(),
        wanted,
    };
    if let Ok(Some(api)) = seen.api()
        && api
            .workloads
            .get()
            .is_ok_and(|all| !all.contains_key(KUBE_PROXY))
    {
        let wanted = format!("{mode}: remove `network.kubeProxyMode`");
        return Err(unchangeable("none, because it is not installed", wanted));
    }
    let has_joined =
        |node: &&NodeName| seen.host(node).is_err() || next_boot::has_joined(spec, seen, node);
    let nodes = Vec::from_iter(spec.nodes().filter(has_joined));
    // A kube-proxy that is not healthy reports no mode, and may have left rules of the stored one.
    let api = seen.api().ok().flatten();
    let mut has_ipvs = match api {
        Some(api) => api.proxy_mode.get()?.as_deref() == Some(ProxyMode::IPVS),
        None => false,
    };
    // kube-proxy removes the old rules before it tests the new mode, so all nodes are checked first.
    for node in &nodes {
        let facts = seen.host(node)?;
        unfit(spec, node, facts.machine.get()?).map_or(Ok(()), Err)?;
        has_ipvs |= facts.maintenance.get()?.proxy_mode.as_deref() == Some(ProxyMode::IPVS);
    }
    if has_ipvs && mode == ProxyMode::Iptables {
        let wanted = "iptables: change to nftables first, which removes the rules of IPVS";
        return Err(unchangeable(ProxyMode::IPVS, wanted.to_owned()));
    }
    let stored = asked(first, state::ProxyModeStored { mode });
    draft.stage(seen, "Configure kube-proxy", None, vec![stored]);
    for node in nodes {
        let switched = asked(node, state::ProxySwitched { mode });
        let title = format!("Restart kube-proxy on {node}");
        draft.stage(seen, &title, None, vec![switched]);
    }
    Ok(())
}
