//! Collects all facts about this host in one observation. Each fact can fail separately. Start at [`report`].
//!
//! Most facts come directly from files and `/proc`. Quorate only starts a tool if there is no other source. Every request to another process has a
//! time limit. So if a component hangs, only its own fact is missing.

mod api;
pub(crate) mod backups;
mod balancer;
mod began;
mod blocked;
pub(crate) mod broken_files;
mod cluster_dns;
pub(crate) mod compatibility;
mod component_http;
mod connections;
mod control_plane;
mod conversion;
mod conversion_api;
mod encryption;
mod endpoint;
mod etcd;
mod etcd_data;
pub(crate) mod etcd_volume;
mod flows;
pub(crate) mod hardening;
mod held;
mod homes;
mod kernel_settings;
pub(crate) mod kube_vip;
pub(crate) mod kubelet;
pub(crate) mod machine;
pub(crate) mod maintenance;
mod manifests;
mod metrics;
pub(crate) mod monitor;
mod network_pods;
mod node_images;
mod nodes;
mod objects;
mod outdated;
pub(crate) mod pki;
mod ports;
pub(crate) mod proxy;
mod readyz;
mod runtime;
mod session_cache;
pub(crate) mod static_pods;
mod stored;
mod swap;
pub(crate) mod system;
pub(crate) mod usable;
pub(crate) mod webhooks;

use std::{
    collections::BTreeMap,
    future::Future,
    time::{Duration, Instant},
};

use quorate_plan::{
    Missing, Seen,
    control_plane::pods::{API_SERVER, STATIC_PODS},
    observation::{Bootstrap, DryRun, HostFacts, HostMark, HostReport, Look, StaticPod},
    primitives::seen::Why,
};
use tokio::time::timeout;

use crate::{
    fence::Fences,
    kubernetes::overload::{self, PATIENCE, patience},
    network::{old_address, shared_address},
    system::{
        command::Tools,
        durable::{self, FileError},
        hosts_file,
        paths::Paths,
        priority, shown,
    },
};

pub(crate) use api::{
    UPLOADED_CERTS, adopted, endpoints, own_tokens, parse_kubeadm_config, readiness as api_of,
};
pub(crate) use balancer::binary_of_unit;
pub(crate) use cluster_dns::{DNS, DRAINED, DnsPods, dns_constraint, dns_pods, own_dns_constraint};
pub(crate) use conversion::{
    CONVERSION_BACKUP, KUBECONFIGS as ALL_KUBECONFIGS, NOTE, RECEIPT, backup, kept, kubeconfigs,
    off_host, served_digest,
};
pub(crate) use conversion_api::unsigned;
pub(crate) use endpoint::{ask as resolve_at, dns, has_pod_network};
pub(crate) use etcd::of_peer as etcd_of;
#[cfg(test)]
pub(crate) use etcd::{counted as etcd_counted, view as etcd_view};
pub(crate) use etcd_data::{ETCD_DATA, has_wal, member_mark};
pub(crate) use held::KUBELET;
pub(crate) use kubelet::environment;
pub(crate) use machine::{Disk, disk, os_field};
pub(crate) use manifests::{copies_of, manifests, parse as parse_manifest};
#[cfg(test)]
pub(crate) use metrics::tests::etcd as etcd_with_metrics;
pub(crate) use metrics::{address as metrics_address, applied as etcd_applied};
pub(crate) use network_pods::{connects_pods, of_deployments as failing_deployments};
pub(crate) use node_images::tolerates;
pub(crate) use nodes::nodes;
pub(crate) use objects::{list, other_flannel_address, path as object_path};
pub(crate) use outdated::look as components;
pub(crate) use pki::{
    KUBECONFIGS, LEAVES, authority_digest, certificate_digest, hex, issued_by,
    kubeconfig_certificate, look as certificates, parse_certificate, public_key_hash,
    read_certificate, server_of,
};
pub(crate) use ports::look as listening;
pub(crate) use runtime::{CONTAINERD, PINNED, containerd_version, list_images, packages};
pub(crate) use session_cache::SessionCache;

