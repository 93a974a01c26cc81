//! Official components on two servers with containerd 2.2.1, a public interface, firewalld and cloud-init. Start at [`Servers::create`].

use std::{
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use crate::{
    backup::restore::{create, ends_with},
    convert::conversion::pinned,
    create::bring_up::healthy,
    harness::{bare::Bare, journals::Tail, judge::has_nothing_to_do, stage::Stage, stock},
    maintenance::certificates::issuing,
    servers::{official_repository::OfficialRepositories, registry::Registry},
    upgrade::{
        minor::{KUBECTL, is_complete, name_version, stops},
        patch::check_version,
    },
};

pub const NEW: &str = "1.35.4";

const NAME: &str = "live-stock";
const NETWORK: &str = "172.31.143.";
const GATEWAY: [u8; 4] = [172, 31, 143, 1];
const ENDPOINT: &str = "api.live-stock.internal";
const NODE: &str = "cp-1";
const WORKER: &str = "w-1";
const WITHIN: Duration = Duration::from_secs(120);

pub struct Servers {
    hosts: Bare,
    file: String,
    repositories: OfficialRepositories,
    _registry: Registry,
}

impl Servers {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        let hosts = Bare::make(
            stage,
            NAME,
            &format!("{NETWORK}0/24"),
            &[(NODE, 11), (WORKER, 101)],
        )?;
        let repositories = OfficialRepositories::make(stage, GATEWAY.into())?;
        repositories.add_containerd_2_2_1()?;
        repositories.mirror(
            stage,
            &[&stock::PACKAGES[..], &["cloud-init", "runc"]].concat(),
        )?;
        let registry = Registry::start_with(stage, GATEWAY.into(), NEW)?;
        for host in [NODE, WORKER] {
            hosts.run(host, &repositories.distribution)?;
            stock::like_cloud_image(&hosts, host)?;
            stock::add_public_interface(&hosts, host)?;
        }
        stock::start_firewall(&hosts, NODE, "ufw")?;
        stock::start_firewall(&hosts, WORKER, "firewalld")?;
        stock::rewrite_hosts_at_boot(&hosts, WORKER)?;
        let (file, mirror) = (
            stage.directory.join("cluster.yaml").display().to_string(),
            registry.url(),
        );
        fs::write(
            &file,
            format!(
                "apiVersion: quorate/v1\nname: {NAME}\nkubernetes: {}\n\
             endpoint: {{ host: {ENDPOINT}, hostsFile: managed, balancer: {{ on: controlPlane, address: {NETWORK}9 }} }}\n\
             controlPlane: {{ hosts: [{{ name: {NODE}, address: {NETWORK}11 }}] }}\n\
             workers: {{ hosts: [{{ name: {WORKER}, address: {NETWORK}101 }}] }}\n\
             network: {{ openPortsFor: [{NETWORK}0/24] }}\n\
             provider: {{ kind: ssh, identity: {} }}\n\
             components: {{ source: official, {}, mirrors: {{ registry.k8s.io: '{mirror}', ghcr.io: '{mirror}' }} }}\n",
                stage.kubernetes(),
                hosts.identity(NODE)?.display(),
                repositories.components
            ),
        )?;
        pinned(stage, &hosts, &file, &[NODE, WORKER])?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        Ok(Self {
            hosts,
            file,
            repositories,
            _registry: registry,
        })
    }
}

/// Flannel as earlier releases installed it chooses the public interface.
pub fn flannel(stage: &mut Stage, Servers { hosts, file, .. }: &mut Servers) -> Result<()> {
    let uses = |network: &str| {
        [NODE, WORKER].iter().all(|host| {
            hosts.holds(
                host,
                &format!("ip -d link show flannel.1 | grep -F 'local {network}'"),
            )
        })
    };
    stage.check(
        "Flannel uses the addresses of the cluster file",
        uses(NETWORK),
    );
    hosts.run(NODE, &format!("{KUBECTL} -n kube-flannel set env ds/kube-flannel-ds FLANNELD_IFACE-; {KUBECTL} -n kube-flannel rollout status ds/kube-flannel-ds"))?;
    stage.tell(NAME, Happened::ByHand);
    stage.wait(
        "without the variable, it uses the public ones",
        WITHIN,
        |_| uses("192.0.2."),
    );
    ends_with(stage, &["status", "-f", file], 10, "quorate tune")?;
    stage.succeed(&["tune", "--yes", "-f", file])?;
    stage.check("`tune` has corrected that", uses(NETWORK));
    ends_with(stage, &["tune", "--yes", "-f", file], 2, "sets no timers").map(drop)
}

/// The endpoint's name and the open ports survive a boot.
pub fn reboot(stage: &mut Stage, Servers { hosts, file, .. }: &mut Servers) -> Result<()> {
    stage.succeed(&["reboot", "--all", "--yes", "-f", file])?;
    stage.check(
        "cloud-init has rewritten /etc/hosts, and the endpoint resolves",
        hosts.holds(
            WORKER,
            &format!("grep manage_etc_hosts /etc/hosts; getent hosts {ENDPOINT}"),
        ),
    );
    stage.check(
        "both firewalls are active",
        hosts.holds(WORKER, "firewall-cmd --state")
            && hosts.holds(NODE, "ufw status | grep ': active'"),
    );
    has_nothing_to_do(stage, &["apply", "--yes", "-f", file])?;
    hosts.run(WORKER, "rm /etc/systemd/system/quorate-hosts.service")?;
    stage.tell(NAME, Happened::ByHand);
    ends_with(
        stage,
        &["status", "-f", file],
        10,
        "quorate-hosts.service is missing",
    )?;
    stage.succeed(&["apply", "--yes", "-f", file]).map(drop)
}

