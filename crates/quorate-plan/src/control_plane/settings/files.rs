//! Collects the API server's files with those that they refer to, and refuses secrets in them. Start at [`SettingsSpec::load`].

use std::path::Path;

use quorate_base::escape;
use serde_json::Value;

use super::{FOLDER, SettingsSpec};
use crate::{control_plane::pods::API_SERVER, primitives::secrets};

/// Maximum size of all files together, in bytes. Every observation of a control-plane node contains them.
const BYTES_MAX: usize = 128 << 10;

/// Keys whose values are secrets, or configure where a secret comes from.
const SECRETS: [&str; 6] = [
    "auth-provider",
    "client-key-data",
    "exec",
    "password",
    "secret",
    "token",
];

/// Keys whose values are files to distribute, if they are relative paths.
const REFERENCES: [&str; 4] = [
    "certificate-authority",
    "client-certificate",
    "kubeConfigFile",
    "path",
];

/// Keys whose values are files with secrets.
const SECRET_REFERENCES: [&str; 2] = ["client-key", "tokenFile"];

/// What the kubelet, the load balancer and joining nodes request without credentials.
const ANONYMOUS: [&str; 3] = [
    "/livez",
    "/readyz",
    "/api/v1/namespaces/kube-public/configmaps/cluster-info",
];

const NO_SECRETS: &str = "Quorate distributes no secrets: copy the key or token to /etc/kubernetes/pki on each control-plane node, and name it by its \
                          absolute path in `client-key` or `tokenFile`";

fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The path at which the API server finds a file of the operator.
pub(crate) fn place(path: &str) -> String {
    format!("{FOLDER}/{}", name(path))
}

impl SettingsSpec {
    /// Adds the text of the files. `read` gets paths relative to the cluster file.
    ///
    /// # Errors
    /// That of `read`, or `invalid` with a message that quotes no value of a file.
    pub fn load<E>(
        &mut self,
        read: impl Fn(&str) -> Result<String, E>,
        invalid: impl Fn(String) -> E,
    ) -> Result<(), E> {
        let mut open: Vec<(String, Option<String>)> = self.sources.clone().into_iter().collect();
        // It has the files that come with Quorate.
        let mut files = self.components.of(API_SERVER).files.clone();
        while let Some((path, kind)) = open.pop() {
            let invalid = |why: &str| invalid(format!("`{}`: {why}", escape::line(&path)));
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            if name(&path).starts_with('.') || !name(&path).chars().all(is_plain) {
                return Err(invalid(
                    "rename it, with only letters, digits, `-`, `_` and inner dots",
                ));
            }
            let (text, named) =
                prepared(&read(&path)?, kind.as_deref()).map_err(|why| invalid(&why))?;
            match files.insert(name(&path).to_owned(), text.clone()) {
                Some(other) if other != text => {
                    return Err(invalid(
                        "another file has the same name, and the nodes keep all in one folder: rename one",
                    ));
                }
                Some(_) => {}
                None => {
                    let folder = Path::new(&path).parent().unwrap_or(Path::new(""));
                    let paths = named.iter().map(|file| folder.join(file));
                    open.extend(paths.map(|path| (path.display().to_string(), None)));
                }
            }
            if files.values().map(String::len).sum::<usize>() > BYTES_MAX {
                return Err(invalid(&format!(
                    "the API server's files may have {} KiB together",
                    BYTES_MAX >> 10
                )));
            }
        }
        if let Some(server) = self.components.0.get_mut(API_SERVER) {
            for (flag, values) in &server.arguments {
                let named = values.iter().flat_map(|value| value.split([',', ':']));
                let mut named =
                    named.filter_map(|path| path.strip_prefix(FOLDER)?.strip_prefix('/'));
                if let Some(absent) = named.find(|file| !files.contains_key(*file)) {
                    return Err(invalid(format!(
                        "the API server would not start: its argument `{flag}` names {FOLDER}/{0}, and it gets no such file\nhint: add your {0} to `apiServer.extraFiles`",
                        escape::line(absent)
                    )));
                }
            }
            server.files = files;
        }
        Ok(())
    }
}

/// The text for the nodes, and the files that it names. YAML becomes JSON, so that comments neither leave this machine nor restart anything.
fn prepared(text: &str, kind: Option<&str>) -> Result<(String, Vec<String>), String> {
    if text.contains("PRIVATE KEY-----") {
        return Err(format!("it contains a private key. {NO_SECRETS}"));
    }
    // This skips empty documents, such as the one after a final `---`.
    let parsed = serde_saphyr::from_multiple::<Value>(text);
    let is_mapping = matches!(parsed.as_deref(), Ok([Value::Object(_)]));
    if kind.is_none() && !is_mapping && text.contains("-----BEGIN CERTIFICATE-----") {
        return Ok((text.to_owned(), Vec::new()));
    }
    let documents = parsed.map_err(|error| match error.location() {
        Some(at) => format!("invalid YAML at line {}, column {}", at.line(), at.column()),
        None => "invalid YAML".to_owned(),
    })?;
    let [mut value] = <[Value; 1]>::try_from(documents)
        .map_err(|all| format!("expected one YAML document, found {}", all.len()))?;
    match kind {
        Some(kind) if value["kind"] != kind => return Err(format!("expected `kind: {kind}`")),
        None if !is_mapping => return Err("expected PEM certificates, or a YAML mapping".into()),
        Some(_) | None => {}
    }
    if kind == Some("AuthenticationConfiguration") && !allows_probes(&value["anonymous"]) {
        return Err(format!(
            "health checks and joining nodes need `anonymous` to be enabled for {}",
            ANONYMOUS.join(", ")
        ));
    }
    let mut named = Vec::new();
    visit("", &mut value, &mut named)?;
    Ok((format!("{value:#}\n"), named))
}

