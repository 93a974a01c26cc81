//! The servers and the proxy that containerd uses on this host once Quorate has configured it. Start at [`Settings::of`].

use std::collections::BTreeMap;

use quorate_plan::spec::Proxy;
use serde::Deserialize;

use crate::{
    facts::environment,
    runtime::containerd::{CONTAINERD_CONFIG, REGISTRIES},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// containerd's settings for pulls. A proxy's URL may contain a password, so this type has no `Debug`.
pub(super) struct Settings {
    /// The mirrors in the cluster file. Each replaces the host's own `hosts.toml` for its registry.
    mirrors: BTreeMap<String, String>,
    http_proxy: String,
    pub(super) https_proxy: String,
    pub(super) no_proxy: String,
    /// Whether containerd's configuration, or a file that it imports, may have credentials for a registry.
    pub(super) may_log_in: bool,
}

/// A `hosts.toml`, or one of its `host` tables.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Hosts {
    server: String,
    override_path: bool,
    header: BTreeMap<String, toml::Value>,
    host: BTreeMap<String, Hosts>,
}

impl Settings {
    /// `of_systemd` is the output of `systemctl show-environment`. The unit's files override it, and the cluster file overrides both.
    pub(super) fn of(
        paths: &Paths,
        of_systemd: &str,
        mirrors: BTreeMap<String, String>,
        proxy: Option<&Proxy>,
    ) -> Result<Self, FileError> {
        let of_unit = environment(paths, "containerd.service")?;
        let variable = |name: &str| {
            let mut inherited = of_systemd
                .lines()
                .filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            let value = match of_unit.get(name) {
                // In a unit, a percent sign is written twice.
                Some(value) => value.replace("%%", "%"),
                None => inherited
                    .next()?
                    .trim_start_matches("$'")
                    .trim_end_matches('\'')
                    .to_owned(),
            };
            (!value.is_empty()).then_some(value)
        };
        let setting = |name: &str, of_file: Option<String>| {
            let value = of_file.or_else(|| variable(name));
            value
                .or_else(|| variable(&name.to_lowercase()))
                .unwrap_or_default()
        };
        let url = proxy.map(|proxy| proxy.url.clone());
        Ok(Self {
            mirrors,
            may_log_in: may_log_in(paths),
            http_proxy: setting("HTTP_PROXY", url.clone()),
            https_proxy: setting("HTTPS_PROXY", url),
            no_proxy: setting("NO_PROXY", proxy.map(Proxy::exceptions)),
        })
    }

    /// The URLs at which containerd looks for the manifest of an image: at the mirrors, then at the registry. `None`: Quorate cannot send the same
    /// requests as containerd.
    pub(super) fn manifest_urls(&self, paths: &Paths, image: &str) -> Option<Vec<String>> {
        let (registry, rest) = image.split_once('/')?;
        let (name, version) = rest.split_once('@').or_else(|| rest.rsplit_once(':'))?;
        let hosts = self.hosts(paths, registry)?;
        let server = match (hosts.server.as_str(), registry) {
            ("", "docker.io") => "registry-1.docker.io",
            ("", _) => registry,
            (server, _) => server,
        };
        let mirrors = hosts.host.iter().map(|(url, host)| (url.as_str(), host));
        let urls = mirrors.chain([(server, &hosts)]).map(|(url, host)| {
            let (scheme, place) = url.split_once("://").unwrap_or(("https", url));
            let place = place.trim_end_matches('/');
            if !host.header.is_empty() || !self.can_reach(scheme) {
                return None;
            }
            let api = if host.override_path || place.ends_with("/v2") {
                ""
            } else {
                "/v2"
            };
            // A mirror of several registries needs to know which one is meant.
            let query =
                match place.split('/').next() == Some(registry) || url == "registry-1.docker.io" {
                    true => String::new(),
                    false => format!("?ns={registry}"),
                };
            Some(format!(
                "{scheme}://{place}{api}/{name}/manifests/{version}{query}"
            ))
        });
        urls.collect()
    }

    /// Quorate's client sends only HTTPS through a proxy, and only through one with plain HTTP.
    fn can_reach(&self, scheme: &str) -> bool {
        match scheme {
            "https" => matches!(self.https_proxy.split_once("://"), None | Some(("http", _))),
            _ => self.http_proxy.is_empty(),
        }
    }

    /// The registry's `hosts.toml`. `None`: it cannot be read.
    fn hosts(&self, paths: &Paths, registry: &str) -> Option<Hosts> {
        if let Some(mirror) = self.mirrors.get(registry) {
            let host = Hosts {
                override_path: mirror.contains("/v2/"),
                ..Hosts::default()
            };
            return Some(Hosts {
                host: [(mirror.clone(), host)].into(),
                ..Hosts::default()
            });
        }
        let with_port = registry
            .rsplit_once(':')
            .map(|(host, port)| format!("{host}_{port}_"));
        let names = with_port
            .as_deref()
            .into_iter()
            .chain([registry, "_default"]);
        // containerd uses the first of these folders that exists.
        let mut folders = names.map(|name| paths.at(REGISTRIES).join(name));
        let text = match folders.find(|folder| folder.exists()) {
            Some(folder) => durable::read_text(&folder.join("hosts.toml")).ok()?,
            None => None,
        };
        toml::from_str(&text.unwrap_or_default()).ok()
    }
}

