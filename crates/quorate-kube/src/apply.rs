//! Server-side apply of a manifest with several YAML documents, in their order.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::api::encoded;
use crate::manifest::{Document, documents};
use crate::{Client, KubeError, PatchKind, Reason};

/// The field manager of server-side apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldManager<'a> {
    /// The name of the owner of the applied fields.
    pub name: &'a str,
    /// Whether to take over fields that another manager owns. Otherwise they cause a [`crate::Reason::Conflict`].
    pub force: bool,
}

/// What happens to an object of a manifest that exists already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// It is applied.
    Apply,
    /// It is applied without the fields that others have changed since this manager applied it.
    KeepChanges,
    /// It stays as it is.
    Keep,
}

/// An object that was applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// Its kind.
    pub kind: String,
    /// Its namespace. `None` if the kind is not namespaced.
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
    /// The object as stored.
    pub object: Value,
}

/// Why a manifest was not applied, or only in part.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The manifest is not valid YAML. Nothing was sent.
    #[error("the manifest is not YAML")]
    Syntax(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The manifest has too many values or levels, or its aliases expand too far. Nothing was sent.
    #[error("the manifest is too large or too deeply nested at line {line}")]
    TooLarge {
        /// Where reading stopped.
        line: u64,
    },
    /// A document lacks a field that every object needs. Nothing was sent.
    #[error("document {number} of the manifest has no `{field}`")]
    Field {
        /// The position of the document, from 1. Empty documents do not count.
        number: usize,
        /// The missing field.
        field: &'static str,
    },
    /// The server does not know the kind. The previous documents were applied.
    #[error(
        "document {number} of the manifest: the API server has no kind `{kind}` in `{api_version}`"
    )]
    UnknownKind {
        /// The position of the document, from 1. Empty documents do not count.
        number: usize,
        /// Its apiVersion.
        api_version: String,
        /// Its kind.
        kind: String,
    },
    /// The server refused an object or did not respond. The previous documents were applied.
    #[error("document {number} of the manifest, {kind} `{name}`, was not applied")]
    Call {
        /// The position of the document, from 1. Empty documents do not count.
        number: usize,
        /// Its kind.
        kind: String,
        /// Its name.
        name: String,
        /// The cause.
        #[source]
        source: KubeError,
    },
}

/// The path segment of a kind, and whether it is namespaced.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Resource {
    plural: String,
    namespaced: bool,
}

/// Time between two discovery requests for a kind that the server does not serve yet.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(100);

/// The kinds in the manifests that Quorate applies. For these no discovery request is needed.
const KNOWN: &[(&str, &str, &str, bool)] = &[
    ("v1", "Namespace", "namespaces", false),
    ("v1", "ServiceAccount", "serviceaccounts", true),
    ("v1", "ConfigMap", "configmaps", true),
    ("v1", "Secret", "secrets", true),
    ("v1", "Service", "services", true),
    ("apps/v1", "DaemonSet", "daemonsets", true),
    ("apps/v1", "Deployment", "deployments", true),
    (
        "rbac.authorization.k8s.io/v1",
        "ClusterRole",
        "clusterroles",
        false,
    ),
    (
        "rbac.authorization.k8s.io/v1",
        "ClusterRoleBinding",
        "clusterrolebindings",
        false,
    ),
    ("rbac.authorization.k8s.io/v1", "Role", "roles", true),
    (
        "rbac.authorization.k8s.io/v1",
        "RoleBinding",
        "rolebindings",
        true,
    ),
];

