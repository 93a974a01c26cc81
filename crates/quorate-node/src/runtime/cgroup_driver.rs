//! The cgroup driver of this host. It is chosen when the components are installed, and stays: a running kubelet keeps its driver, and runc rejects
//! every new pod if containerd has the other one.

use std::path::Path;

use quorate_plan::observation::Cgroup;
use serde_json::Value;

use super::{containerd::CONTAINERD_CONFIG, edited, installed::Installed};
use crate::system::{durable::FileError, paths::Paths};

const KUBELET_CONFIG: &str = "/var/lib/kubelet/config.yaml";

/// The kubelet creates this at each start.
const KUBELET_SOCKET: &str = "/var/lib/kubelet/pod-resources/kubelet.sock";

/// The cgroup version whose driver this host has: systemd for v2, and cgroupfs for v1. `None`: Quorate has installed no components, or all files that
/// name the driver are lost.
pub(crate) fn of(paths: &Paths) -> Result<Option<Cgroup>, FileError> {
    let Some(installed) = Installed::read(paths)? else {
        return Ok(None);
    };
    let (path, now) = (
        Path::new(CONTAINERD_CONFIG),
        of_containerd(&read(paths, CONTAINERD_CONFIG)?),
    );
    if now.is_some() && !edited::is_edited(paths, &installed, path)? {
        return Ok(now);
    }
    // An edit only counts if the kubelet got the same driver.
    let kubelet = of_kubelet(&read(paths, KUBELET_CONFIG)?);
    if now.is_some() && (now == kubelet || has_asked(paths)?) {
        return Ok(now);
    }
    let own = edited::last_written(paths, path)?.and_then(|text| of_containerd(&text));
    Ok(own.or(kubelet).or(now))
}

/// Whether containerd's configuration has another driver than the kubelet.
pub(crate) fn differs(paths: &Paths) -> Result<bool, FileError> {
    let configured = of_containerd(&read(paths, CONTAINERD_CONFIG)?);
    Ok(configured
        .zip(of(paths)?)
        .is_some_and(|(configured, used)| configured != used))
}

/// Whether the kubelet has started since the last edit, beside a containerd 2. That tells the kubelet its driver.
fn has_asked(paths: &Paths) -> Result<bool, FileError> {
    let changed = |path| paths.at(path).metadata().and_then(|it| it.modified()).ok();
    let config: Value = toml::from_str(&read(paths, CONTAINERD_CONFIG)?).unwrap_or_default();
    Ok(config["version"].as_u64() >= Some(3)
        && changed(KUBELET_SOCKET) > changed(CONTAINERD_CONFIG))
}

fn read(paths: &Paths, path: &str) -> Result<String, FileError> {
    Ok(edited::text(paths, Path::new(path))?.unwrap_or_default())
}

fn of_containerd(text: &str) -> Option<Cgroup> {
    let config: Value = toml::from_str(text).ok()?;
    let mut plugins = config["plugins"].as_object()?.values();
    let is_systemd = plugins.find_map(|plugin| {
        plugin["containerd"]["runtimes"]["runc"]["options"]["SystemdCgroup"].as_bool()
    })?;
    Some(if is_systemd { Cgroup::V2 } else { Cgroup::V1 })
}

fn of_kubelet(text: &str) -> Option<Cgroup> {
    let config: Value = serde_saphyr::from_str(text).ok()?;
    match config["cgroupDriver"].as_str()? {
        "systemd" => Some(Cgroup::V2),
        "cgroupfs" => Some(Cgroup::V1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        runtime::containerd::{
            containerd_config, packaged_config,
            tests::{SERVER, runtime},
        },
        testing,
    };

    #[test]
    fn the_driver_is_that_of_containerd_and_outlives_its_file() {
        for render in [containerd_config, packaged_config] {
            for cgroup in [Cgroup::V1, Cgroup::V2] {
                let machine = testing::machine();
                let paths = &machine.paths;
                edited::write(paths, CONTAINERD_CONFIG, &render(&runtime(cgroup), SERVER)).unwrap();
                assert_eq!(of(paths).unwrap(), None);
                edited::tests::install(&machine, &[CONTAINERD_CONFIG]);
                assert_eq!(of(paths).unwrap(), Some(cgroup));
                machine.write(CONTAINERD_CONFIG, "");
                assert_eq!(of(paths).unwrap(), Some(cgroup));
            }
        }
    }

    #[test]
    fn an_owner_changes_the_driver_in_both_files() {
        let machine = testing::machine();
        let config = |cgroup| containerd_config(&runtime(cgroup), SERVER);
        machine.write(CONTAINERD_CONFIG, config(Cgroup::V1));
        edited::tests::install(&machine, &[CONTAINERD_CONFIG]);
        machine.write("/var/lib/kubelet/config.yaml", "cgroupDriver: cgroupfs");
        machine.write(CONTAINERD_CONFIG, config(Cgroup::V2));
        assert_eq!(of(&machine.paths).unwrap(), Some(Cgroup::V1));
        assert!(differs(&machine.paths).unwrap());
        machine.write(KUBELET_SOCKET, "");
        let socket = std::fs::File::open(machine.paths.at(KUBELET_SOCKET)).unwrap();
        socket
            .set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(1))
            .unwrap();
        assert!(
            !differs(&machine.paths).unwrap(),
            "the kubelet has asked containerd 2"
        );
        socket.set_modified(std::time::UNIX_EPOCH).unwrap();
        machine.write("/var/lib/kubelet/config.yaml", "cgroupDriver: systemd");
        assert_eq!(of(&machine.paths).unwrap(), Some(Cgroup::V2));
    }
}
