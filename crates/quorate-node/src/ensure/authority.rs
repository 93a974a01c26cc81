//! Ensures that this host has the complete set of CAs. Either kubeadm creates it, or another host sends it sealed.
//!
//! The complete set is written to a staging folder, and then moved file by file. If a crash interrupts that, the next attempt completes the set from
//! the staging folder, and never mixes it with a second one.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use quorate_plan::{
    NodeName, Permit,
    kubeadm::{ClusterSettings, Peer},
    observation::{Bootstrap, Cgroup, MachineKind},
    refusal::Refusal,
    state,
};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts,
    kubernetes::kubeadm::{Extra, Kubeadm},
    seal::{CA_FILES, CaSet},
    system::{
        archive_dir::ArchiveDir,
        durable::{self, FileError},
        paths::Paths,
        removal,
    },
};

/// The staging folder. It is on the file system on which the set will be.
fn staging(paths: &Paths) -> PathBuf {
    paths.kubernetes(".quorate-authority")
}

/// A file in the staging folder which shows that the set there is complete.
const WHOLE: &str = "whole";

impl Act for state::Authority {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let bootstrap = self.bootstrap.as_ref();
        let of = self.of.as_ref();
        let paths = work.paths;
        // This comes first: from now on, every observation of this host shows the bootstrap to which it belongs.
        if let Some(bootstrap) = bootstrap {
            note(work, bootstrap)?;
        }
        if !staging(paths).join(WHOLE).exists() {
            match of {
                None if facts::authority_digest(paths)?.is_some() => return Ok(()),
                None => make(work).await?,
                Some(giver) => take_over(work, giver)?,
            }
        }
        install(paths)
    }
}

fn note(work: &Work<'_>, bootstrap: &Bootstrap) -> Result<(), ActionError> {
    match facts::bootstrap(work.paths)? {
        Some(there) if there.nodes == bootstrap.nodes => Ok(()),
        Some(there) => Err(Refusal::HostNotEmpty {
            node: work.node.clone(),
            found: format!("a bootstrap on {:?}", there.nodes),
        }
        .into()),
        None => Ok(durable::write_json(
            &work.paths.state("founding.json"),
            bootstrap,
        )?),
    }
}

async fn make(work: &Work<'_>) -> Result<(), ActionError> {
    let paths = work.paths;
    if let Some(there) = CA_FILES.iter().find(|name| paths.pki(name).exists()) {
        return Err(ActionError::new(
            format!(
                "this host already has part of a certificate authority: `{}`",
                paths.pki(there).display()
            ),
            "move that folder elsewhere if it belongs to no cluster any more",
        ));
    }
    let staging = staging(paths);
    removal::remove_folder(&staging)?;
    durable::private_folder(&staging)?;
    let (settings, node) = settings(work)?;
    let extra = Extra {
        certificates: Some(&staging),
        ..Extra::default()
    };
    let kubeadm = Kubeadm::new(paths, work.tools, &settings, &node, &extra, TOOL_WITHIN)?;
    for authority in ["ca", "front-proxy-ca", "etcd-ca", "sa"] {
        kubeadm.phase(&["certs", authority]).await?;
    }
    Ok(durable::write(&staging.join(WHOLE), b"", 0o600)?)
}

/// The settings that kubeadm needs to create a CA set or a kubeconfig, from the current operation: little more than the version.
pub(super) fn settings(work: &Work<'_>) -> Result<(ClusterSettings, Peer), ActionError> {
    let (intent, spec) = (&work.claim.intent, &work.claim.intent.spec);
    let node = spec.peer(work.node).ok_or_else(|| {
        ActionError::new(
            format!("the cluster file has no machine `{}`", work.node),
            "check whether this host belongs to this cluster",
        )
    })?;
    let settings = ClusterSettings {
        timers: Default::default(),
        by_hand: Default::default(),
        without_kube_proxy: false,
        fixed_conntrack_limit: false,
        proxy_mode: None,
        extra: Default::default(),
        cluster: spec.name.clone(),
        kubernetes: spec.kubernetes.clone(),
        endpoint: spec.endpoint.clone(),
        sans: [].into(),
        pods: spec.network.pods.clone(),
        services: spec.network.services.clone(),
        images: intent.bundle.images.clone(),
        // These properties do not affect a CA.
        kind: MachineKind {
            cgroup: Cgroup::V2,
            oom_score_adjustable: true,
            swap: false,
            shared_disk: false,
        },
        adopted: None,
    };
    Ok((settings, node))
}

/// Stages the set of another host. All valid CA files that already exist here have to be part of it.
fn take_over(work: &Work<'_>, giver: &NodeName) -> Result<(), ActionError> {
    let set: CaSet = work.open()?;
    stage(work.paths, work.node, giver, &set)
}

