//! What the cluster file says about the monitor on the control-plane nodes, and about the components' metrics. Start at [`MonitoringSpec`].

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    findings::Findings,
    nets,
    raw::{self, At, FormatKey, Switch},
};
use crate::{
    control_plane::{
        pods::{CONTROLLER_MANAGER, SCHEDULER},
        settings::SettingsSpec,
    },
    primitives::{
        diagnostic::Code,
        digest::{digest, short},
    },
};

/// The key `monitoring`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MonitoringSpec {
    /// The nodes keep what they have. Plans and journals of releases without the key mean this.
    #[default]
    Kept,
    /// The file has no such key: a new cluster gets the monitor, and an existing one keeps what it has.
    IfNew,
    /// The nodes have no monitor, and share no metrics.
    Off,
    /// They have these settings.
    On(Monitoring),
}

impl MonitoringSpec {
    /// Whether it is [`Self::Kept`].
    pub fn is_kept(&self) -> bool {
        *self == Self::Kept
    }

    /// The settings, if the file has any.
    pub fn settings(&self) -> Option<&Monitoring> {
        match self {
            Self::On(settings) => Some(settings),
            Self::Kept | Self::IfNew | Self::Off => None,
        }
    }

    /// The networks that may read the components' metrics.
    pub fn metrics_from(&self) -> &[String] {
        self.settings().map_or(&[], |own| &own.metrics_from)
    }
}

/// The settings below `monitoring`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// The file with the heartbeat's URL, as the cluster file names it.
    pub heartbeat_file: Option<String>,
    /// The file with the webhook's URL.
    pub webhook_file: Option<String>,
    /// [`AlertUrls::digest`], which the command line adds. `None`: the file names no URL, or this machine lacks their files.
    pub urls: Option<String>,
    /// The format of messages.
    pub format: MessageFormat,
    /// The networks that may read the components' metrics.
    pub metrics_from: Vec<String>,
}

impl Monitoring {
    /// The files with URLs.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.heartbeat_file.iter().chain(&self.webhook_file)
    }
}

/// The format of the messages to a webhook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MessageFormat {
    /// One field for each fact.
    #[default]
    Json,
    /// That of Slack and Mattermost.
    Slack,
}

/// The URLs that the monitor calls. They are secrets: only a request of their own and a file for root contain them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertUrls {
    /// It is called while the cluster survives a loss.
    pub heartbeat: Option<String>,
    /// It gets a message when the verdict changes.
    pub webhook: Option<String>,
}

impl AlertUrls {
    /// What identifies them in plans and observations.
    pub fn digest(&self) -> String {
        short(&digest(self)).to_owned()
    }
}

impl fmt::Debug for AlertUrls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlertUrls({})", self.digest())
    }
}

/// The arguments with which a component takes its port for metrics on all addresses.
const BINDINGS: [(&str, &str); 3] = [
    ("etcd", "listen-metrics-urls"),
    (CONTROLLER_MANAGER, "bind-address"),
    (SCHEDULER, "bind-address"),
];

pub(super) fn check(
    findings: &mut Findings<'_>,
    key: Option<Switch<raw::Monitoring>>,
    settings: &SettingsSpec,
) -> MonitoringSpec {
    let keys = match key {
        None => return MonitoringSpec::IfNew,
        Some(Switch(None)) => return MonitoringSpec::Off,
        Some(Switch(Some(keys))) => keys,
    };
    let [heartbeat_file, webhook_file] =
        [keys.heartbeat_url_file, keys.webhook_url_file].map(|key| {
            let At { value, span } = key?;
            if value.contains("://") {
                let message =
                    "the URL is a secret, and does not belong into the cluster file".to_owned();
                findings.report(Code::BadMonitoring, span, message).label =
                    "expected the name of a file that contains it".into();
            }
            Some(value)
        });
    let mut metrics_from = Vec::new();
    if let Some(key) = keys.metrics_from.filter(|key| !key.value.is_empty()) {
        let networks = nets::listed(findings, &key).unwrap_or_default();
        metrics_from.extend(networks.iter().map(ToString::to_string));
        for (component, name) in BINDINGS {
            let values = settings.components.of(component).arguments.get(name);
            if values
                .into_iter()
                .flatten()
                .any(|value| value.contains("0.0.0.0"))
            {
                let message =
                    format!("the argument `{name}` opens the metrics of {component} for everyone");
                findings
                    .report(Code::BadMonitoring, key.span.clone(), message)
                    .label = "remove that argument and run `quorate tune` first".into();
            }
        }
    }
    MonitoringSpec::On(Monitoring {
        heartbeat_file,
        webhook_file,
        urls: None,
        format: match keys.webhook_format.map(|key| key.value) {
            None | Some(FormatKey::Json) => MessageFormat::Json,
            Some(FormatKey::Slack | FormatKey::Mattermost) => MessageFormat::Slack,
        },
        metrics_from,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &str) -> Result<MonitoringSpec, Vec<Code>> {
        let text = format!(
            "apiVersion: quorate/v1\nname: a\nprovider: {{ kind: local }}\ncontrolPlane: {{ count: 3 }}\n{lines}"
        );
        let read = crate::spec::parse(&text, "a.yaml").map(|(spec, _)| spec.monitoring);
        read.map_err(|found| found.iter().map(|one| one.code).collect())
    }

    #[test]
    fn the_key_is_a_switch_or_a_group() {
        assert_eq!(read(""), Ok(MonitoringSpec::IfNew));
        assert_eq!(read("monitoring: false"), Ok(MonitoringSpec::Off));
        for on in ["monitoring: true", "monitoring: {}"] {
            assert_eq!(read(on), Ok(MonitoringSpec::On(Monitoring::default())));
        }
        let all = read("monitoring: { webhookUrlFile: w, webhookFormat: Mattermost, metricsFrom: [10.0.0.0/24, 10.1.0.7] }").unwrap();
        assert_eq!(all.metrics_from(), ["10.0.0.0/24", "10.1.0.7/32"]);
        assert_eq!(all.settings().unwrap().format, MessageFormat::Slack);
    }

    #[test]
    fn a_url_and_a_port_that_a_component_takes_are_mistakes() {
        for lines in [
            "monitoring: { heartbeatUrlFile: 'https://example.org/a' }",
            "monitoring: { metricsFrom: [10.0.0.0/24] }\nscheduler: { extraArgs: { bind-address: 0.0.0.0 } }",
        ] {
            assert_eq!(read(lines), Err(vec![Code::BadMonitoring]));
        }
    }
}
