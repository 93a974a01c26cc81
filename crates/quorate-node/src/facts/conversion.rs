//! The facts about a host that a conversion needs. Start at [`look`]. [`super::connections`] has the host's connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use quorate_base::sha256::Sha256;
use quorate_plan::{
    Missing, Seen,
    control_plane::pods::API_SERVER,
    observation::{
        Backup, EndpointAnswer, EndpointName, HostConversion, Look, Manifest, Readyz, Receipt,
    },
};
use tokio::time::timeout;

use super::{
    ETCD_DATA, SessionCache, began, blocked, blocking, connections, endpoint, homes, in_time,
    no_answer, patience, pki, readyz::readyz_of, seen,
};
use crate::{
    error::ActionError,
    kubernetes::clients,
    system::{
        command::{Command, CommandError, Tools},
        durable::{self, FileError},
        paths::Paths,
        resolve, shown,
    },
};

/// The kubeconfigs that are checked: kubeadm's, and root's own.
pub(crate) const KUBECONFIGS: [&str; 7] = [
    "/etc/kubernetes/admin.conf",
    "/etc/kubernetes/super-admin.conf",
    "/etc/kubernetes/kubelet.conf",
    "/etc/kubernetes/bootstrap-kubelet.conf",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/scheduler.conf",
    "/root/.kube/config",
];

/// The folder of the backup from before a conversion, below Quorate's state folder.
pub(crate) const CONVERSION_BACKUP: &str = "conversion";
/// The file that shows that this backup is complete.
pub(crate) const NOTE: &str = "backup.json";
/// The file that shows that an operator's machine has a copy of the backup.
pub(crate) const RECEIPT: &str = "receipt.json";

pub(super) async fn look(
    paths: &Paths,
    tools: &Tools,
    look: &Look,
    manifests: &Seen<BTreeMap<String, Manifest>>,
    session_cache: &SessionCache,
) -> Seen<Option<Box<HostConversion>>> {
    let Some(conversion) = &look.conversion else {
        return Seen::now(None);
    };
    // Home directories may be on a file server that does not respond any more.
    let (kubeconfigs, homes, serving, began_with, backup, off_host) = tokio::join!(
        blocking("kubeconfigs", paths, kubeconfigs),
        blocking("users' kubeconfigs", paths, homes::look),
        blocking("the serving certificate", paths, |paths| {
            super::certificate_digest(&paths.pki("apiserver.crt"))
        }),
        blocking(
            "the start configuration of kubelet and kube-proxy",
            paths,
            began::look
        ),
        blocking("the backup", paths, backup),
        blocking("the receipt of the backup", paths, off_host),
    );
    let (served, leads, kubeadm, sockets, blocked) = tokio::join!(
        served(paths, manifests),
        leads(paths, tools, look.endpoint.as_ref()),
        kubeadm(paths, tools, session_cache),
        connections::look(paths, &conversion.watched),
        blocked::look(paths, &conversion.watched),
    );
    let (connections, connected_clients) = sockets;
    let runs = connections
        .get()
        .map(|connections| connections.contains_key("kube-proxy"));
    let proxy_healthy = match runs {
        Ok(true) => Seen::now(Some(super::proxy::is_healthy().await)),
        Ok(false) => Seen::now(None),
        Err(missing) => Seen::Unknown(missing),
    };
    Seen::now(Some(Box::new(HostConversion {
        kubeconfigs,
        homes,
        serving,
        served,
        leads,
        proxy_healthy,
        connections,
        began_with,
        connected_clients,
        backup,
        off_host,
        kubeadm,
        blocked,
        data_mount: data_mount(paths, manifests),
    })))
}

/// All kubeconfigs on the host, with their servers.
pub(crate) fn kubeconfigs(paths: &Paths) -> Result<BTreeMap<String, BTreeSet<String>>, FileError> {
    let mut found = BTreeMap::new();
    for name in KUBECONFIGS {
        if let Some(servers) = pki::servers(&paths.at(name))? {
            found.insert(name.to_owned(), servers);
        }
    }
    Ok(found)
}

