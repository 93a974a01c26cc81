//! The settings of this host's kubelet: the command line that systemd would start it with, and its configuration file. Start at [`look`].
//! [`quorate_plan::control_plane::inheritance`] decides which settings a new node inherits.

use std::{collections::BTreeMap, fs, path::PathBuf};

use quorate_plan::observation::{Arguments, Kubelet};
use serde_json::Value;

pub(super) use crate::kubernetes::kubelet_config::FILE as CONFIGURATION;
use crate::system::{
    durable::{self, FileError},
    paths::Paths,
    shown,
};

/// systemd's folders for units. Later ones take precedence.
const UNITS: [&str; 4] = [
    "/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/run/systemd/system",
    "/etc/systemd/system",
];

/// The environment variable with kubeadm's arguments.
const TOLD: &str = "KUBELET_KUBEADM_ARGS";

/// The unit to assume if none is installed yet. Quorate's unit and that of the packages both contain these lines.
const UNIT: &str = "[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=kubelet $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
";

pub(crate) fn look(paths: &Paths) -> Result<Option<Kubelet>, FileError> {
    let mut service = Service::default();
    for text in units(paths, "kubelet.service")? {
        service.read(&text);
    }
    if service.start.is_empty() {
        service.read(UNIT);
    }
    let variables = service.variables(paths)?;
    let (mut told, mut own) = (Vec::new(), Vec::new());
    for word in words(&service.start).into_iter().skip(1) {
        let name = word
            .strip_prefix('$')
            .map(|name| name.trim_matches(['{', '}']));
        match name {
            Some(name) => {
                let value = variables.get(name).map_or("", String::as_str);
                let to = if name == TOLD { &mut told } else { &mut own };
                to.extend(words(value));
            }
            None => own.push(word),
        }
    }
    let read = |words: &[String]| Arguments::read(words.iter().map(String::as_str));
    Ok(Some(Kubelet {
        told: read(&told),
        own: read(&own),
        configuration: configuration(paths)?,
    }))
}

/// The socket of a node's runtime unless that is containerd's, and whether its kubelet is told to run on cgroup v1. [`look`] reports unreadable files.
pub(super) fn runtime(paths: &Paths) -> (Option<String>, bool) {
    let Arguments { values, others } = look(paths).ok().flatten().unwrap_or_default().arguments();
    let text = durable::read_text(&paths.at(CONFIGURATION)).ok().flatten();
    let config: Value = text
        .and_then(|text| serde_saphyr::from_str(&text).ok())
        .unwrap_or_default();
    let socket = values
        .get("container-runtime-endpoint")
        .map(String::as_str)
        .or(config["containerRuntimeEndpoint"].as_str());
    let is_other = |socket: &&str| {
        !["", super::CONTAINERD].contains(
            &socket
                .trim_start_matches("unix://")
                .trim_start_matches("/var"),
        )
    };
    (
        socket
            .filter(is_other)
            .filter(|_| paths.kubernetes("kubelet.conf").exists())
            .map(shown::line),
        config["failCgroupV1"] == false
            || values.contains_key("fail-cgroupv1")
            || others.contains("fail-cgroupv1"),
    )
}

/// Marks the kubelet's `resolvConf` as missing if this file does not exist on this host. Every observation checks this again for the settings that
/// kubeadm rendered for comparison.
pub(super) fn look_at_resolver(paths: &Paths, kubelet: &mut Kubelet) {
    if let Some(value) = kubelet.configuration.get_mut("resolvConf") {
        let file: String = serde_json::from_str(value).unwrap_or_default();
        if !paths.at(&file).exists() {
            *value += " (missing)";
        }
    }
}

fn configuration(paths: &Paths) -> Result<BTreeMap<String, String>, FileError> {
    let path = paths.at(CONFIGURATION);
    let Some(text) = durable::read_text(&path)? else {
        return Ok(BTreeMap::new());
    };
    let value: Value = serde_saphyr::from_str(&text).map_err(|err| {
        let place = shown::place_in_yaml(&err);
        FileError::senseless(&path, format!("it is not a kubelet configuration{place}"))
    })?;
    Ok(Kubelet::configured(&value))
}

/// The environment that the files of a unit give to its service. The unit itself need not be installed yet.
pub(crate) fn environment(
    paths: &Paths,
    unit: &str,
) -> Result<BTreeMap<String, String>, FileError> {
    let mut service = Service::default();
    for text in units(paths, unit)? {
        service.read(&text);
    }
    service.variables(paths)
}