pub(crate) use crate::runtime::installed::{Installed, InstalledFile};

/// How the reasons for a missed time limit begin.
const NO_ANSWER: &str = "no answer within";
const NOT_READ: &str = "not read within";

/// Time limit for files. Reading them takes milliseconds, but has to wait under heavy load.
const FILES_WITHIN: Duration = Duration::from_secs(5);
/// Time limit for a list from the API. Lists grow with the cluster.
pub(crate) const LISTS_WITHIN: Duration = Duration::from_secs(6);

/// [`LISTS_WITHIN`], or more in an observation of an overloaded control plane.
fn lists_within() -> Duration {
    overload::limit(LISTS_WITHIN)
}

/// Collects everything about this host. `binary` is the hash of the running binary. `session_cache` has what earlier observations of the same session have
/// recorded.
pub(crate) async fn report(
    paths: &Paths,
    look: &Look,
    binary: &str,
    session_cache: &SessionCache,
) -> HostReport {
    let once = || async {
        let collected = Box::pin(collect(paths, look, binary, session_cache, true));
        let is_usual = overload::extra().is_zero();
        // On an overloaded host, a low priority would only use up the time limits.
        let report = match paths.is_host() && is_usual {
            true => priority::lowered(collected).await,
            false => collected.await,
        };
        (report, is_usual)
    };
    let overload = &session_cache.overload;
    let (report, was_usual) = overload.scope(Instant::now(), once()).await;
    if !(was_usual && is_slow(&report.facts)) {
        return report;
    }
    overload.note_slow_host(Instant::now());
    overload.scope(Instant::now(), once()).await.0
}

/// Like [`report`], without the objects in the API. Their lists grow with the cluster.
pub(crate) async fn report_for_monitor(paths: &Paths, look: &Look, binary: &str) -> HostReport {
    Box::pin(collect(
        paths,
        look,
        binary,
        &SessionCache::default(),
        false,
    ))
    .await
}

/// Whether a fact of the host itself has missed its time limit.
fn is_slow(facts: &HostFacts) -> bool {
    let missing = [
        facts.units.get().err(),
        facts.booting.get().err(),
        facts.images.get().err(),
        facts.machine.get().err(),
        facts.pki.get().err(),
        facts.broken_files.get().err(),
    ];
    let is_late = |detail: &str| {
        [NO_ANSWER, NOT_READ]
            .iter()
            .any(|words| detail.starts_with(words))
    };
    missing
        .iter()
        .flatten()
        .any(|one| matches!(&one.why, Why::NoAnswer { detail } if is_late(detail)))
}

