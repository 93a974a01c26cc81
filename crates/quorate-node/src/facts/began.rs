//! The servers that the running kubelet and kube-proxy use. Each reads its kubeconfig only once, when it starts. Start at [`look`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::Duration,
};

use super::pki;
use crate::system::{
    beneath,
    durable::{self, FileError},
    paths::Paths,
    process::Process,
};

/// Where kubeadm's DaemonSet mounts its ConfigMap. The kubelet re-creates this folder whenever the text changes.
const PROXY_CONF: &str = "/var/lib/kube-proxy/kubeconfig.conf";

/// Maximum size of a kubeconfig that is read, in bytes.
const CONF_BYTES_MAX: u64 = 1 << 20;

/// The servers in the kubeconfig of each process. `None`: the file was changed after the process started.
type Began = BTreeMap<String, Option<BTreeSet<String>>>;

/// If several processes have the same name but different servers, the result for that name is `None`.
pub(super) fn look(paths: &Paths) -> Result<Began, FileError> {
    let mut found = Began::new();
    let all = Process::all(paths)?;
    let own = own_proxies(paths, &all);
    for process in all {
        let name = process.name();
        let file = match name.as_str() {
            "kubelet" => durable::open(&paths.kubernetes("kubelet.conf")),
            // The files in a pod are controlled by its owner, so they are opened with care.
            "kube-proxy" if own.is_empty() || own.contains(&process) => {
                beneath::open(&process.entry("root"), Path::new(PROXY_CONF))
            }
            _ => continue,
        };
        let Some((changed, servers)) = file.ok().and_then(read) else {
            continue;
        };
        let before = process
            .started(paths)?
            .is_some_and(|started| changed <= started);
        let servers = before.then_some(servers);
        found
            .entry(name)
            .and_modify(|other| {
                if *other != servers {
                    *other = None;
                }
            })
            .or_insert(servers);
    }
    Ok(found)
}

/// The processes in pods of kubeadm's kube-proxy, because any program may have that name. The kubelet names the folder of a pod's logs after the pod,
/// and the pod's control group after its ID. Empty: neither identifies a process.
fn own_proxies(paths: &Paths, all: &[Process]) -> BTreeSet<Process> {
    let logs = fs::read_dir(paths.at("/var/log/pods"));
    let pods = logs.into_iter().flatten().flatten().filter_map(|folder| {
        let name = folder.file_name().into_string().ok()?;
        let (_, id) = name
            .strip_prefix("kube-system_kube-proxy-")?
            .split_once('_')?;
        // With the systemd driver, the names of control groups have no dashes.
        Some([id.to_owned(), id.replace('-', "_")])
    });
    let ids: Vec<String> = pods.flatten().collect();
    let is_own = |process: &&Process| {
        let group = fs::read_to_string(process.entry("cgroup")).unwrap_or_default();
        ids.iter().any(|id| group.contains(id.as_str()))
    };
    all.iter().filter(is_own).cloned().collect()
}

/// When a kubeconfig was changed, since 1970, and its servers. This is the time of the last status change (ctime): a file that is renamed into place
/// keeps its modification time.
fn read(file: File) -> Option<(Duration, BTreeSet<String>)> {
    let about = file.metadata().ok()?;
    let changed = Duration::new(
        u64::try_from(about.ctime()).ok()?,
        u32::try_from(about.ctime_nsec()).ok()?,
    );
    let mut text = String::new();
    file.take(CONF_BYTES_MAX).read_to_string(&mut text).ok()?;
    Some((changed, pki::servers_of(&text)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{system::process::tests::process, testing};

    const CONF: &str = "clusters:\n- name: a\n  cluster:\n    server: https://api.demo.internal:6443\nusers: null\n";

    #[test]
    fn whoever_began_before_the_change_has_not_read_it() {
        let machine = testing::machine();
        machine.write("/proc/uptime", "10000.00 5.00\n");
        machine.write("/etc/kubernetes/kubelet.conf", CONF);
        let mounted = "root/var/lib/kube-proxy/kubeconfig.conf";
        machine.write(&format!("/proc/8/{mounted}"), CONF);
        let server: BTreeSet<String> = ["https://api.demo.internal:6443".to_owned()].into();
        let began = || look(&machine.paths).unwrap();
        assert!(began().is_empty(), "nobody runs");
        // The files were written just now.
        process(&machine, 7, "kubelet", 60.0);
        process(&machine, 8, "kube-proxy", -60.0);
        let seen = began();
        assert_eq!(seen["kubelet"], None);
        assert_eq!(seen["kube-proxy"], Some(server.clone()));
        process(&machine, 7, "kubelet", -60.0);
        assert_eq!(began()["kubelet"], Some(server));
        // One process ends while another one starts.
        process(&machine, 9, "kube-proxy", -60.0);
        let old = CONF.replace("api.demo.internal", "10.0.0.11");
        machine.write(&format!("/proc/9/{mounted}"), old);
        assert_eq!(began()["kube-proxy"], None);

        // Once kubeadm's own process is identified, other processes with that name are ignored.
        machine.write(
            "/var/log/pods/kube-system_kube-proxy-x7_12-34/kube-proxy/0.log",
            "",
        );
        machine.write(
            "/var/log/pods/default_kube-proxy-x8_56-78/kube-proxy/0.log",
            "",
        );
        machine.write(
            "/proc/8/cgroup",
            "0::/kubepods-besteffort-pod12_34.slice/cri\n",
        );
        machine.write("/proc/9/cgroup", "0::/kubepods/besteffort/pod56-78/cri\n");
        let server: BTreeSet<String> = ["https://api.demo.internal:6443".to_owned()].into();
        assert_eq!(began()["kube-proxy"], Some(server));
    }
}