/// The text of the unit, then of its drop-ins sorted by name. Of several files with the same name, only the one with the highest precedence counts.
pub(super) fn units(paths: &Paths, name: &str) -> Result<Vec<String>, FileError> {
    let mut texts = Vec::new();
    for path in unit_files(paths, name)? {
        texts.extend(durable::read_text(&path)?);
    }
    Ok(texts)
}

/// The paths of these files.
pub(super) fn unit_files(paths: &Paths, name: &str) -> Result<Vec<PathBuf>, FileError> {
    let mut unit: Option<PathBuf> = None;
    let mut drop_ins: BTreeMap<std::ffi::OsString, PathBuf> = BTreeMap::new();
    for folder in UNITS {
        let file = paths.at(folder).join(name);
        if file.is_file() {
            unit = Some(file);
        }
        let folder = paths.at(folder).join(format!("{name}.d"));
        let entries = match fs::read_dir(&folder) {
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => continue,
            result => result.map_err(FileError::new("read", &folder))?,
        };
        for entry in entries {
            let path = entry.map_err(FileError::new("read", &folder))?.path();
            if let Some(name) = path.file_name()
                && path.extension().is_some_and(|end| end == "conf")
            {
                drop_ins.insert(name.to_owned(), path);
            }
        }
    }
    // A masked file is a link to /dev/null.
    let all = unit.into_iter().chain(drop_ins.into_values());
    Ok(all.filter(|path| path.is_file()).collect())
}

/// The relevant settings of a unit.
#[derive(Default)]
struct Service {
    start: String,
    /// `NAME=value`, in the unit's order.
    environment: Vec<String>,
    /// Files with such lines. A file is optional if its path starts with a dash.
    files: Vec<String>,
}

impl Service {
    fn read(&mut self, text: &str) {
        let text = text.replace("\\\r\n", " ").replace("\\\n", " ");
        for line in text.lines().map(str::trim) {
            let Some((key, value)) = line.split_once('=') else {
                continue;
            };
            let value = value.trim();
            match key.trim_end() {
                "ExecStart" => self.start = value.to_owned(),
                // In systemd, an empty value resets the setting.
                "Environment" if value.is_empty() => self.environment.clear(),
                "Environment" => self.environment.extend(words(value)),
                "EnvironmentFile" if value.is_empty() => self.files.clear(),
                "EnvironmentFile" => self.files.push(value.to_owned()),
                _ => {}
            }
        }
    }

    /// All environment variables. Those in files override those in the unit.
    fn variables(&self, paths: &Paths) -> Result<BTreeMap<String, String>, FileError> {
        let pair = |text: &str| {
            let (name, value) = text.split_once('=')?;
            Some((name.trim().to_owned(), value.trim().to_owned()))
        };
        let mut found: BTreeMap<String, String> = self
            .environment
            .iter()
            .filter_map(|one| pair(one))
            .collect();
        for file in &self.files {
            let path = paths.at(file.trim_start_matches('-'));
            let text = durable::read_text(&path)?.unwrap_or_default();
            let text = text.replace("\\\r\n", " ").replace("\\\n", " ");
            let lines = text.lines().map(str::trim);
            let lines = lines.filter(|line| !line.starts_with(['#', ';']));
            found.extend(lines.filter_map(pair).map(|(name, value)| {
                let value = unquoted(&value).to_owned();
                (name, value)
            }));
        }
        Ok(found)
    }
}

