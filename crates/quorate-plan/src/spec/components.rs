//! Checks the group `components` of a cluster file. Start at [`packages`].

use std::collections::BTreeMap;

use super::{
    Official, Packages, Proxy, Spec,
    findings::Findings,
    hosts,
    raw::{self, At, Components, Mirrors, Source},
    read::{Read, is_short, missing_key, present, shown},
    yaml::{Node, Value},
};
use crate::primitives::diagnostic::Code;

/// Maximum length of a repository's address, in bytes.
const REPOSITORY_BYTES_MAX: usize = 500;

/// The packages in the file. The outer `None`: something is invalid, which was reported.
pub(super) fn packages(
    findings: &mut Findings<'_>,
    components: Option<&Components>,
    kubernetes: Option<&str>,
) -> Option<Option<Packages>> {
    let Some(components) = components else {
        return Some(None);
    };
    let keys = [
        ("repository", &components.repository),
        ("key", &components.key),
        ("version", &components.version),
    ];
    match components.source.as_ref().map(|at| at.value) {
        Some(Source::Official) => {
            return official(findings, components, kubernetes).map(Some);
        }
        Some(Source::Packages) => only_official(findings, components),
        // The source is an invalid word, which was reported. So it is unknown which keys belong to it.
        None if components.written.contains("source") => return None,
        Some(Source::Bundle | Source::Hosts) | None => {
            only_official(findings, components);
            for (key, written) in keys {
                if let Some(written) = written {
                    let why = "only `source: official` and `packages` install from a repository";
                    hosts::no_meaning(findings, written.span.clone(), key, why);
                }
            }
            return Some(None);
        }
    }
    for (key, written) in keys {
        if written.is_none() && !components.written.contains(key) {
            let found = findings.report(
                Code::MissingKey,
                components.span.clone(),
                format!("components has no `{key}`"),
            );
            found.label = format!("`{key}` belongs here");
        }
    }
    let repository = components.repository.as_ref();
    let repository = repository.and_then(|written| repository_of(findings, written));
    let version = components.version.as_ref();
    let version = version.and_then(|written| version_of(findings, written, kubernetes));
    Some(Some(Packages {
        repository: repository?,
        key_file: components.key.as_ref()?.value.clone(),
        key: String::new(),
        version: version?,
        official: None,
    }))
}

/// Reports the keys that belong to `source: official`.
fn only_official(findings: &mut Findings<'_>, components: &Components) {
    for key in ["containerd", "imageRepository", "mirrors", "proxy"] {
        if components.written.contains(key) {
            let why = "it needs `source: official`";
            hosts::no_meaning(findings, components.span.clone(), key, why);
        }
    }
}

/// Whether this is a URL without credentials. Its characters must not change anything else in a configuration file.
fn is_url(address: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/+%".contains(&byte);
    let rest = ["https://", "http://"]
        .into_iter()
        .find_map(|scheme| address.strip_prefix(scheme));
    rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', ':']))
        && address.len() <= REPOSITORY_BYTES_MAX
        && address.bytes().all(plain)
}

/// Whether a URL has no port, or a valid one. Another one is reported.
fn has_valid_port(findings: &mut Findings<'_>, url: &At<String>) -> bool {
    let host = url.value.split('/').nth(2).unwrap_or_default();
    let is_invalid = |port: &str| !port.is_empty() && port.parse::<std::num::NonZeroU16>().is_err();
    if host
        .split_once(':')
        .is_some_and(|(_, port)| is_invalid(port))
    {
        findings
            .report(
                Code::BadPort,
                url.span.clone(),
                "the port of this URL is not a TCP port",
            )
            .label = "expected a number from 1 to 65535".into();
        return false;
    }
    true
}

/// Parses the address of a repository.
fn repository_of(findings: &mut Findings<'_>, written: &At<String>) -> Option<String> {
    let address = &written.value;
    if is_url(address) {
        return has_valid_port(findings, written).then(|| address.clone());
    }
    let short: String = address.chars().take(60).collect();
    let found = findings.report(
        Code::BadRepository,
        written.span.clone(),
        format!("`{short}` is not the address of a package repository"),
    );
    found.label = "expected https:// or http://, without user, question mark or space".into();
    None
}

