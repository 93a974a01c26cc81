//! Ensures that the kubelet runs with kubeadm's configuration, rotates its own certificate, and starts at boot.
//!
//! By default, kubeadm starts the kubelet with the certificate inside kubelet.conf. Later it points kubelet.conf to the rotated certificate and
//! restarts the kubelet (`kubeadm init phase kubelet-finalize`). Pods that are scheduled at the time of that restart may wait for minutes. So this
//! module starts the kubelet with the final configuration.

use std::{path::Path, sync::OnceLock, time::Duration};

use base64::Engine as _;
use quorate_base::file::replace_link;
use quorate_kube::Client;
use quorate_plan::{NodeName, Permit, control_plane::inheritance::KUBELET, state};
use zeroize::Zeroizing;

use super::{ANSWER_WITHIN, Act, TOOL_WITHIN, Work, certificates::issued_here, node_api};
use crate::{
    error::ActionError,
    facts::{broken_files::KUBELET_CERTIFICATE as CURRENT, static_pods::kubelet_error, usable},
    kubernetes::{
        kubeadm::{Extra, Kubeadm},
        kubelet_config,
    },
    runtime::containers,
    system::{
        command::{Command, Tools},
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
    utc,
};

/// Time limit for a sign of life.
const REPORTS_WITHIN: Duration = Duration::from_secs(120);

const CERTIFICATE_DATA: &str = "client-certificate-data:";
const KEY_DATA: &str = "client-key-data:";

impl Act for state::Kubelet {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let settings = &self.settings;
        let node = &self.node;
        rotating(work.paths)?;
        let extra = Extra {
            restarts_soon: true,
            ..Extra::default()
        };
        Kubeadm::new(work.paths, work.tools, settings, node, &extra, TOOL_WITHIN)?
            .phase(&["kubelet-start"])
            .await?;
        let fields = settings.extra.of(KUBELET).config.own();
        kubelet_config::normalise(work.paths, &fields, &fields)?;
        super::kubelet_exits::unless_they_last_in_a_join(work, start(work)).await
    }
}

/// Moves certificate and key from kubelet.conf to the path at which the kubelet stores and renews them.
pub(super) fn rotating(paths: &Paths) -> Result<(), ActionError> {
    let path = paths.kubernetes("kubelet.conf");
    let text = Zeroizing::new(durable::read_text(&path)?.unwrap_or_default());
    let (Some(certificate), Some(key)) = (
        embedded(&path, &text, CERTIFICATE_DATA)?,
        embedded(&path, &text, KEY_DATA)?,
    ) else {
        return Ok(());
    };
    let current = paths.at(CURRENT);
    // A pair that the kubelet has renewed is newer than the one in kubelet.conf. A pair from an earlier use of this host was issued by another CA.
    let of_this_ca = match durable::read(&current)? {
        Some(pair) => usable::is_pem(&current)? && issued_here(paths, &pair, "ca.crt")?,
        None => false,
    };
    if !of_this_ca {
        let name = format!("kubelet-client-{}.pem", utc::stamp(utc::now()));
        let pair = current.with_file_name(name);
        let both = Zeroizing::new([certificate.as_slice(), key.as_slice()].concat());
        durable::write(&pair, &both, 0o600)?;
        replace_link(&current, &pair).map_err(FileError::new("link", &current))?;
    }
    let text = Zeroizing::new(pointing(&text));
    Ok(durable::write(&path, text.as_bytes(), 0o600)?)
}

/// The decoded base64 value in a line of a kubeconfig. `None`: the line does not exist.
fn embedded(path: &Path, text: &str, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>, FileError> {
    let Some(data) = text
        .lines()
        .find_map(|line| line.trim_start().strip_prefix(key))
    else {
        return Ok(None);
    };
    base64::engine::general_purpose::STANDARD
        .decode(data.trim())
        .map(|bytes| Some(Zeroizing::new(bytes)))
        .map_err(|_| FileError::senseless(path, "its certificate or key is not base64"))
}

/// The same kubeconfig with the path of the kubelet's file instead of certificate and key.
fn pointing(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for line in text.lines() {
        let trimmed = line.trim_start();
        let indent = &line[..line.len() - trimmed.len()];
        if trimmed.starts_with(CERTIFICATE_DATA) {
            out.push_str(&format!("{indent}client-certificate: {CURRENT}\n"));
        } else if trimmed.starts_with(KEY_DATA) {
            out.push_str(&format!("{indent}client-key: {CURRENT}\n"));
        } else {
            out.push_str(line);
            out.push('\n');
        }
    }
    out
}

/// Restarts the kubelet, and waits until the same process has renewed its Lease twice. The first renewal comes before the kubelet has checked all of
/// its settings.
pub(super) async fn restart(work: &Work<'_>, within: Duration) -> Result<(), ActionError> {
    work.progress.say("restarting the kubelet");
    work.systemctl(&["daemon-reload"]).await?;
    work.systemctl(&["reset-failed", "kubelet.service"]).await?;
    work.systemctl(&["restart", "kubelet.service"]).await?;
    let (started, began_ms) = (process(work).await?, utc::now_ms());
    let (path, first) = (lease_path(work.node), OnceLock::new());
    work.wait_for("the kubelet to report", within, || async {
        let now = process(work).await.map_err(|error| shown::chain(&error))?;
        if now != started || now == "0" {
            let error = kubelet_error(work.tools, "kubelet").await;
            return Ok(Err(ActionError::because(
                "the kubelet is not running",
                error.unwrap_or_else(|| "it has exited".to_owned()),
                "`journalctl -u kubelet` on this host shows more",
            )));
        }
        let client = node_api(work).await.map_err(|error| shown::chain(&error))?;
        let lease = client.get(&path, ANSWER_WITHIN).await;
        let lease = lease.map_err(|error| shown::chain(&error))?;
        // This host's own clock wrote both times.
        match lease["spec"]["renewTime"].as_str().and_then(utc::parse_ms) {
            Some(at) if at >= began_ms && *first.get_or_init(|| at) != at => Ok(Ok(())),
            Some(_) | None => Err("it has not renewed its Lease twice".to_owned()),
        }
    })
    .await?
}

/// The ID of the kubelet's process, which is 0 if there is none.
pub(super) async fn process(work: &Work<'_>) -> Result<String, ActionError> {
    property(work.tools, "MainPID").await
}

/// A property of the kubelet's unit.
pub(super) async fn property(tools: &Tools, name: &str) -> Result<String, ActionError> {
    let show = ["show", "--value", "--property", name, "kubelet.service"];
    let show = Command::new("systemctl", TOOL_WITHIN).args(show);
    Ok(tools.run(show).await?.text()?.trim().to_owned())
}

fn lease_path(node: &NodeName) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}")
}

