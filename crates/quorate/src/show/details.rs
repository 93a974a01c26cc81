//! The details of a step that `plan -v` prints: every setting that the step would apply.

use quorate_plan::{Ensure, HostState, Plan, Step, kubeadm::ClusterSettings, state};

use crate::console::{Paint, Style};

/// The lines for one step.
pub fn of(step: &Step) -> Vec<String> {
    let mut lines = match &step.ensure {
        Ensure::Infra(infra) => infra.details(),
        Ensure::Host(host) => host.details(),
    };
    if let Some(secret_transfer) = &step.secret_transfer {
        lines.push(format!(
            "secrets sent by {}, encrypted",
            secret_transfer.from()
        ));
    }
    lines
}

/// kubeadm's configuration, which is the same on all control-plane nodes.
pub fn kubeadm(plan: &Plan, paint: Paint) -> String {
    // Only the step that installs kube-proxy has all of its settings.
    let all = || plan.steps().filter_map(settings);
    let complete =
        all().find(|settings| settings.fixed_conntrack_limit || settings.proxy_mode.is_some());
    let Some(settings) = complete.or_else(|| all().next()) else {
        return String::new();
    };
    let mut out = format!(
        "{}\n",
        paint.paint(
            Style::Bold,
            "kubeadm's configuration, on every control-plane node"
        )
    );
    let documents = [
        settings.cluster_configuration(),
        settings.kubelet_configuration(),
        settings.proxy_configuration(),
    ];
    for (i, document) in documents.iter().enumerate() {
        if i > 0 {
            out += "    ---\n";
        }
        for line in document.lines() {
            out += &format!("    {line}\n");
        }
    }
    out
}

fn settings(step: &Step) -> Option<&ClusterSettings> {
    match &step.ensure {
        Ensure::Host(
            HostState::Certificates(state::Certificates { settings, .. })
            | HostState::ControlPlane(state::ControlPlane { settings, .. })
            | HostState::ManifestsRendered(state::ManifestsRendered { settings, .. })
            | HostState::ServingCertificate(state::ServingCertificate { settings, .. })
            | HostState::Configuration(state::Configuration { settings, .. })
            | HostState::ClusterConfig(state::ClusterConfig { settings, .. })
            | HostState::ClusterDns(state::ClusterDns { settings, .. }),
        ) => Some(settings),
        Ensure::Host(_) | Ensure::Infra(_) => None,
    }
}
