//! What would fail after an upgrade. The new programs judge flags and feature gates themselves, so no list of them has to be kept here.

use std::{collections::BTreeSet, path::Path};

use quorate_base::releases::{CHECKS_SUBORDINATE_IDS_SINCE, REFUSES_CGROUP_V1_SINCE};
use quorate_kube::Client;
use quorate_plan::{
    control_plane::pods::STATIC_PODS,
    observation::{Cgroup, Compatibility},
    primitives::{secrets, version::Version},
};
use serde_json::Value;

use super::{Staged, control_plane, folder, kubelet, new_program};
use crate::{
    ensure::{TOOL_WITHIN, Work},
    error::ActionError,
    facts::{compatibility::deprecated_apis, list, webhooks},
    kubernetes::yaml,
    runtime::containers,
    system::{
        command::{self, Command, CommandError},
        durable, removal, shown,
    },
};

#[derive(Default)]
pub(super) struct Findings {
    /// What would fail for certain.
    pub(super) blockers: Vec<String>,
    /// What an operator may accept.
    pub(super) risks: Vec<String>,
}

impl Findings {
    /// Notes an error, so that the other checks still run.
    pub(super) fn attempt<T>(&mut self, result: Result<T, ActionError>) -> Option<T> {
        result
            .map_err(|error| self.blockers.push(shown::chain(&error)))
            .ok()
    }
}

/// Runs the new programs with the flags that they will get. With `--version` they exit after parsing them.
pub(super) async fn control_plane(
    work: &Work<'_>,
    staged: &Staged,
    found: &mut Findings,
) -> Result<(), ActionError> {
    let programs = folder(work.paths).join("upgrade-programs");
    durable::private_folder(&programs)?;
    for name in STATIC_PODS {
        let text = control_plane::upgraded(staged, name, &work.paths.manifest(name))?;
        let container = yaml::parse(&text).unwrap_or_default()["spec"]["containers"][0].take();
        let image = container["image"].as_str().unwrap_or_default();
        if name == "etcd"
            && let Some(view) = work.seen.etcd_at(work.node)?
            && let Some((running, new)) =
                Version::parse(&view.version).zip(Version::of_image(image))
        {
            found.blockers.extend(running.blocks_etcd(new));
        }
        containers::copy_programs(work.tools, image, &[name], &programs).await?;
        // The first word is the program.
        let words = list(&container["command"])
            .chain(list(&container["args"]))
            .skip(1)
            .filter_map(Value::as_str);
        // The kubelet expands `$(NAME)`, so the value is not known here.
        let flags = words.filter(|word| !word.contains("$("));
        let program = Command::new(programs.join(name).display().to_string(), TOOL_WITHIN);
        match work.tools.run(program.arg("--version").args(flags)).await {
            Ok(_) => {}
            Err(CommandError::Ended { said, .. }) => found.blockers.push(format!(
                "the new {name} rejects its manifest: {}",
                complaint(&said)
            )),
            Err(_) => found.risks.push(format!(
                "the flags of {name} could not be checked with {image}"
            )),
        }
    }
    Ok(removal::remove_folder(&programs)?)
}

/// Runs the new kubelet with the flags and feature gates of the running one. It checks them before it fails to read a missing configuration file.
pub(super) async fn kubelet(
    work: &Work<'_>,
    flags: &[String],
    target: Version,
    found: &mut Findings,
) -> Result<(), ActionError> {
    const MISSING: &str = "/proc/quorate-has-no-kubelet-configuration";
    let config = durable::read_text(&work.paths.at("/var/lib/kubelet/config.yaml"))?;
    let config = config.as_deref().and_then(yaml::parse).unwrap_or_default();
    let gates = config["featureGates"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(gate, value)| format!("--feature-gates={gate}={value}"));
    let obsolete = kubelet::obsolete_flag(work.paths, target)?;
    let kept = flags.iter().filter(|flag| Some(*flag) != obsolete.as_ref());
    let run = Command::new(new_program(work, "kubelet"), TOOL_WITHIN)
        .args(gates)
        .args(kept)
        .args(["--config", MISSING]);
    match work.tools.run(run).await {
        Err(CommandError::Ended { said, .. }) if said.contains(MISSING) => {}
        Err(CommandError::Ended { said, .. }) => found.blockers.push(format!(
            "the new kubelet rejects its settings: {}",
            complaint(&said)
        )),
        Ok(_) | Err(_) => found
            .risks
            .push("the kubelet's flags could not be checked".to_owned()),
    }
    let permits_v1 = work
        .seen
        .system(work.node)
        .is_some_and(|system| system.allows_cgroup_v1);
    let cgroup = work.seen.host(work.node)?.machine.get()?.cgroup;
    found
        .blockers
        .extend(cgroup_blocker(cgroup, permits_v1, target));
    // Without that program, the kubelet uses IDs of its own choice.
    if target.minor() >= CHECKS_SUBORDINATE_IDS_SINCE && command::installed(work.paths, "getsubids")
    {
        for file in ["/etc/subuid", "/etc/subgid"] {
            let text = durable::read_text(&work.paths.at(file))?.unwrap_or_default();
            found.blockers.extend(subordinate_ids_blocker(file, &text));
        }
    }
    Ok(())
}