/// Waits for a new sign of life of the kubelet and its container runtime. A Node stays Ready for most of a minute without them.
pub(super) async fn reports_again(work: &Work<'_>) -> Result<(), ActionError> {
    renews_lease(work, &node_api(work).await?, work.node).await?;
    work.wait_for("the kubelet to report", REPORTS_WITHIN, || async {
        containers::running(work.tools)
            .await
            .map(drop)
            .map_err(|error| shown::chain(&error))
    })
    .await
}

/// Waits until the kubelet of a node renews its Lease.
pub(super) async fn renews_lease(
    work: &Work<'_>,
    client: &Client,
    node: &NodeName,
) -> Result<(), ActionError> {
    let first = OnceLock::new();
    let path = lease_path(node);
    work.wait_for("the kubelet to report", REPORTS_WITHIN, || async {
        let lease = client
            .get(&path, ANSWER_WITHIN)
            .await
            .map_err(|error| shown::chain(&error))?;
        let renewed = &lease["spec"]["renewTime"];
        if first.get_or_init(|| renewed.clone()) == renewed {
            return Err("it has not renewed its Lease".to_owned());
        }
        Ok(())
    })
    .await
}

/// Starts the kubelet, and checks that it runs: kubeadm does not report that.
pub(super) async fn start(work: &Work<'_>) -> Result<(), ActionError> {
    let enable = ["enable", "--now", "kubelet.service"];
    work.tools
        .run(Command::new("systemctl", TOOL_WITHIN).args(enable))
        .await?;
    work.wait("the kubelet to run", || async {
        let show = ["is-active", "kubelet.service"];
        match work
            .tools
            .run(Command::new("systemctl", TOOL_WITHIN).args(show))
            .await
        {
            Ok(_) => Ok(()),
            Err(err) => Err(shown::chain(&err)),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::testing;

    /// A CA, and a function that issues kubelet certificates.
    fn authority() -> (String, impl Fn() -> String) {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        let issuer = rcgen::Issuer::new(params, key);
        let issue = move || {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut params = rcgen::CertificateParams::default();
            params.use_authority_key_identifier_extension = true;
            params.signed_by(&key, &issuer).unwrap().pem()
        };
        (pem, issue)
    }

    fn kubeconfig(certificate: &str) -> String {
        let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        format!(
            "users:\n- name: system:node:cp-1\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\n",
            encode(certificate),
            encode("KEY\n")
        )
    }

    const KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";

    #[test]
    fn the_pair_moves_to_where_the_kubelet_renews_it() {
        let machine = testing::machine();
        rotating(&machine.paths).unwrap();
        let (ca, issue) = authority();
        machine.write("/etc/kubernetes/pki/ca.crt", &ca);
        let first = issue();
        machine.write(KUBECONFIG, kubeconfig(&first));
        rotating(&machine.paths).unwrap();
        assert_eq!(machine.read(CURRENT), format!("{first}KEY\n"));
        let current = machine.paths.at(CURRENT);
        assert!(current.is_symlink(), "the kubelet replaces links only");
        let mode = std::fs::metadata(&current).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let config = machine.read(KUBECONFIG);
        assert!(!config.contains("-data:"), "{config}");
        assert!(
            config.contains(&format!("client-key: {CURRENT}")),
            "{config}"
        );
        rotating(&machine.paths).unwrap();
        assert_eq!(machine.read(KUBECONFIG), config);

        // The action was interrupted before it wrote kubelet.conf: the existing pair is kept.
        machine.write(KUBECONFIG, kubeconfig(&first));
        let renewed = issue();
        std::fs::write(&current, &renewed).unwrap();
        rotating(&machine.paths).unwrap();
        assert_eq!(machine.read(CURRENT), renewed);
        assert_eq!(machine.read(KUBECONFIG), config);

        // The pair belongs to an earlier use of this host.
        let (ca, issue) = authority();
        machine.write("/etc/kubernetes/pki/ca.crt", &ca);
        let second = issue();
        machine.write(KUBECONFIG, kubeconfig(&second));
        rotating(&machine.paths).unwrap();
        assert_eq!(machine.read(CURRENT), format!("{second}KEY\n"));
    }

    #[test]
    fn garbage_is_not_moved() {
        let machine = testing::machine();
        machine.write(
            KUBECONFIG,
            "client-certificate-data: !\nclient-key-data: !\n",
        );
        assert!(rotating(&machine.paths).is_err());
        assert!(!machine.paths.at(CURRENT).exists());
    }
}
