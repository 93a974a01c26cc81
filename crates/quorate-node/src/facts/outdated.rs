//! Components of the control plane that use an old certificate: each reads its kubeconfig only when it starts. API server and etcd read new certificates
//! by themselves. Start at [`look`].

use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use quorate_plan::control_plane::pods::{CONTROLLER_MANAGER, SCHEDULER};

use crate::system::{beneath, durable::FileError, paths::Paths, process::Process};

/// The components, their process names, which the kernel cuts off after 15 characters, and their kubeconfigs.
const COMPONENTS: [(&str, &str, &str); 2] = [
    (
        CONTROLLER_MANAGER,
        "kube-controller",
        "controller-manager.conf",
    ),
    (SCHEDULER, SCHEDULER, "scheduler.conf"),
];

/// The running components by name, with their process IDs. The second value is true if the process started before its kubeconfig was written.
pub(crate) fn look(paths: &Paths) -> Result<BTreeMap<&'static str, (i32, bool)>, FileError> {
    let mut found = BTreeMap::new();
    if !COMPONENTS
        .iter()
        .any(|(.., conf)| paths.kubernetes(conf).exists())
    {
        return Ok(found);
    }
    for process in Process::all(paths)? {
        let name = process.name();
        if name == quorate_plan::control_plane::kube_vip::NAME {
            found.extend(super::kube_vip::is_outdated(paths, &process).map(|is| {
                (
                    quorate_plan::control_plane::kube_vip::NAME,
                    (process.id, is),
                )
            }));
        }
        let component = COMPONENTS.iter().find(|(_, comm, _)| *comm == name);
        let Some((component, _, conf)) = component else {
            continue;
        };
        let Some(written) = written(&paths.kubernetes(conf)) else {
            continue;
        };
        // Any program may have that name, but only the static pod has the kubeconfig.
        let own = Path::new("/etc/kubernetes").join(conf);
        if beneath::open(&process.entry("root"), &own).is_err() {
            continue;
        }
        if let Some(started) = process.started(paths)? {
            found.insert(*component, (process.id, started < written));
        }
    }
    Ok(found)
}

/// When a file was written or renamed into place, since 1970.
fn written(path: &Path) -> Option<Duration> {
    let about = fs::metadata(path).ok()?;
    Some(Duration::new(
        u64::try_from(about.ctime()).ok()?,
        u32::try_from(about.ctime_nsec()).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{system::process::tests::process, testing};

    #[test]
    fn who_started_before_the_certificate_was_written() {
        let machine = testing::machine();
        machine.write("/proc/uptime", "10000.00 5.00\n");
        assert!(look(&machine.paths).unwrap().is_empty());
        for conf in ["controller-manager.conf", "scheduler.conf"] {
            machine.write(&format!("/etc/kubernetes/{conf}"), "x");
        }
        process(&machine, 7, "kube-controller", 60.0);
        process(&machine, 8, "kube-scheduler", -60.0);
        // A program of the same name in another pod.
        process(&machine, 9, "kube-scheduler", 60.0);
        machine.write("/proc/7/root/etc/kubernetes/controller-manager.conf", "x");
        machine.write("/proc/8/root/etc/kubernetes/scheduler.conf", "x");
        let expected = [
            ("kube-controller-manager", (7, true)),
            ("kube-scheduler", (8, false)),
        ];
        assert_eq!(look(&machine.paths).unwrap(), expected.into());
    }
}