/// A restore needs the programs in etcd's images.
pub fn restore(stage: &mut Stage, Servers { hosts, file, .. }: &mut Servers) -> Result<()> {
    let mounted = hosts.run(NODE, "ctr -n k8s.io images mount $(ctr -n k8s.io images list -q | grep -m1 /pause:) /mnt 2>&1 || true")?;
    stage.check(
        &format!("this containerd cannot mount images: {mounted}"),
        mounted.contains("no such device"),
    );
    let backup = create(stage, file)?;
    hosts.run(NODE, &format!("{KUBECTL} create configmap newer"))?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    stage.tell(NAME, Happened::ByHand);
    stage.check(
        "a newer object is gone",
        !hosts
            .run(NODE, &format!("{KUBECTL} get configmaps"))?
            .contains("newer"),
    );
    stage.check(
        "no container of Quorate is left",
        !hosts
            .run(NODE, "ctr -n k8s.io containers list -q")?
            .contains("quorate"),
    );
    healthy(stage, file, WITHIN)
}

const NO_MIRROR_POD: &str = "apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: { name: late }
spec:
  matchConstraints: { resourceRules: [{ apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods] }] }
  validations: [{ expression: \"request.name != 'kube-apiserver-cp-1'\" }]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: { name: late }
spec: { policyName: late, validationActions: [Deny] }";

/// The new API server gets its mirror pod only after the upgrade has begun to wait for it. A kubelet is that late by chance.
fn with_late_mirror_pod(
    stage: &mut Stage,
    hosts: &Bare,
    upgrade: impl FnOnce(&mut Stage) -> Result<()>,
) -> Result<()> {
    let policy = |verb: &str| {
        let script = format!("{KUBECTL} {verb} -f - <<'END'\n{NO_MIRROR_POD}\nEND");
        hosts.run(NODE, &script)
    };
    policy("create")?;
    let mut journal = Tail::start(&stage.directory);
    let (running, ended) = mpsc::channel::<()>();
    let has_waited = thread::scope(|scope| {
        let watcher = scope.spawn(move || -> Result<bool> {
            let waits = |line: &String| line.contains("waiting for the mirror pod");
            while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                if journal.lines()?.iter().any(waits) {
                    return policy("delete").map(|_| true);
                }
            }
            Ok(false)
        });
        let upgraded = upgrade(stage);
        drop(running);
        upgraded.and(watcher.join().expect("it does not panic"))
    })?;
    stage.check("it has waited for the API server's mirror pod", has_waited);
    Ok(())
}

/// A minor upgrade changes the package repository, whose key has expired at first.
pub fn upgrade(
    stage: &mut Stage,
    Servers {
        hosts,
        file,
        repositories,
        ..
    }: &mut Servers,
) -> Result<()> {
    let sums =
        "sha256sum admin.conf scheduler.conf pki/apiserver.crt pki/etcd/peer.crt pki/etcd/peer.key";
    let names = "openssl x509 -noout -ext subjectAltName -in /etc/kubernetes/pki/apiserver.crt";
    let (old, old_names) = (
        hosts.run(NODE, &format!("cd /etc/kubernetes; {sums}"))?,
        hosts.run(NODE, names)?,
    );
    let lasting = "cd /etc/kubernetes/pki; sha256sum front-proxy-client.*";
    hosts.run(
        NODE,
        &issuing(stage, "43800h").replace("renew all", "renew front-proxy-client"),
    )?;
    let for_five_years = hosts.run(NODE, lasting)?;
    let version = repositories.add(stage, NEW)?;
    name_version(stage, file, NEW)?;
    let upgrade = ["upgrade", "--to", NEW, "--yes", "-f", file];
    repositories.set_expiry(stage, "seconds=1")?;
    stops(stage, &upgrade, &["kubernetes.asc has expired"])?;
    repositories.set_expiry(stage, "never")?;
    stage.tell(NAME, Happened::ByHand);
    with_late_mirror_pod(stage, hosts, |stage| {
        ends_with(stage, &upgrade, 0, "certificates are renewed").map(drop)
    })?;
    check_version(stage, hosts, &[NODE], 2, NEW)?;
    stage.check_eq(
        "the worker has the new package",
        &hosts.run(
            WORKER,
            "dpkg-query --show --showformat='${Version}' kubelet",
        )?,
        &version,
    );
    let new = hosts.run(NODE, &format!("cd /etc/kubernetes; {sums}"))?;
    stage.check(
        "the certificates are new",
        old.lines().all(|line| !new.contains(line)),
    );
    stage.check_eq("with the same names", &hosts.run(NODE, names)?, &old_names);
    stage.check_eq(
        "the old files are kept",
        &hosts.run(
            NODE,
            &format!("cd /var/lib/quorate/aside/*/etc/kubernetes/before-renewal; {sums}"),
        )?,
        &old,
    );
    stage.check_eq(
        "one that outlasts a new one stays, with its key",
        &hosts.run(NODE, lasting)?,
        &for_five_years,
    );
    is_complete(stage, file)
}
