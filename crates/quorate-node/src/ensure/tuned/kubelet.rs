//! Changes the arguments that kubeadm has given to the kubelet, and restarts it. Its pods keep running.

use std::{collections::BTreeSet, sync::Mutex};

use quorate_plan::control_plane::settings::Component;

use super::HEALTHY_WITHIN;
use crate::{
    ensure::{ANSWER_WITHIN, TOOL_WITHIN, Work, node_api},
    error::ActionError,
    facts::static_pods::kubelet_error,
    system::{
        command::Command,
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

pub(super) const FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

const ASSIGNMENT: &str = "KUBELET_KUBEADM_ARGS=\"";

/// The text of [`FLAGS`] with the new arguments instead of the old ones.
pub(super) fn edited(paths: &Paths, old: &Component, new: &Component) -> Result<String, FileError> {
    let file = paths.at(FLAGS);
    let text = durable::read_text(&file)?.unwrap_or_default();
    with_arguments(&text, old, new).ok_or_else(|| {
        FileError::senseless(
            &file,
            format!("expected {ASSIGNMENT}--name=value …\", as kubeadm writes it"),
        )
    })
}

fn with_arguments(text: &str, old: &Component, new: &Component) -> Option<String> {
    let (before, rest) = text.split_once(ASSIGNMENT)?;
    let (words, after) = rest.split_once('"')?;
    let (mut kept, mut replaced) = (Vec::new(), Vec::new());
    for word in words.split_whitespace() {
        let name = word.strip_prefix("--")?.split('=').next()?;
        match old.arguments.contains_key(name) || new.arguments.contains_key(name) {
            true => replaced.push(word.to_owned()),
            false => kept.push(word.to_owned()),
        }
    }
    if BTreeSet::from_iter(replaced) == new.flags().collect() {
        return Some(text.to_owned());
    }
    kept.extend(new.flags());
    Some(format!("{before}{ASSIGNMENT}{}\"{after}", kept.join(" ")))
}

/// Restarts the kubelet with this text, and waits until the same process has renewed its Lease twice. The first renewal comes before the kubelet has
/// checked all of its settings.
pub(super) async fn switch(work: &Work<'_>, text: &str) -> Result<(), ActionError> {
    let client = node_api(work).await?;
    let path = format!(
        "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{}",
        work.node
    );
    durable::write(&work.paths.at(FLAGS), text.as_bytes(), 0o644)?;
    work.systemctl(&["reset-failed", "kubelet.service"]).await?;
    work.systemctl(&["restart", "kubelet.service"]).await?;
    let started = process(work).await?;
    let renewals = Mutex::new(BTreeSet::new());
    work.wait_for("the kubelet to report", HEALTHY_WITHIN, || async {
        let now = process(work).await.map_err(|error| shown::chain(&error))?;
        if now != started || now == "0" {
            let error = kubelet_error(work.tools, "kubelet").await;
            return Ok(Err(ActionError::because(
                "the kubelet is not running",
                error.unwrap_or_else(|| "it has exited".to_owned()),
                "`journalctl -u kubelet` on this host shows more",
            )));
        }
        let lease = client.get(&path, ANSWER_WITHIN).await;
        let lease = lease.map_err(|error| shown::chain(&error))?;
        let mut renewals = renewals.lock().expect("no holder of the lock panics");
        renewals.insert(lease["spec"]["renewTime"].to_string());
        // The first value may be that of the previous process.
        match renewals.len() > 2 {
            true => Ok(Ok(())),
            false => Err("it has not renewed its Lease twice".to_owned()),
        }
    })
    .await?
}

/// The ID of the kubelet's process, which is 0 if there is none.
async fn process(work: &Work<'_>) -> Result<String, ActionError> {
    let show = ["show", "--value", "--property=MainPID", "kubelet.service"];
    let show = Command::new("systemctl", TOOL_WITHIN).args(show);
    Ok(work.tools.run(show).await?.text()?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorates_arguments_change() {
        let of = |name: &str| Component {
            arguments: [(name.into(), vec!["2".into()])].into(),
            ..Component::default()
        };
        let text = "KUBELET_KUBEADM_ARGS=\"--v=2 --node-ip=10.0.0.1\"\n";
        assert_eq!(with_arguments(text, &of("v"), &of("v")).unwrap(), text);
        assert_eq!(
            with_arguments(text, &of("v"), &of("max-pods")).unwrap(),
            "KUBELET_KUBEADM_ARGS=\"--node-ip=10.0.0.1 --max-pods=2\"\n"
        );
    }
}