/// Parses the version of the packages, which has to match the cluster's Kubernetes version.
fn version_of(
    findings: &mut Findings<'_>,
    written: &At<String>,
    kubernetes: Option<&str>,
) -> Option<String> {
    let version = &written.value;
    // An invalid Kubernetes version was reported already.
    let kubernetes = kubernetes?;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".+~".contains(&byte);
    let revision = version
        .strip_prefix(kubernetes)
        .and_then(|rest| rest.strip_prefix('-'));
    if revision.is_some_and(|revision| !revision.is_empty() && revision.bytes().all(plain)) {
        return Some(version.clone());
    }
    let short: String = version.chars().take(60).collect();
    let found = findings.report(
        Code::PackageVersion,
        written.span.clone(),
        format!("`{short}` is not a version of packages of Kubernetes {kubernetes}"),
    );
    found.label = format!("expected {kubernetes} and a revision, as in {kubernetes}-1.1");
    found
        .help
        .push("`apt-cache madison kubeadm` shows which versions a repository has".into());
    None
}

impl Read for Mirrors {
    fn read(findings: &mut Findings<'_>, node: &Node) -> Option<Self> {
        let Value::Map(entries) = &node.value else {
            let expected = "registries with the URLs of their mirrors";
            findings.wrong_type(node.span.clone(), expected, node.kind());
            return None;
        };
        if !is_short(findings, node, "mirrors") {
            return None;
        }
        let mut mirrors = BTreeMap::new();
        for entry in entries {
            let registry = At {
                value: entry.key.clone(),
                span: entry.span.clone(),
            };
            let first = entries.iter().find(|first| first.key == entry.key)?;
            if !std::ptr::eq(first, entry) {
                let what = format!("`{}` is written twice in mirrors", shown(&entry.key));
                findings.twice(what, first.span.clone(), entry.span.clone());
            } else if present(findings, entry)
                && let Some(registry) = name(findings, &registry, &REGISTRY)
                && let Some(mirror) = At::<String>::read(findings, &entry.node)
                && let Some(mirror) = url(findings, &mirror)
            {
                mirrors.insert(registry, mirror);
            }
        }
        Some(Self(mirrors))
    }
}

/// The packages of `source: official`. `None`: something is invalid, which was reported.
fn official(
    findings: &mut Findings<'_>,
    components: &Components,
    kubernetes: Option<&str>,
) -> Option<Packages> {
    if let Some(path) = &components.path {
        let why = "`source: official` needs no bundle";
        hosts::no_meaning(findings, path.span.clone(), "path", why);
    }
    let mut official = Official::default();
    if let Some(written) = &components.repository {
        let has_key = components.written.contains("key");
        official.repositories = repositories(findings, written, has_key, "components")?;
    }
    if let Some(vendor) = &components.containerd {
        if let Some(written) = &vendor.repository {
            let has_key = vendor.written.contains("key");
            official.containerd_repositories =
                repositories(findings, written, has_key, "containerd")?;
        }
        official.containerd_key_file = text(vendor.key.as_ref());
    }
    if let Some(written) = &components.image_repository {
        official.image_repository = name(findings, written, &IMAGE_REPOSITORY)?;
    }
    if let Some(Mirrors(mirrors)) = &components.mirrors {
        official.mirrors = mirrors.clone();
    }
    if let Some(written) = &components.proxy {
        official.proxy = Some(proxy(findings, written)?);
    }
    let mut packages = Packages::official(official, kubernetes?);
    packages.key_file = text(components.key.as_ref());
    if let Some(written) = &components.version {
        packages.version = version_of(findings, written, kubernetes)?;
    }
    Some(packages)
}

