//! containerd's configuration and unit, adapted to the machine.

use quorate_plan::{kubeadm::RuntimeSettings, observation::Cgroup};

use crate::{
    error::ActionError,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

pub(crate) const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";

/// Settings of containerd's unit that its package cannot know.
pub(crate) const CONTAINERD_DROP_IN: &str =
    "/etc/systemd/system/containerd.service.d/10-quorate.conf";

/// The folder in which owners configure mirrors and certificates of registries. The default of containerd 2.2 is a list of two folders, which it
/// misinterprets as the name of one.
pub(crate) const REGISTRIES: &str = "/etc/containerd/certs.d";

/// Number of file descriptors that containerd requests: one for the output of each container, and more. The official package requests an unlimited
/// number.
const DESCRIPTORS: u64 = 1 << 20;

/// Writes the configuration files for the distribution's containerd.
pub(crate) fn set_up_containerd(
    paths: &Paths,
    runtime: &RuntimeSettings,
) -> Result<(), ActionError> {
    let config = packaged_config(runtime);
    durable::write_if_different(&paths.at(CONTAINERD_CONFIG), config.as_bytes(), 0o644)?;
    lower_limits(paths, runtime)
}

/// Adapts the unit of containerd's package to a machine inside another one.
pub(crate) fn lower_limits(paths: &Paths, runtime: &RuntimeSettings) -> Result<(), ActionError> {
    if !runtime.kind.oom_score_adjustable {
        let limits = durable::read_text(&paths.at("/proc/1/limits"))?.unwrap_or_default();
        let drop_in = nested_drop_in(&limits);
        durable::write_if_different(&paths.at(CONTAINERD_DROP_IN), drop_in.as_bytes(), 0o644)?;
    }
    Ok(())
}

/// The maximum number of file descriptors for systemd's own processes. Without CAP_SYS_RESOURCE, a unit cannot request more.
pub(crate) fn hard_limit(paths: &Paths) -> Result<u64, FileError> {
    let limits = durable::read_text(&paths.at("/proc/1/limits"))?.unwrap_or_default();
    Ok(parse_hard_limit(&limits, "Max open files").unwrap_or(DESCRIPTORS))
}

/// The hard limit in one line of `/proc/PID/limits`. `None`: there is no limit.
fn parse_hard_limit(limits: &str, name: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// Lowers the limits in the package's unit, which requests more than a machine inside another one may have.
fn nested_drop_in(limits: &str) -> String {
    let limit = |name, least: Option<u64>| match (parse_hard_limit(limits, name), least) {
        (Some(hard), Some(least)) => hard.min(least).to_string(),
        (Some(hard), None) => hard.to_string(),
        (None, Some(least)) => least.to_string(),
        (None, None) => "infinity".to_owned(),
    };
    format!(
        "# Written by Quorate; changes are overwritten.\n[Service]\nOOMScoreAdjust=\nLimitNOFILE={}\nLimitNPROC={}\nLimitCORE={}\n",
        limit("Max open files", Some(DESCRIPTORS)),
        limit("Max processes", None),
        limit("Max core file size", None),
    )
}

/// containerd's settings that depend on the machine: whether systemd manages the control groups, and a line about OOM scores.
fn of_the_machine(runtime: &RuntimeSettings) -> (bool, &'static str) {
    let systemd = match runtime.kind.cgroup {
        Cgroup::V1 => false,
        Cgroup::V2 => true,
    };
    let restrict = if runtime.kind.oom_score_adjustable {
        ""
    } else {
        // Without CAP_SYS_RESOURCE, containerd cannot lower the OOM score of a sandbox, and every sandbox would fail.
        "restrict_oom_score_adj = true\n"
    };
    (systemd, restrict)
}

/// containerd's configuration in version 2 of its format, which every distribution's containerd supports, from 1.6 on.
pub(crate) fn packaged_config(runtime: &RuntimeSettings) -> String {
    let (systemd, restrict) = of_the_machine(runtime);
    format!(
        "# Written by Quorate; changes are overwritten.\n\
         version = 2\n\n\
         [plugins.\"io.containerd.grpc.v1.cri\"]\n\
         sandbox_image = \"{}\"\n\
         {restrict}\n\
         [plugins.\"io.containerd.grpc.v1.cri\".registry]\n\
         config_path = \"{REGISTRIES}\"\n\n\
         # Where Kubernetes' packages put the plugins; the distribution's would be looked for elsewhere.\n\
         [plugins.\"io.containerd.grpc.v1.cri\".cni]\n\
         bin_dir = \"/opt/cni/bin\"\n\
         conf_dir = \"/etc/cni/net.d\"\n\n\
         [plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc]\n\
         runtime_type = \"io.containerd.runc.v2\"\n\n\
         [plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc.options]\n\
         SystemdCgroup = {systemd}\n",
        runtime.pause_image
    )
}

pub(crate) fn containerd_config(runtime: &RuntimeSettings) -> String {
    let (systemd, restrict) = of_the_machine(runtime);
    format!(
        "# Written by Quorate; changes are overwritten.\n\
         version = 3\n\n\
         [plugins.\"io.containerd.cri.v1.images\".pinned_images]\n\
         sandbox = \"{}\"\n\n\
         [plugins.\"io.containerd.cri.v1.images\".registry]\n\
         config_path = \"{REGISTRIES}\"\n\n\
         [plugins.\"io.containerd.cri.v1.runtime\"]\n\
         {restrict}\n\
         [plugins.\"io.containerd.cri.v1.runtime\".containerd.runtimes.runc]\n\
         runtime_type = \"io.containerd.runc.v2\"\n\n\
         [plugins.\"io.containerd.cri.v1.runtime\".containerd.runtimes.runc.options]\n\
         SystemdCgroup = {systemd}\n",
        runtime.pause_image
    )
}

pub(crate) fn containerd_unit(runtime: &RuntimeSettings, hard_limit: u64) -> String {
    let limits = if runtime.kind.oom_score_adjustable {
        format!(
            "LimitNOFILE={DESCRIPTORS}\nLimitNPROC=infinity\nLimitCORE=infinity\nOOMScoreAdjust=-999\n"
        )
    } else {
        // A unit that requests more than the hard limit would not start.
        format!("LimitNOFILE={}\n", DESCRIPTORS.min(hard_limit))
    };
    format!(
        "# Written by Quorate; changes are overwritten.\n\
         [Unit]\nDescription=containerd container runtime\nAfter=network.target local-fs.target\n\n\
         [Service]\nType=notify\nExecStartPre=-/sbin/modprobe overlay\nExecStart=/usr/local/bin/containerd\n\
         # Containers outlive it, and manage control groups of their own.\n\
         KillMode=process\nDelegate=yes\nTasksMax=infinity\n\
         Restart=always\nRestartSec=2\n{limits}\n\
         [Install]\nWantedBy=multi-user.target\n"
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use quorate_plan::observation::MachineKind;

    use super::*;

    pub(crate) fn runtime(cgroup: Cgroup, oom_score_adjustable: bool) -> RuntimeSettings {
        RuntimeSettings {
            pause_image: "quorate.local/pause:3.10.1".into(),
            kind: MachineKind {
                cgroup,
                oom_score_adjustable,
                swap: false,
                shared_disk: false,
            },
        }
    }

    #[test]
    fn settings_follow_the_machine() {
        let nested = runtime(Cgroup::V1, false);
        let config = containerd_config(&nested);
        assert!(config.contains("SystemdCgroup = false"), "{config}");
        assert!(config.contains("restrict_oom_score_adj = true"), "{config}");
        assert!(containerd_unit(&nested, 20000).contains("LimitNOFILE=20000\n"));
        let real = runtime(Cgroup::V2, true);
        let config = containerd_config(&real);
        assert!(config.contains("SystemdCgroup = true"), "{config}");
        assert!(!config.contains("restrict"), "{config}");
        assert!(config.contains("sandbox = \"quorate.local/pause:3.10.1\""));
        assert!(containerd_unit(&real, 20000).contains("LimitNOFILE=1048576\n"));
    }

    #[test]
    fn hard_limits() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units\n\
                      Max open files            1024                 20000                files\n";
        let files = |limits| parse_hard_limit(limits, "Max open files");
        assert_eq!(files(limits), Some(20000));
        assert_eq!(files("Max open files 1 unlimited files\n"), None);
        let drop_in = nested_drop_in(limits);
        for line in [
            "OOMScoreAdjust=",
            "LimitNOFILE=20000",
            "LimitNPROC=infinity",
        ] {
            assert!(drop_in.lines().any(|one| one == line), "{drop_in}");
        }
    }
}