fn allows_probes(anonymous: &Value) -> bool {
    let conditions = anonymous["conditions"].as_array();
    let allows = |path: &&str| {
        conditions.is_none_or(|all| all.is_empty() || all.iter().any(|one| one["path"] == *path))
    };
    anonymous.is_null() || (anonymous["enabled"] == true && ANONYMOUS.iter().all(allows))
}

/// Checks the value of a key, and replaces relative paths in it by those on the nodes.
fn visit(key: &str, value: &mut Value, named: &mut Vec<String>) -> Result<(), String> {
    let is_relative = |path: &str| !path.is_empty() && !path.starts_with('/');
    let is_secret = match &*value {
        Value::Null => false,
        Value::String(text) if text.is_empty() => false,
        _ if SECRETS.contains(&key) => true,
        Value::String(path) if SECRET_REFERENCES.contains(&key) => is_relative(path),
        Value::String(text) => secrets::in_text(text) != *text,
        _ => false,
    };
    if is_secret {
        let key = escape::value(key, 60);
        return Err(format!("`{key}` holds or names a secret. {NO_SECRETS}"));
    }
    match value {
        Value::String(path) if REFERENCES.contains(&key) && is_relative(path) => {
            let on_nodes = place(path);
            named.push(std::mem::replace(path, on_nodes));
            Ok(())
        }
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| visit(key, item, named)),
        Value::Object(fields) => fields
            .iter_mut()
            .try_for_each(|(key, field)| visit(key, field, named)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn load(user: &str) -> Result<BTreeMap<String, String>, String> {
        let mut spec = SettingsSpec::default();
        spec.components
            .0
            .insert(API_SERVER.into(), Default::default());
        let kind = Some("AdmissionConfiguration".into());
        spec.sources.insert("k8s/admission.yaml".into(), kind);
        let read = |path: &str| match path {
            "k8s/admission.yaml" => Ok("kind: AdmissionConfiguration\n\
                plugins: [{ configuration: { kubeConfigFile: hooks/hook.conf } }]"
                .to_owned()),
            "k8s/hooks/hook.conf" => Ok(format!(
                "kind: Config\nclusters: [{{ cluster: {{ certificate-authority: ca.crt }} }}]\nusers: [{{ user: {{ {user} }} }}]"
            )),
            "k8s/hooks/ca.crt" => Ok("-----BEGIN CERTIFICATE-----\n".to_owned()),
            other => Err(format!("no {other}")),
        };
        spec.load(read, |why| why)?;
        Ok(spec.components.of(API_SERVER).files.clone())
    }

    #[test]
    fn files_bring_those_that_they_name() {
        let files = load("client-key: /etc/kubernetes/pki/hook.key").unwrap();
        assert_eq!(
            Vec::from_iter(files.keys()),
            ["admission.yaml", "ca.crt", "hook.conf"]
        );
        assert!(files["admission.yaml"].contains("\"/etc/kubernetes/settings/hook.conf\""));
    }

    #[test]
    fn secrets_are_refused_by_name_and_not_quoted() {
        for key in ["token", "client-key-data", "client-key", "tokenFile"] {
            let error = load(&format!("{key}: s3cr3t")).unwrap_err();
            assert!(error.contains(&format!("`{key}` holds")), "{error}");
            assert!(!error.contains("s3cr3t"), "{error}");
        }
    }

    #[test]
    fn only_empty_documents_may_follow() {
        let of = |text| prepared(text, Some("Policy"));
        assert_eq!(
            of("---\nkind: Policy\n---\n# end\n").unwrap(),
            of("kind: Policy").unwrap()
        );
        assert_eq!(
            of("kind: Policy\n---\nkind: Policy").unwrap_err(),
            "expected one YAML document, found 2"
        );
    }

    #[test]
    fn an_argument_names_only_files_that_the_nodes_get() {
        let mut spec = SettingsSpec::default();
        let server = spec.components.0.entry(API_SERVER.into()).or_default();
        server
            .arguments
            .insert("oidc-ca-file".into(), vec![place("ca.pem")]);
        let read = |_: &str| Ok("-----BEGIN CERTIFICATE-----\n".to_owned());
        assert!(
            spec.load(read, |why| why)
                .unwrap_err()
                .contains("`oidc-ca-file` names")
        );
        spec.sources.insert("oidc/ca.pem".into(), None);
        spec.load(read, |why| why).unwrap();
    }

    #[test]
    fn health_checks_stay_anonymous() {
        let kind = "AuthenticationConfiguration";
        for (anonymous, is_valid) in [
            ("{ enabled: true }", true),
            ("{ enabled: false }", false),
            ("{ enabled: true, conditions: [{ path: /livez }] }", false),
        ] {
            let text = format!("kind: {kind}\nanonymous: {anonymous}");
            assert_eq!(prepared(&text, Some(kind)).is_ok(), is_valid, "{text}");
        }
    }
}
