//! Renews the certificates that kubeadm has issued for this host, and restarts the components that read them only when they start.
//!
//! `kubeadm certs renew` writes in place, so an interruption could leave half a file. So it works on copies, below a folder that it takes for the root of
//! the file system. It keeps the names in each certificate, and the rest of each kubeconfig.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_plan::{
    Permit,
    control_plane::{adopted::api_versions::WRITTEN, kube_vip, pods::API_SERVER},
    kubeadm::Peer,
    primitives::version::Version,
    state,
};
use serde_json::Value;

use super::{Act, TOOL_WITHIN, Work, own_api};
use crate::{
    error::ActionError,
    facts::{self, LEAVES},
    kubernetes::yaml,
    seal::CA_FILES,
    system::{
        archive_dir::ArchiveDir,
        command::Command,
        durable::{self, FileError},
        paths::Paths,
        removal, shown,
    },
    utc,
};

/// Kubeconfigs with a certificate that kubeadm renews.
const KUBECONFIGS: [&str; 4] = [
    "admin.conf",
    "super-admin.conf",
    "controller-manager.conf",
    "scheduler.conf",
];

impl Act for state::CertificatesRenewed {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let expiring = self.expiring(work.paths)?;
        if !expiring.is_empty() {
            renew(work, &self.node).await?;
            let still = self.expiring(work.paths)?;
            if let Some(file) = still.first() {
                return Err(ActionError::new(
                    format!(
                        "{file} was renewed, but still expires within {} days",
                        self.within_days
                    ),
                    "this cluster's certificates are short-lived: use a lower --expiring-within",
                ));
            }
        }
        restart(work).await
    }
}

impl Act for state::UpgradeCertificates {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        renew(work, &self.node).await?;
        // The upgrade restarts the others.
        restart_those(work, |component| component == kube_vip::NAME).await?;
        Ok(durable::write(
            &work.paths.state(facts::maintenance::RENEWED),
            b"",
            0o600,
        )?)
    }
}

/// The paths of files below `/etc/kubernetes`.
type Files = Vec<String>;

trait Expiring {
    /// The files with a certificate that has to be renewed.
    fn expiring(&self, paths: &Paths) -> Result<Files, ActionError>;
}

impl Expiring for state::CertificatesRenewed {
    fn expiring(&self, paths: &Paths) -> Result<Files, ActionError> {
        let now_s = i64::try_from(utc::now()).unwrap_or(i64::MAX);
        let pki = facts::certificates(paths)?;
        let expiring = pki
            .certificates
            .into_iter()
            .filter(|(file, certificate)| self.expires(file, certificate, now_s));
        Ok(expiring.map(|(file, _)| file).collect())
    }
}

async fn renew(work: &Work<'_>, node: &Peer) -> Result<(), ActionError> {
    let paths = work.paths;
    let config = config(work, node).await;
    // It is on the file system on which the certificates are, so that they can be renamed into place.
    let root = paths.kubernetes(".quorate-renewal");
    removal::remove_folder(&root)?;
    durable::private_folder(&root)?;
    copy_to(paths, &root)?;
    // Reading certificates includes a look at the processes.
    durable::private_folder(&root.join("proc"))?;
    durable::write(&root.join("config.yaml"), config.as_bytes(), 0o600)?;
    let kubeadm = Command::new("kubeadm", TOOL_WITHIN)
        .args(["certs", "renew", "all", "--config=/config.yaml"])
        .arg("--rootfs")
        .arg(&root);
    work.tools.run(kubeadm).await?;
    let mut files = changed(paths, &root)?;
    // An owner may have issued certificates for longer than kubeadm does.
    let (old, new) = (
        facts::certificates(paths)?.certificates,
        facts::certificates(&Paths::below(&root))?.certificates,
    );
    files.retain(|file| {
        let name = file.replace(".key", ".crt");
        old.get(&name)
            .zip(new.get(&name))
            .is_none_or(|(old, new)| old.not_after <= new.not_after)
    });
    keep(work, &files)?;
    for file in files {
        durable::rename(&below(&root, &file), &paths.kubernetes(&file))?;
        if !file.ends_with(".key") {
            work.progress.say(format!("renewed {file}"));
        }
    }
    Ok(removal::remove_folder(&root)?)
}

/// Archives copies of files that are about to be replaced.
fn keep(work: &Work<'_>, files: &Files) -> Result<(), FileError> {
    const FOLDER: &str = "/etc/kubernetes/before-renewal";
    for file in files {
        let content = zeroize::Zeroizing::new(
            durable::read(&work.paths.kubernetes(file))?.unwrap_or_default(),
        );
        durable::write(&work.paths.at(FOLDER).join(file), &content, 0o600)?;
    }
    if let Some(place) = ArchiveDir::new(work.paths).take(FOLDER)? {
        work.progress
            .say(format!("the old files are in {}", place.display()));
    }
    Ok(())
}

/// The place of a file of `/etc/kubernetes` below another root.
fn below(root: &Path, file: &str) -> PathBuf {
    root.join("etc/kubernetes").join(file)
}

/// Every file that kubeadm may write, keys before their certificates: API server and etcd keep the old pair while the two do not match.
fn renewable() -> impl Iterator<Item = String> {
    let leaves = LEAVES.into_iter();
    let pairs = leaves.flat_map(|leaf| ["key", "crt"].map(|end| format!("pki/{leaf}.{end}")));
    pairs.chain(KUBECONFIGS.map(str::to_owned))
}