/// Adds the cluster's own names and addresses to the exceptions of its proxy.
pub(super) fn with_exceptions(mut spec: Spec) -> Spec {
    let nodes = spec.control_plane.values().chain(spec.workers.values());
    let nodes = nodes.map(|machine| machine.address.to_string()).collect();
    let official = spec.packages.as_mut().and_then(|all| all.official.as_mut());
    if let Some(proxy) = official.and_then(|official| official.proxy.as_mut()) {
        let local = ["localhost", "127.0.0.1", ".svc", ".cluster.local"];
        proxy.no_proxy.extend(local.map(str::to_owned));
        let own = [
            &spec.endpoint.host,
            &spec.network.pods,
            &spec.network.services,
        ];
        let own = own
            .into_iter()
            .flat_map(|own| crate::primitives::families::ranges(own));
        proxy.no_proxy.extend(own.map(str::to_owned));
        proxy.nodes = nodes;
    }
    spec
}

fn text(written: Option<&At<String>>) -> String {
    written.map(|at| at.value.clone()).unwrap_or_default()
}

fn proxy(findings: &mut Findings<'_>, written: &raw::Proxy) -> Option<Proxy> {
    let exceptions = written.no_proxy.iter().flat_map(|list| &list.value);
    let no_proxy = exceptions
        .filter_map(|one| name(findings, one, &EXCEPTION))
        .collect();
    Some(Proxy {
        url: url(findings, written.url.as_ref()?)?,
        no_proxy,
        nodes: Vec::new(),
    })
}

/// Parses the URL above a set of repositories. Without TLS, a key from the same server would prove nothing.
fn repositories(
    findings: &mut Findings<'_>,
    written: &At<String>,
    has_key: bool,
    group: &str,
) -> Option<String> {
    let address = url(findings, written)?;
    if let Some((above, _)) = address.split_once("/core:") {
        let found = findings.report(
            Code::BadRepository,
            written.span.clone(),
            "`source: official` chooses the repository of the minor version itself",
        );
        found.label = format!("expected {above}");
        return None;
    }
    if !has_key && !address.starts_with("https://") {
        let group = format!("{group}, whose repository is reached without TLS,");
        missing_key(findings, &written.span, "key", &group);
        return None;
    }
    Some(address)
}

/// Parses a URL, and drops its final slash. The message does not repeat it, because it may contain a password.
fn url(findings: &mut Findings<'_>, written: &At<String>) -> Option<String> {
    if is_url(&written.value) {
        return has_valid_port(findings, written)
            .then(|| written.value.trim_end_matches('/').to_owned());
    }
    let span = written.span.clone();
    if written.value.contains('@') {
        let found = findings.report(Code::BadRepository, span, "a URL with credentials");
        found.label = "they would be stored in plans and journals".into();
        found.help.push(
            "let the server admit the hosts by their addresses, or configure the credentials for apt, dnf and containerd on the hosts".into(),
        );
    } else {
        let found = findings.report(Code::BadRepository, span, "expected a URL");
        found.label = "expected https:// or http://, without question mark or space".into();
    }
    None
}

/// A kind of name that is written into configuration files or paths.
struct Kind {
    what: &'static str,
    example: &'static str,
    /// The characters besides letters and digits.
    signs: &'static [u8],
}

const REGISTRY: Kind = Kind {
    what: "a registry",
    example: "docker.io or registry.example.org:5000",
    signs: b"-._:",
};

const IMAGE_REPOSITORY: Kind = Kind {
    what: "an image repository",
    example: "registry.example.org/kubernetes",
    signs: b"-._:/",
};

const EXCEPTION: Kind = Kind {
    what: "a name, domain or network",
    example: "registry.example.org, .example.org or 10.0.0.0/8",
    signs: b"-._:/",
};

fn name(findings: &mut Findings<'_>, written: &At<String>, kind: &Kind) -> Option<String> {
    let name = &written.value;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || kind.signs.contains(&byte);
    if name.len() <= 255
        && name.bytes().all(plain)
        && name.ends_with(|last: char| last.is_ascii_alphanumeric())
        && !name.contains("//")
    {
        return Some(name.clone());
    }
    let message = format!("expected {}", kind.what);
    let found = findings.report(Code::BadRepository, written.span.clone(), message);
    found.label = format!("such as {}", kind.example);
    None
}
