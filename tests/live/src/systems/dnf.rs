//! Installs and upgrades official components with dnf, on a host that behaves like Rocky Linux 9 and has no runc.
//! Unsigned and forged packages are refused.

use std::fs;

use anyhow::Result;
use quorate_local::System;
use serde_json::Value;

use crate::{
    convert::conversion::pinned,
    harness::{
        bare::Bare,
        judge::Api,
        stage::{Stage, said},
    },
    servers::{
        official_repository::{Revision, check_runtime, rolls_back_runtime},
        registry::Registry,
        rpm_repository::{RpmRepositories, Signer},
    },
    upgrade::{
        minor::{is_complete, stops},
        patch::{NEW, stage_only},
    },
};

const NAME: &str = "live-dnf";
const SUBNET: &str = "172.31.89.0/24";
const GATEWAY: [u8; 4] = [172, 31, 89, 1];
const ENDPOINT: &str = "api.live-dnf.internal";
const BALANCER: &str = "172.31.89.201";
const NODE: &str = "cp-1";

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    stage.system = System::LikeRocky9;
    let hosts = Bare::make(stage, NAME, SUBNET, &[(NODE, 11), ("lb-1", 201)])?;
    hosts.run(NODE, "rm -f /usr/bin/runc /usr/sbin/runc")?;
    let repositories = RpmRepositories::make(stage, GATEWAY.into())?;
    let registry = Registry::start_with(stage, GATEWAY.into(), NEW)?;
    let file = &cluster_file(stage, &hosts, &repositories, &registry)?;
    pinned(stage, &hosts, file, &[NODE, "lb-1"])?;
    let apply = ["apply", "--yes", "-f", file];

    for signer in [Signer::Nobody, Signer::Another] {
        repositories.serve(signer);
        let refused = stage.quorate(&apply)?;
        stage.check(
            &format!("{signer:?}: apply fails because of the signatures"),
            !refused.status.success() && said(&refused).contains("signed by the key"),
        );
        let installed = hosts.run(NODE, "rpm -qa 'kube*' 'containerd*'")?;
        stage.check_eq("and nothing is installed", &installed.trim(), &"");
    }

    repositories.serve(Signer::Owners);
    stage.succeed(&apply)?;
    let api = Api::of(stage, file, Some((ENDPOINT, BALANCER)))?;
    let ready = api.ready(stage)?;
    stage.check("the node is Ready", ready.contains(NODE));
    let kubelet = "rpm -qf --queryformat '%{version}-%{release}' /usr/bin/kubelet";
    stage.check_eq(
        "the kubelet is the newest revision of its version",
        &hosts.run(NODE, kubelet)?,
        &repositories.version,
    );
    stage.check(
        "containerd and runc are the vendor's",
        hosts.holds(NODE, "rpm -qf /usr/bin/containerd /usr/bin/runc"),
    );
    stage.check_eq(
        "an upgrade of the system leaves the kubelet alone",
        &hosts.run(NODE, &format!("dnf -y upgrade >/dev/null; {kubelet}"))?,
        &repositories.version,
    );
    let again = said(&stage.succeed(&apply)?);
    stage.check(
        "a second apply has nothing to do",
        again.contains("nothing to do"),
    );

    let text = fs::read_to_string(file)?;
    fs::write(file, text.replace(stage.kubernetes(), NEW))?;
    let (bundle, upgrade) = (
        stage.bundle.with_file_name(NEW),
        ["upgrade", "--yes", "-f", file],
    );
    repositories.release(&bundle, NEW, false)?;
    stops(stage, &upgrade, &["upgrade-blocked", "signed by the key"])?;
    let version = repositories.release(&bundle, NEW, true)?;
    repositories.update_containerd(stage, Revision::Broken)?;
    respects_exclusion(stage, &hosts, file)?;
    rolls_back_runtime(stage, &hosts, NODE, &upgrade)?;
    repositories.update_containerd(stage, Revision::Fixed)?;
    stage.succeed(&upgrade)?;
    let query = "rpm --query --queryformat '%{version}-%{release}'";
    check_runtime(stage, &hosts, NODE, query, NEW);
    stage.check_eq(
        "the kubelet's package is upgraded",
        &hosts.run(NODE, kubelet)?,
        &version,
    );
    let node = api.kubectl(stage, &["get", "node", NODE, "--no-headers"])?;
    stage.check("and runs", node.contains(" Ready ") && node.contains(NEW));
    is_complete(stage, file)
}

/// Quorate excludes the CNI plugins from the system's upgrades. It overrides that, but not what the owner excludes.
fn respects_exclusion(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    hosts.run(NODE, "echo exclude=containerd.io >>/etc/dnf/dnf.conf")?;
    stage_only(stage, file, 1)?;
    let staged = hosts.run(NODE, "cat /var/lib/quorate/upgrade/staged.json")?;
    let updates = serde_json::from_str::<Value>(&staged)?["runtimePackages"].to_string();
    stage.check(
        "the CNI plugins are staged, and an excluded containerd is not",
        updates.contains("kubernetes-cni=") && !updates.contains("containerd"),
    );
    hosts.run(NODE, "sed -i /^exclude=/d /etc/dnf/dnf.conf")?;
    Ok(())
}

fn cluster_file(
    stage: &Stage,
    hosts: &Bare,
    repositories: &RpmRepositories,
    registry: &Registry,
) -> Result<String> {
    let mirror = registry.url();
    let text = format!(
        "apiVersion: quorate/v1\nbackups: false\nname: {NAME}\nkubernetes: {}\n\
         endpoint:\n  host: {ENDPOINT}\n  hostsFile: managed\n  balancer: {{ kind: quorate, hosts: [{{ name: lb-1, address: {BALANCER} }}] }}\n\
         controlPlane: {{ hosts: [{{ name: {NODE}, address: {} }}] }}\n\
         provider: {{ kind: ssh, identity: {} }}\n\
         components: {{ source: official, {}, mirrors: {{ registry.k8s.io: '{mirror}', ghcr.io: '{mirror}' }} }}\n",
        stage.kubernetes(),
        hosts.address(NODE)?,
        hosts.identity(NODE)?.display(),
        repositories.components
    );
    let file = stage.directory.join(format!("{NAME}.yaml"));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}