fn may_log_in(paths: &Paths) -> bool {
    fn in_table(table: &toml::value::Table) -> bool {
        table
            .iter()
            .any(|(key, value)| match (key.as_str(), value) {
                ("auth" | "auths", toml::Value::Table(credentials)) => !credentials.is_empty(),
                (_, toml::Value::Table(inner)) => in_table(inner),
                _ => false,
            })
    }
    let Ok(text) = durable::read_text(&paths.at(CONTAINERD_CONFIG)) else {
        return true;
    };
    let Ok(config) = toml::from_str::<toml::value::Table>(&text.unwrap_or_default()) else {
        return true;
    };
    let imports = config.get("imports").and_then(toml::Value::as_array);
    let mut imports = imports
        .into_iter()
        .flatten()
        .filter_map(toml::Value::as_str);
    // containerd's default configuration imports a folder that usually does not exist.
    let may_exist = |pattern: &str| match pattern.rsplit_once('/') {
        Some((folder, _)) if folder.starts_with('/') => paths.at(folder).exists(),
        _ => true,
    };
    in_table(&config) || imports.any(may_exist)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn mirrors_come_before_the_registry() {
        let machine = testing::machine();
        let write = |folder: &str, text: &str| {
            machine.write(&format!("{REGISTRIES}/{folder}/hosts.toml"), text)
        };
        write(
            "a.test",
            "server = 'http://origin.test'\r\n[host.\"m.test/v2/a\"]\r\noverride_path = true\r\nca = 'x'\r\n",
        );
        write(
            "b.test_5000_",
            "[host.'https://m.test/']\ncapabilities = ['pull']\n",
        );
        write("file.test", "server = 'https://replaced.test'\n");
        write("broken.test", "[host");
        write("header.test", "[header]\nauthorization = 'Basic x'\n");
        let mirrors = [("file.test".to_owned(), "https://f.test".to_owned())].into();
        let settings = Settings::of(&machine.paths, "", mirrors, None).unwrap();
        let urls = |image| {
            settings
                .manifest_urls(&machine.paths, image)
                .map(|urls| urls.join(" "))
        };
        for (image, expected) in [
            (
                "docker.io/library/x:1",
                "https://registry-1.docker.io/v2/library/x/manifests/1",
            ),
            (
                "c.test/x@sha256:ab",
                "https://c.test/v2/x/manifests/sha256:ab",
            ),
            (
                "a.test/x:1",
                "https://m.test/v2/a/x/manifests/1?ns=a.test http://origin.test/v2/x/manifests/1?ns=a.test",
            ),
            (
                "b.test:5000/x:1",
                "https://m.test/v2/x/manifests/1?ns=b.test:5000 https://b.test:5000/v2/x/manifests/1",
            ),
            (
                "file.test/x:1",
                "https://f.test/v2/x/manifests/1?ns=file.test https://file.test/v2/x/manifests/1",
            ),
        ] {
            assert_eq!(urls(image).as_deref(), Some(expected));
        }
        assert_eq!(urls("broken.test/x:1"), None);
        assert_eq!(urls("header.test/x:1"), None);
        write("_default", "server = 'https://all.test'\n");
        assert_eq!(
            urls("c.test/x:1").unwrap(),
            "https://all.test/v2/x/manifests/1?ns=c.test"
        );
    }

    #[test]
    fn the_cluster_file_overrides_the_unit_which_overrides_systemd() {
        let machine = testing::machine();
        let of_systemd = "LANG=C\nhttps_proxy=socks5://systemd.test\nNO_PROXY=$'a.test, b.test'\n";
        let of = |proxy| Settings::of(&machine.paths, of_systemd, [].into(), proxy).unwrap();
        assert_eq!(of(None).no_proxy, "a.test, b.test");
        assert_eq!(of(None).manifest_urls(&machine.paths, "c.test/x:1"), None);
        machine.write(
            "/etc/systemd/system/containerd.service.d/proxy.conf",
            "[Service]\nEnvironmentFile=-/etc/environment\n",
        );
        machine.write("/etc/environment", "https_proxy=\"http://unit.test\"\n");
        assert_eq!(of(None).https_proxy, "http://unit.test");
        let proxy = Proxy {
            url: "http://file.test".into(),
            no_proxy: vec![".svc".into()],
            nodes: Vec::new(),
        };
        let settings = of(Some(&proxy));
        assert_eq!(
            [&settings.https_proxy, &settings.no_proxy],
            ["http://file.test", ".svc"]
        );
        assert!(settings.can_reach("https") && !settings.can_reach("http"));
    }
}