fn subordinate_ids_blocker(file: &str, text: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let (first, count) = line.trim().strip_prefix("kubelet:")?.split_once(':')?;
        let end = first.parse::<u64>().ok()?.saturating_add(count.parse().ok()?);
        (end > u64::from(u32::MAX)).then(|| format!(
            "the new kubelet refuses the IDs of the user kubelet in {file}: reduce their count until they end before {}",
            u32::MAX
        ))
    })
}

fn cgroup_blocker(cgroup: Cgroup, permits_v1: bool, target: Version) -> Option<String> {
    let is_refused =
        cgroup == Cgroup::V1 && target.minor() >= REFUSES_CGROUP_V1_SINCE && !permits_v1;
    is_refused.then(|| "the new kubelet refuses cgroup v1: switch to v2, or set `failCgroupV1: false` in /var/lib/kubelet/config.yaml and in the ConfigMap kube-system/kubelet-config".to_owned())
}

/// The line of a program's output that names the problem.
fn complaint(output: &str) -> String {
    let names_it = |line: &&str| {
        ["Error:", "err=", "flag provided", "invalid value"]
            .iter()
            .any(|word| line.contains(word))
    };
    let line = output
        .lines()
        .rev()
        .find(names_it)
        .unwrap_or("it has an unknown flag or value");
    shown::line(&secrets::in_text(
        line.split_once("err=").map_or(line, |(_, error)| error),
    ))
}

/// Whether apt or dnf has installed this program.
pub(super) async fn is_packaged(work: &Work<'_>, program: &Path) -> Result<bool, ActionError> {
    let owns = async |tool: &str, query: &str| {
        command::installed(work.paths, tool)
            && work
                .tools
                .run(Command::new(tool, TOOL_WITHIN).arg(query).arg(program))
                .await
                .is_ok()
    };
    Ok(owns("rpm", "-qf").await || owns("dpkg-query", "--search").await)
}

/// Finds APIs that clients have used since this API server started, and that the new version no longer serves.
pub(super) async fn removed_apis(client: &Client, target: Version, found: &mut Findings) {
    match deprecated_apis(client).await {
        Ok(apis) => found.risks.extend(Compatibility::removed(&apis, target)),
        Err(error) => found.risks.push(format!(
            "deprecated APIs could not be checked: {}",
            shown::chain(&error)
        )),
    }
}

/// Finds admission webhooks that reject everything they match, because their Service has no ready pod. Evicted pods might not be re-created.
pub(super) async fn webhooks(
    work: &Work<'_>,
    client: &Client,
    found: &mut Findings,
) -> Result<(), ActionError> {
    let failed = || ActionError::kube("checking webhooks");
    let enforced = webhooks::enforced(client).await.map_err(failed())?;
    let targets: BTreeSet<_> = enforced.iter().filter_map(webhooks::Target::of).collect();
    for target in &targets {
        let fault = webhooks::fault(work.paths, client, target, false)
            .await
            .map_err(failed())?;
        found.risks.extend(
            fault.map(|why| shown::line(&format!("an admission webhook cannot be called: {why}"))),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kubelets_subordinate_ids_end_before_the_invalid_one() {
        let blocks = |text| subordinate_ids_blocker("/etc/subuid", text).is_some();
        assert!(blocks("ada:100000:65536\nkubelet:65536:4294901760\n"));
        assert!(!blocks("kubelet:65536:4294836224\nada:65536:4294901760\n"));
    }

    #[test]
    fn cgroup_v1_blocks_1_35_unless_the_kubelet_permits_it() {
        let blocks = |cgroup, permits_v1, minor| {
            cgroup_blocker(cgroup, permits_v1, Version([1, minor, 0])).is_some()
        };
        assert!(blocks(Cgroup::V1, false, 35));
        assert!(!blocks(Cgroup::V1, false, 34));
        assert!(!blocks(Cgroup::V1, true, 35));
        assert!(!blocks(Cgroup::V2, false, 35));
        let advice = cgroup_blocker(Cgroup::V1, false, Version([1, 35, 0])).unwrap();
        assert!(advice.contains("config.yaml") && advice.contains("kubelet-config"));
    }
}