async fn collect(
    paths: &Paths,
    look: &Look,
    binary: &str,
    session_cache: &SessionCache,
    reads_objects: bool,
) -> HostReport {
    let tools = Tools::default();
    // The manifests show where etcd and the API server listen. They are the only fact that others depend on.
    let pods = blocking("static pod manifests", paths, manifests::look).await;
    let manifests = manifests::known(&pods, &STATIC_PODS);
    let manifest_faults = manifests::faults(&pods);
    let with_etcd = manifests::known(&pods, &["etcd"]);
    let with_api = manifests::known(&pods, &[API_SERVER]);
    let stays_leaderless =
        Box::pin(control_plane::stays_leaderless(&with_etcd, session_cache)).await;
    // A controller that starts without an API listens, and does not respond.
    let static_pods = Box::pin(static_pods::look(paths, &tools, &manifests));
    let (
        files,
        etcd_volume,
        (images, damaged_images),
        units,
        booting,
        endpoint,
        dns,
        (etcd, etcd_lacks_leader, api),
        balancer,
        conversion,
        old_address,
        sharing,
        static_pods,
        etcd_data,
        etcd_free_bytes,
        held_mounts,
        backups,
        restore,
        maintenance,
        broken_files,
    ) = tokio::join!(
        Box::pin(files(paths, binary, session_cache)),
        etcd_volume::look(paths, &tools, look.etcd_device.as_ref()),
        Box::pin(runtime::images(paths)),
        runtime::units(&tools),
        runtime::booting(&tools, session_cache),
        Box::pin(endpoint::look(paths, &tools, look.endpoint.as_ref())),
        endpoint::dns(paths, look.dns),
        Box::pin(control_plane::look(
            paths,
            look,
            [&with_etcd, &with_api],
            session_cache,
            reads_objects,
            stays_leaderless
        )),
        balancer::look(paths),
        Box::pin(conversion::look(
            paths,
            &tools,
            look,
            &manifests,
            session_cache
        )),
        old_address::look(paths, &tools),
        blocking(shared_address::WHAT, paths, shared_address::look),
        overload::without_leader(stays_leaderless, static_pods),
        etcd_data::look(paths, &with_etcd),
        etcd_data::free_bytes(paths, &with_etcd),
        blocking("mounts below the kubelet's folder", paths, held::look),
        blocking("scheduled backups", paths, backups::look),
        blocking("the last restore", paths, backups::restore),
        Box::pin(maintenance::with_proxy(paths, look.proxy_mode)),
        blocking("the files for the next boot", paths, broken_files::look),
    );
    let etcd = static_pods::with_cause(etcd, &static_pods, "etcd");
    let api = static_pods::with_cause(api, &static_pods, API_SERVER);
    let sharing = shared_address::with_unit(sharing, &units);
    let balancer = balancer::with_unit(balancer, &units);
    let Files {
        mut machine,
        mark,
        fencing,
        sysctls,
        hosts_file,
        bundles,
        components,
        pki,
        kubelet,
        rendered,
        kubeconfigs,
        bootstrap,
        listening,
    } = files;
    Box::pin(runtime::with_containerd(
        paths,
        &tools,
        session_cache,
        &mut machine,
    ))
    .await;
    if let Seen::Known { value, .. } = &mut machine
        && let Some(system) = &mut value.system
    {
        Box::pin(system::add_on_demand(paths, &tools, look, &units, system)).await;
    }
    let mut report = HostReport {
        facts: HostFacts {
            machine,
            booting,
            mark,
            fencing,
            sysctls,
            hosts_file,
            bundles,
            components,
            images,
            damaged_images,
            units,
            kubelet,
            pki,
            manifests,
            static_pods,
            manifest_faults,
            rendered,
            kubeconfigs,
            broken_files,
            etcd_data,
            etcd_lacks_leader,
            etcd_free_bytes,
            held_mounts,
            etcd_volume,
            bootstrap,
            balancer,
            endpoint,
            dns,
            listening,
            conversion,
            old_address,
            sharing,
            backups,
            restore,
            maintenance,
        },
        etcd,
        api,
    };
    machine::tell_time(&mut report.facts.machine);
    report
}

/// Like [`report`], for planning. A conversion also has to know which objects in the cluster contain an old address. Finding them takes a search
/// through all objects, and a host that is about to act does not wait for it.
pub(crate) async fn report_for_planning(
    paths: &Paths,
    look: &Look,
    binary: &str,
    session_cache: &SessionCache,
) -> HostReport {
    let stored = async {
        let conversion = look.conversion.as_ref()?;
        let address_search = Box::pin(api::address_search(paths, conversion));
        let address_search = session_cache.overload.scope(Instant::now(), address_search);
        Some(
            session_cache
                .address_search
                .look(&conversion.watched, address_search)
                .await,
        )
    };
    let (mut report, stored) = tokio::join!(report(paths, look, binary, session_cache), stored);
    if let (
        Seen::Known {
            value: Some(view), ..
        },
        Some(stored),
    ) = (&mut report.api, stored)
        && let Seen::Known {
            value: Some(conversion),
            ..
        } = &mut view.conversion
    {
        conversion.stored = stored;
    }
    machine::tell_time(&mut report.facts.machine);
    report
}

