//! Patch upgrades from apt repositories: of official components at a shared address under load ([`run`]), and with `source: packages`
//! ([`from_one_repository`]).

use std::{fs, net::SocketAddr};

use anyhow::Result;

use super::{
    minor::{KUBECTL, is_complete, name_version, stops},
    patch::{NEW, check_version, stage_only},
};
use crate::{
    convert::conversion::pinned,
    harness::{
        bare::Bare,
        load::{Load, NAMESPACE},
        stage::Stage,
    },
    lifecycle::cluster::{GATEWAY, HOSTS, NAME, NETWORK, SHARED, cluster_file},
    servers::{
        apt_repository::{KEY, Repositories},
        official_repository::{OfficialRepositories, Revision, check_runtime, rolls_back_runtime},
        registry::Registry,
    },
};

/// Runs the case `upgrade-packages`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let hosts = Bare::make(stage, NAME, &format!("{NETWORK}0/24"), &HOSTS)?;
    let names = HOSTS.map(|(host, _)| host);
    let repositories = OfficialRepositories::make(stage, GATEWAY.into())?;
    let registry = Registry::start_with(stage, GATEWAY.into(), NEW)?;
    for host in names {
        hosts.run(host, &repositories.distribution)?;
    }
    let file = &cluster_file(stage, &hosts, &repositories, &registry)?;
    stage.without_backups(file)?;
    pinned(stage, &hosts, file, &names)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    let kubeconfig = stage.directory.join("kubeconfig");
    let out = kubeconfig.display().to_string();
    stage.succeed(&["kubeconfig", "-f", file, "--out", &out])?;

    let text = fs::read_to_string(file)?;
    fs::write(file, text.replace(stage.kubernetes(), NEW))?;
    let upgrade = ["upgrade", "--to", NEW, "--yes", "-f", file];
    stops(stage, &upgrade, &["refused[upgrade-blocked]", "kubeadm"])?;

    let version = repositories.add(stage, NEW)?;
    repositories.update_containerd(stage, Revision::Broken)?;
    stage_only(stage, file, names.len())?;
    let address = SocketAddr::new(SHARED.parse()?, 6443);
    let load = Load::start_half(&kubeconfig, Some(address), NAMESPACE)?;
    let mut parts = vec![("a broken containerd", load.now())];
    rolls_back_runtime(stage, &hosts, names[0], &upgrade)?;
    repositories.update_containerd(stage, Revision::Fixed)?;
    hosts.run(names[2], "apt-mark hold containerd.io")?;
    parts.push(("a fixed one", load.now()));
    stage.succeed(&upgrade)?;
    load.finish(stage, &parts)?;

    check_version(stage, &hosts, &names, names.len(), NEW)?;
    let query = "dpkg-query --show --showformat='${Version}'";
    for host in &names[..2] {
        check_runtime(stage, &hosts, host, query, NEW);
    }
    stage.check(
        "a containerd that its owner holds stays, and no other one is held",
        hosts.holds(names[2], &format!("{query} containerd.io | grep -e -1$"))
            && !hosts.holds(names[0], "apt-mark showhold | grep -e containerd -e cni"),
    );
    has_packages(stage, &hosts, &names, &version)?;
    is_complete(stage, file)
}

/// Runs the case `upgrade-repository`.
pub fn from_one_repository(stage: &mut Stage) -> Result<()> {
    let names = ["cp-1", "w-1"];
    let subnet = format!("{NETWORK}0/24");
    let all = [("cp-1", 11), ("w-1", 101), ("lb-1", 201)];
    let hosts = Bare::make(stage, NAME, &subnet, &all)?;
    let place = stage.directory.join("repositories");
    let repositories = Repositories::make(stage, &place, GATEWAY.into())?;
    for host in names {
        hosts.run(host, &repositories.distribution())?;
    }
    let text = format!(
        "apiVersion: quorate/v1\nname: {NAME}\nbackups: false\n\
         endpoint: {{ host: {NETWORK}201, balancer: {{ hosts: [{{ name: lb-1, address: {NETWORK}201 }}] }} }}\n\
         controlPlane: {{ hosts: [{{ name: cp-1, address: {NETWORK}11 }}] }}\n\
         workers: {{ hosts: [{{ name: w-1, address: {NETWORK}101 }}] }}\n\
         provider: {{ kind: ssh, user: root, identity: {} }}\n\
         kubernetes: {}\n\
         components:\n  source: packages\n  repository: {}\n  key: {KEY}\n  version: {}\n  path: {}\n",
        hosts.identity("cp-1")?.display(),
        stage.kubernetes(),
        repositories.address(),
        repositories.version,
        stage.bundle.display()
    );
    let file = &stage.directory.join("cluster.yaml").display().to_string();
    fs::write(file, text)?;
    pinned(stage, &hosts, file, &all.map(|(host, _)| host))?;
    stage.succeed(&["apply", "--yes", "-f", file])?;

    name_version(stage, file, NEW)?;
    let upgrade = ["upgrade", "--to", NEW, "--yes", "-f", file];
    stops(stage, &upgrade, &["refused[upgrade-blocked]", "kubeadm"])?;
    let version = repositories.add(&stage.bundle.with_file_name(NEW), NEW)?;
    stage.succeed(&upgrade)?;

    let ready = format!("{KUBECTL} get nodes | grep -c ' Ready .*v{NEW}$' | grep -x 2");
    stage.check(
        "both nodes accept pods, with the new kubelet",
        hosts.holds("cp-1", &ready),
    );
    let served = format!("{KUBECTL} get --raw /version | grep v{NEW}");
    stage.check("the API server is new", hosts.holds("cp-1", &served));
    has_packages(stage, &hosts, &names, &version)?;
    is_complete(stage, file)
}

fn has_packages(stage: &mut Stage, hosts: &Bare, names: &[&str], version: &str) -> Result<()> {
    for host in names {
        let list = "dpkg-query --show --showformat='${db:Status-Abbrev}${Version}\\n' kubeadm kubectl kubelet";
        stage.check_eq(
            &format!("{host} has the new packages, and holds them"),
            &hosts.run(host, list)?.trim(),
            &format!("hi {version}\n").repeat(3).trim(),
        );
    }
    Ok(())
}
