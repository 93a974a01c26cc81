//! Gives the control-plane nodes a monitor, and shares the components' metrics. Start at [`Convergence::monitor`].

use super::Convergence;
use crate::{
    Goal, Missing, NodeName, Reason, SecretTransfer, Step,
    observation::{MonitorSettings, SharedMetrics},
    planner::draft::Draft,
    spec::{
        Proxy,
        monitoring::{Monitoring, MonitoringSpec},
        ports,
    },
    state,
};

impl Convergence<'_> {
    /// Gives these control-plane nodes the monitor of the cluster, or removes it.
    pub(in crate::planner) fn monitor<'n>(
        &self,
        draft: &mut Draft,
        nodes: impl IntoIterator<Item = &'n NodeName> + Clone,
    ) {
        let settings = match self.monitor_settings() {
            Ok(settings) => settings,
            Err(missing) => return draft.refuse(missing.into()),
        };
        let is_off =
            self.intent.goal == Goal::Converge && self.spec.monitoring == MonitoringSpec::Off;
        let changes =
            |node: &&NodeName| settings.is_some() || is_off && self.seen.monitor(node).is_some();
        let step = |node: &NodeName| {
            let state = state::Monitored {
                node: self.peer(node),
                settings: settings.clone(),
                binary: self.intent.binary_for(node, self.seen).to_owned(),
            };
            Step {
                secret_transfer: settings
                    .as_ref()
                    .and_then(|own| self.source_of_urls(own, node)),
                ..self.host(node, state.into(), Reason::Monitors)
            }
        };
        let steps = nodes.clone().into_iter().filter(changes).map(step);
        let steps = steps.filter(|step| !draft.plans(step)).collect();
        let title = if is_off {
            "Remove the monitor"
        } else {
            "Set up the monitor"
        };
        draft.stage(self.seen, title, None, steps);
        self.share_metrics(draft, nodes);
    }

    /// `apply` follows the cluster file. Other commands follow the nodes, and a restore follows the file if no node has a monitor.
    fn monitor_settings(&self) -> Result<Option<MonitorSettings>, Missing> {
        let mut monitors = self
            .spec
            .control_plane
            .keys()
            .filter_map(|node| self.seen.monitor(node));
        let current = monitors.next().map(|own| own.settings.clone());
        let applies = self.intent.goal == Goal::Converge;
        let restores = matches!(self.intent.goal, Goal::Restore { .. });
        Ok(match &self.spec.monitoring {
            MonitoringSpec::Off if applies => None,
            MonitoringSpec::IfNew if self.bootstrap.is_some() => {
                current.or(Some(MonitorSettings::default()))
            }
            MonitoringSpec::On(file) if applies => Some(self.of_file(file, current)?),
            MonitoringSpec::On(file) if restores => current.or(self.of_file(file, None).ok()),
            MonitoringSpec::Kept
            | MonitoringSpec::IfNew
            | MonitoringSpec::Off
            | MonitoringSpec::On(_) => current,
        })
    }

    /// An operator who lacks the files with the URLs leaves those of the nodes.
    fn of_file(
        &self,
        file: &Monitoring,
        current: Option<MonitorSettings>,
    ) -> Result<MonitorSettings, Missing> {
        let urls = file.urls.clone().or(current.and_then(|own| own.urls));
        let urls = urls.filter(|_| file.files().next().is_some());
        if urls.is_none() && file.files().next().is_some() {
            return Err(Missing::not_looked(
                "the URL in a file of `monitoring` that does not exist",
            ));
        }
        let proxy = self.spec.official().and_then(|own| own.proxy.clone());
        Ok(MonitorSettings {
            proxy: proxy.filter(|_| urls.is_some()).map(|proxy| Proxy {
                nodes: Vec::new(),
                ..proxy
            }),
            urls,
            format: file.format,
        })
    }

    /// Another node with these URLs. `None`: there are none, or the operator's machine has them.
    fn source_of_urls(&self, wanted: &MonitorSettings, to: &NodeName) -> Option<SecretTransfer> {
        let is_at_hand = self
            .spec
            .monitoring
            .settings()
            .is_some_and(|file| file.urls == wanted.urls);
        let has_them = |node: &&NodeName| {
            *node != to
                && self
                    .seen
                    .monitor(node)
                    .is_some_and(|own| own.settings.urls == wanted.urls && !own.binary.is_empty())
        };
        let from = self.spec.control_plane.keys().find(has_them)?.clone();
        (wanted.urls.is_some() && !is_at_hand).then_some(SecretTransfer::AlertUrls { from })
    }

    /// Lets these nodes forward the ports with metrics for the networks of the file, or stop that.
    pub(super) fn share_metrics<'n>(
        &self,
        draft: &mut Draft,
        nodes: impl IntoIterator<Item = &'n NodeName>,
    ) {
        let networks = self.spec.monitoring.metrics_from();
        let decides = matches!(
            self.spec.monitoring,
            MonitoringSpec::On(_) | MonitoringSpec::Off
        );
        let step = |node: &NodeName| {
            let ports = ports::of_metrics(self.spec, node);
            let metrics = (!networks.is_empty() && !ports.is_empty()).then(|| SharedMetrics {
                address: self.peer(node).address,
                ports,
                networks: networks.to_vec(),
                binary: self.intent.binary_for(node, self.seen).to_owned(),
            });
            let own = self
                .seen
                .host(node)
                .and_then(|facts| facts.maintenance.get());
            let changes =
                metrics.is_some() || decides && own.is_ok_and(|own| own.shared_metrics.is_some());
            changes.then(|| {
                self.host(
                    node,
                    state::MetricsShared { metrics }.into(),
                    Reason::Monitors,
                )
            })
        };
        let steps = nodes.into_iter().filter_map(step);
        let steps = steps.filter(|step| !draft.plans(step)).collect();
        let title = if networks.is_empty() {
            "Close the ports for metrics"
        } else {
            "Share the components' metrics"
        };
        draft.stage(self.seen, title, None, steps);
    }
}