/// Whether the control plane's static pods run now.
pub(crate) async fn static_pods(paths: &Paths, tools: &Tools) -> Seen<BTreeMap<String, StaticPod>> {
    let pods = blocking("static pod manifests", paths, manifests::look).await;
    static_pods::look(paths, tools, &manifests::known(&pods, &STATIC_PODS)).await
}

/// Facts that only come from files and `/proc`.
struct Files {
    machine: Seen<quorate_plan::observation::Machine>,
    mark: Seen<Option<HostMark>>,
    fencing: Seen<quorate_plan::observation::Fencing>,
    sysctls: Seen<BTreeMap<String, String>>,
    hosts_file: Seen<BTreeMap<String, std::net::IpAddr>>,
    bundles: Seen<std::collections::BTreeSet<String>>,
    components: Seen<Option<quorate_plan::observation::Components>>,
    pki: Seen<quorate_plan::observation::Pki>,
    kubelet: Seen<Option<quorate_plan::observation::Kubelet>>,
    rendered: Seen<Option<DryRun>>,
    kubeconfigs: Seen<BTreeMap<String, String>>,
    bootstrap: Seen<Option<Bootstrap>>,
    listening: Seen<BTreeMap<u16, String>>,
}

/// Reads each fact separately. If a file system does not respond, only the facts on it are missing.
async fn files(paths: &Paths, binary: &str, session_cache: &SessionCache) -> Files {
    let listeners = session_cache.listeners.clone();
    let binary = binary.to_owned();
    let (
        machine,
        mark,
        fencing,
        sysctls,
        hosts_file,
        bundles,
        components,
        pki,
        kubelet,
        rendered,
        kubeconfigs,
        bootstrap,
        listening,
    ) = tokio::join!(
        blocking("machine", paths, move |paths| machine::look(paths, &binary)),
        blocking("mark", paths, mark),
        blocking("fence", paths, |paths| Fences::new(paths).look()),
        blocking("kernel settings", paths, machine::sysctls),
        blocking("/etc/hosts", paths, hosts_file::look),
        blocking("bundles", paths, runtime::bundles),
        blocking("components", paths, runtime::components),
        blocking("certificates", paths, pki::look),
        blocking("the kubelet's settings", paths, kubelet::look),
        blocking("the dry run", paths, dry_run),
        blocking("kubeconfigs", paths, pki::kubeconfigs),
        blocking("the bootstrap record", paths, bootstrap),
        blocking("listening ports", paths, move |paths| listeners.look(paths)),
    );
    Files {
        machine,
        mark,
        fencing,
        sysctls,
        hosts_file,
        bundles,
        components,
        pki,
        kubelet,
        rendered,
        kubeconfigs,
        bootstrap,
        listening,
    }
}

/// Quorate's ownership marker on this host.
pub(crate) fn mark(paths: &Paths) -> Result<Option<HostMark>, FileError> {
    durable::read_derived_json(&paths.state("mark.json"))
}

/// The bootstrap that is recorded on this host.
pub(crate) fn bootstrap(paths: &Paths) -> Result<Option<Bootstrap>, FileError> {
    durable::read_json(&paths.state("founding.json"))
}

/// The file with the manifests that kubeadm last rendered for comparison. It only exists until the next boot.
pub(crate) const DRY_RUN: &str = "rehearsal.json";

/// The manifests that kubeadm last rendered on this host for comparison.
fn dry_run(paths: &Paths) -> Result<Option<DryRun>, FileError> {
    let mut dry_run: Option<DryRun> = durable::read_json(&paths.run(DRY_RUN))?;
    // Check the referenced files again: an operator may have created missing ones since then.
    for manifest in dry_run
        .iter_mut()
        .flat_map(|one| one.manifests.values_mut())
    {
        manifests::look_at_files(paths, manifest);
        *manifest = manifests::observed(manifest);
    }
    if let Some(kubelet) = dry_run.as_mut().and_then(|one| one.kubelet.as_mut()) {
        kubelet::look_at_resolver(paths, kubelet);
    }
    Ok(dry_run)
}

