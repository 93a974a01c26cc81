//! The settings of containerd 1 that version 2 ignores or lacks. It starts with each of them, and its node is Ready. Start at [`look`].

use std::fs;

use quorate_plan::observation::ContainerdLosses as Losses;
use serde_json::Value;

use crate::system::{
    command::{Command, TOOL_WITHIN, Tools},
    durable,
    paths::Paths,
    shown,
};

const CRI: &str = "io.containerd.grpc.v1.cri";

/// The types of runtimes that version 2 has removed.
const REMOVED: [&str; 2] = ["io.containerd.runc.v1", "io.containerd.runtime.v1.linux"];

/// Checks the settings of the installed containerd. `None`: it shows none in the format of version 1.
pub(crate) async fn look(paths: &Paths, tools: &Tools) -> Option<Losses> {
    let dump = Command::new("containerd", TOOL_WITHIN).args(["config", "dump"]);
    // Its errors quote the file, which may contain passwords.
    check(paths, &tools.run(dump).await.ok()?.text().ok()?)
}

/// Checks the output of `containerd config dump`, which has the defaults and all imports. `None`: it is no such text.
fn check(paths: &Paths, dump: &str) -> Option<Losses> {
    let config: Value = toml::from_str(dump).ok()?;
    let (cri, mut found) = (config["plugins"].get(CRI)?, Losses::default());
    // Version 2 still has this plugin, without the settings of runtimes.
    cri.get("containerd")?;
    let entries = |table: &Value| table.as_object().cloned().unwrap_or_default();
    for (registry, settings) in entries(&cri["registry"]["configs"]) {
        if entries(&settings["tls"])
            .values()
            .any(|value| value != "" && value != false)
        {
            let registry = shown::line(&registry);
            found.certain.push(format!(
                "containerd 2 ignores `registry.configs.\"{registry}\".tls`: move it to /etc/containerd/certs.d/{registry}/hosts.toml, and set `config_path`"
            ));
        }
    }
    let folders = cri["registry"]["config_path"].as_str().unwrap_or_default();
    let is_used =
        |folder: &str| fs::read_dir(paths.at(folder)).is_ok_and(|mut all| all.next().is_some());
    if folders.contains(':')
        && folders
            .split(':')
            .filter(|folder| folder.starts_with('/'))
            .any(is_used)
    {
        found.certain.push(
            "containerd 2 takes the list in `registry.config_path` for one folder: name only one"
                .to_owned(),
        );
    }
    for (name, runtime) in entries(&cri["containerd"]["runtimes"]) {
        if let Some(kind) = REMOVED
            .iter()
            .find(|kind| runtime["runtime_type"] == **kind)
        {
            let list = match cri["containerd"]["default_runtime_name"] == name {
                true => &mut found.certain,
                false => &mut found.possible,
            };
            let name = shown::line(&name);
            list.push(format!("containerd 2 lacks {kind}: give the runtime `{name}` the type io.containerd.runc.v2"));
        }
    }
    if !names_sandbox_image(paths, &config) {
        let image = shown::line(cri["sandbox_image"].as_str().unwrap_or_default());
        found.possible.push(format!(
            "containerd 2 would pull another sandbox image: set `sandbox_image = \"{image}\"` in its configuration"
        ));
    }
    Some(found)
}

/// The dump lists the files that were read as its imports.
fn names_sandbox_image(paths: &Paths, config: &Value) -> bool {
    let imports = config["imports"].as_array().into_iter().flatten();
    let files = imports
        .filter_map(Value::as_str)
        .filter(|file| file.starts_with('/'));
    files
        .chain([super::containerd::CONTAINERD_CONFIG])
        .any(|file| {
            let text = durable::read_text(&paths.at(file)).ok().flatten();
            let own: Value = text
                .and_then(|text| toml::from_str(&text).ok())
                .unwrap_or_default();
            // Files in version 1 of the format have the short name.
            [CRI, "cri"]
                .iter()
                .any(|name| own["plugins"][name]["sandbox_image"].is_string())
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{runtime::containerd::CONTAINERD_CONFIG, testing};

    /// The number of certain and possible losses.
    fn losses(file: &str, lines: &str) -> (usize, usize) {
        let machine = testing::machine();
        machine.write(CONTAINERD_CONFIG, file);
        machine.write("/etc/docker/certs.d/registry/ca.crt", "");
        let dump = format!("[plugins.'{CRI}']\ncontainerd.default_runtime_name = 'runc'\n{lines}");
        let found = check(&machine.paths, &dump).unwrap();
        (found.certain.len(), found.possible.len())
    }

    #[test]
    fn settings_that_version_2_loses() {
        for (lines, expected) in [
            ("", (0, 0)),
            (
                "registry.configs.'r:5000'.tls = { ca_file = '/ca.crt', insecure_skip_verify = false }",
                (1, 0),
            ),
            (
                "registry.configs.r.tls = { ca_file = '', insecure_skip_verify = true }",
                (1, 0),
            ),
            (
                "registry.configs.r.tls = { ca_file = '', insecure_skip_verify = false }",
                (0, 0),
            ),
            ("registry.configs.r.auth = { password = 'x' }", (0, 0)),
            (
                "registry.config_path = '/etc/containerd/certs.d:/etc/docker/certs.d'",
                (1, 0),
            ),
            ("registry.config_path = '/empty:/unused'", (0, 0)),
            ("registry.config_path = '/etc/docker/certs.d'", (0, 0)),
            (
                "containerd.runtimes.runc.runtime_type = 'io.containerd.runc.v1'",
                (1, 0),
            ),
            (
                "containerd.runtimes.gpu.runtime_type = 'io.containerd.runtime.v1.linux'",
                (0, 1),
            ),
        ] {
            assert_eq!(
                losses("[plugins.cri]\nsandbox_image = 'pause'", lines),
                expected,
                "{lines}"
            );
        }
        assert_eq!(
            losses("# sandbox_image = 'pause'", "sandbox_image = 'pause:3.6'"),
            (0, 1)
        );
    }
}