fn stage(paths: &Paths, node: &NodeName, giver: &NodeName, set: &CaSet) -> Result<(), ActionError> {
    for (name, bytes) in &set.files {
        if let Some(there) = durable::read(&paths.pki(name))?
            && !quorate_backup::authority::are_the_same(&there, bytes)
            && facts::usable::is_pem(&paths.pki(name))?
        {
            return Err(Refusal::ForeignAuthority {
                files: vec![(*name).to_owned()],
                node: node.clone(),
                other: giver.clone(),
            }
            .into());
        }
    }
    let staging = staging(paths);
    removal::remove_folder(&staging)?;
    durable::private_folder(&staging)?;
    for (name, bytes) in &set.files {
        durable::write(&staging.join(name), bytes, mode(name))?;
    }
    Ok(durable::write(&staging.join(WHOLE), b"", 0o600)?)
}

/// The file mode that kubeadm uses.
fn mode(name: &str) -> u32 {
    if name.ends_with(".crt") { 0o644 } else { 0o600 }
}

/// Moves the staged set to its place, keys first: kubeadm would treat a certificate without a key as an external CA.
fn install(paths: &Paths) -> Result<(), ActionError> {
    let staging = staging(paths);
    for folder in [paths.pki(""), paths.pki("etcd")] {
        fs::create_dir_all(&folder)
            .and_then(|()| fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)))
            .map_err(FileError::new("make the folder", &folder))?;
    }
    for name in CA_FILES {
        let from = staging.join(name);
        if from.exists() {
            if !facts::usable::is_pem(&paths.pki(name))? {
                ArchiveDir::new(paths).take(&format!("{}/{name}", paths.pki_folder()))?;
            }
            durable::rename(&from, &paths.pki(name))?;
        } else if !paths.pki(name).exists() {
            return Err(ActionError::new(
                format!("the CA file `{name}` is neither staged nor in place"),
                format!(
                    "remove `{}` and run `quorate apply` again",
                    staging.display()
                ),
            ));
        }
    }
    Ok(removal::remove_folder(&staging)?)
}

#[cfg(test)]
mod tests {
    use zeroize::Zeroizing;

    use super::*;
    use crate::testing;

    fn text(seed: &str, name: &str) -> String {
        format!("-----BEGIN KEY-----\n{seed} {name}\n-----END KEY-----\n")
    }

    fn set(seed: &str) -> CaSet {
        let file = |name: &'static str| {
            let bytes = text(seed, name).into_bytes();
            (name, Zeroizing::new(bytes))
        };
        CaSet {
            files: CA_FILES.into_iter().map(file).collect(),
        }
    }

    fn names() -> (NodeName, NodeName) {
        ("cp-2".parse().unwrap(), "cp-1".parse().unwrap())
    }

    #[test]
    fn a_set_is_installed_whole_from_every_crash_point() {
        for moved in 0..=CA_FILES.len() {
            let machine = testing::machine();
            let (node, giver) = names();
            stage(&machine.paths, &node, &giver, &set("a")).unwrap();
            for name in &CA_FILES[..moved] {
                let to = machine.paths.pki(name);
                fs::create_dir_all(to.parent().unwrap()).unwrap();
                durable::rename(&staging(&machine.paths).join(name), &to).unwrap();
            }
            install(&machine.paths).unwrap();
            for name in CA_FILES {
                let path = machine.paths.pki(name);
                assert_eq!(fs::read_to_string(&path).unwrap(), text("a", name));
                let seen = fs::metadata(&path).unwrap().permissions().mode();
                assert_eq!(seen & 0o777, mode(name), "{name}");
            }
            assert!(!staging(&machine.paths).exists());
            // The same set is accepted again, another one is not.
            stage(&machine.paths, &node, &giver, &set("a")).unwrap();
            let err = stage(&machine.paths, &node, &giver, &set("b")).unwrap_err();
            assert!(matches!(err, ActionError::Refused(_)), "{err}");
        }
    }

    #[test]
    fn keys_come_before_their_certificates() {
        for (key, certificate) in [("ca.key", "ca.crt"), ("etcd/ca.key", "etcd/ca.crt")] {
            let at = |name| CA_FILES.iter().position(|file| *file == name);
            assert!(at(key) < at(certificate));
        }
    }

    #[test]
    fn half_a_staging_is_not_installed() {
        let machine = testing::machine();
        let (node, giver) = names();
        stage(&machine.paths, &node, &giver, &set("a")).unwrap();
        fs::remove_file(staging(&machine.paths).join("sa.key")).unwrap();
        let err = install(&machine.paths).unwrap_err();
        assert!(err.to_string().contains("sa.key"), "{err}");
    }
}