impl Client {
    /// Applies every document of `manifest` in order, and stops at the first error. `within` is the time limit for each request. Applying the same
    /// manifest again changes nothing.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub async fn apply(
        &self,
        manifest: &str,
        manager: FieldManager<'_>,
        within: Duration,
    ) -> Result<Vec<Applied>, ApplyError> {
        self.apply_with(manifest, manager, Existing::Apply, within)
            .await
    }

    /// Like [`Self::apply`], with a choice for the objects that exist.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub async fn apply_with(
        &self,
        manifest: &str,
        manager: FieldManager<'_>,
        existing: Existing,
        within: Duration,
    ) -> Result<Vec<Applied>, ApplyError> {
        let mut applied = Vec::new();
        // Parse all documents before sending the first, so that an error in the last one does not leave the manifest half applied.
        for document in documents(manifest)? {
            let call = |source| ApplyError::Call {
                number: document.number,
                kind: document.kind.clone(),
                name: document.name.clone(),
                source,
            };
            let Some(resource) = self
                .served(&document, &applied, within)
                .await
                .map_err(call)?
            else {
                return Err(ApplyError::UnknownKind {
                    number: document.number,
                    api_version: document.api_version,
                    kind: document.kind,
                });
            };
            let namespace = resource.namespaced.then(|| {
                document
                    .namespace
                    .clone()
                    .unwrap_or_else(|| self.inner().namespace.clone())
            });
            let path = object_path(
                &document.api_version,
                &resource.plural,
                namespace.as_deref(),
                &document.name,
            );
            let stored = match existing {
                Existing::Apply => None,
                Existing::Keep | Existing::KeepChanges => match self.get(&path, within).await {
                    Err(error) if error.reason() == Some(&Reason::NotFound) => None,
                    answer => Some(answer.map_err(call)?),
                },
            };
            let object = match stored {
                Some(stored) if existing == Existing::Keep => stored,
                stored => {
                    let mut wanted = document.object.clone();
                    if let Some(stored) = &stored {
                        crate::managed::leave_out_changed(&mut wanted, stored, manager.name);
                    }
                    let patched = self.patch(&path, PatchKind::Apply(manager), &wanted, within);
                    patched.await.map_err(call)?
                }
            };
            applied.push(Applied {
                kind: document.kind,
                namespace,
                name: document.name,
                object,
            });
        }
        Ok(applied)
    }

    /// Looks up the kind of a document. If the manifest has just defined it, waits until the server serves it.
    async fn served(
        &self,
        document: &Document,
        applied: &[Applied],
        within: Duration,
    ) -> Result<Option<Resource>, KubeError> {
        let Document {
            api_version, kind, ..
        } = document;
        let group = api_version.split('/').next().unwrap_or_default();
        let is_defined = applied.iter().any(|earlier| {
            let spec = &earlier.object["spec"];
            earlier.kind == "CustomResourceDefinition"
                && spec["group"] == group
                && spec["names"]["kind"] == *kind
        });
        let deadline = Instant::now() + within;
        loop {
            let found = self.resource(api_version, kind, within).await?;
            if found.is_some() || !is_defined || Instant::now() >= deadline {
                return Ok(found);
            }
            sleep(DISCOVERY_INTERVAL).await;
        }
    }

    async fn resource(
        &self,
        api_version: &str,
        kind: &str,
        within: Duration,
    ) -> Result<Option<Resource>, KubeError> {
        if let Some((_, _, plural, namespaced)) = KNOWN
            .iter()
            .find(|(v, k, _, _)| *v == api_version && *k == kind)
        {
            return Ok(Some(Resource {
                plural: (*plural).to_owned(),
                namespaced: *namespaced,
            }));
        }
        let found = match self.get(&group_path(api_version), within).await {
            Ok(found) => found,
            Err(KubeError::Status { code: 404, .. }) => return Ok(None),
            Err(err) => return Err(err),
        };
        let resources = found["resources"]
            .as_array()
            .ok_or_else(|| self.not_json("there is no `resources`"))?;
        // Subresources such as `pods/status` have the kind of their parent. Their names contain a slash.
        Ok(resources
            .iter()
            .filter(|r| r["kind"] == kind)
            .find_map(|r| {
                let plural = r["name"].as_str().filter(|n| !n.contains('/'))?.to_owned();
                Some(Resource {
                    plural,
                    namespaced: r["namespaced"].as_bool()?,
                })
            }))
    }
}

/// The core group is the only one under `/api`, and the only one whose apiVersion has no slash.
fn group_path(api_version: &str) -> String {
    match api_version.split_once('/') {
        Some((group, version)) => format!("/apis/{}/{}", encoded(group), encoded(version)),
        None => format!("/api/{}", encoded(api_version)),
    }
}

fn object_path(api_version: &str, plural: &str, namespace: Option<&str>, name: &str) -> String {
    let group = group_path(api_version);
    let (plural, name) = (encoded(plural), encoded(name));
    match namespace {
        Some(namespace) => format!("{group}/namespaces/{}/{plural}/{name}", encoded(namespace)),
        None => format!("{group}/{plural}/{name}"),
    }
}
