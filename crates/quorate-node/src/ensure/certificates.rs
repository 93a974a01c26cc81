//! Ensures that this host has serving certificates, client certificates and kubeconfigs, which kubeadm issues from the CAs on this host.
//!
//! kubeadm writes them to a staging folder. Only missing certificates, and those that lack a name, are replaced. Correct ones are kept.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use quorate_plan::{
    Goal, Permit,
    kubeadm::{ClusterSettings, Peer},
    observation::Certificate,
    state,
};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{self, LEAVES},
    kubernetes::kubeadm::{Extra, Kubeadm},
    seal::CA_FILES,
    system::{
        durable::{self, FileError},
        paths::Paths,
        removal,
    },
    utc,
};

/// Creates an empty staging folder. It is on the file system on which the certificates will be.
fn empty_staging(paths: &Paths) -> Result<PathBuf, ActionError> {
    let staging = paths.kubernetes(".quorate-certificates");
    removal::remove_folder(&staging)?;
    durable::private_folder(&staging)?;
    Ok(staging)
}

/// The kubeconfigs of every control-plane node.
const KUBECONFIGS: [&str; 4] = [
    "admin.conf",
    "kubelet.conf",
    "controller-manager.conf",
    "scheduler.conf",
];

/// The kubeconfig that needs no RBAC rule in the cluster. It creates the first rule.
const SUPER_ADMIN: &str = "super-admin.conf";

impl Act for state::Certificates {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        if facts::authority_digest(work.paths)?.is_none() {
            if let Goal::Restore { .. } = work.claim.intent.goal {
                return Box::pin(super::unsigned_certificates::issue(work, settings, node)).await;
            }
            return Err(ActionError::new(
                "this host has no complete set of CAs",
                "run `quorate apply` again",
            ));
        }
        leaves(work, settings, node).await?;
        kubeconfigs(work, settings, node).await
    }
}

async fn leaves(
    work: &Work<'_>,
    settings: &ClusterSettings,
    node: &Peer,
) -> Result<(), ActionError> {
    let paths = work.paths;
    let wanted = names(settings, node);
    let now = i64::try_from(utc::now()).unwrap_or(i64::MAX);
    let mut wrong = Vec::new();
    for leaf in LEAVES {
        if !is_right(paths, leaf, &wanted, now)? {
            wrong.push(leaf);
        }
    }
    issue_leaves(work, settings, node, &wrong).await
}

/// Issues these certificates with new keys.
pub(super) async fn issue_leaves(
    work: &Work<'_>,
    settings: &ClusterSettings,
    node: &Peer,
    wrong: &[&str],
) -> Result<(), ActionError> {
    let paths = work.paths;
    if wrong.is_empty() {
        return Ok(());
    }
    let staging = empty_staging(paths)?;
    durable::private_folder(&staging.join("etcd"))?;
    for name in CA_FILES {
        let (from, to) = (paths.pki(name), staging.join(name));
        fs::hard_link(&from, &to).map_err(FileError::new("link", &to))?;
    }
    let extra = Extra {
        certificates: Some(&staging),
        ..Extra::default()
    };
    Kubeadm::new(paths, work.tools, settings, node, &extra, TOOL_WITHIN)?
        .phase(&["certs", "all"])
        .await?;
    for leaf in wrong {
        // The running API server and etcd reload both files without a restart. They keep the old pair while key and certificate do not match.
        for end in ["key", "crt"] {
            let name = format!("{leaf}.{end}");
            durable::rename(&staging.join(&name), &paths.pki(&name))?;
        }
        work.progress.say(format!("issued {leaf}.crt"));
    }
    Ok(removal::remove_folder(&staging)?)
}

/// The names for which each certificate must be valid, where kubeadm's defaults may lack some.
fn names(settings: &ClusterSettings, node: &Peer) -> BTreeMap<&'static str, BTreeSet<String>> {
    let own = [node.name.to_string(), node.address.to_string()];
    let local: BTreeSet<String> = own.iter().cloned().collect();
    [
        (
            "apiserver",
            settings.sans.iter().cloned().chain(own).collect(),
        ),
        ("etcd/server", local.clone()),
        ("etcd/peer", local),
    ]
    .into()
}

fn is_right(
    paths: &Paths,
    leaf: &str,
    names: &BTreeMap<&str, BTreeSet<String>>,
    now: i64,
) -> Result<bool, FileError> {
    let Some(certificate) = facts::read_certificate(&paths.pki(&format!("{leaf}.crt")))? else {
        return Ok(false);
    };
    let none = BTreeSet::new();
    let wanted = names.get(leaf).unwrap_or(&none);
    let pem = durable::read(&paths.pki(&format!("{leaf}.crt")))?.unwrap_or_default();
    Ok(facts::usable::is_pem(&paths.pki(&format!("{leaf}.key")))?
        && holds(&certificate, wanted, now)
        && issued_here(paths, &pem, authority_of(leaf))?)
}