/// Removes quotes around the whole text.
fn unquoted(text: &str) -> &str {
    let within = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

/// Splits a text into words like systemd: a quoted text is one word.
fn words(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in text.chars() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, _) if c.is_whitespace() => found.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    found.extend(word);
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    const DROP_IN: &str = "[Service]
Environment=\"KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf\"
Environment=\"KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml\"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
";

    fn known(arguments: &Arguments) -> Vec<String> {
        let pairs = arguments.values.iter();
        pairs
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }

    #[test]
    fn a_kubelet_of_packages() {
        let machine = testing::machine();
        machine.write(
            "/usr/lib/systemd/system/kubelet.service",
            "[Service]\nExecStart=/usr/bin/kubelet\n",
        );
        machine.write(
            "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf",
            DROP_IN,
        );
        machine.write(
            "/var/lib/kubelet/kubeadm-flags.env",
            "KUBELET_KUBEADM_ARGS=\"--cloud-provider=external --node-ip=10.0.0.11 --token-file=secret\"\n",
        );
        machine.write(
            "/etc/default/kubelet",
            "# mine\nKUBELET_EXTRA_ARGS=\"--node-labels=env=prod \\\n  --max-pods 250\"\n",
        );
        machine.write(
            "/var/lib/kubelet/config.yaml",
            "kind: KubeletConfiguration\nfailSwapOn: false\nresolvConf: /run/systemd/resolve/resolv.conf\nstaticPodURLHeader: { a: [secret] }\n",
        );
        let seen = look(&machine.paths).unwrap().unwrap();
        assert_eq!(
            known(&seen.told),
            ["cloud-provider=external", "node-ip=10.0.0.11"]
        );
        assert_eq!(seen.told.others, ["token-file".to_owned()].into());
        let own = known(&seen.own);
        assert!(own.contains(&"node-labels=env=prod".to_owned()), "{own:?}");
        assert!(own.contains(&"max-pods=250".to_owned()), "{own:?}");
        assert!(seen.own.others.is_empty(), "{:?}", seen.own.others);
        assert_eq!(
            seen.configuration,
            [("failSwapOn".to_owned(), "false".to_owned())].into()
        );
        assert!(!format!("{seen:?}").contains("secret"));

        // One drop-in is an operator's own, and the other one replaces a drop-in with the same name.
        machine.write(
            "/etc/systemd/system/kubelet.service.d/20-extra.conf",
            "[Service]\nEnvironment='KUBELET_EXTRA_ARGS=--v=4'\nEnvironment=X=--max-pods=9\nExecStart=\nExecStart=/usr/bin/kubelet $X --cloud-provider=aws\n",
        );
        let seen = look(&machine.paths).unwrap().unwrap();
        assert_eq!(known(&seen.own), ["cloud-provider=aws", "max-pods=9"]);
        machine.write("/var/lib/kubelet/config.yaml", "a: [");
        assert!(look(&machine.paths).is_err());
    }

    #[test]
    fn a_host_without_a_kubelet_has_what_its_owner_wrote() {
        let machine = testing::machine();
        assert_eq!(look(&machine.paths).unwrap(), Some(Kubelet::default()));
        machine.write(
            "/etc/default/kubelet",
            "KUBELET_EXTRA_ARGS=--root-dir=/data\r\n",
        );
        let seen = look(&machine.paths).unwrap().unwrap();
        assert_eq!(known(&seen.own), ["root-dir=/data"]);
    }

    #[test]
    fn a_resolver_file_that_is_not_here() {
        let machine = testing::machine();
        let value = serde_json::json!({ "resolvConf": "/etc/kubernetes/resolv.conf" });
        let told = Kubelet {
            configuration: Kubelet::configured(&value),
            ..Kubelet::default()
        };
        let mut here = told.clone();
        look_at_resolver(&machine.paths, &mut here);
        assert_eq!(
            here.configuration["resolvConf"],
            "\"/etc/kubernetes/resolv.conf\" (missing)"
        );
        machine.write("/etc/kubernetes/resolv.conf", "");
        let mut here = told.clone();
        look_at_resolver(&machine.paths, &mut here);
        assert_eq!(here, told);
    }

    #[test]
    fn only_another_socket_is_another_runtime() {
        const CRIO: &str = "unix:///var/run/crio/crio.sock";
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::below(root.path());
        let write =
            |file, text: &str| durable::write(&paths.at(file), text.as_bytes(), 0o600).unwrap();
        write("/etc/kubernetes/kubelet.conf", "");
        write(CONFIGURATION, "containerRuntimeEndpoint: \"\"");
        assert_eq!(runtime(&paths), (None, false));
        write(
            CONFIGURATION,
            &format!("{{ containerRuntimeEndpoint: '{CRIO}', failCgroupV1: false }}"),
        );
        assert_eq!(runtime(&paths), (Some(CRIO.into()), true));
        write(
            "/var/lib/kubelet/kubeadm-flags.env",
            "KUBELET_KUBEADM_ARGS=--container-runtime-endpoint=unix:///var/run/containerd/containerd.sock",
        );
        assert_eq!(runtime(&paths), (None, true));
    }
}