/// The record of a complete backup.
pub(crate) fn backup(paths: &Paths) -> Result<Option<Backup>, FileError> {
    durable::read_json(&kept(paths, NOTE))
}

/// The record of the copy on an operator's machine.
pub(crate) fn off_host(paths: &Paths) -> Result<Option<Receipt>, FileError> {
    durable::read_json(&kept(paths, RECEIPT))
}

/// The path of a file in the backup.
pub(crate) fn kept(paths: &Paths, name: impl AsRef<Path>) -> std::path::PathBuf {
    paths.state(CONVERSION_BACKUP).join(name)
}

/// The mount point of the file system with etcd's data. `None`: it is `/`.
fn data_mount(paths: &Paths, manifests: &Seen<BTreeMap<String, Manifest>>) -> Seen<Option<String>> {
    let data = match manifests.get() {
        Ok(manifests) => match manifests.get("etcd") {
            Some(etcd) => etcd.flag("data-dir").unwrap_or(ETCD_DATA),
            None => return Seen::now(None),
        },
        Err(missing) => return Seen::Unknown(missing),
    };
    let mounts = durable::read_text(&paths.at("/proc/self/mountinfo"));
    let under = mounts.map(|text| {
        let text = text.unwrap_or_default();
        let points = text.lines().filter_map(|line| line.split(' ').nth(4));
        let above = points.filter(|point| *point != "/" && Path::new(data).starts_with(point));
        above.max_by_key(|point| point.len()).map(shown::line)
    });
    seen("mounted filesystems", under)
}

async fn served(
    paths: &Paths,
    manifests: &Seen<BTreeMap<String, Manifest>>,
) -> Seen<Option<String>> {
    let address = match manifests.get() {
        Ok(manifests) => clients::apiserver_address(manifests),
        Err(missing) => return Seen::Unknown(missing),
    };
    let Some(address) = address else {
        return Seen::now(None);
    };
    let what = "the served certificate";
    in_time(what, async {
        match served_digest(paths, address, patience()).await {
            Ok(digest) => Seen::now(Some(digest)),
            Err(err) => Seen::Unknown(no_answer(what, &err)),
        }
    })
    .await
}

/// SHA-256 hash, in hexadecimal, of the certificate that the server at `address` uses. The cluster's CA must have signed it.
pub(crate) async fn served_digest(
    paths: &Paths,
    address: SocketAddr,
    within: Duration,
) -> Result<String, ActionError> {
    let client = clients::of_any_name(paths.pki("ca.crt"), address)?;
    let connection = client
        .open(within)
        .await
        .map_err(ActionError::kube("opening a connection to the apiserver"))?;
    let der = connection.certificate().unwrap_or_default();
    Ok(super::hex(&Sha256::digest(der)))
}

/// The readiness of the API server behind the endpoint. The cluster's CA must have signed its certificate, but the certificate need not contain the
/// endpoint's name.
pub(super) async fn leads(
    paths: &Paths,
    tools: &Tools,
    name: Option<&EndpointName>,
) -> Seen<Option<Readyz>> {
    let (Some(name), Some(ca)) = (name, endpoint::authority(paths)) else {
        return Seen::now(None);
    };
    let resolves = match timeout(patience(), resolve::resolve(paths, tools, &name.host)).await {
        Ok(Ok(addresses)) => addresses,
        Ok(Err(err)) => return Seen::Unknown(no_answer("the endpoint's name", &err)),
        Err(_) => BTreeSet::new(),
    };
    let client = |to: IpAddr| clients::of_any_name(ca.clone(), SocketAddr::new(to, name.port));
    let all: Vec<_> = match resolves.into_iter().map(client).collect() {
        Ok(all) => all,
        Err(err) => return Seen::Unknown(no_answer("the endpoint", &err)),
    };
    let mut answers = Vec::new();
    for client in all {
        answers.push(async move {
            match client.readyz(patience()).await {
                Ok(readyz) => EndpointAnswer::Apiserver(readyz_of(readyz)),
                Err(_) => EndpointAnswer::Nobody,
            }
        });
    }
    Seen::now(match endpoint::best(answers).await {
        EndpointAnswer::Apiserver(readyz) => Some(readyz),
        EndpointAnswer::Unverified | EndpointAnswer::Nobody => None,
    })
}

