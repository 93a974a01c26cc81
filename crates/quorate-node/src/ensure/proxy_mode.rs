//! Changes kube-proxy's mode: in its ConfigMap, and then on this node.

use std::time::Duration;

use quorate_plan::{Permit, control_plane::settings::proxy::ProxyMode, state};

use super::{Act, Work, config_map, node_api, own_api, proxy};
use crate::{error::ActionError, facts::proxy::running_mode, kubernetes::yaml, system::shown};

/// Time for a new pod to start and to write its rules.
const HEALTHY_WITHIN: Duration = Duration::from_secs(120);

impl Act for state::ProxyModeStored {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let place = ("kube-system", "kube-proxy", "config.conf");
        config_map::edit(work, &own_api(work)?, place, |text| {
            with_mode(text, self.mode).ok_or_else(|| {
                ActionError::new(
                    "the ConfigMap kube-system/kube-proxy has no valid config.conf",
                    "correct it with `kubectl edit`, and run the command again",
                )
            })
        })
        .await
    }
}

/// In the form that kubeadm writes, one line changes and the owner's comments stay.
fn with_mode(text: &str, mode: ProxyMode) -> Option<String> {
    let mut config = yaml::parse(text)?;
    config["mode"] = mode.name().into();
    let line = |line: &str| match line.starts_with("mode:") {
        true => format!("mode: {mode}\n"),
        false => line.to_owned(),
    };
    let edited = String::from_iter(text.split_inclusive('\n').map(line));
    match yaml::parse(&edited).as_ref() == Some(&config) {
        true => Some(edited),
        false => yaml::write(&config),
    }
}

impl Act for state::ProxySwitched {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        proxy::delete(&node_api(work).await?, work.node).await?;
        let what = format!("kube-proxy to be healthy in the mode {}", self.mode);
        let healthy = work.wait_for(&what, HEALTHY_WITHIN, || async {
            match running_mode().await? {
                mode if mode == self.mode.name() => Ok(()),
                mode => Err(format!("it has the mode {mode}")),
            }
        });
        healthy.await.map_err(|error| {
            ActionError::because(
                "Services may not work on this node",
                shown::chain(&error),
                "the log of its kube-proxy shows why; to go back, write the previous `kubeProxyMode`, and run `quorate tune`",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mode_changes() {
        let with = |text| with_mode(text, ProxyMode::Nftables);
        assert_eq!(
            with("# ours\nmode: \"\"\nipvs:\n  mode: x\n").unwrap(),
            "# ours\nmode: nftables\nipvs:\n  mode: x\n"
        );
        assert_eq!(
            yaml::parse(&with(r#"{"a": 1}"#).unwrap()).unwrap(),
            serde_json::json!({ "a": 1, "mode": "nftables" })
        );
        assert_eq!(with("a text"), None);
    }
}