/// The CA that issues a certificate, as kubeadm defines it.
fn authority_of(leaf: &str) -> &'static str {
    match leaf {
        "apiserver-etcd-client" => "etcd/ca.crt",
        "front-proxy-client" => "front-proxy-ca.crt",
        leaf if leaf.starts_with("etcd/") => "etcd/ca.crt",
        _ => "ca.crt",
    }
}

/// Whether the CA on this host issued the certificate. Certificates from an earlier use of this host are useless.
pub(super) fn issued_here(paths: &Paths, pem: &[u8], ca: &str) -> Result<bool, FileError> {
    let path = paths.pki(ca);
    let authority = durable::read(&path)?.unwrap_or_default();
    facts::issued_by((&path.with_extension("leaf"), pem), (&path, &authority))
}

fn holds(certificate: &Certificate, names: &BTreeSet<String>, now: i64) -> bool {
    certificate.not_after > now && names.is_subset(&certificate.sans)
}

async fn kubeconfigs(
    work: &Work<'_>,
    settings: &ClusterSettings,
    node: &Peer,
) -> Result<(), ActionError> {
    let paths = work.paths;
    // kubeadm keeps super-admin.conf on the host on which it has bootstrapped the cluster. Here that applies to every initial control-plane node.
    let bootstrap = facts::bootstrap(paths)?.is_some_and(|bootstrap| !bootstrap.done);
    let mut wrong = Vec::new();
    for name in KUBECONFIGS
        .into_iter()
        .chain(bootstrap.then_some(SUPER_ADMIN))
    {
        if !(points_right(&paths.kubernetes(name), name, settings)? && of_this_ca(paths, name)?) {
            wrong.push(name);
        }
    }
    issue_kubeconfigs(work, settings, node, &wrong).await
}

/// Writes these kubeconfigs with new certificates.
pub(super) async fn issue_kubeconfigs(
    work: &Work<'_>,
    settings: &ClusterSettings,
    node: &Peer,
    wrong: &[&str],
) -> Result<(), ActionError> {
    let paths = work.paths;
    if wrong.is_empty() {
        return Ok(());
    }
    let staging = empty_staging(paths)?;
    let extra = Extra::default();
    let kubeadm = Kubeadm::new(paths, work.tools, settings, node, &extra, TOOL_WITHIN)?;
    for name in wrong {
        let phase = name.trim_end_matches(".conf");
        kubeadm
            .phase_with(&["kubeconfig", phase], &[("--kubeconfig-dir", &staging)])
            .await?;
        durable::rename(&staging.join(name), &paths.kubernetes(name))?;
        work.progress.say(format!("wrote {name}"));
    }
    Ok(removal::remove_folder(&staging)?)
}

fn of_this_ca(paths: &Paths, name: &str) -> Result<bool, FileError> {
    match facts::kubeconfig_certificate(paths, name)? {
        Some(pem) => issued_here(paths, &pem, "ca.crt"),
        None => Ok(false),
    }
}

/// Whether a kubeconfig has the correct server. The kubelet's may contain any: it points to this host or to the endpoint, depending on how the
/// cluster was created.
fn points_right(path: &Path, name: &str, settings: &ClusterSettings) -> Result<bool, FileError> {
    let Some(text) = durable::read_text(path)? else {
        return Ok(false);
    };
    let server = facts::server_of(&text);
    Ok(match name {
        "admin.conf" | "super-admin.conf" => {
            server.as_deref() == Some(format!("https://{}", settings.endpoint).as_str())
        }
        _ => server.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{kubernetes::kubeadm::tests::settings, testing};

    #[test]
    fn a_certificate_holds_while_it_is_valid_for_every_name() {
        let certificate = Certificate {
            not_after: 100,
            digest: None,
            sans: ["a".to_owned(), "b".to_owned()].into(),
        };
        let names = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect();
        assert!(holds(&certificate, &names(&["a"]), 99));
        assert!(!holds(&certificate, &names(&["a"]), 100));
        assert!(!holds(&certificate, &names(&["a", "c"]), 99));
    }

    #[test]
    fn kubeconfigs_are_kept_where_they_point_right() {
        let machine = testing::machine();
        let path = machine.paths.kubernetes("admin.conf");
        let text =
            |server: &str| format!("clusters:\n- name: c\n  cluster:\n    server: {server}\n");
        assert!(!points_right(&path, "admin.conf", &settings()).unwrap());
        machine.write(
            "/etc/kubernetes/admin.conf",
            text("https://api.demo.internal:6443"),
        );
        assert!(points_right(&path, "admin.conf", &settings()).unwrap());
        machine.write("/etc/kubernetes/admin.conf", text("https://10.0.0.1:6443"));
        assert!(!points_right(&path, "admin.conf", &settings()).unwrap());
        assert!(points_right(&path, "kubelet.conf", &settings()).unwrap());
    }
}