async fn kubeadm(
    paths: &Paths,
    tools: &Tools,
    session_cache: &SessionCache,
) -> Seen<Option<String>> {
    // kubeadm's version does not matter on a worker, and starting kubeadm takes longer than collecting all other facts.
    if !paths.manifest(API_SERVER).exists() {
        return Seen::now(None);
    }
    let ask = || async {
        let version = Command::new("kubeadm", patience()).args(["version", "-o", "short"]);
        tools.run(version).await.and_then(|out| out.text())
    };
    match session_cache.kubeadm.get_or_try_init(ask).await {
        Ok(text) => {
            let version = text.trim();
            Seen::now(Some(shown::line(
                version.strip_prefix('v').unwrap_or(version),
            )))
        }
        Err(CommandError::Start { source, .. })
            if source.kind() == std::io::ErrorKind::NotFound =>
        {
            Seen::now(None)
        }
        Err(err) => Seen::Unknown(Missing::no_answer(
            "kubeadm",
            shown::line(&shown::chain(&err)),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn every_server_of_every_kubeconfig() {
        let machine = testing::machine();
        let two = "clusters:\n- name: a\n  cluster:\n    server: https://10.0.0.1:6443\n- name: b\n  cluster:\n    server: https://other:6443\nusers: null\n";
        machine.write("/root/.kube/config", two);
        let seen = kubeconfigs(&machine.paths).unwrap();
        assert_eq!(seen.len(), 1);
        let servers = &seen["/root/.kube/config"];
        assert_eq!(
            *servers,
            ["https://10.0.0.1:6443", "https://other:6443"]
                .map(str::to_owned)
                .into()
        );
        machine.write("/etc/kubernetes/admin.conf", "\u{1b}: [");
        assert!(
            kubeconfigs(&machine.paths).is_err(),
            "unknown stays unknown"
        );
    }

    #[test]
    fn the_disk_of_etcds_data() {
        let machine = testing::machine();
        let etcd = |folder: &str| Manifest {
            image: String::new(),
            flags: vec![format!("--data-dir={folder}")],
            mounts: BTreeSet::new(),
            files: BTreeMap::new(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: BTreeMap::new(),
        };
        let of = |folder: &str| {
            let manifests = Seen::now([("etcd".to_owned(), etcd(folder))].into());
            data_mount(&machine.paths, &manifests)
                .get()
                .unwrap()
                .clone()
        };
        machine.write(
            "/proc/self/mountinfo",
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 22 8:17 / /data rw - xfs /dev/sdb1 rw\n31 22 8:33 / /data/et rw - xfs /dev/sdc1 rw\ngarbage\n",
        );
        assert_eq!(of("/data/etcd"), Some("/data".to_owned()));
        assert_eq!(of("/data"), Some("/data".to_owned()));
        assert_eq!(of("/var/lib/etcd"), None);
        let none = data_mount(&machine.paths, &Seen::now(BTreeMap::new()));
        assert_eq!(none.get().unwrap(), &None);
    }

    #[tokio::test]
    async fn nobody_asked_is_known() {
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
        let manifests = Seen::now(BTreeMap::new());
        let seen = super::look(
            &machine.paths,
            &Tools::default(),
            &look,
            &manifests,
            &SessionCache::default(),
        )
        .await;
        assert_eq!(seen.get().unwrap(), &None);
    }
}