/// Converts a result to a fact, or to the reason why it is missing.
fn seen<T, E: std::error::Error + 'static>(what: &str, result: Result<T, E>) -> Seen<T> {
    match result {
        Ok(value) => Seen::now(value),
        Err(err) => Seen::Unknown(no_answer(what, &err)),
    }
}

fn no_answer(what: &str, err: &(dyn std::error::Error + 'static)) -> Missing {
    Missing::no_answer(what, shown::line(&shown::chain(err)))
}

/// Reads files on a separate thread, and gives up after a time limit: reading from a network file system blocks if its server is gone.
async fn blocking<T: Send + 'static, E: std::error::Error + 'static>(
    what: &'static str,
    paths: &Paths,
    look: impl FnOnce(&Paths) -> Result<T, E> + Send + 'static,
) -> Seen<T> {
    let paths = paths.clone();
    let read = tokio::task::spawn_blocking(move || seen(what, look(&paths)));
    let within = overload::limit(FILES_WITHIN);
    match timeout(within, read).await {
        Ok(read) => read.expect("reading files does not panic"),
        Err(_) => Seen::Unknown(Missing::no_answer(
            what,
            format!("{NOT_READ} {} s", within.as_secs()),
        )),
    }
}

/// Runs `look` for at most [`patience`].
async fn in_time<T>(what: &str, look: impl Future<Output = Seen<T>>) -> Seen<T> {
    match timeout(patience(), look).await {
        Ok(seen) => seen,
        Err(_) => Seen::Unknown(Missing::no_answer(
            what,
            format!("{NO_ANSWER} {} s", patience().as_secs()),
        )),
    }
}

#[cfg(test)]
mod secret_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    /// The whole report is one future. In an unoptimised build, a thread's stack holds it more than once.
    #[test]
    fn a_look_fits_on_a_stack() {
        let machine = testing::machine();
        let look = Look {
            compatibility: false,
            proxy_mode: false,
            cluster: "demo".parse().unwrap(),
            endpoint: None,
            dns: None,
            etcd_device: None,
            conversion: None,
        };
        let bytes = size_of_val(&report(&machine.paths, &look, "", &SessionCache::default()));
        assert!(bytes < 64 << 10, "{bytes}");
    }

    #[tokio::test]
    async fn a_new_machine_is_known_to_be_empty() {
        let machine = testing::machine();
        let look = Look {
            compatibility: false,
            proxy_mode: false,
            cluster: "demo".parse().unwrap(),
            endpoint: None,
            dns: None,
            etcd_device: None,
            conversion: None,
        };
        let report = report(&machine.paths, &look, "00", &SessionCache::default()).await;
        let facts = &report.facts;
        assert_eq!(facts.mark.get().unwrap(), &None);
        assert_eq!(facts.fencing.get().unwrap().highest.0, 0);
        assert!(facts.bundles.get().unwrap().is_empty());
        assert_eq!(facts.components.get().unwrap(), &None);
        assert!(facts.images.get().unwrap().is_empty());
        assert_eq!(facts.pki.get().unwrap(), &Default::default());
        assert!(facts.manifests.get().unwrap().is_empty());
        assert_eq!(facts.etcd_data.get().unwrap(), &Default::default());
        assert_eq!(facts.bootstrap.get().unwrap(), &None);
        assert_eq!(facts.rendered.get().unwrap(), &None);
        assert_eq!(facts.balancer.get().unwrap(), &None);
        assert_eq!(facts.endpoint.get().unwrap(), &None);
        assert_eq!(report.etcd.get().unwrap(), &None);
        assert_eq!(report.api.get().unwrap(), &None);
        // This machine has no /etc/machine-id. So that fact is missing, and all others are known.
        assert!(facts.machine.get().is_err());
    }
}