fn copy_to(paths: &Paths, root: &Path) -> Result<(), FileError> {
    for folder in [
        "etc",
        "etc/kubernetes",
        "etc/kubernetes/pki",
        "etc/kubernetes/pki/etcd",
    ] {
        durable::private_folder(&root.join(folder))?;
    }
    // kubeadm skips the certificates of a CA without a key. The planner refuses if one of those expires.
    for name in CA_FILES.into_iter().filter(|name| paths.pki(name).exists()) {
        let to = below(root, "pki").join(name);
        // kubeadm only reads them.
        fs::hard_link(paths.pki(name), &to).map_err(FileError::new("link", &to))?;
    }
    for file in renewable() {
        let (from, to) = (paths.kubernetes(&file), below(root, &file));
        if let Ok(about) = fs::metadata(&from) {
            fs::copy(&from, &to).map_err(FileError::new("copy", &from))?;
            chown(&to, Some(about.uid()), Some(about.gid()))
                .map_err(FileError::new("change the owner of", &to))?;
        }
    }
    Ok(())
}

/// The files that differ from their copies.
fn changed(paths: &Paths, root: &Path) -> Result<Files, FileError> {
    let mut changed = Vec::new();
    for file in renewable() {
        let new = durable::read(&below(root, &file))?;
        if new.is_some() && new != durable::read(&paths.kubernetes(&file))? {
            changed.push(file);
        }
    }
    Ok(changed)
}

/// kubeadm's configuration. The cluster's own one has the period and the algorithm of its certificates. Without an API, kubeadm's defaults are used.
async fn config(work: &Work<'_>, node: &Peer) -> String {
    let of_node = format!(
        "apiVersion: {WRITTEN}\nkind: InitConfiguration\n\
         localAPIEndpoint: {{ advertiseAddress: {:?} }}\nnodeRegistration: {{ name: {:?} }}\n",
        node.address.to_string(),
        node.name.as_str()
    );
    // In an upgrade, the cluster file is ahead of the installed kubeadm.
    let running = || Version::of_image(&facts::manifests(work.paths).ok()?.get(API_SERVER)?.image);
    let version = running().map_or_else(
        || work.claim.intent.spec.kubernetes.clone(),
        |version| version.to_string(),
    );
    let stored = cluster_configuration(work).await.inspect_err(|error| {
        work.progress.say(format!(
            "the API does not respond, so kubeadm's default period is used: {}",
            shown::chain(error)
        ));
    });
    // Only this API version has settings for certificates.
    let stored = stored
        .ok()
        .and_then(|text| yaml::parse(&text))
        .filter(|config| config["apiVersion"] == WRITTEN);
    let of_cluster = stored.and_then(|mut config| {
        // The copies are in the default folder.
        config.as_object_mut()?.remove("certificatesDir");
        yaml::write(&config)
    });
    let of_cluster = of_cluster.unwrap_or_else(|| {
        format!(
            "apiVersion: {WRITTEN}\nkind: ClusterConfiguration\nkubernetesVersion: v{version}\n"
        )
    });
    crate::kubernetes::kubeadm::for_version(format!("{of_node}---\n{of_cluster}"), &version)
}

async fn cluster_configuration(work: &Work<'_>) -> Result<String, ActionError> {
    let path = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
    let map: Value = own_api(work)?
        .get(path, super::ANSWER_WITHIN)
        .await
        .map_err(ActionError::kube("reading kubeadm's configuration"))?;
    let text = map["data"]["ClusterConfiguration"].as_str();
    Ok(text.unwrap_or_default().to_owned())
}

/// Ends the components that still use their old certificate. The kubelet starts them again. Others lead meanwhile.
pub(super) async fn restart(work: &Work<'_>) -> Result<(), ActionError> {
    restart_those(work, |_| true).await
}

async fn restart_those(work: &Work<'_>, is_meant: fn(&str) -> bool) -> Result<(), ActionError> {
    let mut outdated = facts::components(work.paths)?;
    outdated.retain(|component, (_, outdated)| *outdated && is_meant(component));
    for (component, (id, _)) in outdated {
        work.progress.say(format!("restarting {component}"));
        // It may have ended at this moment.
        let _ = kill(Pid::from_raw(id), Signal::SIGTERM);
        work.wait(&format!("{component} to run again"), || async {
            match facts::components(work.paths) {
                Ok(now) if now.get(component).is_some_and(|(_, outdated)| !outdated) => Ok(()),
                Ok(_) => Err("it has not started yet".to_owned()),
                Err(error) => Err(shown::line(&shown::chain(&error))),
            }
        })
        .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn only_renewed_files_are_moved_and_keys_come_first() {
        let machine = testing::machine();
        for name in CA_FILES {
            machine.write(&format!("/etc/kubernetes/pki/{name}"), "ca");
        }
        for file in ["pki/apiserver.key", "pki/apiserver.crt", "admin.conf"] {
            machine.write(&format!("/etc/kubernetes/{file}"), "old");
        }
        let root = machine.paths.kubernetes(".quorate-renewal");
        copy_to(&machine.paths, &root).unwrap();
        assert!(changed(&machine.paths, &root).unwrap().is_empty());
        for file in ["pki/apiserver.crt", "pki/apiserver.key"] {
            fs::write(below(&root, file), "new").unwrap();
        }
        let changed = changed(&machine.paths, &root).unwrap();
        assert_eq!(changed, ["pki/apiserver.key", "pki/apiserver.crt"]);
        assert_eq!(machine.read("/etc/kubernetes/pki/apiserver.key"), "old");
    }
}
