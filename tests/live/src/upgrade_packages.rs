//! A cluster with official components and a shared address gets a patch release under load: packages from a repository, and images from a registry.

use std::{fs, net::SocketAddr};

use anyhow::Result;

use crate::{
    bare::Bare,
    conversion::pinned,
    load::{Load, NAMESPACE},
    newcomer::{GATEWAY, HOSTS, NAME, NETWORK, SHARED, cluster_file},
    official_repository::OfficialRepositories,
    registry::Registry,
    stage::Stage,
    upgrade::{is_complete, stops},
    upgrade_patch::{NEW, check_version, stage_only},
};

/// Runs this case.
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

    let version = repositories.add(&stage.bundle.with_file_name(NEW), NEW)?;
    stage_only(stage, file, names.len())?;
    let address = SocketAddr::new(SHARED.parse()?, 6443);
    let load = Load::start_half(&kubeconfig, Some(address), NAMESPACE)?;
    let parts = [("upgrade", load.now())];
    stage.succeed(&upgrade)?;
    load.finish(stage, &parts)?;

    check_version(stage, &hosts, names.len(), NEW)?;
    for host in names {
        let list = "dpkg-query --show --showformat='${db:Status-Abbrev}${Version}\\n' kubeadm kubectl kubelet";
        stage.check_eq(
            &format!("{host} has the new packages, and holds them"),
            &hosts.run(host, list)?.trim(),
            &format!("hi {version}\n").repeat(3).trim(),
        );
    }
    is_complete(stage, file)
}
